//! Describes one of Redis's files as it was found, so that a later look can tell whether it is still the same file.

use super::fingerprints::{begins_with, fingerprint};
use super::stamp::Stamp;
use crate::exchange::import::redis_files::RedisFile;
use serde::{Deserialize, Serialize};
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

/// Separates the fingerprints of the parts of append-only files.
pub(super) const SEPARATOR: &str = ", ";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sighting {
    fingerprint: String,
    pub(super) stamps: Vec<Stamp>,
}

impl Sighting {
    pub(super) fn of(file: &RedisFile) -> Self {
        Self { fingerprint: fingerprint_of(file), stamps: stamps_of(file) }
    }

    pub(super) fn describes(&self, file: &RedisFile) -> bool {
        has_contents(file, &self.fingerprint) && later_write(file, &self.stamps).is_none()
    }
}

/// Empty parts are left out, so a base without increments has the fingerprint of the same dump.
pub(super) fn filled_parts(file: &RedisFile) -> Vec<PathBuf> {
    let mut parts = file.parts().unwrap_or_default();
    parts.retain(|path| !path.metadata().is_ok_and(|file| file.len() == 0));
    parts
}

pub(super) fn is_rdb(part: &Path) -> bool {
    part.extension().is_some_and(|kind| kind == "rdb")
}

pub(super) fn fingerprint_of(file: &RedisFile) -> String {
    let of_part = |path: &PathBuf| fingerprint(path).unwrap_or_else(|| "unreadable".to_owned());
    filled_parts(file).iter().map(of_part).collect::<Vec<_>>().join(SEPARATOR)
}

/// Whether `file` has the `known` fingerprint. The bytes that follow a dump in its file do not count, because dht appends its commands
/// there without syncing them. Redis appends only to files of its own.
pub(super) fn has_contents(file: &RedisFile, known: &str) -> bool {
    known == fingerprint_of(file)
        || matches!(&filled_parts(file)[..], [dump] if (file.is_snapshot() || is_rdb(dump)) && begins_with(dump, known))
}

/// Returns the metadata of the parts, and then of the manifest if there is one.
pub(super) fn metadata_of(file: &RedisFile) -> Vec<Metadata> {
    let mut paths = file.parts().unwrap_or_default();
    paths.extend(matches!(file, RedisFile::Manifest(_)).then(|| file.path().to_owned()));
    paths.iter().map_while(|path| fs::metadata(path).ok()).collect()
}

pub(super) fn stamps_of(file: &RedisFile) -> Vec<Stamp> {
    metadata_of(file).iter().map(Stamp::of).collect()
}

/// Whether the dump or the base is another file than the one that was stamped.
pub(super) fn is_replaced(file: &RedisFile, stamps: &[Stamp]) -> bool {
    stamps.first().zip(metadata_of(file).first()).is_some_and(|(stamp, found)| stamp.is_replaced_by(found))
}

/// If the dump has been written since it was stamped, or both the base and the manifest, returns the earlier time.
///
/// The servers write only one of those two: dht appends to the base, and Redis adds a part to the manifest when it starts.
pub(super) fn later_write(file: &RedisFile, stamps: &[Stamp]) -> Option<u64> {
    let found = metadata_of(file);
    if found.len() != stamps.len() {
        return None;
    }
    let write = |index: usize| stamps.get(index)?.later_write(found.get(index)?);
    Some(write(0)?.min(write(found.len() - 1)?))
}
