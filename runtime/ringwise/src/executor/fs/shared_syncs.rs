//! Lets the tasks that sync one file share the calls (group commit).
//!
//! A file has one sync in flight. A task always waits for the next one, because the running one may have begun before its writes. Linux
//! reports a lost write to only one sync of a descriptor, so a failure applies to all later syncs too.

use crate::executor::oneshot::{self, Receiver, Sender};
use machine::errno::Errno;

type Waiter = Sender<Result<(), Errno>>;

#[derive(Default)]
pub(super) struct SharedSyncs {
    running: Vec<Waiter>,
    next: Vec<Waiter>,
    next_needs_metadata: bool,
    /// Whether a request is queued or in flight.
    is_requested: bool,
    failure: Option<Errno>,
}

impl SharedSyncs {
    /// Returns the result of the next sync, and whether the caller must queue its request.
    pub(super) fn join(&mut self, is_data: bool) -> Result<(Receiver<Result<(), Errno>>, bool), Errno> {
        self.failure.map_or(Ok(()), Err)?;
        // Dropped futures must not pile up while the disk hangs.
        if self.next.len() == self.next.capacity() {
            self.next.retain(Sender::is_awaited);
            self.next.reserve(self.next.len());
        }
        let (waiter, result) = oneshot::channel();
        self.next.push(waiter);
        self.next_needs_metadata |= !is_data;
        Ok((result, !std::mem::replace(&mut self.is_requested, true)))
    }

    /// Returns whether the sync that begins now may omit the metadata.
    pub(super) fn begin(&mut self) -> bool {
        self.running.append(&mut self.next);
        !std::mem::take(&mut self.next_needs_metadata)
    }

    /// Returns whether the caller must queue another request.
    pub(super) fn end(&mut self, result: Result<(), Errno>) -> bool {
        if let Err(errno) = result {
            self.failure = Some(errno);
            self.running.append(&mut self.next);
        }
        self.running.drain(..).for_each(|waiter| waiter.send(result));
        self.is_requested = !self.next.is_empty();
        self.is_requested
    }
}
