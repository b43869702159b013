//! Stores the dumps that the service encodes, as `dump.rdb` and as the base of the append-only files.
//!
//! A dump's fingerprint is recorded durably before the dump is put in place, so a crash never makes it look like a restored file.

mod room;
mod temporary;

use super::append_only::AppendOnlyFiles;
use super::aside::Aside;
use super::durable;
use super::fingerprints::fingerprint;
use super::header::{Header, Origin};
use super::own_log::OwnLog;
use super::record::Record;
use crate::exchange::import::redis_files::{FileSettings, RedisFile};
use cli::process::logs::{self, Level};
use dht::FullConfig;
use dht::dumps::{DumpDirectory, DumpFile, DumpPlan, DumpSettings, SaveIntervals};
use machine::WallTime;
use room::Room;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};
use temporary::Temporary;

/// The intervals of Redis 7.
const DEFAULT_INTERVALS: &str = "3600 1 300 100 60 10000";
/// The last dump may outlast `--drain-timeout` for as long as each of its writes ends within `STEP_MAX`. The shutdown then has `EXIT_MAX`.
const STEP_MAX: Duration = Duration::from_secs(10);
const EXIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct DumpFiles {
    directory: PathBuf,
    /// `dbfilename ""` leaves only the append-only files.
    rdb_name: String,
    append_only: AppendOnlyFiles,
    aside: Aside,
    /// A server without a log has no record, because it loads the dump at every start.
    record: Option<Mutex<Record>>,
    has_last_dump: AtomicBool,
}

impl DumpFiles {
    /// Makes the server with this `config` write its dumps to `directory`.
    pub(super) fn open(
        directory: &Path,
        settings: FileSettings<'_>,
        record: Option<Record>,
        config: &mut FullConfig,
    ) -> Arc<Self> {
        if record.is_some() {
            // The recovery reports any error.
            drop(durable::create_if_missing(directory));
        }
        let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
        let log = OwnLog(&directory);
        let is_outdated =
            record.as_ref().is_some_and(|record| record.is_rdb_outdated || record.may_lack_writes(log));
        let intervals = settings.get("save").unwrap_or(if record.is_some() { DEFAULT_INTERVALS } else { "" });
        let is_append_only = settings.is_append_only();
        let files = Arc::new(Self {
            rdb_name: settings.snapshot_name().to_owned(),
            append_only: AppendOnlyFiles::new(&directory, settings),
            aside: Aside::next(&directory),
            record: record.map(Mutex::new),
            has_last_dump: AtomicBool::new(false),
            directory,
        });
        files.record_start(is_append_only, config);
        if is_outdated && files.rdb_path().exists() && !config.is_cluster_member() {
            let notice = "starting from the log, which may be newer than the dump: to start from the dump instead, move era-* away";
            logs::say(Level::Warn, notice);
        }
        let saved_at = Header::read(&files.rdb_path())
            .second
            .map(|second| WallTime::from_millis(second.min(u32::MAX.into()) * 1000));
        config.dumps = Some(DumpSettings {
            directory: files.clone(),
            intervals: SaveIntervals::parse(intervals).unwrap_or_default(),
            is_append_only,
            outdated_since: is_outdated
                .then(|| saved_at.unwrap_or(config.host.started_at).min(config.host.started_at)),
            parameters: vec![
                ("dir", files.directory.display().to_string()),
                ("dbfilename", files.rdb_name.clone()),
                ("appenddirname", settings.log_directory_name().to_owned()),
                ("appendfilename", settings.log_name().to_owned()),
            ],
        });
        files
    }

    /// Errors are ignored, because a full disk must not prevent a start. The next dump writes the record or fails.
    fn record_start(&self, is_append_only: bool, config: &FullConfig) {
        if self.record.is_some() {
            self.temporary_paths().into_iter().for_each(|path| drop(fs::remove_file(path)));
        }
        drop(self.change_record(|record| {
            record.saved_log = None;
            record.was_append_only = is_append_only;
            record.was_cluster_member = config.is_cluster_member();
        }));
    }

    /// If this record is lost, the next start compares the log with the mark of the last dump instead.
    pub(super) fn record_exit(&self) {
        if self.has_last_dump.load(Ordering::Acquire) {
            drop(self.change_record(|record| record.saved_log = Some(OwnLog(&self.directory).digest())));
        } else {
            let directory = self.directory.display();
            logs::say(
                Level::Warn,
                &format!("no last dump was written, so Redis may find OUTDATED data in {directory}"),
            );
        }
    }

    fn record(&self) -> Option<MutexGuard<'_, Record>> {
        Some(self.record.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn change_record(&self, change: impl FnOnce(&mut Record)) -> io::Result<()> {
        let Some(mut record) = self.record() else { return Ok(()) };
        change(&mut record);
        record.write(&self.directory)
    }

    /// Whether the file is an earlier dump of the server's data, which need not be set aside.
    fn is_own_dump(&self, path: &Path) -> bool {
        Header::read(path).origin == Origin::Dump
            && self.record().is_none_or(|record| record.knows(&RedisFile::Snapshot(path.to_owned())))
    }

    fn rdb_path(&self) -> PathBuf {
        self.directory.join(&self.rdb_name)
    }

    /// Returns the temporary paths of the RDB file and of the base.
    fn temporary_paths(&self) -> [PathBuf; 2] {
        let AppendOnlyFiles { directory, name, .. } = &self.append_only;
        [Temporary::path_for(&self.directory, &self.rdb_name), Temporary::path_for(directory, name)]
    }

    fn explain(&self, error: &io::Error) -> io::Error {
        io::Error::other(format!("cannot write to {}: {error}", self.directory.display()))
    }
}

impl DumpDirectory for DumpFiles {
    fn create(self: Arc<Self>, plan: DumpPlan) -> io::Result<Box<dyn DumpFile>> {
        let mut dump = Box::new(Dump { files: self, plan, rdb: None, base: None, bytes: 0, room: None });
        dump.step(Dump::create)?;
        Ok(dump)
    }
}

/// A dump that is being written.
#[derive(Debug)]
struct Dump {
    files: Arc<DumpFiles>,
    plan: DumpPlan,
    rdb: Option<Temporary>,
    base: Option<Temporary>,
    bytes: u64,
    /// A server without a log may fill its disk.
    room: Option<Room>,
}

impl DumpFile for Dump {
    fn write(&mut self, bytes: &[u8], data_bytes: usize) -> io::Result<()> {
        self.bytes += bytes.len() as u64;
        self.step(|dump| {
            if let Some(room) = &mut dump.room {
                room.take(bytes.len() as u64, data_bytes as u64, OwnLog(&dump.files.directory))?;
            }
            dump.copies().try_for_each(|file| file.write(bytes))
        })
    }

    fn overwrite(&mut self, distance: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = self.bytes - distance;
        let overwrite = |file: &mut Temporary| {
            fs::File::options().write(true).open(&file.path)?.write_all_at(bytes, offset)
        };
        self.step(|dump| dump.copies().try_for_each(overwrite))
    }

    fn has_ample_room(&self) -> bool {
        self.room.as_ref().is_none_or(Room::is_ample)
    }

    fn commit(mut self: Box<Self>) -> io::Result<()> {
        self.step(|dump| dump.copies().try_for_each(Temporary::sync))?;
        self.step(Self::publish)
    }
}

impl Dump {
    fn step(&mut self, step: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        reactor::postpone_exit(STEP_MAX);
        step(self).map_err(|error| self.files.explain(&error))
    }

    fn copies(&mut self) -> impl Iterator<Item = &mut Temporary> {
        self.rdb.iter_mut().chain(&mut self.base)
    }

    fn create(&mut self) -> io::Result<()> {
        let [rdb, base] = self.files.temporary_paths();
        let create = |path| Temporary::create(path, &self.files.rdb_path());
        if !self.plan.keeps_rdb_file && !self.files.rdb_name.is_empty() {
            self.rdb = Some(create(rdb)?);
        }
        let append_only = &self.files.append_only;
        // A primary may have the same redis.conf, and still be appending to these files.
        if self.plan.is_append_only && !(self.plan.follows_primary && append_only.are_from_redis()) {
            fs::create_dir_all(&append_only.directory)?;
            self.base = Some(create(base)?);
        }
        let old_rdb =
            self.rdb.as_ref().map(|_| self.files.rdb_path()).filter(|path| self.files.is_own_dump(path));
        let old_base = self.base.as_ref().and_then(|_| append_only.own_base());
        let replaced_bytes =
            old_rdb.into_iter().chain(old_base).flat_map(fs::metadata).map(|file| file.len()).sum();
        let copies = self.copies().count() as u64;
        self.room = self
            .files
            .record
            .as_ref()
            .and_then(|_| Room::measure(copies, replaced_bytes, OwnLog(&self.files.directory)));
        Ok(())
    }

    fn publish(&mut self) -> io::Result<()> {
        let Self { files, plan, rdb, base, .. } = self;
        let written = rdb
            .as_ref()
            .or(base.as_ref())
            .ok_or_else(|| io::Error::other("the settings leave no file to replace"))?;
        let fingerprint =
            fingerprint(&written.path).ok_or_else(|| io::Error::other("the new file is unreadable"))?;
        let record_fingerprint = |record: &mut Record, is_in_place: bool| {
            for (known, file) in [(&mut record.rdb, &*rdb), (&mut record.append_only, &*base)] {
                known.retain(|_| !is_in_place || file.is_none());
                known.extend(file.as_ref().map(|_| fingerprint.clone()));
            }
        };
        files.change_record(|record| {
            // The fingerprints of failed attempts must not accumulate.
            record.confirm(&RedisFile::Snapshot(files.rdb_path()));
            record.confirm(&files.append_only.manifest());
            record_fingerprint(record, false);
        })?;
        let had_aside = files.aside.path.exists();
        if let Some(base) = base.as_ref() {
            files.append_only.publish(&base.path, &files.aside)?;
        }
        if let Some(rdb) = rdb.as_ref() {
            let path = files.rdb_path();
            if path.is_file() && !files.is_own_dump(&path) {
                files.aside.keep(&path)?;
            }
            fs::rename(&rdb.path, path)?;
        }
        durable::sync(&files.directory)?;
        if !had_aside && files.aside.path.exists() {
            let shown = files.aside.path.display();
            logs::say(
                Level::Info,
                &format!(
                    "the previous files of Redis are set aside in {shown}: delete them when you no longer need them"
                ),
            );
        }
        files.has_last_dump.store(plan.is_last && base.is_some() == plan.is_append_only, Ordering::Release);
        // From now on, the previous dump counts as a restore. If this record is lost, the next start corrects it.
        drop(files.change_record(|record| {
            record_fingerprint(record, true);
            record.is_rdb_outdated = rdb.is_none() && !record.rdb.is_empty();
            record.is_append_only_outdated = base.is_none() && !record.append_only.is_empty();
            record.set_mark(plan.mark);
        }));
        Ok(())
    }
}

impl Drop for Dump {
    fn drop(&mut self) {
        // Removing a large file is a step too.
        (self.rdb, self.base) = (None, None);
        reactor::postpone_exit(EXIT_MAX);
    }
}
