//! Power cut tests. They run a log and record its disk operations in a journal. They then simulate power cuts at random points of that
//! journal, and check that all acknowledged data is recovered. Deliberately injected bugs must each be detected within a few seeds.

use super::power_cut::PowerCutDisk;
use super::*;
use machine::{Rng, Seed};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    None,
    /// One write or sync in eight falsely reports that its data is durable.
    LostSyncs,
    /// A record counts as durable when it is appended.
    EarlyAcknowledgement,
    /// The reader does not verify checksums.
    NoChecksums,
}

/// The log's acknowledgement that data is durable. `at` is the length of the journal at the time of the acknowledgement.
#[derive(Debug, Default)]
struct Promise {
    at: usize,
    /// The number of durable records.
    records: usize,
    /// The number of records that a durable snapshot covers.
    in_snapshot: usize,
}

struct Work {
    log: Log,
    journal: PathBuf,
    /// The positions of the appended records.
    positions: Vec<LogPosition>,
    /// The position of each snapshot and the number of records that it covers.
    snapshots: Vec<(LogPosition, usize)>,
    promises: Vec<Promise>,
    disk: Rng,
    /// True from an injected failure until the next batch of records is durable. No failure is injected during that time, because a second
    /// failure would stop the log permanently.
    has_just_failed: bool,
    bug: Bug,
}

pub(super) fn numbered(number: usize) -> Vec<u8> {
    let mut bytes = number.to_le_bytes().to_vec();
    bytes.extend((0..number * 37 % 900).map(|index| (index ^ number) as u8 | 1));
    bytes
}

impl Work {
    fn note(&mut self, event: Option<StorageEvent>) {
        let last = self.promises.last().map_or((0, 0), |promise| (promise.records, promise.in_snapshot));
        let at = fs::metadata(&self.journal).unwrap().len() as usize;
        match event {
            Some(StorageEvent::LogDurable(upto)) => {
                let records = self.positions.partition_point(|position| *position <= upto);
                self.promises.push(Promise { at, records, in_snapshot: last.1 });
            }
            Some(StorageEvent::SnapshotCommitted(upto)) => {
                let in_snapshot = self.snapshots.iter().find(|(position, _)| *position == upto).unwrap().1;
                self.promises.push(Promise { at, records: last.0, in_snapshot });
            }
            Some(StorageEvent::SnapshotAborted | StorageEvent::DiskFull | StorageEvent::DiskFailed) => {
                panic!("{event:?}")
            }
            None => {}
        }
    }

    fn append(&mut self) {
        let position = self.log.append(&numbered(self.positions.len()));
        self.positions.push(position);
        if self.bug == Bug::EarlyAcknowledgement {
            self.note(Some(StorageEvent::LogDurable(position)));
        }
    }

    fn write_snapshot(&mut self) {
        let (position, records) = (self.log.end(), self.positions.len());
        self.log.write_snapshot(&records.to_le_bytes());
        self.log.write_snapshot(&vec![9; self.disk.below(3000) as usize]);
        self.log.commit_snapshot(position);
        self.snapshots.push((position, records));
    }

    fn disk(&mut self, queue: DiskQueue) {
        let fails = queue == DiskQueue::Records && !self.has_just_failed && self.disk.below(12) == 0;
        let Some(operation) = self.log.next_operation(queue) else { return };
        self.has_just_failed |= fails;
        // The journal lists a failed write as submitted, so any part of it may survive the power cut.
        let result = if fails { -libc::EIO } else { operation.perform() };
        let event = self.log.completed(queue, result);
        self.has_just_failed &= !matches!(event, Some(StorageEvent::LogDurable(_)));
        self.note(event);
        self.log.tick();
        write_watermark(&mut self.log, false);
    }
}

/// Runs a random workload, and returns the journal and the acknowledgements.
fn run_workload(directory: &TestDirectory, seed: u64, bug: Bug) -> (Vec<u8>, Vec<Promise>) {
    let seed = Seed::new(seed);
    let mut workload = seed.stream("workload");
    let journal = directory.0.join("calls");
    let (log, ..) = directory.open();
    let mut work = Work {
        log,
        journal: journal.clone(),
        positions: Vec::new(),
        snapshots: Vec::new(),
        promises: Vec::new(),
        disk: seed.stream("disk"),
        has_just_failed: false,
        bug,
    };
    for _ in 0..workload.between(10, 150) {
        match workload.below(100) {
            0..60 => (0..workload.between(1, 12)).for_each(|_| work.append()),
            60..63 => work.write_snapshot(),
            63..88 => work.disk(DiskQueue::Records),
            _ => work.disk(DiskQueue::Background),
        }
    }
    drop(work.log);
    (fs::read(journal).unwrap(), work.promises)
}

/// With `Bug::LostSyncs`, rewrites the journal as if the disk had silently skipped some syncs.
fn with_lost_syncs(journal: &[u8], seed: u64, bug: Bug) -> Vec<u8> {
    if bug != Bug::LostSyncs {
        return journal.to_vec();
    }
    let mut rng = Seed::new(seed).stream("left out");
    let (mut rest, mut honest) = (journal, Vec::new());
    while let Some((call, used)) = calls::read(rest) {
        let is_durable = matches!(call, calls::Call::Wrote(_, _, true) | calls::Call::Synced(_));
        let mut entry = rest[..used].to_vec();
        if is_durable && rng.below(8) == 0 {
            // Change the type of the entry to a type that does not make the data durable. The entry must keep its length, because the test
            // identifies points in time by their offsets in the journal.
            entry[0] = match call {
                calls::Call::Wrote(..) => 4,
                _ => 6,
            };
        }
        honest.extend(entry);
        rest = &rest[used..];
    }
    honest
}

/// Recovers the log. Returns the number of records that the snapshot covers, and the later records.
pub(super) fn found(directory: &TestDirectory, bug: Bug) -> Result<(usize, Vec<Vec<u8>>), String> {
    if bug == Bug::NoChecksums {
        return Ok((0, unchecked(directory)));
    }
    let (_, found, _) = directory.try_open(shard(), "tally", 2).map_err(|error| error.sentence)?;
    let mut in_snapshot = 0;
    let mut records = Vec::new();
    for (index, piece) in found.into_iter().enumerate() {
        match piece {
            Found::Part(part) if index == 0 => {
                in_snapshot = usize::from_le_bytes(part[..].try_into().unwrap());
            }
            Found::Part(_) => {}
            Found::Record(record) => records.push(record),
        }
    }
    Ok((in_snapshot, records))
}

/// Reads the segments without verifying checksums.
fn unchecked(directory: &TestDirectory) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    for path in directory.segments() {
        let bytes = fs::read(path).unwrap();
        let mut at = HEADER;
        while let Some(prefix) = bytes.get(at..).and_then(|rest| rest.first_chunk::<PREFIX>()) {
            let read = disk_format::Prefix::read(*prefix);
            let Some(payload) = bytes.get(at + PREFIX..at + PREFIX + read.length) else { break };
            if *prefix == [0; PREFIX] {
                break;
            }
            if read.kind == disk_format::Kind::Data {
                records.push(payload.to_vec());
            }
            at += PREFIX + read.length;
        }
    }
    records
}

/// Runs one seed: a workload, then several power cuts and recoveries. Returns the first problem, if any.
fn check(seed: u64, bug: Bug) -> Option<String> {
    let directory = TestDirectory::in_memory();
    let (journal, promises) = run_workload(&directory, seed, bug);
    let journal = with_lost_syncs(&journal, seed, bug);
    let mut rng = Seed::new(seed).stream("cuts");
    for _ in 0..4 {
        let cut = rng.below(journal.len() as u64 + 1) as usize;
        let after = TestDirectory::in_memory();
        PowerCutDisk::after(&journal, cut).leave(&after.0, &mut rng).unwrap();
        let promise = promises.iter().rfind(|promise| promise.at <= cut);
        let (durable, in_snapshot) = promise.map_or((0, 0), |promise| (promise.records, promise.in_snapshot));
        let (stands_for, records) = match found(&after, bug) {
            Ok(found) => found,
            Err(sentence) => return Some(format!("cut at {cut}: {sentence}")),
        };
        if stands_for < in_snapshot {
            return Some(format!(
                "cut at {cut}: a snapshot for {in_snapshot} was durable, one for {stands_for} is there"
            ));
        }
        // `unchecked` ignores snapshots, so with `Bug::NoChecksums` the expected sequence starts at the number stored in the first record.
        let first = match (bug, records.first()) {
            (Bug::NoChecksums, Some(record)) if record.len() >= 8 => {
                usize::from_le_bytes(record[..8].try_into().unwrap())
            }
            _ => stands_for,
        };
        for (index, record) in records.iter().enumerate() {
            if *record != numbered(first + index) {
                return Some(format!("cut at {cut}: record {} has the wrong content", first + index));
            }
        }
        if first + records.len() < durable {
            let there = first + records.len();
            return Some(format!("cut at {cut}: {durable} records were durable and {there} are there"));
        }
    }
    None
}

#[test]
fn acknowledged_data_survives_a_power_cut() {
    for seed in 0..150 {
        if let Some(wrong) = check(seed, Bug::None) {
            panic!("seed {seed}, {wrong}");
        }
    }
}

#[test]
fn records_survive_a_power_cut_after_a_start_from_a_snapshot_beyond_the_log() {
    let directory = TestDirectory::in_memory();
    let (mut log, ..) = directory.open();
    // The snapshot makes the log continue in a second segment.
    store(&mut log, 0..5);
    snapshot(&mut log, b"first");
    store(&mut log, 5..10);
    let upto = append(&mut log, 10..20);
    log.commit_snapshot(upto);
    while step_of(&mut log, DiskQueue::Background).1 != Some(StorageEvent::SnapshotCommitted(upto)) {}
    drop(log);
    let (mut log, ..) = directory.open();
    append(&mut log, 20..30);
    while !matches!(step(&mut log).1, Some(StorageEvent::LogDurable(_))) {}
    let journal = fs::read(directory.0.join("calls")).unwrap();
    for seed in 0..20 {
        let after = TestDirectory::in_memory();
        PowerCutDisk::after(&journal, journal.len())
            .leave(&after.0, &mut Seed::new(seed).stream("cut"))
            .unwrap();
        assert_eq!(after.open().1, records(20..30), "seed {seed}");
    }
    run_disk(&mut log);
    assert_eq!(directory.reopen(log), records(20..30));
}

#[test]
fn injected_bugs_are_detected() {
    for (seeds, bug) in [(20, Bug::LostSyncs), (10, Bug::EarlyAcknowledgement), (20, Bug::NoChecksums)] {
        let is_caught = (0..seeds).any(|seed| check(seed, bug).is_some());
        assert!(is_caught, "{bug:?} was not caught in {seeds} seeds");
    }
}
