//! The queue of HTTP/2 connections (sessions) and their streams that must be polled. Only one core uses each queue. The mutex and the
//! atomics exist only because a `Waker` must be thread-safe.

use machine::ConnId;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Wake, Waker};

/// The ids of the woken tasks. Each task appears at most once.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadyQueue(Arc<Mutex<Vec<ConnId>>>);

impl ReadyQueue {
    pub(super) fn lock(&self) -> MutexGuard<'_, Vec<ConnId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct Entry {
    id: ConnId,
    is_queued: AtomicBool,
    queue: ReadyQueue,
}

impl Wake for Entry {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.load(Relaxed) {
            self.is_queued.store(true, Relaxed);
            self.queue.lock().push(self.id);
        }
    }
}

/// The handle that schedules one session or stream.
#[derive(Clone, Debug)]
pub(super) struct Task {
    entry: Arc<Entry>,
    waker: Waker,
}

impl Task {
    pub(super) fn new(id: ConnId, queue: &ReadyQueue) -> Self {
        let entry = Arc::new(Entry { id, is_queued: AtomicBool::new(false), queue: queue.clone() });
        Self { waker: entry.clone().into(), entry }
    }

    pub(super) fn wake(&self) {
        self.entry.wake_by_ref();
    }

    /// Records that the task was taken from the queue, so that it can be woken again.
    pub(super) fn mark_dequeued(&self) {
        self.entry.is_queued.store(false, Relaxed);
    }

    pub(super) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }
}
