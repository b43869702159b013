//! Replaces a map's log with a snapshot, which is written in steps while the map keeps changing.
//!
//! A snapshot replaces only the records from before its first step, so recovery replays every later change on top of it. The snapshot may
//! already contain some of those changes. It is therefore not committed until those changes are durable in the log. Otherwise, after a
//! crash, a write could survive in the snapshot while an earlier write was lost with the log.

use super::DurableMap;
use super::record::{self, Operation};
use machine::{Context, LogPosition, TimerId};
use std::ops::Bound;
use std::time::Duration;

pub(super) const TIMER: TimerId = TimerId(u64::from_be_bytes(*b"map save"));
/// A snapshot begins when `stored_bytes` (written since the previous snapshot began) exceeds twice `live_bytes` (the size of the current
/// entries) plus this margin. The margin keeps a small map from writing snapshots continuously.
const SLACK_BYTES: usize = 4 * 1024 * 1024;
/// One step of a snapshot writes whole entries until it has written this many bytes.
const STEP_BYTES: usize = 256 * 1024;
const STEP_INTERVAL: Duration = Duration::from_millis(1);
/// An aborted snapshot is retried after this delay. The delay doubles after each further failure, up to `RETRY_DELAY_MAX`, because each
/// attempt may fill the disk again.
pub(super) const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

pub(super) enum Compaction {
    Idle,
    /// The timer will begin a snapshot.
    Scheduled,
    /// The keys from `next` to `last` remain to be written. Keys after `last` were inserted after the snapshot began,
    /// so they are recovered from the log.
    Writing {
        upto: LogPosition,
        next: Box<[u8]>,
        last: Box<[u8]>,
    },
    /// All parts are written, and the snapshot will be committed as soon as the log is durable up to `last_write`.
    AwaitingLog {
        upto: LogPosition,
        last_write: Option<LogPosition>,
    },
    Committing,
}

impl<T> DurableMap<T> {
    /// Schedules or commits a snapshot, if either is due.
    pub(super) fn maybe_compact(&mut self, cx: &mut impl Context) {
        match self.compaction {
            Compaction::Idle
                if self.stored_bytes > 2 * self.live_bytes + SLACK_BYTES || cx.is_snapshot_needed() =>
            {
                self.schedule_snapshot(STEP_INTERVAL, cx);
            }
            Compaction::AwaitingLog { upto, last_write } if last_write <= self.durable => {
                cx.commit_snapshot(upto);
                self.compaction = Compaction::Committing;
            }
            _ => {}
        }
    }

    pub(super) fn schedule_snapshot(&mut self, after: Duration, cx: &mut impl Context) {
        self.compaction = Compaction::Scheduled;
        cx.set_timer(TIMER, after);
    }

    pub(super) fn retry_snapshot(&mut self, cx: &mut impl Context) {
        cx.abort_snapshot();
        self.schedule_snapshot(self.retry_delay, cx);
        self.retry_delay = (2 * self.retry_delay).min(RETRY_DELAY_MAX);
    }

    pub(super) fn step_snapshot(&mut self, cx: &mut impl Context) {
        match self.compaction {
            Compaction::Scheduled if self.is_disk_full => cx.set_timer(TIMER, RETRY_DELAY_MIN),
            Compaction::Scheduled => self.begin_snapshot(cx),
            Compaction::Writing { .. } => self.write_part(cx),
            Compaction::Idle | Compaction::AwaitingLog { .. } | Compaction::Committing => {}
        }
    }

    fn begin_snapshot(&mut self, cx: &mut impl Context) {
        // If nothing has been written since startup, the end of the log is unknown. Append an empty record, which is the only way to get
        // that position.
        let upto = self.last_write.unwrap_or_else(|| cx.append_record(&record::empty(false, 0)));
        let last = self.entries.keys().next_back().cloned().unwrap_or_default();
        // Pinned keys sort last. The first part alone is enough to tell an earlier release that it cannot read the snapshot.
        let mut first_part = record::empty(self.placement.is_pinned(&last), 0);
        Operation::Clear { core: self.shard.core, cores: self.shard.cores }.write(&mut first_part);
        cx.write_snapshot(&first_part);
        self.stored_bytes = 0;
        self.compaction = Compaction::Writing { upto, next: Box::default(), last };
        self.write_part(cx);
    }

    fn write_part(&mut self, cx: &mut impl Context) {
        let Compaction::Writing { upto, next, last } = &mut self.compaction else { return };
        let room = cx.snapshot_bytes_free().min(STEP_BYTES);
        if room == 0 {
            return cx.set_timer(TIMER, STEP_INTERVAL);
        }
        let mut part = record::empty(false, room);
        let mut entries = self.entries.range::<[u8], _>((Bound::Included(&**next), Bound::Included(&**last)));
        for (key, value) in entries.by_ref() {
            Operation::Insert { key, value }.write(&mut part);
            if part.len() >= room {
                break;
            }
        }
        cx.write_snapshot(&part);
        self.stored_bytes += part.len();
        if let Some((key, _)) = entries.next() {
            next.clone_from(key);
            cx.set_timer(TIMER, STEP_INTERVAL);
        } else {
            self.compaction = Compaction::AwaitingLog { upto: *upto, last_write: self.last_write };
            self.maybe_compact(cx);
        }
    }
}
