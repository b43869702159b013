//! Performs the reads, writes and syncs of files on other threads, because epoll cannot wait for a file.

use crate::io_uring::Tag;
use crate::syscall::eventfd;
use crate::thread_pool::ThreadPool;
use flume::{Receiver, Sender};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;

/// A core has at most three operations of its log in flight, and by default 64 of its tasks. On up to 61 cores, no operation waits for another.
const THREADS_MAX: usize = 4096;

static POOL: ThreadPool = ThreadPool::new("disk", THREADS_MAX, 256 << 10);

pub(super) struct DiskThreads {
    replies: Arc<Replies>,
    results: Receiver<(Tag, i32)>,
    in_flight: usize,
}

struct Replies {
    results: Sender<(Tag, i32)>,
    eventfd: File,
}

impl Replies {
    fn send(&self, tag: Tag, result: i32) {
        // Neither call can fail: the receiver outlives every operation, and the counter has 64 bits.
        let _ = self.results.send((tag, result));
        let _ = (&self.eventfd).write_all(&1_u64.to_ne_bytes());
    }
}

impl DiskThreads {
    pub(super) fn new() -> io::Result<Self> {
        let (sender, results) = flume::unbounded();
        Ok(Self {
            replies: Arc::new(Replies { results: sender, eventfd: eventfd()?.into() }),
            results,
            in_flight: 0,
        })
    }

    /// The descriptor that is written after each operation.
    pub(super) fn eventfd(&self) -> RawFd {
        self.replies.eventfd.as_raw_fd()
    }

    pub(super) fn start(&mut self, tag: Tag, operation: impl Fn() -> i32 + Copy + Send + 'static) {
        self.in_flight += 1;
        let replies = self.replies.clone();
        // A reference that the job captured directly would have to stay valid after the reply, until the job returns.
        let boxed = Box::new(operation);
        if POOL.try_run(move || replies.send(tag, boxed())).is_err() {
            // The process may start no more threads. Blocking the core is better than saving nothing.
            self.replies.send(tag, operation());
        }
    }

    pub(super) fn take_results(&mut self, mut take: impl FnMut(Tag, i32)) {
        for (tag, result) in self.results.try_iter() {
            self.in_flight -= 1;
            take(tag, result);
        }
    }
}

impl Drop for DiskThreads {
    /// Waits for the operations in flight, whose buffers and files are freed next.
    fn drop(&mut self) {
        self.results.iter().take(self.in_flight).for_each(drop);
    }
}
