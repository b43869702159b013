//! The record of Redis's files whose data the log already has. Any other contents have been restored, or written by Redis.

use super::durable;
use super::fingerprints::fingerprint;
use super::own_log::OwnLog;
use crate::exchange::import::redis_files::{FileSettings, RedisFile};
use dht::dumps::LogMark;
use serde::{Deserialize, Serialize};
use std::io::Write as _;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

/// The JSON of this file is a stored format.
pub(super) const NAME: &str = "redis-files.json";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The fingerprints of the RDB file. While a dump is put in place, both the old and the new one are listed.
    pub(super) rdb: Vec<String>,
    /// The same for the append-only files.
    pub(super) append_only: Vec<String>,
    /// Whether the last dump has left out an existing RDB file, or existing append-only files.
    pub(super) is_rdb_outdated: bool,
    pub(super) is_append_only_outdated: bool,
    /// The [`LogMark`] whose state the files have, if it is known.
    mark: Option<[u64; 2]>,
    /// The [digest](OwnLog::digest) of a log that has only the data of the files, as after a last dump or a restore.
    pub(super) saved_log: Option<u64>,
    /// The Unix time at which the record was written. A Redis that has run afterwards writes later files.
    pub(super) second: u64,
    /// The settings of the last run.
    pub(super) was_append_only: bool,
    pub(super) was_cluster_member: bool,
}

impl Record {
    /// Returns a record that knows all files in `directory`.
    pub(super) fn of(directory: &Path, settings: FileSettings<'_>, mark: Option<LogMark>) -> Self {
        let mut record = Self::default();
        record.set_mark(mark);
        RedisFile::find(directory, settings).iter().for_each(|file| record.adopt(file));
        record
    }

    pub(super) fn read(directory: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(directory.join(NAME)).ok()?).ok()
    }

    pub(super) fn write(&mut self, directory: &Path) -> io::Result<()> {
        self.second = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        durable::replace(directory, NAME, |file| file.write_all(&serde_json::to_vec(self)?))
    }

    pub(super) fn knows(&self, file: &RedisFile) -> bool {
        if file.is_snapshot() { &self.rdb } else { &self.append_only }.contains(&fingerprint_of(file))
    }

    /// Returns whether `file` is known. If so, forgets the other files of its kind.
    pub(super) fn confirm(&mut self, file: &RedisFile) -> bool {
        self.knows(file).then(|| self.adopt(file)).is_some()
    }

    /// Makes `file` the only known file of its kind.
    pub(super) fn adopt(&mut self, file: &RedisFile) {
        let known = if file.is_snapshot() { &mut self.rdb } else { &mut self.append_only };
        *known = vec![fingerprint_of(file)];
    }

    /// Returns false if the last dump is known to have all writes of the log.
    pub(super) fn may_lack_writes(&self, log: OwnLog<'_>) -> bool {
        log.is_used() && self.saved_log != Some(log.digest())
    }

    pub(super) fn mark(&self) -> Option<LogMark> {
        self.mark.map(|[snapshot, bytes]| LogMark { snapshot, bytes })
    }

    pub(super) fn set_mark(&mut self, mark: Option<LogMark>) {
        self.mark = mark.map(|LogMark { snapshot, bytes }| [snapshot, bytes]);
    }
}

/// Empty parts are left out, so a base without increments has the fingerprint of the same dump.
fn fingerprint_of(file: &RedisFile) -> String {
    let parts = file.parts().unwrap_or_default();
    let filled = parts.iter().filter(|path| !path.metadata().is_ok_and(|file| file.len() == 0));
    filled
        .map(|path| fingerprint(path).unwrap_or_else(|| "unreadable".to_owned()))
        .collect::<Vec<_>>()
        .join(", ")
}
