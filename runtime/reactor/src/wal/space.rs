//! Keeps a log from filling its disk. The log asks its service for a snapshot [in time](DiskUse). If records then arrive so quickly that
//! they would take the space that the snapshot needs, they are admitted at a low rate. Records cannot wait
//! for the whole snapshot, because the service may need them to complete it, and a replicated node would take its disk for hung.

use machine::DiskUse;

/// The bounds of the number of appended bytes after which the free space is measured again.
const MEASURE_BYTES_MIN: u64 = 4096;
const MEASURE_BYTES_MAX: u64 = 1024 * 1024;
/// Records that compete with a snapshot may take this fraction of the free space in each tick.
const QUOTA_DIVISOR: u64 = 64;
/// Records wait for at most this many ticks, which is two seconds.
const WAIT_TICKS_MAX: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Space {
    usage: DiskUse,
    /// The end of the log at the last measurement.
    measured_at: u64,
    attempt: Option<Attempt>,
    pub(super) needs_snapshot: bool,
}

/// A snapshot in progress.
#[derive(Debug)]
struct Attempt {
    /// The records up to this position never wait. It is the end of the log at the snapshot's start, or at a later tick.
    admitted: u64,
    /// Records wait only when the log has grown beyond this position.
    end_max: u64,
    bytes: u64,
    /// The number of ticks since records were last admitted.
    ticks: u64,
    /// Whether the snapshot began because the disk is short of space.
    is_needed: bool,
}

impl Space {
    /// Starts with a recovered snapshot and records of these sizes, which end at the position `end`.
    pub(super) fn new(snapshot: u64, log: u64, end: u64) -> Self {
        let usage = DiskUse { free: 0, snapshot, log, since_attempt: log };
        Self { usage, measured_at: end, ..Self::default() }
    }

    /// The bytes of records that are admitted in each tick while a snapshot needs the space.
    pub(super) fn quota(&self) -> u64 {
        self.usage.free / QUOTA_DIVISOR
    }

    /// Whether a snapshot in progress needs the space that a new spare would take.
    pub(super) fn is_reserved(&self) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.is_needed)
    }

    pub(super) fn wants_measurement(&self, end: u64) -> bool {
        end - self.measured_at >= self.quota().clamp(MEASURE_BYTES_MIN, MEASURE_BYTES_MAX)
    }

    /// Records that `free` bytes will be left when the log has been written up to `end`.
    pub(super) fn measured(&mut self, end: u64, free: u64) {
        let appended = end - std::mem::replace(&mut self.measured_at, end);
        self.usage.log += appended;
        self.usage.since_attempt += appended;
        self.usage.free = free;
        self.needs_snapshot = self.attempt.is_none() && self.usage.needs_snapshot();
    }

    pub(super) fn is_writing_snapshot(&self) -> bool {
        self.attempt.is_some()
    }

    /// Begins a snapshot at the position of the last measurement.
    pub(super) fn begin_snapshot(&mut self) {
        let DiskUse { free, snapshot, .. } = self.usage;
        // If the last snapshot would not fit, this one can succeed only because the data have shrunk by an unknown amount.
        let room = free.checked_sub(snapshot).unwrap_or(free);
        let admitted = self.measured_at;
        self.attempt = Some(Attempt {
            admitted,
            end_max: admitted + room / 4,
            bytes: 0,
            ticks: 0,
            is_needed: self.needs_snapshot,
        });
        self.usage.since_attempt = 0;
        self.needs_snapshot = false;
    }

    /// Records that the snapshot has grown by `bytes`.
    pub(super) fn advance_snapshot(&mut self, bytes: usize) {
        if let Some(attempt) = &mut self.attempt {
            attempt.bytes += bytes as u64;
        }
    }

    pub(super) fn commit_snapshot(&mut self, upto: u64) {
        self.usage.snapshot = self.attempt.take().map_or(self.usage.snapshot, |attempt| attempt.bytes);
        self.usage.log = self.measured_at.saturating_sub(upto);
        self.needs_snapshot = false;
    }

    pub(super) fn abort_snapshot(&mut self) {
        // The data are at least as large as the part of them that was written.
        self.usage.snapshot = self.usage.snapshot.max(self.attempt.take().map_or(0, |attempt| attempt.bytes));
    }

    /// Admits the records between `durable` and the position of the last measurement, if they have waited long enough.
    pub(super) fn tick(&mut self, durable: u64) {
        let quota = self.quota();
        let Some(attempt) = &mut self.attempt else { return };
        attempt.ticks += 1;
        if attempt.ticks == WAIT_TICKS_MAX || self.measured_at - durable <= attempt.ticks * quota {
            attempt.admitted = self.measured_at;
            attempt.ticks = 0;
        }
    }

    /// Whether the records between the positions `durable` and `end` must wait for a tick.
    pub(super) fn holds_records(&self, durable: u64, end: u64) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| durable >= attempt.admitted && end > attempt.end_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_wait_a_limited_time_and_only_while_a_snapshot_needs_their_space() {
        let mut space = Space::new(40_000, 30_000, 100_000);
        space.measured(100_000, 80_000);
        assert!(space.needs_snapshot);
        space.begin_snapshot();
        assert!(!space.holds_records(100_000, 110_000));
        assert!(!space.holds_records(99_000, 120_000), "the snapshot may depend on earlier records");
        assert!(space.holds_records(100_000, 120_000));
        space.measured(120_000, 60_000);
        for _ in 0..WAIT_TICKS_MAX {
            assert!(space.holds_records(100_000, 120_000));
            space.tick(100_000);
        }
        assert!(!space.holds_records(100_000, 120_000));
        space.advance_snapshot(1000);
        assert!(space.holds_records(120_000, 130_000));
        space.commit_snapshot(100_000);
        space.measured(120_000, 80_000);
        assert!(!space.holds_records(120_000, 130_000) && !space.needs_snapshot);
    }
}
