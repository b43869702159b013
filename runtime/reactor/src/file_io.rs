//! Executes a service's [requests for files](machine::file_io). Reads, writes and syncs go through the ring. The other calls run on
//! threads, unless they are [known](known_paths) not to wait.
//!
//! Each request owns its buffer and a reference to its file until it completes, whatever the service does meanwhile.

mod known_paths;
pub(crate) mod open_file;
mod paths;
mod requests;
mod table;

use crate::io_uring::{Op, Tag};
use machine::file_io::AlignedBlocks;
use machine::{Blob, Slab, Ticket};
use open_file::OpenFile;
use std::rc::Rc;
use std::sync::Arc;
use table::FileTable;

#[derive(Default)]
pub(crate) struct Files {
    pub(crate) table: Rc<FileTable>,
    in_ring: Slab<RingRequest>,
    own_calls: OwnCalls,
    /// A thread holds a clone while it rewrites a whole file. The core awaits these calls, because an exit would leave the file truncated.
    rewrites: Arc<()>,
}

/// The calls that the core has made itself in one turn, and the bytes that they have read.
#[derive(Default)]
struct OwnCalls {
    turn: u64,
    count: u32,
    bytes: usize,
}

struct RingRequest {
    ticket: Ticket,
    memory: Memory,
    _file: Arc<OpenFile>,
}

/// The memory that the kernel uses until a request completes.
enum Memory {
    None,
    /// The kernel writes to the spare capacity.
    Read(Vec<u8>),
    Write {
        _bytes: Blob,
    },
    Parts {
        _parts: Vec<Blob>,
        _vectors: Vec<libc::iovec>,
    },
    Blocks {
        buffer: AlignedBlocks,
        _vectors: Vec<libc::iovec>,
    },
}

impl Files {
    pub(crate) fn is_in_flight(&self) -> bool {
        !self.in_ring.is_empty() || Arc::strong_count(&self.rewrites) > 1
    }

    /// Keeps a request's resources until its completion, and returns its tag.
    fn hold(&mut self, ticket: Ticket, file: Arc<OpenFile>, memory: Memory) -> Tag {
        Tag::new(Op::File, self.in_ring.insert(RingRequest { ticket, memory, _file: file }).index, 0)
    }

    fn own_calls(&mut self, turn: u64) -> &mut OwnCalls {
        if self.own_calls.turn != turn {
            self.own_calls = OwnCalls { turn, count: 0, bytes: 0 };
        }
        &mut self.own_calls
    }
}

impl Drop for Files {
    /// A core awaits its requests before it exits, unless it panics. The kernel may then still use the buffers, even without the ring.
    fn drop(&mut self) {
        for (_, request) in self.in_ring.iter_mut() {
            std::mem::forget(std::mem::replace(&mut request.memory, Memory::None));
        }
    }
}
