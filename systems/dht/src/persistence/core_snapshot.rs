//! One core's part of a snapshot: its moment, the steps in which its table is written, and what the disk reports.

use super::Persistence;
use crate::message::{DhtContext, Message, MessageSender};
use crate::persistence::snapshot::{COORDINATOR, CoreSnapshot, SnapshotMessage};
use crate::persistence::table_snapshot::TableSnapshot;
use crate::protocol::errors::ExecutionError;
use core::time::Duration;
use machine::{Context, StorageEvent, TimerId};
use state::Slot;

/// Fires when the next step is due.
pub(crate) const SNAPSHOT_TIMER: TimerId = TimerId(6);

/// Messages about snapshots that one event sends at most.
const MESSAGES_MAX: usize = 4;

/// Entries and bytes of a step: some ten microseconds, so that requests behind it hardly wait.
const STEP_ENTRIES: usize = 128;
const STEP_BYTES: usize = 32 * 1024;
/// Between two steps, so that clients get nearly all of a core's time: some 500,000 keys a second.
const STEP_INTERVAL: Duration = Duration::from_micros(250);
/// When to look again whether a busy disk takes more.
const DISK_INTERVAL: Duration = Duration::from_millis(1);

impl Persistence {
    /// Requests a snapshot when the log has grown enough.
    pub(crate) fn snapshot_if_due(&mut self, messages: &mut MessageSender, cx: &mut impl DhtContext) {
        let snapshots = &mut self.snapshots;
        let is_due = snapshots.after > 0 && snapshots.log_bytes >= snapshots.after.max(snapshots.bytes);
        let is_allowed = !snapshots.is_shutting_down && messages.can_send(MESSAGES_MAX);
        if is_due && is_allowed && !snapshots.is_requested && cx.now() >= snapshots.not_before {
            snapshots.is_requested = true;
            let message = SnapshotMessage::Request { waiter: None, is_urgent: false, is_scheduled: false };
            send(message, messages, cx);
        }
    }

    /// The moment of a snapshot is now.
    pub(crate) fn begin_core_snapshot(&mut self, number: u64, is_urgent: bool) {
        let slots = Slot::all().filter(|slot| self.own_slots.contains(*slot));
        self.copy = Some(Box::new(TableSnapshot::new(number, slots)));
        self.log.begin_snapshot(number, self.shard.core);
        let changes = self.changes;
        let part = CoreSnapshot { number, is_urgent, is_new: true, changes, ..CoreSnapshot::default() };
        self.snapshots.part = Some(part);
    }

    /// At the end of an event, while a snapshot is in progress.
    pub(super) fn continue_snapshot(&mut self, messages: &mut MessageSender, cx: &mut impl DhtContext) {
        if !messages.can_send(MESSAGES_MAX) {
            return self.set_snapshot_timer(Duration::ZERO, cx);
        }
        let Some(part) = &mut self.snapshots.part else { return };
        let number = part.number;
        if core::mem::take(&mut part.is_new) {
            // Whatever an earlier one has left there.
            cx.abort_snapshot();
            let snapshots = &mut self.snapshots;
            snapshots.began_at.get_or_insert(cx.now());
            (snapshots.keys, snapshots.keys_ahead, snapshots.memory) = (0, 0, 0);
            self.set_snapshot_timer(Duration::ZERO, cx);
        }
        let is_lost = core::mem::take(&mut self.snapshots.is_point_lost);
        if is_lost || self.copy.as_ref().is_some_and(|copy| copy.is_spoiled) {
            let error = is_lost.then(|| self.error.unwrap_or(ExecutionError::DiskFull));
            self.drop_core_snapshot(cx);
            return send(SnapshotMessage::Failed { number, error }, messages, cx);
        }
        if let Some(copy) = &self.copy
            && (copy.copied.bytes.len() >= STEP_BYTES || copy.is_complete())
        {
            self.write_copied(cx);
        }
        if let Some(part) = &mut self.snapshots.part
            && part.is_durable
            && !part.is_reported
            && self.copy.is_none()
        {
            part.is_reported = true;
            send(SnapshotMessage::Written { number }, messages, cx);
        }
    }

    /// The timer: the next step.
    pub(crate) fn on_snapshot_timer(&mut self, cx: &mut impl Context) {
        self.snapshots.has_timer = false;
        let (Some(part), Some(copy)) = (&self.snapshots.part, &mut self.copy) else { return };
        if cx.snapshot_bytes_free() == 0 {
            return self.set_snapshot_timer(DISK_INTERVAL, cx);
        }
        let interval = if part.is_urgent { Duration::ZERO } else { STEP_INTERVAL };
        copy.copy_some(&self.databases, STEP_ENTRIES, STEP_BYTES);
        self.write_copied(cx);
        self.set_snapshot_timer(interval, cx);
    }

    /// Writes what was copied so far.
    fn write_copied(&mut self, cx: &mut impl Context) {
        let (Some(copy), snapshots) = (&mut self.copy, &mut self.snapshots) else { return };
        snapshots.memory = snapshots.memory.max(copy.memory() as u64);
        (snapshots.keys, snapshots.keys_ahead) = (copy.keys, copy.keys_ahead);
        if !copy.copied.bytes.is_empty() {
            cx.write_snapshot(&copy.copied.bytes);
            if let Some(part) = &mut snapshots.part {
                part.bytes += copy.copied.bytes.len() as u64;
            }
            copy.copied.clear();
        }
        if copy.is_complete() {
            self.copy = None;
        }
    }

    fn set_snapshot_timer(&mut self, after: Duration, cx: &mut impl Context) {
        if !core::mem::replace(&mut self.snapshots.has_timer, true) {
            cx.set_timer(SNAPSHOT_TIMER, after);
        }
    }

    pub(crate) fn commit_core_snapshot(&mut self, number: u64, cx: &mut impl Context) {
        if let Some(part) = self.snapshots.part.as_mut().filter(|part| part.number == number)
            && let Some(point) = part.point
        {
            part.is_committing = true;
            cx.commit_snapshot(point);
        }
    }

    pub(crate) fn abort_core_snapshot(&mut self, number: u64, cx: &mut impl Context) {
        if self.snapshots.part.as_ref().is_some_and(|part| part.number == number) {
            self.drop_core_snapshot(cx);
        }
    }

    /// Gives this part up, unless it is being committed.
    fn drop_core_snapshot(&mut self, cx: &mut impl Context) {
        self.copy = None;
        if self.snapshots.part.take().is_some_and(|part| !part.is_committing) {
            cx.abort_snapshot();
        }
    }

    pub(super) fn snapshot_stored(
        &mut self,
        event: StorageEvent,
        messages: &mut MessageSender,
        cx: &mut impl DhtContext,
    ) {
        let snapshots = &mut self.snapshots;
        let Some(part) = &mut snapshots.part else {
            if event == StorageEvent::SnapshotAborted {
                cx.abort_snapshot();
            }
            return;
        };
        let number = part.number;
        let error = match event {
            StorageEvent::LogDurable(position) => {
                part.is_durable |= part.point.is_some_and(|point| point <= position);
                return;
            }
            StorageEvent::SnapshotCommitted(position)
                if part.is_committing && part.point == Some(position) =>
            {
                (snapshots.bytes, snapshots.changes) = (part.bytes, part.changes);
                snapshots.log_bytes = snapshots.log_bytes_since_point;
                snapshots.part = None;
                return send(SnapshotMessage::Committed { number }, messages, cx);
            }
            // The snapshot would wait for the log until the disk has room again.
            StorageEvent::DiskFull if !part.is_durable => ExecutionError::NoSpaceForSnapshot,
            // Of a snapshot that was given up elsewhere.
            StorageEvent::SnapshotCommitted(_) | StorageEvent::DiskFull => return,
            StorageEvent::SnapshotAborted => ExecutionError::NoSpaceForSnapshot,
            StorageEvent::DiskFailed => ExecutionError::DiskFailed,
        };
        (snapshots.part, self.copy) = (None, None);
        cx.abort_snapshot();
        send(SnapshotMessage::Failed { number, error: Some(error) }, messages, cx);
    }
}

/// Sends a message to core 0, also if this is it: the sender is in the middle of something.
fn send(message: SnapshotMessage, messages: &mut MessageSender, cx: &mut impl DhtContext) {
    messages.send(COORDINATOR, &Message::Snapshot(message), None, cx);
}
