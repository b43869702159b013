//! A thin io_uring wrapper for both client and server. Entries are queued and then submitted with the next wait.

use crate::variant::Setup;
use io_uring::{IoUring, cqueue, squeue};
use std::io;

/// The size of the submission queue.
const SUBMISSIONS: u32 = 4096;
/// The size of the completion queue, which must hold the completions of 10,000 connections.
const COMPLETIONS: u32 = 32_768;

/// The upper 32 bits of an entry's `user_data` hold one of these three operations.
pub(crate) const ACCEPT: u64 = 1 << 32;
pub(crate) const RECEIVE: u64 = 2 << 32;
pub(crate) const SEND: u64 = 3 << 32;
/// The lower 32 bits of `user_data` hold the connection's index.
pub(crate) const INDEX_MASK: u64 = ACCEPT - 1;

pub(crate) struct Ring {
    pub(crate) uring: IoUring,
}

impl Ring {
    pub(crate) fn new(setup: Setup) -> io::Result<Self> {
        let mut builder = IoUring::builder();
        builder.setup_cqsize(COMPLETIONS);
        match setup {
            Setup::Deferred => builder.setup_single_issuer().setup_defer_taskrun(),
            Setup::Cooperative => builder.setup_coop_taskrun(),
            Setup::Plain => &mut builder,
        };
        Ok(Self { uring: builder.build(SUBMISSIONS)? })
    }

    /// Queues an entry. The memory that it points to must stay valid until it completes.
    pub(crate) fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: the client and the server keep their buffers and sockets until the ring has been dropped.
        while unsafe { self.uring.submission().push(entry) }.is_err() {
            self.submit(0);
        }
    }

    /// Submits the queued entries and waits for `wait` completions.
    pub(crate) fn submit(&mut self, wait: usize) {
        match self.uring.submit_and_wait(wait) {
            Ok(_) => {}
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINTR | libc::EBUSY | libc::EAGAIN)) => {}
            Err(error) => panic!("io_uring_enter failed: {error}"),
        }
    }

    /// Replaces the contents of `taken` with up to `most` available completions.
    pub(crate) fn take(&mut self, most: usize, taken: &mut Vec<cqueue::Entry>) {
        taken.clear();
        taken.extend(self.uring.completion().take(most));
    }

    /// Returns whether more completions are available.
    pub(crate) fn has_more(&mut self) -> bool {
        !self.uring.completion().is_empty()
    }
}
