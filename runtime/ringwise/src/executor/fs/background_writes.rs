//! The writes that `AsyncWrite` has accepted, and that have not reached the kernel yet. Their tasks consider them done, so later
//! requests and the shutdown must wait for them.

use crate::executor::signal::Signal;
use machine::file_io::FileId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Default)]
pub(super) struct BackgroundWrites {
    running: RefCell<BTreeMap<FileId, Write>>,
    awaited_by_shutdown: RefCell<Option<Vec<Rc<Signal>>>>,
}

struct Write {
    is_to_regular_file: bool,
    ended: Rc<Signal>,
}

/// A guard that ends its write on drop.
pub(super) struct BackgroundWrite(Rc<BackgroundWrites>, FileId);

impl BackgroundWrites {
    pub(super) fn begin(self: &Rc<Self>, file: FileId, is_to_regular_file: bool) -> BackgroundWrite {
        let earlier =
            self.running.borrow_mut().insert(file, Write { is_to_regular_file, ended: Rc::default() });
        assert!(earlier.is_none(), "a file has one background write at a time");
        BackgroundWrite(self.clone(), file)
    }

    pub(super) async fn wait_for_file(&self, file: FileId) {
        let ended = self.running.borrow().get(&file).map(|write| write.ended.clone());
        if let Some(ended) = ended {
            ended.wait().await;
        }
    }

    /// Waits for the writes that are running now. It skips FIFOs and devices, whose reader might be the waiting task.
    pub(super) async fn wait_for_regular_files(&self) {
        let signal = |write: &Write| write.is_to_regular_file.then(|| write.ended.clone());
        let signals: Vec<_> = self.running.borrow().values().filter_map(signal).collect();
        for ended in signals {
            ended.wait().await;
        }
    }

    /// Returns whether the writes that were running at the first call have ended. A task that keeps writing thus cannot prolong a shutdown.
    pub(super) fn allow_shutdown(&self) -> bool {
        let running = || self.running.borrow().values().map(|write| write.ended.clone()).collect();
        self.awaited_by_shutdown
            .borrow_mut()
            .get_or_insert_with(running)
            .iter()
            .all(|ended| ended.is_raised())
    }

    /// Makes the next call of [`allow_shutdown`](Self::allow_shutdown) the first again.
    pub(super) fn restart_shutdown(&self) {
        self.awaited_by_shutdown.take();
    }
}

impl Drop for BackgroundWrite {
    fn drop(&mut self) {
        let write = self.0.running.borrow_mut().remove(&self.1);
        write.expect("a write ends once").ended.raise();
    }
}
