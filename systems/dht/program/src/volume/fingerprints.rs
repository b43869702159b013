//! Detects that Redis has written to the data directory since dht's first start, for example after a rollback. This serves the
//! directories without a [record of dumps](super::record), and earlier releases.
//!
//! Copying a volume changes times and inodes, so a fingerprint depends only on a file's contents. It covers the length and both ends, which
//! keeps restarts fast. That is enough, because a snapshot begins with its time and ends with its checksum, and an append-only file grows.

use super::durable;
use super::header::{Header, Origin};
use crate::exchange::import::redis_files::RedisFile;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The file in the data directory that holds the fingerprints, one on each line.
const RECORD: &str = "redis-fingerprints";

/// The number of bytes that are read at each end of a file.
const END_BYTES: u64 = 64 * 1024;

/// The paths and the fingerprints of Redis's files. Files that are empty, unreadable or written by dht are left out.
pub(super) struct Fingerprints(Vec<(PathBuf, String)>);

/// The result of comparing Redis's files with the record.
pub(super) enum Comparison<'a> {
    NoRecord,
    /// Files may have been removed, but none is new or different.
    Unchanged,
    Changed(&'a Path),
}

impl Fingerprints {
    pub(super) fn of(files: &[RedisFile]) -> Self {
        let parts = files.iter().flat_map(RedisFile::parts).flatten();
        let parts = parts.filter(|path| Header::read(path).origin == Origin::Other);
        Self(parts.filter_map(|path| fingerprint(&path).map(|text| (path, text))).collect())
    }

    pub(super) fn compare(&self, data: &Path) -> Comparison<'_> {
        let Ok(record) = fs::read_to_string(data.join(RECORD)) else { return Comparison::NoRecord };
        let changed = self.0.iter().find(|(_, text)| record.lines().all(|line| line != text));
        changed.map_or(Comparison::Unchanged, |(path, _)| Comparison::Changed(path))
    }

    /// Replaces the record atomically and durably.
    pub(super) fn record(&self, data: &Path) -> io::Result<()> {
        durable::create_if_missing(data)?;
        durable::replace(data, RECORD, |file| {
            self.0.iter().try_for_each(|(_, text)| writeln!(file, "{text}"))
        })
    }
}

pub(super) fn fingerprint(path: &Path) -> Option<String> {
    let length = path.metadata().ok().filter(|file| file.is_file() && file.len() > 0)?.len();
    fingerprint_up_to(path, length)
}

/// Whether the file at `path` begins with the file that has the `known` fingerprint.
pub(super) fn begins_with(path: &Path, known: &str) -> bool {
    let length = known.split(' ').next().and_then(|length| length.parse().ok()).filter(|_| path.is_file());
    length.and_then(|length| fingerprint_up_to(path, length)).is_some_and(|found| found == known)
}

fn fingerprint_up_to(path: &Path, length: u64) -> Option<String> {
    let file = File::open(path).ok()?;
    let count = length.min(END_BYTES);
    let mut ends = vec![0; 2 * count as usize];
    let (head, tail) = ends.split_at_mut(count as usize);
    file.read_exact_at(head, 0).ok()?;
    file.read_exact_at(tail, length - count).ok()?;
    // This is FNV-1a. Redis's CRC would not do, because it is zero for every whole snapshot.
    let hash = ends.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    });
    Some(format!("{length} {hash:016x}"))
}
