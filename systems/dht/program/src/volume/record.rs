//! The record of Redis's files whose data the log already has. Any other file has been restored, or written by Redis.

use super::durable;
use super::fingerprints::begins_with;
use super::own_log::OwnLog;
use super::sighting::{
    SEPARATOR, Sighting, fingerprint_of, has_contents, is_replaced, later_write, stamps_of,
};
use super::stamp::Stamp;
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
#[serde(default)]
pub(super) struct Record {
    /// The fingerprints of the RDB file. While a dump is put in place, both the old and the new one are listed.
    rdb: Vec<String>,
    /// The same for the append-only files.
    append_only: Vec<String>,
    rdb_sightings: Sightings,
    append_only_sightings: Sightings,
    /// The latest download that has arrived in the place of the RDB file while the server was running.
    pub(super) download: Option<Sighting>,
    /// Whether the last dump has left out an existing RDB file, or existing append-only files.
    pub(super) is_rdb_outdated: bool,
    pub(super) is_append_only_outdated: bool,
    /// The [`LogMark`] whose state the files have, if it is known.
    mark: Option<[u64; 2]>,
    /// The [digest](OwnLog::digest) of a log that has only the data of the files, as after a last dump or a restore.
    pub(super) saved_log: Option<u64>,
    /// The Unix time of the last start or dump. A Redis that has run afterwards writes later files.
    pub(super) second: u64,
    /// The settings of the last run. Releases up to 0.1.5 recorded no [names](FileSettings::names).
    pub(super) names: Option<String>,
    pub(super) was_append_only: bool,
    pub(super) was_cluster_member: bool,
    /// The stamp of the record's own file. Whatever has changed its identity or its time has also changed those of Redis's files.
    stamp: Option<Stamp>,
}

/// The stamps of one kind of Redis's files. Without stamps, the contents alone identify a file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Sightings {
    known: Vec<Stamp>,
    /// A file that was seen in that place, but not loaded.
    ignored: Option<Sighting>,
}

/// The two kinds of Redis's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Rdb,
    AppendOnly,
}

impl Kind {
    pub(super) fn of(file: &RedisFile) -> Self {
        if file.is_snapshot() { Self::Rdb } else { Self::AppendOnly }
    }

    /// Returns the kind that Redis loads.
    pub(super) fn loaded(is_append_only: bool) -> Self {
        if is_append_only { Self::AppendOnly } else { Self::Rdb }
    }
}

impl Record {
    /// Returns a record that knows all files in `directory`.
    pub(super) fn of(directory: &Path, settings: FileSettings<'_>, mark: Option<LogMark>) -> Self {
        let mut record = Self::default();
        record.set_mark(mark);
        record.begin_run(settings);
        RedisFile::find(directory, settings).iter().for_each(|file| record.adopt(file));
        record
    }

    pub(super) fn read(directory: &Path) -> Option<Self> {
        let path = directory.join(NAME);
        let mut record: Self = serde_json::from_slice(&fs::read(&path).ok()?).ok()?;
        let (own, found) = (record.stamp, path.metadata().ok()?);
        let has_times = own.is_none_or(|own| own.has_time_of(&found));
        let is_copy = own.is_some_and(|own| own.is_replaced_by(&found));
        let Self { rdb_sightings: rdb, append_only_sightings: append_only, download, .. } = &mut record;
        let others = [&mut rdb.ignored, &mut append_only.ignored, download].into_iter().flatten();
        for stamps in others.map(|other| &mut other.stamps).chain([&mut rdb.known, &mut append_only.known]) {
            stamps.retain(|_| has_times);
            stamps.iter_mut().filter(|_| is_copy).for_each(|stamp| stamp.identity = None);
        }
        Some(record)
    }

    pub(super) fn write(&mut self, directory: &Path) -> io::Result<()> {
        durable::replace(directory, NAME, |file| {
            Stamp::write_into(file, |file, stamp| {
                self.stamp = Some(stamp);
                file.write_all(&serde_json::to_vec(self)?)
            })
        })
    }

    pub(super) fn begin_run(&mut self, settings: FileSettings<'_>) {
        self.names = Some(settings.names());
        self.set_time();
    }

    pub(super) fn set_time(&mut self) {
        self.second = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        !self.entry(kind).0.is_empty()
    }

    pub(super) fn is_outdated(&self, kind: Kind) -> bool {
        match kind {
            Kind::Rdb => self.is_rdb_outdated,
            Kind::AppendOnly => self.is_append_only_outdated,
        }
    }

    /// Whether the contents of `file` are known.
    pub(super) fn knows(&self, file: &RedisFile) -> bool {
        self.entry(Kind::of(file)).0.iter().any(|known| has_contents(file, known))
    }

    /// Whether `file` is a known `dump.rdb` with further bytes behind it. No server writes such a file, so it is no backup.
    pub(super) fn is_extended(&self, file: &RedisFile) -> bool {
        file.is_snapshot() && self.knows(file) && !self.rdb.contains(&fingerprint_of(file))
    }

    /// Whether the file at `path` is a part of the known append-only files.
    pub(super) fn knows_part(&self, path: &Path) -> bool {
        self.append_only.iter().flat_map(|parts| parts.split(SEPARATOR)).any(|part| begins_with(path, part))
    }

    /// Whether `file` is known, and has not been put in place again.
    pub(super) fn is_unchanged(&self, file: &RedisFile) -> bool {
        let stamps = self.stamps(Kind::of(file));
        !is_replaced(file, stamps) && later_write(file, stamps).is_none() && self.knows(file)
    }

    pub(super) fn stamps(&self, kind: Kind) -> &[Stamp] {
        &self.entry(kind).1.known
    }

    pub(super) fn has_ignored(&self, file: &RedisFile) -> bool {
        self.entry(Kind::of(file)).1.ignored.as_ref().is_some_and(|ignored| ignored.describes(file))
    }

    /// Makes `file` the only known file of its kind.
    pub(super) fn adopt(&mut self, file: &RedisFile) {
        // Neither Redis nor `cp` need have synced the file, and after a power cut it would look like another one.
        let others = file.path().ancestors().take(2).map(Path::to_owned);
        durable::try_sync_all(file.parts().unwrap_or_default().into_iter().chain(others));
        let (known, sightings) = self.entry_mut(Kind::of(file));
        // A known fingerprint stays, because it leaves out the appended bytes, which a power cut may still take away.
        let previous = known.drain(..).find(|known| has_contents(file, known));
        known.push(previous.unwrap_or_else(|| fingerprint_of(file)));
        sightings.known = stamps_of(file);
    }

    pub(super) fn ignore(&mut self, file: &RedisFile) {
        self.entry_mut(Kind::of(file)).1.ignored = Some(Sighting::of(file));
    }

    /// Any file of this kind that appears later counts as put in place.
    pub(super) fn forget(&mut self, kind: Kind) {
        let (known, sightings) = self.entry_mut(kind);
        (*known, *sightings) = Default::default();
    }

    /// Adds a dump that is about to replace the file `old`, so that either may be found after a crash.
    pub(super) fn expect_dump(&mut self, kind: Kind, fingerprint: &str, old: Option<&RedisFile>) {
        let (known, sightings) = self.entry_mut(kind);
        // The fingerprints of failed attempts must not accumulate.
        known.retain(|known| old.is_some_and(|old| has_contents(old, known)));
        known.push(fingerprint.to_owned());
        sightings.known.clear();
    }

    /// Makes a dump that is in place the only known file of its kind. From now on, the previous dump counts as a restore.
    pub(super) fn confirm_dump(&mut self, kind: Kind, fingerprint: &str, file: Option<&RedisFile>) {
        self.download.take_if(|_| kind == Kind::Rdb);
        let (known, sightings) = self.entry_mut(kind);
        *known = vec![fingerprint.to_owned()];
        *sightings = Sightings { known: file.map(stamps_of).unwrap_or_default(), ignored: None };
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

    fn entry(&self, kind: Kind) -> (&Vec<String>, &Sightings) {
        match kind {
            Kind::Rdb => (&self.rdb, &self.rdb_sightings),
            Kind::AppendOnly => (&self.append_only, &self.append_only_sightings),
        }
    }

    fn entry_mut(&mut self, kind: Kind) -> (&mut Vec<String>, &mut Sightings) {
        match kind {
            Kind::Rdb => (&mut self.rdb, &mut self.rdb_sightings),
            Kind::AppendOnly => (&mut self.append_only, &mut self.append_only_sightings),
        }
    }
}
