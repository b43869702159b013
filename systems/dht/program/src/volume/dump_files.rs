//! Keeps Redis's files current while the server runs: the service encodes the dumps, and [`Dump`] stores them. [`Tail`] appends
//! the commands that follow a dump.

mod downloads;
mod dump;
mod room;
mod tail;
mod temporary;

use super::append_only::AppendOnlyFiles;
use super::aside::Aside;
use super::durable;
use super::header::{Header, Origin};
use super::own_log::OwnLog;
use super::owner::Owner;
use super::ownership;
use super::record::{Kind, Record};
use super::verdict::{Reason, Situation, Verdict};
use crate::exchange::import::redis_files::{FileSettings, RedisFile};
use cli::process::logs::{self, Level};
use dht::Config;
use dht::dumps::{AppendOnlySizes, DumpDirectory, DumpFile, DumpPlan, DumpSettings, SaveIntervals};
use downloads::DownloadWatcher;
use dump::Dump;
use machine::WallTime;
use reactor::ExitError;
use reactor::fatal::STATUS_UNFINISHED;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError};
use std::{fs, io};
use tail::Tail;
use temporary::Temporary;

/// The intervals of Redis 7.
const DEFAULT_INTERVALS: &str = "3600 1 300 100 60 10000";

#[derive(Debug)]
pub(super) struct DumpFiles {
    directory: PathBuf,
    /// The lines of the [`FileSettings`].
    settings: String,
    /// The reason for which the server never restores, if there is one.
    role: Option<Reason>,
    append_only: AppendOnlyFiles,
    aside: Aside,
    /// A server without a log has no record, because it loads the dump at every start.
    record: Option<Mutex<Record>>,
    /// A dump holds this lock while it looks for other writers, so that it does not find an append of this server.
    tail: Mutex<Tail>,
    last_dump: Mutex<LastDump>,
    replica_warning: Once,
}

/// The state of the dump that a graceful stop writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastDump {
    NotNeeded,
    Missing,
    /// The dump has left out the files that Redis would load, and has logged why.
    Partial,
    Written,
}

impl DumpFiles {
    /// Makes the server with this `config` write its dumps to `directory`.
    pub(super) fn open(
        directory: &Path,
        settings: FileSettings<'_>,
        record: Option<Record>,
        config: &mut Config,
    ) -> Arc<Self> {
        if record.is_some() {
            // The recovery reports any error.
            drop(durable::create_if_missing(directory));
        }
        let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
        let intervals = settings.get("save").unwrap_or(if record.is_some() { DEFAULT_INTERVALS } else { "" });
        let is_append_only = settings.is_append_only();
        let files = Arc::new(Self {
            settings: settings.redis.into_iter().chain(settings.toml).collect::<Vec<_>>().join("\n"),
            role: Reason::of_role(config, false),
            append_only: AppendOnlyFiles::new(&directory, settings),
            aside: Aside::next(&directory),
            record: record.map(Mutex::new),
            tail: Mutex::default(),
            last_dump: Mutex::new(LastDump::NotNeeded),
            replica_warning: Once::new(),
            directory,
        });
        let loaded = Kind::loaded(is_append_only);
        if files.is_outdated(loaded) && files.find(loaded).is_some() && !config.is_cluster_member() {
            let path = ownership::path_of(loaded, settings);
            let notice = format!(
                "starting from the log, which may be newer than {path}: to load that instead, move era-* away"
            );
            logs::say(Level::Warn, &notice);
        }
        let started_at = config.host.started_at;
        let saved_at = Header::read(&files.rdb_path())
            .second
            .map(|second| WallTime::from_millis(second.min(u32::MAX.into()) * 1000));
        config.dumps = Some(DumpSettings {
            directory: files.clone(),
            intervals: SaveIntervals::parse(intervals).unwrap_or_default(),
            is_append_only,
            outdated_since: files
                .is_outdated(Kind::Rdb)
                .then(|| saved_at.unwrap_or(started_at).min(started_at)),
            has_current_append_only_files: files.has_current_append_only_files()
                && !config.is_cluster_member(),
            parameters: vec![
                ("dir", files.directory.display().to_string()),
                ("dbfilename", settings.snapshot_name().to_owned()),
                ("appenddirname", settings.log_directory_name().to_owned()),
                ("appendfilename", settings.log_name().to_owned()),
            ],
        });
        files.record_start(config);
        files
    }

    fn is_outdated(&self, kind: Kind) -> bool {
        self.record()
            .is_some_and(|record| record.is_outdated(kind) || record.may_lack_writes(OwnLog(&self.directory)))
    }

    fn has_current_append_only_files(&self) -> bool {
        let was_kept = self.record().is_some_and(|record| record.was_append_only);
        let parts = self.find(Kind::AppendOnly).and_then(|file| file.parts().ok());
        was_kept
            && !self.is_outdated(Kind::AppendOnly)
            && parts.is_some_and(|parts| parts.iter().all(|path| path.exists()))
    }

    /// Errors are ignored, because a full disk must not prevent a start. The next dump writes the record or fails.
    fn record_start(&self, config: &Config) {
        let settings = self.settings();
        if self.record.is_some() {
            self.temporary_paths().into_iter().for_each(|path| drop(fs::remove_file(path)));
        }
        if settings.is_append_only() {
            drop(self.create_append_only_directory());
        }
        drop(self.change_record(|record| {
            record.begin_run(settings);
            record.saved_log = None;
            record.was_append_only = settings.is_append_only();
            record.was_cluster_member = config.is_cluster_member();
        }));
    }

    /// Without inotify, the next start relies on the change time of a download.
    pub(super) fn watch_downloads(self: Arc<Self>) -> Option<DownloadWatcher> {
        (self.record.is_some() && self.role.is_none()).then(|| DownloadWatcher::new(self).ok())?
    }

    /// If this record is lost, the next start compares the log with the mark of the last dump instead.
    ///
    /// # Errors
    /// Status 6 if the stop needed a dump, and none was written.
    pub(super) fn record_exit(&self) -> Result<(), ExitError> {
        let last_dump = *self.last_dump();
        drop(self.change_record(|record| {
            self.note_ignored_rdb(record, record.was_append_only);
            record.saved_log = (last_dump == LastDump::Written).then(|| OwnLog(&self.directory).digest());
        }));
        let problem = format!(
            "no last dump was written, so Redis may find OUTDATED data in {}",
            self.directory.display()
        );
        match last_dump {
            LastDump::Missing => {
                let remedy = "before you go back to Redis, remove the cause, and start and stop dht again";
                return Err(ExitError {
                    status: STATUS_UNFINISHED,
                    sentence: format!("{problem}: {remedy}"),
                });
            }
            LastDump::NotNeeded if self.record.is_some() => logs::say(Level::Warn, &problem),
            LastDump::NotNeeded | LastDump::Partial | LastDump::Written => {}
        }
        Ok(())
    }

    /// Records an RDB file that has appeared during this run, and that the next start must not take for a restore.
    fn note_ignored_rdb(&self, record: &mut Record, is_append_only: bool) {
        if let Some(file) = self.find(Kind::Rdb)
            && let Verdict::Ignore(reason) = self.situation(record, is_append_only).judge(&file, || true)
        {
            reason.record(&file, record);
        }
    }

    fn situation<'a>(&'a self, record: &'a Record, is_append_only: bool) -> Situation<'a> {
        Situation {
            record,
            log: OwnLog(&self.directory),
            role: self.role,
            is_append_only,
            lacks_append_only_files: false,
        }
    }

    fn settings(&self) -> FileSettings<'_> {
        FileSettings { redis: Some(&self.settings), toml: None }
    }

    fn find(&self, kind: Kind) -> Option<RedisFile> {
        RedisFile::find(&self.directory, self.settings()).into_iter().find(|file| Kind::of(file) == kind)
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_dump(&self) -> MutexGuard<'_, LastDump> {
        self.last_dump.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self) -> Option<MutexGuard<'_, Record>> {
        Some(self.record.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn change_record(&self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let Some(mut record) = self.record() else { return Ok(()) };
        change(&mut record);
        record.write(&self.directory)
    }

    /// Whether the files of this kind are an earlier dump of the server's data, which need not be set aside.
    fn has_own_dump(&self, kind: Kind) -> bool {
        self.find(kind).is_some_and(|file| {
            Header::of(&file).origin == Origin::Dump
                && self.record().is_none_or(|record| record.is_unchanged(&file) && !record.has_ignored(&file))
        })
    }

    fn create_append_only_directory(&self) -> io::Result<()> {
        let directory = &self.append_only.directory;
        if !directory.is_dir() {
            let owner = self.owner();
            fs::create_dir_all(directory)?;
            owner.give(directory);
        }
        Ok(())
    }

    fn owner(&self) -> Owner {
        Owner::of_first([&self.rdb_path(), &self.append_only.directory, &self.directory])
    }

    fn rdb_path(&self) -> PathBuf {
        self.directory.join(self.settings().snapshot_name())
    }

    /// Returns the temporary paths of the RDB file and of the base.
    fn temporary_paths(&self) -> [PathBuf; 2] {
        let AppendOnlyFiles { directory, name, .. } = &self.append_only;
        [
            Temporary::path_for(&self.directory, self.settings().snapshot_name()),
            Temporary::path_for(directory, name),
        ]
    }
}

impl DumpDirectory for DumpFiles {
    fn create(self: Arc<Self>, plan: DumpPlan) -> io::Result<Box<dyn DumpFile>> {
        Ok(Box::new(Dump::begin(self, plan)?))
    }

    fn append(&self, commands: &[u8], dumps: RangeInclusive<u64>) -> io::Result<Option<AppendOnlySizes>> {
        self.tail().append(commands, dumps, &self.append_only, &self.directory)
    }

    fn saves_at_signal(&self) -> Option<bool> {
        let name = if reactor::was_interrupted() { "shutdown-on-sigint" } else { "shutdown-on-sigterm" };
        let flags = self.settings().get(name)?.to_ascii_lowercase();
        flags.split([' ', ',']).find_map(|flag| match flag {
            "save" => Some(true),
            "nosave" => Some(false),
            _ => None,
        })
    }

    fn expect_last_dump(&self) {
        *self.last_dump() = LastDump::Missing;
    }
}
