//! The writes that `AsyncWrite` has accepted, and that have not reached the kernel yet. Their tasks consider them done, so later
//! requests and the shutdown must wait for them.
//!
//! The writes are numbered, so a waiter needs only the number of the last write before it, however many are running.

use crate::executor::signal::Signal;
use machine::file_io::FileId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Default)]
pub(super) struct BackgroundWrites {
    /// The ends of the running writes.
    by_file: RefCell<BTreeMap<FileId, Rc<Signal>>>,
    by_number: RefCell<BTreeMap<Key, Rc<Signal>>>,
    last_number: Cell<u64>,
    last_awaited_by_shutdown: Cell<Option<u64>>,
}

/// Whether a write goes to a regular file, and its number.
type Key = (bool, u64);

/// A guard that ends its write on drop.
pub(super) struct BackgroundWrite(Rc<BackgroundWrites>, FileId, Key);

impl BackgroundWrites {
    pub(super) fn begin(self: &Rc<Self>, file: FileId, is_to_regular_file: bool) -> BackgroundWrite {
        self.last_number.update(|number| number + 1);
        let key = (is_to_regular_file, self.last_number.get());
        let ended = Rc::<Signal>::default();
        self.by_number.borrow_mut().insert(key, ended.clone());
        let earlier = self.by_file.borrow_mut().insert(file, ended);
        assert!(earlier.is_none(), "a file has one background write at a time");
        BackgroundWrite(self.clone(), file, key)
    }

    pub(super) async fn wait_for_file(&self, file: FileId) {
        let ended = self.by_file.borrow().get(&file).cloned();
        if let Some(ended) = ended {
            ended.wait().await;
        }
    }

    /// Waits for the writes that are running now. It skips FIFOs and devices, whose reader might be the waiting task.
    pub(super) async fn wait_for_regular_files(&self) {
        let last = self.last_number.get();
        // Writes end roughly in order, so few remain once the latest has ended.
        while let Some(ended) = self.latest(true, last) {
            ended.wait().await;
        }
    }

    /// Returns whether the writes that were running at the first call have ended. A task that keeps writing thus cannot prolong a shutdown.
    pub(super) fn allow_shutdown(&self) -> bool {
        let last = self.last_awaited_by_shutdown.get().unwrap_or(self.last_number.get());
        self.last_awaited_by_shutdown.set(Some(last));
        self.latest(true, last).or_else(|| self.latest(false, last)).is_none()
    }

    /// Makes the next call of [`allow_shutdown`](Self::allow_shutdown) the first again.
    pub(super) fn restart_shutdown(&self) {
        self.last_awaited_by_shutdown.take();
    }

    /// Returns the end of the latest running write whose number is at most `last`.
    fn latest(&self, is_to_regular_file: bool, last: u64) -> Option<Rc<Signal>> {
        let keys = (is_to_regular_file, 0)..=(is_to_regular_file, last);
        self.by_number.borrow().range(keys).next_back().map(|(_, ended)| ended.clone())
    }
}

impl Drop for BackgroundWrite {
    fn drop(&mut self) {
        let Self(writes, file, key) = self;
        writes.by_number.borrow_mut().remove(key);
        let ended = writes.by_file.borrow_mut().remove(file);
        ended.expect("a write ends once").raise();
    }
}
