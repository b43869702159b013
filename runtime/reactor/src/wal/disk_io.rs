//! Executes the log's writes and syncs on the core's io_uring. Each [`DiskQueue`], and the watermark, has at most one operation
//! in flight.

use super::{DiskQueue, Operation, RETRY_MS};
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::{Op, Tag};
use crate::timers::{RuntimeTimer, clock};
use machine::StorageEvent;
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_millis(RETRY_MS);

impl<M> CoreContext<M> {
    /// Submits the log's next operations.
    #[inline]
    pub(crate) fn flush_storage(&mut self) {
        if self.storage.take_refusal() {
            self.pending.push_back(PendingEvent::Storage(StorageEvent::DiskFailed));
        }
        if self.storage.log.is_some() {
            self.submit_log_operations();
        }
    }

    #[inline(never)]
    fn submit_log_operations(&mut self) {
        let Some(log) = &mut self.storage.log else { return };
        let is_exiting = self.storage.is_exiting;
        if is_exiting {
            log.groups.request_sync();
        }
        for index in 0..self.storage.in_flight.len() {
            let operation = match DiskQueue::ALL.get(index) {
                _ if self.storage.in_flight[index] => None,
                Some(DiskQueue::Records) if log.holds_records() && !is_exiting => None,
                Some(queue) => log.next_operation(*queue),
                None => log.next_watermark_operation(is_exiting),
            };
            let Some(operation) = operation else { continue };
            self.storage.in_flight[index] = true;
            if index == DiskQueue::Records as usize {
                self.storage.syncs.begin(&operation, clock::instant());
            }
            let tag = Tag::new(Op::Disk, index as u32, 0);
            match operation {
                Operation::Write { fd, offset, bytes, is_synced } => {
                    // SAFETY: the log leaves the bytes of an `Operation` alone until `disk_completed` reports its result. The ring is
                    // dropped before the log, and then awaits the requests with `Op::Disk`.
                    unsafe { self.ring.write_at(fd, bytes, offset, is_synced, tag) };
                }
                Operation::Sync { fd, is_data } => self.ring.sync(fd, is_data, tag),
            }
        }
        if let Some(event) = log.fail_without_spare() {
            return self.report_storage(event);
        }
        let snapshot_error = log.take_snapshot_error();
        if !self.storage.is_retrying && log.wants_tick() {
            self.storage.is_retrying = true;
            self.runtime_timers.set(RuntimeTimer::Disk, self.now.at + RETRY_AFTER);
        }
        if let Some(cause) = snapshot_error {
            self.storage.warn_of_snapshot(self.shard.core, cause);
            self.pending.push_back(PendingEvent::Storage(StorageEvent::SnapshotAborted));
        }
    }

    pub(crate) fn disk_completed(&mut self, queue: u32, result: i32) {
        let index = queue as usize;
        self.storage.in_flight[index] = false;
        let Some(log) = &mut self.storage.log else { return };
        let Some(queue) = DiskQueue::ALL.get(index) else { return log.watermark_completed(result) };
        if *queue == DiskQueue::Records {
            self.storage.syncs.end(self.now.at);
        }
        let Some(event) = log.completed(*queue, result) else { return };
        if let StorageEvent::SnapshotCommitted(_) = event
            && let Some(generations) = self.storage.generations.take()
        {
            generations.core_has_snapshot();
        }
        self.report_storage(event);
    }

    fn report_storage(&mut self, event: StorageEvent) {
        self.storage.warn_of(self.shard.core, event);
        self.pending.push_back(PendingEvent::Storage(event));
    }

    pub(crate) fn retry_disk(&mut self) {
        self.storage.is_retrying = false;
        self.storage.syncs.warn_if_overdue(self.now.at);
        if let Some(log) = &mut self.storage.log {
            log.tick();
        }
    }
}
