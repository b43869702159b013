//! Files for tasks. A task queues its requests, and the service starts them at the end of the event.

mod background_writes;
mod descriptor;
mod group_queues;
mod requests;
mod shared_syncs;

pub(crate) use descriptor::{Descriptor, check_range};
pub(crate) use requests::FileQueue;
