//! Tests with a disk whose writes and syncs occasionally fail and corrupt their target blocks, including durable
//! records. Every acknowledged record must be recovered, however often the log is reopened.

use super::current_segment::KEPT_RECORD_MAX;
use super::power_cuts::{found, numbered};
use super::*;
use machine::file_io::AlignedBlocks;
use machine::{Rng, Seed};
use std::os::unix::fs::FileExt;

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

struct Work<'a> {
    directory: &'a TestDirectory,
    log: Log,
    /// The positions of all records. `durable` is the number of them that are durable.
    positions: Vec<LogPosition>,
    durable: usize,
    /// The file, offset and length of each write so far of the current *group*, a batch of records that become durable together.
    writes: Vec<(i32, u64, usize)>,
    /// True from an injected failure until the next group is durable. No failure is injected during that time, because a second failure
    /// would stop the log permanently.
    has_just_failed: bool,
    failures: u64,
    seed: u64,
    rng: Rng,
}

impl Work<'_> {
    fn append(&mut self) {
        let mut record = numbered(self.positions.len());
        if self.rng.below(60) == 0 {
            record.resize(KEPT_RECORD_MAX + self.rng.below(9000) as usize, 7);
        }
        self.positions.push(self.log.append(&record));
    }

    fn write_snapshot(&mut self) {
        let (position, count) = (self.log.end(), self.positions.len());
        self.log.write_snapshot(&count.to_le_bytes());
        self.log.commit_snapshot(position);
    }

    fn disk(&mut self, queue: DiskQueue) {
        let fails = queue == DiskQueue::Records && !self.has_just_failed && self.rng.below(8) == 0;
        let Some(operation) = self.log.next_operation(queue) else { return };
        if queue == DiskQueue::Records
            && let Operation::Write { fd, offset, bytes, .. } = &operation
        {
            self.writes.push((*fd, *offset, bytes.len()));
        }
        // A failed operation may have written all, some or none of its data.
        let result = if fails && self.rng.below(2) == 0 { 0 } else { operation.perform() };
        if fails {
            self.writes
                .drain(..)
                .for_each(|(fd, offset, length)| scribble(fd, offset, length, &mut self.rng));
            self.has_just_failed = true;
            self.failures += 1;
        }
        match self.log.completed(queue, if fails { -libc::EIO } else { result }) {
            Some(StorageEvent::LogDurable(upto)) => {
                self.durable = self.positions.partition_point(|position| *position <= upto);
                self.has_just_failed = false;
                self.writes.clear();
            }
            Some(StorageEvent::SnapshotCommitted(_)) | None => {}
            event => panic!("{event:?}"),
        }
    }

    /// Drops the log without flushing it, and reopens it.
    fn reopen(mut self) -> Self {
        // First let the log rewrite the damaged records, because they cannot be recovered before they are rewritten.
        for step in 0.. {
            if !self.has_just_failed {
                break;
            }
            assert!(step < 1000, "seed {}: the pending records were never written", self.seed);
            DiskQueue::ALL.into_iter().for_each(|queue| self.disk(queue));
        }
        drop(self.log);
        let (in_snapshot, records) = found(self.directory, super::power_cuts::Bug::None)
            .unwrap_or_else(|why| panic!("seed {}: {why}", self.seed));
        for (index, record) in records.iter().enumerate() {
            let expected = numbered(in_snapshot + index);
            assert_eq!(record[..expected.len()], expected, "record {}", in_snapshot + index);
        }
        let count = in_snapshot + records.len();
        assert!(
            count >= self.durable,
            "{} records were durable, but only {count} were recovered",
            self.durable
        );
        let (log, ..) = self.directory.open();
        self.positions.truncate(count);
        Self { log, durable: count, writes: Vec::new(), ..self }
    }
}

/// Overwrites random sectors of the given range with garbage.
fn scribble(fd: i32, offset: u64, length: usize, rng: &mut Rng) {
    let file = fs::File::open(format!("/proc/self/fd/{fd}")).unwrap();
    let mut bytes = vec![0; length];
    // The file may end before the range does.
    file.read_at(&mut bytes, offset).unwrap();
    let damaged = *rng.pick(&[0, 300, 1000]).unwrap();
    for byte in bytes.chunks_mut(SECTOR).filter(|_| rng.chance_per_mille(damaged)).flatten() {
        *byte = 0xa5;
    }
    let mut blocks = AlignedBlocks::default();
    blocks.extend(&bytes);
    let operation = Operation::Write { fd, offset, bytes: blocks.whole(), is_synced: false };
    assert_eq!(operation.perform(), blocks.whole().len() as i32);
}

#[test]
fn acknowledged_records_survive_corrupting_write_failures() {
    let mut failures = 0;
    for seed in 0..120 {
        let directory = TestDirectory::in_memory();
        let (log, ..) = directory.open();
        let mut rng = Seed::new(seed).stream("disk");
        let steps = rng.between(20, 200);
        let (positions, writes) = (Vec::new(), Vec::new());
        let mut work = Work {
            directory: &directory,
            log,
            positions,
            durable: 0,
            writes,
            has_just_failed: false,
            failures: 0,
            seed,
            rng,
        };
        for _ in 0..steps {
            match work.rng.below(100) {
                0..50 => work.append(),
                50..53 => work.write_snapshot(),
                53..85 => work.disk(DiskQueue::Records),
                85..97 => work.disk(DiskQueue::Background),
                _ => work = work.reopen(),
            }
        }
        failures += work.reopen().failures;
    }
    assert!(failures > 100, "only {failures} failures were injected");
}

#[test]
fn snapshot_keeps_an_abandoned_segment_until_its_replacement_is_durable() {
    let (directory, mut log) = new_log();
    let point = store(&mut log, 0..3);
    store(&mut log, 3..6);
    append(&mut log, 6..7);
    fail_next(&mut log, libc::EIO);
    log.commit_snapshot(point);
    while step_of(&mut log, DiskQueue::Background).1.is_none() {}
    assert_eq!(directory.reopen(log), records(3..6));
}
