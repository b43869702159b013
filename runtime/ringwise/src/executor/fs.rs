//! Files for tasks. A task queues its requests, and the service starts them at the end of the event.

mod background_writes;
mod file;
mod requests;

pub use file::File;
pub(super) use requests::{FileQueue, StartedRequests};
