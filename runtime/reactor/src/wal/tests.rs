//! Tests of the log on real files, with scripted disk errors where needed.

mod failed_writes;
mod full_and_failing_disks;
mod page_cache;
mod power_cuts;
mod recovery;
mod short_logs;

use super::disk_format::{HEADER, PREFIX};
use super::*;
use machine::{CoreId, NodeId};
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

/// A temporary directory that is removed on drop.
struct TestDirectory(PathBuf);

impl TestDirectory {
    fn new() -> Self {
        Self::within(&std::env::temp_dir())
    }

    /// Uses a tmpfs if possible. This is for tests that open many logs and do not depend on real disk behaviour.
    fn in_memory() -> Self {
        let memory = Path::new("/dev/shm");
        if memory.is_dir() { Self::within(memory) } else { Self::new() }
    }

    fn within(directory: &Path) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("log-test-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let path = directory.join(name);
        fs::create_dir(&path).unwrap();
        Self(path)
    }

    /// Opens the log and returns it with the recovered data.
    fn open(&self) -> (Log, Vec<Found>, Replayed) {
        self.try_open(shard(), "tally", 2).unwrap()
    }

    /// Closes the log, reopens it, and returns the recovered data.
    fn reopen(&self, log: Log) -> Vec<Found> {
        drop(log);
        self.open().1
    }

    fn try_open(
        &self,
        shard: ShardInfo,
        system: &str,
        version: u32,
    ) -> Result<(Log, Vec<Found>, Replayed), ExitError> {
        let mut found = Vec::new();
        let mut on_recovered = |recovered: Recovered<'_>| {
            found.push(match recovered {
                Recovered::SnapshotPart(bytes) => Found::Part(bytes.to_vec()),
                Recovered::Record(bytes) => Found::Record(bytes.to_vec()),
            });
        };
        let options = WalOptions { segment_bytes: SEGMENT, calls: Some(self.0.join("calls")) };
        let (log, replayed) = Log::open(&self.0, shard, system, version, &options, &mut on_recovered)?;
        Ok((log, found, replayed))
    }

    fn refusal(&self, shard: ShardInfo, system: &str, version: u32) -> String {
        let error = self.try_open(shard, system, version).map(|_| ()).unwrap_err();
        assert_eq!(error.status, crate::fatal::STATUS_UNREADABLE);
        error.sentence
    }

    /// Returns the sorted names of the log's files.
    fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.0).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.retain(|name| !["core-1.lock", "core-1.watermark", "calls"].contains(&name.as_str()));
        names.sort();
        names
    }

    /// Returns the segments, oldest first.
    fn segments(&self) -> Vec<PathBuf> {
        let mut segments = Vec::new();
        for name in self.files() {
            let path = self.0.join(&name);
            let bytes = fs::read(&path).unwrap();
            if let disk_format::ReadHeader::Header(header) =
                disk_format::Header::read(&bytes[..HEADER.min(bytes.len())], disk_format::FileKind::Segment)
            {
                segments.push((header.number, path));
            }
        }
        segments.sort();
        segments.into_iter().map(|(_, path)| path).collect()
    }

    fn only_segment(&self) -> PathBuf {
        let segments = self.segments();
        assert_eq!(segments.len(), 1, "{segments:?}");
        segments[0].clone()
    }
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A small segment size, so that logs have many segments.
const SEGMENT: u64 = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Found {
    Part(Vec<u8>),
    Record(Vec<u8>),
}

fn record(number: usize) -> Vec<u8> {
    // Records vary in content and length, including zero.
    (0..number * 7 % 40).map(|index| (number * 31 + index) as u8).collect()
}

fn records(numbers: std::ops::Range<usize>) -> Vec<Found> {
    numbers.map(|number| Found::Record(record(number))).collect()
}

fn shard() -> ShardInfo {
    ShardInfo { node: NodeId(3), core: CoreId(1), cores: 2 }
}

/// Performs all pending operations and returns the resulting events.
fn run_disk(log: &mut Log) -> Vec<StorageEvent> {
    let mut events = Vec::new();
    loop {
        let before = events.len();
        let mut is_done = true;
        for queue in DiskQueue::ALL {
            if let Some(operation) = log.next_operation(queue) {
                is_done = false;
                let result = operation.perform();
                events.extend(log.completed(queue, result));
            }
        }
        if is_done && events.len() == before {
            return events;
        }
    }
}

/// Writes the watermark if that is due. Returns whether the write was synced.
fn write_watermark(log: &mut Log, is_exiting: bool) -> Option<bool> {
    let operation = log.next_watermark_operation(is_exiting)?;
    let is_synced = matches!(operation, Operation::Write { is_synced: true, .. });
    let result = operation.perform();
    log.watermark_completed(result);
    Some(is_synced)
}

/// Creates an empty directory and opens a new log in it.
fn new_log() -> (TestDirectory, Log) {
    let directory = TestDirectory::new();
    let (log, ..) = directory.open();
    (directory, log)
}

/// Appends records and makes them durable.
fn store(log: &mut Log, numbers: std::ops::Range<usize>) -> LogPosition {
    let position = append(log, numbers);
    run_disk(log);
    position
}

/// Writes a snapshot that consists of `part` and covers the whole log, and makes it durable.
fn snapshot(log: &mut Log, part: &[u8]) -> Vec<StorageEvent> {
    log.write_snapshot(part);
    log.commit_snapshot(log.end());
    run_disk(log)
}

/// Performs one operation of the records queue. Returns whether it was a write, and the resulting event.
fn step(log: &mut Log) -> (bool, Option<StorageEvent>) {
    step_of(log, DiskQueue::Records)
}

fn step_of(log: &mut Log, queue: DiskQueue) -> (bool, Option<StorageEvent>) {
    let operation = log.next_operation(queue).expect("the queue should have an operation");
    let is_write = matches!(operation, Operation::Write { .. });
    let result = operation.perform();
    (is_write, log.completed(queue, result))
}

/// Fails the next operation of the records queue with `errno`.
fn fail_next(log: &mut Log, errno: i32) -> Option<StorageEvent> {
    assert!(log.next_operation(DiskQueue::Records).is_some());
    log.completed(DiskQueue::Records, -errno)
}

fn append(log: &mut Log, numbers: std::ops::Range<usize>) -> LogPosition {
    numbers.map(|number| log.append(&record(number))).last().unwrap()
}
