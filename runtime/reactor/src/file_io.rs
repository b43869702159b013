//! Executes a service's [requests for files](machine::file_io). Reads, writes and syncs go through the ring. The other calls run on
//! threads, including `close`, which frees the blocks of a removed file.
//!
//! Each request owns its buffer and a reference to its file until it completes, whatever the service does meanwhile.

mod paths;
mod requests;

use crate::io_uring::{Op, Tag};
use machine::file_io::FileId;
use machine::{Slab, Ticket};
use std::collections::BTreeMap;
use std::fs::{File, FileType};
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct Files {
    open: BTreeMap<FileId, (Arc<File>, FileType)>,
    in_ring: Slab<RingRequest>,
    /// A thread holds a clone while it rewrites a whole file. The core awaits these calls, because an exit would leave the file truncated.
    rewrites: Arc<()>,
}

struct RingRequest {
    ticket: Ticket,
    buffer: Vec<u8>,
    is_read: bool,
    _file: Arc<File>,
}

impl Files {
    pub(crate) fn is_in_flight(&self) -> bool {
        !self.in_ring.is_empty() || Arc::strong_count(&self.rewrites) > 1
    }

    /// Keeps a request's resources until its completion. Returns its tag and its buffer.
    fn hold(&mut self, ticket: Ticket, file: Arc<File>, buffer: Vec<u8>, is_read: bool) -> (Tag, &mut [u8]) {
        let key = self.in_ring.insert(RingRequest { ticket, buffer, is_read, _file: file });
        let request = self.in_ring.get_mut(key).expect("the request was just inserted");
        (Tag::new(Op::File, key.index, 0), &mut request.buffer)
    }
}

impl Drop for Files {
    /// A core awaits its requests before it exits, unless it panics. The kernel may then still use the buffers, even without the ring.
    fn drop(&mut self) {
        self.in_ring
            .iter_mut()
            .for_each(|(_, request)| std::mem::forget(std::mem::take(&mut request.buffer)));
    }
}
