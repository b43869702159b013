//! Counts a stream's unread input, and the blobs that its task has taken or written, towards the app's buffer budget.

use crate::executor::inbox::Inbox;
use crate::executor::inbox::Woken;
use machine::{Blob, ConnId, Context};
use std::mem::replace;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Default)]
pub(super) struct Charge {
    /// The bytes that the runtime knows of, and the part of them that is unread input.
    reported: usize,
    reported_unread: usize,
    has_new_blob: bool,
    blobs: Arc<Blobs>,
}

/// The state that a stream shares with its blobs, which any thread may drop.
#[derive(Default)]
struct Blobs {
    bytes: AtomicUsize,
    /// The core and the connection of the stream. They change when it moves.
    stream: Mutex<Option<(Arc<Inbox>, ConnId)>>,
}

/// A guard that takes its bytes off the charge on drop.
struct BlobGuard(Arc<Blobs>, usize);

impl Charge {
    /// Sets the recipient of [`Woken::Buffers`]. A [report](Self::report) must follow.
    pub(super) fn bind(&self, inbox: Arc<Inbox>, id: ConnId) {
        *self.blobs.stream() = Some((inbox, id));
    }

    pub(super) fn add_blob(&mut self, blob: &Blob) {
        self.has_new_blob = true;
        self.blobs.bytes.fetch_add(blob.buffer_capacity(), SeqCst);
        blob.attach_guard(BlobGuard(self.blobs.clone(), blob.buffer_capacity()));
    }

    /// Returns whether the task has changed the charge since the last report.
    pub(super) fn is_outdated(&self, unread: usize) -> bool {
        self.has_new_blob || unread != self.reported_unread
    }

    pub(super) fn report(&mut self, id: ConnId, unread: usize, cx: &mut impl Context) {
        self.has_new_blob = false;
        self.reported_unread = unread;
        let bytes = unread + self.blobs.bytes.load(SeqCst);
        cx.charge_buffers(id, replace(&mut self.reported, bytes), bytes);
    }
}

impl Blobs {
    fn stream(&self) -> MutexGuard<'_, Option<(Arc<Inbox>, ConnId)>> {
        self.stream.lock().expect("nothing panics while the lock is held")
    }
}

impl Drop for BlobGuard {
    fn drop(&mut self) {
        self.0.bytes.fetch_sub(self.1, SeqCst);
        if let Some((inbox, id)) = &*self.0.stream() {
            // The reactor drops blobs after the last event of a turn.
            inbox.send(Woken::Buffers(id.to_bits()));
        }
    }
}
