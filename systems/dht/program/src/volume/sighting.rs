//! Describes one of Redis's files as it was found, so that a later look can tell whether it is still the same file.

use super::fingerprints::fingerprint;
use super::stamp::Stamp;
use crate::exchange::import::redis_files::RedisFile;
use serde::{Deserialize, Serialize};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

/// Separates the fingerprints of the parts of append-only files.
pub(super) const SEPARATOR: &str = ", ";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sighting {
    fingerprint: String,
    pub(super) stamps: Vec<Stamp>,
    /// The file's change time, in seconds and nanoseconds. Unlike the modification time, it is also recent for a restored backup.
    pub(super) changed: (i64, i64),
}

impl Sighting {
    pub(super) fn of(file: &RedisFile) -> Self {
        let changed = file.path().metadata().map_or((0, 0), |file| (file.ctime(), file.ctime_nsec()));
        Self { fingerprint: fingerprint_of(file), stamps: stamps_of(file), changed }
    }

    pub(super) fn describes(&self, file: &RedisFile) -> bool {
        self.fingerprint == fingerprint_of(file) && have_stamps(file, &self.stamps)
    }
}

/// Empty parts are left out, so a base without increments has the fingerprint and the stamp of the same dump.
pub(super) fn filled_parts(file: &RedisFile) -> Vec<PathBuf> {
    let mut parts = file.parts().unwrap_or_default();
    parts.retain(|path| !path.metadata().is_ok_and(|file| file.len() == 0));
    parts
}

pub(super) fn fingerprint_of(file: &RedisFile) -> String {
    let of_part = |path: &PathBuf| fingerprint(path).unwrap_or_else(|| "unreadable".to_owned());
    filled_parts(file).iter().map(of_part).collect::<Vec<_>>().join(SEPARATOR)
}

pub(super) fn stamps_of(file: &RedisFile) -> Vec<Stamp> {
    filled_parts(file).iter().flat_map(fs::metadata).map(|part| Stamp::of(&part, false)).collect()
}

/// Every file matches an empty list.
pub(super) fn have_stamps(file: &RedisFile, stamps: &[Stamp]) -> bool {
    stamps.iter().zip(filled_parts(file)).all(|(stamp, path)| stamp.matches(&path))
}
