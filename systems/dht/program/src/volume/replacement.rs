//! Replaces the log of a used directory, so that a crash leaves either the old data or the new.
//!
//! The new data are written to a subdirectory, and renaming that subdirectory commits the replacement. The remaining steps can be
//! repeated, and the next start finishes them.

use super::aside::Aside;
use super::durable;
use super::fingerprints::Fingerprints;
use super::own_log::OwnLog;
use super::record::{self, Record};
use crate::exchange::import::conversion::convert;
use crate::exchange::import::redis_files::{FileSettings, RedisFile};
use cli::process::logs::{self, Level};
use dht::Config;
use dht::dumps::LogMark;
use machine::NodeId;
use reactor::{ExitError, FirstSnapshot};
use std::{fs, io};

const UNFINISHED: &str = "log-replacement.new";
const COMMITTED: &str = "log-replacement";

/// A locked data directory, with the settings of the server that is starting.
#[derive(Clone, Copy)]
pub(super) struct Replacement<'a> {
    pub(super) log: OwnLog<'a>,
    pub(super) node: NodeId,
    pub(super) settings: FileSettings<'a>,
    pub(super) config: &'a Config,
}

impl Replacement<'_> {
    pub(super) fn redis_files(self) -> Vec<RedisFile> {
        RedisFile::find(self.log.0, self.settings)
    }

    /// Replaces the log with the data of `file`, which are verified first. Returns the new record.
    pub(super) fn load(self, file: &RedisFile) -> Result<Record, ExitError> {
        // The fingerprints are taken first, so that the next start notices a file that was still being written.
        let mut record = Record::of(self.log.0, self.settings, Some(LogMark::FIRST_SNAPSHOT));
        record.was_append_only = !file.is_snapshot();
        let fingerprints = Fingerprints::of(&self.redis_files());
        let count = self.replace(Some(&mut record), |snapshot| {
            convert(file, self.settings, snapshot, || self.begin(), self.config)
        })?;
        record.saved_log = Some(self.log.digest());
        drop(fingerprints.record(self.log.0));
        logs::say(Level::Info, &format!("loaded {count} keys from {}", file.path().display()));
        Ok(record)
    }

    /// Replaces the log with its own readable beginning, which must consist of effects.
    pub(super) fn keep_readable_part(self, mut record: Option<&mut Record>) -> Result<(), ExitError> {
        record.iter_mut().for_each(|record| record.set_mark(None));
        self.replace(record, |mut snapshot| {
            let mut written = snapshot.write(&LogMark::FIRST_SNAPSHOT.snapshot_start());
            self.log.read(self.node, |part| {
                if written.is_ok() {
                    written = snapshot.write(part);
                }
            });
            written.and_then(|()| snapshot.commit())
        })
    }

    fn begin(self) -> Result<Option<FirstSnapshot>, ExitError> {
        FirstSnapshot::begin(&self.log.0.join(UNFINISHED), self.node, "dht", dht::LOG_VERSION)
    }

    fn replace<T>(
        self,
        record: Option<&mut Record>,
        write: impl FnOnce(FirstSnapshot) -> Result<T, ExitError>,
    ) -> Result<T, ExitError> {
        let unfinished = self.log.0.join(UNFINISHED);
        let snapshot = self.begin()?.ok_or_else(|| self.failure(&io::ErrorKind::DirectoryNotEmpty.into()))?;
        let result = write(snapshot).inspect_err(|_| drop(fs::remove_dir_all(&unfinished)))?;
        // The numbers go on, because a backup that rsync updates without `--delete` still has the old eras.
        let era = unfinished.join(self.log.next_era_name());
        record
            .map_or(Ok(()), |record| record.write(&unfinished))
            .and_then(|()| OwnLog(&unfinished).eras().iter().try_for_each(|first| fs::rename(first, &era)))
            .and_then(|()| durable::sync(&unfinished))
            .and_then(|()| fs::rename(&unfinished, self.log.0.join(COMMITTED)))
            .map_err(|error| self.failure(&error))?;
        self.finish().map(|()| result)
    }

    /// Completes a committed replacement, and discards any other.
    pub(super) fn finish(self) -> Result<(), ExitError> {
        drop(fs::remove_dir_all(self.log.0.join(UNFINISHED)));
        self.move_into_place().map_err(|error| self.failure(&error))
    }

    fn move_into_place(self) -> io::Result<()> {
        let data = self.log.0;
        let committed = data.join(COMMITTED);
        if !committed.exists() {
            return Ok(());
        }
        durable::sync(data)?;
        if let Some(era) = OwnLog(&committed).eras().first() {
            let aside = Aside::next(data);
            self.log.eras().iter().try_for_each(|old| aside.take(old))?;
            durable::sync(data)?;
            fs::rename(era, data.join(era.file_name().unwrap_or_default()))?;
            let shown = aside.path.display();
            logs::say(
                Level::Warn,
                &format!("the previous log is set aside in {shown}: delete it when you no longer need it"),
            );
        }
        if committed.join(record::NAME).exists() {
            fs::rename(committed.join(record::NAME), data.join(record::NAME))?;
        }
        durable::sync(data)?;
        fs::remove_dir_all(&committed)
    }

    fn failure(self, error: &io::Error) -> ExitError {
        ExitError::unreadable(format!("cannot replace the log in {}: {error}", self.log.0.display()))
    }
}
