//! One core's log and snapshot, on a simulated disk that can be slow, tear writes, fill up, lose files and fail.
//!
//! A *commit* writes all pending records to the disk, and they are durable only after the commit has finished. A power cut during a commit
//! keeps or loses each sector independently. The first record that overlaps a lost sector is discarded, along with all later records.
//!
//! As in the reactor, snapshots have their own queue of writes. A snapshot can therefore be durable before the records that preceded it.

use core::time::Duration;
use machine::{DiskUse, LogPosition, Recovered, Rng, StorageEvent};
use std::collections::VecDeque;

/// The number of bytes that the disk writes atomically.
pub(crate) const SECTOR: u64 = 512;
/// The interval between retries on a full or hung disk.
pub(crate) const RETRY: Duration = Duration::from_millis(100);
/// The overhead of each record in bytes, for its length and checksum.
const RECORD_HEADER: u64 = 8;
/// The limit on buffered snapshot bytes. It is small so that services reach it in tests.
const SAVING_HIGH: usize = 2048;
/// As in the reactor, records that begin a new segment must wait for a commit. Segments are small so that this happens in tests.
const SEGMENT: u64 = 4096;

/// The ways in which [`Simulation::damage_disk`](crate::Simulation::damage_disk) can destroy durable data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskDamage {
    /// One of the other kinds, chosen at random.
    Any,
    /// A log loses a random number of its newest records, and at least one.
    TruncatedLog,
    /// A log loses all records that follow its snapshot.
    MissingLog,
    /// A log loses its snapshot.
    MissingSnapshot,
}

/// The durable state of a log when its process ended.
#[derive(Clone, Copy, Debug, Default)]
struct Watermark {
    durable: LogPosition,
    has_snapshot: bool,
}

/// A write of snapshot parts that is in progress.
#[derive(Clone, Copy, Debug)]
struct SnapshotWrite {
    bytes: usize,
    /// Whether the write makes the oldest complete snapshot durable.
    is_last: bool,
}

/// A log and its snapshot, including the data that is not yet durable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// The records, oldest first, each with its end position.
    records: VecDeque<(LogPosition, Box<[u8]>)>,
    snapshot: Vec<Box<[u8]>>,
    /// The parts of the snapshot that is being written.
    parts: Vec<Box<[u8]>>,
    /// Snapshots that are complete but not yet durable.
    saving: VecDeque<(LogPosition, Vec<Box<[u8]>>)>,
    /// The snapshot bytes whose write has not finished.
    fresh: usize,
    snapshot_write: Option<SnapshotWrite>,
    /// The position up to which the durable snapshot replaces the records.
    covered: LogPosition,
    /// Set when the disk aborts an unfinished snapshot. Further parts are ignored until the service also aborts the
    /// snapshot.
    snapshot_aborted: bool,
    /// Everything before this position is durable.
    durable: LogPosition,
    /// A killed process leaves the records between this position and `durable` in the page cache. Only the next start syncs them.
    synced: LogPosition,
    /// The end of the latest commit. A commit that has found the disk full is retried with the same records.
    commit_end: LogPosition,
    /// Everything before this position is durable, or may have reached the disk in a commit that is in progress or has failed.
    submitted: LogPosition,
    /// Everything before this position has been written to the page cache, so only a power cut can lose it.
    cached: LogPosition,
    next: LogPosition,
    /// Whether a commit is in progress. If `lying` is also set, the commit will report success without making anything
    /// durable.
    pub(crate) busy: bool,
    pub(crate) lying: bool,
    reported_full: bool,
    /// The service has received `DiskFull` and must not append records.
    pub(crate) known_full: bool,
    pub(crate) failed: bool,
    /// Whether a snapshot has been committed.
    pub(crate) has_snapshot: bool,
    /// The position last reported as durable. It is ahead of `durable` if the last commit falsely reported success (see
    /// `lying`).
    claimed: LogPosition,
    watermark: Watermark,
    /// The end of the log when this process last began a snapshot.
    attempted_at: LogPosition,
    /// The bytes of records that may follow `attempted_at` without waiting for the snapshot. It is `None` if space is not measured.
    margin_bytes: Option<u64>,
    /// The result of `Context::is_snapshot_needed`.
    pub(crate) needs_snapshot: bool,
}

impl Log {
    pub(crate) fn append(&mut self, record: &[u8]) -> LogPosition {
        assert!(!self.known_full, "appended a record after `DiskFull`; wait for `LogDurable` first");
        self.next.0 += RECORD_HEADER + record.len() as u64;
        self.records.push_back((self.next, record.into()));
        self.next
    }

    pub(crate) fn write_to_cache(&mut self) -> LogPosition {
        if !self.failed && !self.reported_full && self.next.0 / SEGMENT == self.claimed.0 / SEGMENT {
            self.cached = self.next;
        }
        self.cached.max(self.claimed)
    }

    pub(crate) fn save(&mut self, part: &[u8]) {
        if !self.snapshot_aborted {
            self.note_attempt();
            self.fresh += part.len();
            self.parts.push(part.into());
        }
    }

    pub(crate) fn saved(&mut self, upto: LogPosition) {
        assert!(upto <= self.next, "a snapshot cannot extend past the end of the log at {:?}", self.next);
        if !self.snapshot_aborted {
            self.note_attempt();
            self.saving.push_back((upto, core::mem::take(&mut self.parts)));
        }
    }

    /// Records the beginning of a snapshot, unless one is being written.
    fn note_attempt(&mut self) {
        if self.parts.is_empty() {
            self.attempted_at = self.next;
            self.needs_snapshot = false;
        }
    }

    /// Returns the free space for snapshot parts. A part counts against `SAVING_HIGH` until its write finishes.
    pub(crate) fn save_room(&self) -> usize {
        SAVING_HIGH.saturating_sub(self.fresh)
    }

    pub(crate) fn unsave(&mut self) {
        self.snapshot_aborted = false;
        self.parts.clear();
    }

    /// Aborts all uncommitted snapshots because the disk is full. Returns the number of `SnapshotAborted` events for the service.
    /// A write in progress has found its space, so it continues.
    pub(crate) fn give_up_snapshots(&mut self) -> usize {
        if self.snapshot_write.is_some() {
            return 0;
        }
        self.fresh = 0;
        let is_open = !self.parts.is_empty();
        // The service answers the first event with `abort_snapshot`, which also discards the open snapshot.
        let events = self.saving.len().max(usize::from(is_open));
        self.snapshot_aborted |= is_open;
        self.parts.clear();
        self.saving.clear();
        events
    }

    /// Returns whether a commit can begin and has something to write.
    pub(crate) fn wants_commit(&self) -> bool {
        !self.busy && !self.failed && self.next > self.claimed && !self.holds_records()
    }

    /// As in the reactor, records wait if they would take the space that a snapshot needs. Here they wait for its current write.
    fn holds_records(&self) -> bool {
        self.snapshot_write.is_some()
            && self.claimed >= self.attempted_at
            && self.margin_bytes.is_some_and(|margin| self.next.0 - self.attempted_at.0 > margin)
    }

    pub(crate) fn wants_snapshot_write(&self) -> bool {
        self.snapshot_write.is_none() && !self.failed && (!self.saving.is_empty() || self.fresh > 0)
    }

    pub(crate) fn wants_write(&self) -> bool {
        self.wants_commit() || self.wants_snapshot_write()
    }

    /// Returns the disk space used by this log and its snapshots, including pending writes and an unfinished snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        let saving: u64 = self.saving.iter().map(|(_, parts)| bytes_of(parts)).sum();
        self.record_bytes() + bytes_of(&self.snapshot) + bytes_of(&self.parts) + saving
    }

    fn record_bytes(&self) -> u64 {
        self.next.0 - self.start_of(0).0
    }

    /// Returns the position at which the record with this index begins, or the end of the log if there is no such record.
    fn start_of(&self, index: usize) -> LogPosition {
        let Some((end, record)) = self.records.get(index) else { return self.next };
        LogPosition(end.0 - RECORD_HEADER - record.len() as u64)
    }

    /// Updates `needs_snapshot`. `free` is this log's share of the free space, in bytes.
    pub(crate) fn measured(&mut self, free: u64) {
        let log = self.record_bytes();
        let since_attempt = log.min(self.next.0 - self.attempted_at.0);
        let usage = DiskUse { free, snapshot: bytes_of(&self.snapshot), log, since_attempt };
        let is_saving = !self.parts.is_empty() || !self.saving.is_empty();
        self.needs_snapshot = !is_saving && usage.needs_snapshot();
        if !is_saving {
            self.margin_bytes = Some(free.checked_sub(usage.snapshot).unwrap_or(free) / 4);
        }
    }

    pub(crate) fn begin(&mut self, lying: bool) {
        self.busy = true;
        self.lying = lying;
        self.submit(0);
    }

    /// Passes the records of a commit to the disk, except for the last `excess_bytes`, which do not fit. The records may survive a crash
    /// even if the commit never finishes.
    pub(crate) fn submit(&mut self, excess_bytes: u64) {
        if !self.reported_full {
            self.commit_end = self.next;
        }
        self.submitted = self.submitted.max(LogPosition(self.commit_end.0.saturating_sub(excess_bytes)));
    }

    /// Marks the disk as full. Returns `true` if that has not been reported yet.
    pub(crate) fn full(&mut self) -> bool {
        !core::mem::replace(&mut self.reported_full, true)
    }

    /// Finishes the commit and returns the event for the service.
    pub(crate) fn end(&mut self) -> Option<StorageEvent> {
        self.busy = false;
        if self.failed {
            return None;
        }
        if !self.lying {
            self.durable = self.submitted;
        }
        self.claimed = self.submitted;
        self.reported_full = false;
        Some(StorageEvent::LogDurable(self.claimed))
    }

    pub(crate) fn begin_snapshot_write(&mut self) {
        self.snapshot_write = Some(SnapshotWrite { bytes: self.fresh, is_last: !self.saving.is_empty() });
    }

    /// Finishes the write of snapshot parts, if there is one, and returns the event for the service.
    pub(crate) fn end_snapshot_write(&mut self) -> Option<StorageEvent> {
        let write = self.snapshot_write.take()?;
        self.fresh -= write.bytes;
        let (upto, parts) = self.saving.pop_front_if(|_| write.is_last)?;
        self.snapshot = parts;
        self.has_snapshot = true;
        self.covered = self.covered.max(upto);
        while self.records.pop_front_if(|(position, _)| *position <= upto).is_some() {}
        Some(StorageEvent::SnapshotCommitted(upto))
    }

    /// Simulates a crash. Returns the log that survives it, and whether any records were lost.
    ///
    /// If `power` is set, the crash is a power cut, and each sector that was not yet durable may be lost. Otherwise
    /// only the process dies, and the kernel may still write a prefix of the submitted data. If `unchecked` is set,
    /// recovery ignores checksums and accepts torn records.
    pub(crate) fn cut(mut self, power: bool, unchecked: bool, disk: &mut Rng) -> (Self, bool) {
        if self.snapshot_write.is_some() && disk.below(2) == 0 {
            self.end_snapshot_write();
        }
        self.submitted = self.submitted.max(self.cached);
        let mut records = self.records;
        let mut survives = self.durable;
        if self.submitted > self.durable && power {
            let survival_per_mille = *disk.pick(&[0, 200, 800, 1000]).expect("the array is not empty");
            let sectors = self.durable.0 / SECTOR..self.submitted.0.div_ceil(SECTOR);
            let lost: Vec<u64> = sectors.filter(|_| !disk.chance_per_mille(survival_per_mille)).collect();
            let first = lost.first().map_or(self.submitted.0, |sector| sector * SECTOR);
            survives = LogPosition(first.clamp(self.durable.0, self.submitted.0));
            if unchecked {
                survives = self.submitted;
                records
                    .iter_mut()
                    .for_each(|(position, record)| zero_lost_sectors(record, *position, self.durable, &lost));
            }
        } else if self.submitted > self.durable {
            survives = LogPosition(disk.between(self.durable.0, self.submitted.0)).max(self.cached);
        }
        let torn = records.iter().any(|(position, _)| *position > survives);
        records.retain(|(position, _)| *position <= survives);
        // If no record is left, the snapshot has replaced all durable records, and maybe more.
        let end = records.back().map_or(self.durable.max(self.covered), |(position, _)| *position);
        let kept = Self {
            records,
            snapshot: self.snapshot,
            has_snapshot: self.has_snapshot,
            covered: self.covered,
            synced: if power { end } else { self.durable },
            durable: end,
            submitted: end,
            next: end,
            claimed: end,
            watermark: Watermark { durable: end, has_snapshot: self.has_snapshot },
            ..Self::default()
        };
        (kept, torn)
    }

    /// Simulates a power cut for a log that has been [`cut`](Self::cut).
    pub(crate) fn cut_power_after_exit(&mut self, disk: &mut Rng) {
        if self.synced < self.durable && !self.is_short() {
            self.durable = self.synced;
            (*self, _) = core::mem::take(self).cut(true, false, disk);
        }
    }

    pub(crate) fn has_file_for(&self, damage: DiskDamage) -> bool {
        if damage == DiskDamage::MissingSnapshot { self.has_snapshot } else { !self.records.is_empty() }
    }

    /// Destroys data of a log that has been [`cut`](Self::cut), and that has a file for this damage.
    pub(crate) fn damage(&mut self, damage: DiskDamage, disk: &mut Rng) {
        match damage {
            DiskDamage::Any => unreachable!("the caller chooses the kind"),
            DiskDamage::TruncatedLog => self.truncate(disk.below(self.records.len() as u64) as usize),
            DiskDamage::MissingLog => self.truncate(0),
            DiskDamage::MissingSnapshot => {
                self.snapshot.clear();
                self.has_snapshot = false;
            }
        }
    }

    fn truncate(&mut self, count: usize) {
        [self.durable, self.submitted, self.next, self.claimed] = [self.start_of(count); 4];
        self.records.truncate(count);
    }

    /// Returns whether the log lacks data that it had when its process ended.
    pub(crate) fn is_short(&self) -> bool {
        self.durable < self.watermark.durable || (self.watermark.has_snapshot && !self.has_snapshot)
    }

    /// Replays the snapshot and then the records. A service receives them in `on_recover`, between `start` and `on_ready`.
    pub(crate) fn replay(&self, mut deliver: impl FnMut(Recovered<'_>)) {
        for part in &self.snapshot {
            deliver(Recovered::SnapshotPart(part));
        }
        for (_, record) in &self.records {
            deliver(Recovered::Record(record));
        }
    }
}

fn bytes_of(parts: &[Box<[u8]>]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}

/// Zeroes the bytes of a record that lie in `lost` sectors and were not yet durable. The record ends at `position`.
fn zero_lost_sectors(record: &mut [u8], position: LogPosition, durable: LogPosition, lost: &[u64]) {
    let begin = position.0 - record.len() as u64;
    for (place, byte) in (begin..).zip(record) {
        if place >= durable.0 && lost.contains(&(place / SECTOR)) {
            *byte = 0;
        }
    }
}
