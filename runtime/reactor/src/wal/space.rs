//! Keeps a log from filling its disk. The log asks its service for a snapshot [in time](DiskUse). If records then arrive so quickly that
//! they would take the space that the snapshot needs, they wait for the snapshot.

use machine::DiskUse;

/// The bounds of the number of appended bytes after which the free space is measured again.
const MEASURE_BYTES_MIN: u64 = 4096;
const MEASURE_BYTES_MAX: u64 = 1024 * 1024;
/// A snapshot counts as stalled after this many ticks without progress. Records do not wait for a stalled snapshot, because its service
/// may be waiting for those records.
const STALL_TICKS: u8 = 2;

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
    /// The end of the log when the snapshot began.
    began_at: u64,
    /// Records beyond this position wait for the snapshot.
    end_max: u64,
    bytes: u64,
    idle_ticks: u8,
}

impl Space {
    /// Starts with a recovered snapshot and records of these sizes, which end at the position `end`.
    pub(super) fn new(snapshot: u64, log: u64, end: u64) -> Self {
        let usage = DiskUse { free: 0, snapshot, log, since_attempt: log };
        Self { usage, measured_at: end, ..Self::default() }
    }

    pub(super) fn free(&self) -> u64 {
        self.usage.free
    }

    pub(super) fn wants_measurement(&self, end: u64) -> bool {
        end - self.measured_at >= (self.usage.free / 32).clamp(MEASURE_BYTES_MIN, MEASURE_BYTES_MAX)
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
        let began_at = self.measured_at;
        self.attempt = Some(Attempt { began_at, end_max: began_at + room / 4, bytes: 0, idle_ticks: 0 });
        self.usage.since_attempt = 0;
        self.needs_snapshot = false;
    }

    /// Records that the snapshot has made progress, and has grown by `bytes`.
    pub(super) fn advance_snapshot(&mut self, bytes: usize) {
        if let Some(attempt) = &mut self.attempt {
            attempt.bytes += bytes as u64;
            attempt.idle_ticks = 0;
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

    pub(super) fn tick(&mut self) {
        if let Some(attempt) = &mut self.attempt {
            attempt.idle_ticks = attempt.idle_ticks.saturating_add(1);
        }
    }

    /// Whether the records between the positions `durable` and `end` must wait for the snapshot.
    pub(super) fn holds_records(&self, durable: u64, end: u64) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| {
            durable >= attempt.began_at && end > attempt.end_max && attempt.idle_ticks < STALL_TICKS
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_wait_only_for_a_snapshot_that_needs_their_space_and_makes_progress() {
        let mut space = Space::new(40_000, 30_000, 100_000);
        space.measured(100_000, 80_000);
        assert!(space.needs_snapshot);
        space.begin_snapshot();
        assert!(!space.holds_records(100_000, 110_000));
        assert!(!space.holds_records(99_000, 120_000), "the snapshot may depend on earlier records");
        assert!(space.holds_records(100_000, 120_000));
        (0..STALL_TICKS).for_each(|_| space.tick());
        assert!(!space.holds_records(100_000, 120_000));
        space.advance_snapshot(1000);
        assert!(space.holds_records(100_000, 120_000));
        space.commit_snapshot(100_000);
        space.measured(120_000, 80_000);
        assert!(!space.holds_records(100_000, 120_000) && !space.needs_snapshot);
    }
}
