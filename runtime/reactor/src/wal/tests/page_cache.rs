//! Tests of records that are written to the page cache before they are synced.

use super::power_cut::PowerCutDisk;
use super::*;
use machine::{Rng, Seed};

/// A log under a random workload, whose snapshots hold the number of records that they replace.
struct Run {
    directory: TestDirectory,
    log: Log,
    rng: Rng,
    positions: Vec<LogPosition>,
    written: LogPosition,
    /// The result of the operation in flight on the queue of records.
    result: Option<i32>,
    /// The durable position at the last injected I/O error. A second error at that position would end the log.
    failed_at: Option<LogPosition>,
}

fn payload(number: usize) -> Vec<u8> {
    let length = if number % 97 == 96 { 70_000 } else { number * 131 % 3000 };
    vec![number as u8 | 1; length]
}

/// Checks the contents of a log, and returns its number of records.
fn count_recovered(directory: &TestDirectory) -> usize {
    let mut count = 0;
    let mut check = |recovered: Recovered<'_>| match recovered {
        Recovered::SnapshotPart(part) => count = usize::from_le_bytes(part.try_into().unwrap()),
        Recovered::Record(record) => {
            assert!(record == payload(count), "record {count} has the wrong content");
            count += 1;
        }
    };
    Log::read(&directory.0, shard(), "tally", 2, &mut check).unwrap();
    count
}

impl Run {
    fn new(seed: u64) -> Self {
        let directory = TestDirectory::in_memory();
        let (log, ..) = directory.open();
        let rng = Seed::new(seed).stream("workload");
        Self {
            directory,
            log,
            rng,
            positions: Vec::new(),
            written: LogPosition(0),
            result: None,
            failed_at: None,
        }
    }

    fn step(&mut self) {
        match self.rng.below(100) {
            0..35 => self.positions.push(self.log.append(&payload(self.positions.len()))),
            35 => {
                self.log.write_snapshot(&self.positions.len().to_le_bytes());
                self.log.commit_snapshot(self.log.end());
            }
            36..45 => self.log.tick(),
            45..80 => self.advance_records(),
            _ => {
                if let Some(result) =
                    self.log.next_operation(DiskQueue::Background).map(|next| next.perform())
                {
                    self.log.completed(DiskQueue::Background, result);
                }
            }
        }
        self.written = self.log.write_to_cache();
        write_watermark(&mut self.log, false);
    }

    fn advance_records(&mut self) {
        if let Some(result) = self.result.take() {
            assert_ne!(self.log.completed(DiskQueue::Records, result), Some(StorageEvent::DiskFailed));
            return;
        }
        let durable = self.log.durable();
        self.result = self.log.next_operation(DiskQueue::Records).map(|operation| match self.rng.below(12) {
            0 if self.failed_at.replace(durable) != Some(durable) => -libc::EIO,
            1 => -libc::ENOSPC,
            _ => operation.perform(),
        });
    }

    fn count_before(&self, end: LogPosition) -> usize {
        self.positions.partition_point(|position| *position <= end)
    }

    fn cut_power(&mut self) -> TestDirectory {
        let journal = fs::read(self.directory.0.join("calls")).unwrap();
        let after = TestDirectory::in_memory();
        PowerCutDisk::after(&journal, journal.len()).leave(&after.0, &mut self.rng).unwrap();
        after
    }
}

#[test]
fn written_records_survive_a_kill_and_synced_records_a_power_cut() {
    let mut lost_unsynced = 0;
    for seed in 0..40 {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        for _ in 0..20 {
            (0..25).for_each(|_| run.step());
            let written = run.count_before(run.written);
            assert!(count_recovered(&run.directory) >= written);
            let kept = count_recovered(&run.cut_power());
            assert!(kept >= run.count_before(run.log.durable()));
            lost_unsynced += usize::from(kept < written);
        }
    }
    assert!(lost_unsynced > 0, "no power cut has hit a cached record");
}

#[test]
fn damage_is_refused_once_cached_records_have_been_synced() {
    let (directory, mut log) = new_log();
    log.write_to_cache();
    let synced = store(&mut log, 0..3);
    let end = append(&mut log, 3..6);
    assert!(log.write_to_cache() >= end);
    assert!(run_disk(&mut log).is_empty() && !log.is_idle() && !log.is_direct());
    write_watermark(&mut log, true);
    let segment = directory.only_segment();
    let mut bytes = fs::read(&segment).unwrap();
    bytes[HEADER + synced.0 as usize + PREFIX] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let read = || Log::read(&directory.0, shard(), "tally", 2, &mut |_| ());
    assert_eq!(read().unwrap().records, 3);
    log.tick();
    run_disk(&mut log);
    write_watermark(&mut log, false);
    assert!(read().unwrap_err().sentence.contains("in data that had been synced"));
}

#[test]
fn buffered_writes_begin_a_new_segment_after_direct_ones() {
    let (directory, mut log) = new_log();
    store(&mut log, 0..3);
    let was_direct = log.is_direct();
    let end = append(&mut log, 3..6);
    assert_eq!(log.write_to_cache() < end, was_direct);
    run_disk(&mut log);
    assert!(append(&mut log, 6..9) <= log.write_to_cache());
    assert_eq!(directory.segments().len(), 1 + usize::from(was_direct));
    assert_eq!(directory.reopen(log), records(0..9));
}
