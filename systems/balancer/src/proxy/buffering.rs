//! Buffers responses for slow clients, so that their replicas are free for other requests.
//!
//! A body goes straight to its client for as long as the client keeps up. Once the client has fallen behind (`output`), the rest of the
//! body is queued (`backlog`) in memory and then in a temporary file (`block_file`), which only the thread pool accesses (`buffers`).
//! The queue follows the compressor, and holds the body without its framing.
//!
//! Invariants:
//! - a byte waits only for the client, or for the disk;
//! - the end of a response, whether complete or cut, takes effect after its last queued byte;
//! - a byte leaves memory only after a successful write, so a full or failing disk merely pauses the replica.

mod backlog;
mod block_file;
mod buffers;
mod output;

pub(super) use backlog::Ending;
pub(crate) use buffers::BUFFER_WORK;
pub(super) use buffers::ResponseBuffers;
pub(super) use output::{DiskFault, Output};
