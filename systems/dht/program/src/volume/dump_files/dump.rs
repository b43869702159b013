//! Stores one dump, as `dump.rdb`, as the base of the append-only files, or as both.
//!
//! A dump's fingerprint is recorded durably before the dump is put in place, so a crash never makes it look like a restored file.

use super::room::Room;
use super::tail::{Base, PIECE_BYTES, Tail};
use super::temporary::Temporary;
use super::{DumpFiles, LastDump};
use crate::volume::fingerprints::fingerprint;
use crate::volume::own_log::OwnLog;
use crate::volume::record::Kind;
use crate::volume::verdict::Verdict;
use crate::volume::{durable, ownership};
use cli::process::logs::{self, Level};
use dht::dumps::{DumpFile, DumpPlan};
use reactor::FileUse;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

/// The last dump may outlast `--drain-timeout` for as long as each of its writes ends within `STEP_MAX`. The shutdown then has `EXIT_MAX`.
const STEP_MAX: Duration = Duration::from_secs(10);
const EXIT_MAX: Duration = Duration::from_secs(1);

const LEFT_TO_PRIMARY: &str = "this replica does not update the append-only files, because its primary seems to use them: if it does \
                               not, move them away";

const LEFT_TO_NEXT_START: &str = "another program has replaced the append-only files, so they are left for the next start: if they are \
                                  unwanted, send BGREWRITEAOF";

/// A dump that is being written.
#[derive(Debug)]
pub(super) struct Dump {
    files: Arc<DumpFiles>,
    plan: DumpPlan,
    rdb: Option<Temporary>,
    base: Option<Temporary>,
    bytes: u64,
    /// The bytes of the spool that `base` has, or `None` if it cannot get all commands since the dump's state.
    spooled: Option<u64>,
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
        self.step(|dump| dump.copies().try_for_each(|file| file.overwrite(offset, bytes)))
    }

    fn has_ample_room(&self) -> bool {
        self.room.as_ref().is_none_or(Room::is_ample)
    }

    fn commit(mut self: Box<Self>) -> io::Result<()> {
        self.step(|dump| dump.copies().try_for_each(Temporary::finish))?;
        self.step(Self::publish)
    }
}

impl Dump {
    pub(super) fn begin(files: Arc<DumpFiles>, plan: DumpPlan) -> io::Result<Self> {
        let mut dump = Self {
            files,
            plan,
            rdb: None,
            base: None,
            bytes: 0,
            spooled: (!plan.is_last).then_some(0),
            room: None,
        };
        dump.step(Self::create)?;
        Ok(dump)
    }

    fn step(&mut self, step: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        reactor::postpone_exit(STEP_MAX);
        step(self).map_err(|error| {
            io::Error::other(format!("cannot write to {}: {error}", self.files.directory.display()))
        })
    }

    fn copies(&mut self) -> impl Iterator<Item = &mut Temporary> {
        self.rdb.iter_mut().chain(&mut self.base)
    }

    fn create(&mut self) -> io::Result<()> {
        let [rdb, base] = self.files.temporary_paths();
        let create = |path| Temporary::create(path, &self.files.rdb_path());
        if !self.plan.keeps_rdb_file && !self.files.settings().snapshot_name().is_empty() {
            self.rdb = Some(create(rdb)?);
        }
        let files = self.files.clone();
        let _tail = files.tail();
        let append_only = &files.append_only;
        if self.plan.is_append_only && self.replaces_append_only_files()? {
            self.files.create_append_only_directory()?;
            self.base = Some(create(base)?);
        }
        self.check_unused()?;
        let old_rdb =
            (self.rdb.is_some() && self.files.has_own_dump(Kind::Rdb)).then(|| self.files.rdb_path());
        let old_base = append_only
            .own_base()
            .filter(|_| self.base.is_some() && self.files.has_own_dump(Kind::AppendOnly));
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

    /// Returns false if the append-only files are left to the primary or to the next start.
    ///
    /// # Errors
    /// Fails instead if the dump is only a rewrite, which must not seem to succeed.
    fn replaces_append_only_files(&self) -> io::Result<bool> {
        let Self { files, plan, .. } = self;
        let Some((file, record)) = files.find(Kind::AppendOnly).zip(files.record()) else { return Ok(true) };
        let has_other_writer = || {
            ownership::describe_use(&file, FileUse::Writing).is_some()
                || (files.append_only.are_from_redis()
                    && (!record.is_unchanged(&file) || record.has_ignored(&file)))
        };
        if plan.follows_primary && has_other_writer() {
            if plan.keeps_rdb_file && !plan.is_last {
                return Err(io::Error::other(LEFT_TO_PRIMARY));
            }
            files.replica_warning.call_once(|| logs::say(Level::Warn, LEFT_TO_PRIMARY));
            return Ok(false);
        }
        // A stop of Redis does not touch these files, so an operator may restore them before the stop.
        let has_unsaved_writes = || plan.mark.is_none() || plan.mark != record.mark();
        let verdict = files.situation(&record, true).judge(&file, has_unsaved_writes);
        let is_whole = file.parts().is_ok_and(|parts| parts.iter().all(|path| path.exists()));
        if plan.is_automatic_rewrite && is_whole && matches!(verdict, Verdict::Restore | Verdict::Conflict) {
            return Err(io::Error::other(LEFT_TO_NEXT_START));
        }
        let is_restored = (plan.is_last || plan.precedes_stop) && verdict == Verdict::Restore && is_whole;
        if is_restored && plan.is_last {
            let shown = file.path().display();
            logs::say(
                Level::Warn,
                &format!(
                    "{shown} was restored or written by Redis, so it is left for the next start to load"
                ),
            );
        }
        Ok(!is_restored)
    }

    /// Fails if another process uses a file that the dump would replace. A rename does not disturb a reader, such as a backup job, but
    /// moving the parts of append-only files does.
    fn check_unused(&self) -> io::Result<()> {
        for kind in self.kinds() {
            let is_moved = kind == Kind::AppendOnly && !self.files.has_own_dump(kind);
            let usage = if is_moved { FileUse::Any } else { FileUse::Writing };
            if let Some(problem) =
                self.files.find(kind).and_then(|file| ownership::describe_use(&file, usage))
            {
                return Err(io::Error::other(problem));
            }
        }
        Ok(())
    }

    fn kinds(&self) -> impl Iterator<Item = Kind> + use<> {
        [self.rdb.as_ref().map(|_| Kind::Rdb), self.base.as_ref().map(|_| Kind::AppendOnly)]
            .into_iter()
            .flatten()
    }

    fn publish(&mut self) -> io::Result<()> {
        let (files, plan) = (self.files.clone(), self.plan);
        let is_complete = self.kinds().any(|kind| kind == Kind::loaded(plan.is_append_only));
        match self.rdb.as_ref().or(self.base.as_ref()) {
            Some(written) => {
                let fingerprint = fingerprint(&written.path)
                    .ok_or_else(|| io::Error::other("the new file is unreadable"))?;
                // The appends wait only while the last pieces are copied.
                while self.copy_from_spool(|offset| files.tail().read_spool(plan.number, offset)) {}
                let mut tail = files.tail();
                while self.copy_from_spool(|offset| tail.read_spool(plan.number, offset)) {}
                self.replace_files(&fingerprint, &mut tail)?;
            }
            None if plan.is_last => {}
            None => return Err(io::Error::other("the settings leave no file to replace")),
        }
        if plan.is_last {
            *files.last_dump() = if is_complete { LastDump::Written } else { LastDump::Partial };
        }
        Ok(())
    }

    /// Appends the next piece of the spool to the base, and returns whether more may follow. A failure does not fail the dump, because the
    /// base then still has a state of the data.
    fn copy_from_spool(&mut self, read: impl FnOnce(u64) -> Option<Vec<u8>>) -> bool {
        let Some((base, offset)) = self.base.as_mut().zip(self.spooled) else { return false };
        let log = OwnLog(&self.files.directory);
        let piece = read(offset).filter(|piece| {
            let room = self.room.as_mut().map_or(Ok(()), |room| room.take(piece.len() as u64, 0, log));
            room.and_then(|()| base.write(piece)).is_ok()
        });
        self.spooled = piece.as_ref().map(|piece| offset + piece.len() as u64);
        piece.is_some_and(|piece| piece.len() == PIECE_BYTES)
    }

    fn replace_files(&mut self, fingerprint: &str, tail: &mut Tail) -> io::Result<()> {
        let (files, plan) = (self.files.clone(), self.plan);
        if plan.is_automatic_rewrite {
            // An operator may have restored the files while the dump was written.
            self.replaces_append_only_files()?;
        }
        self.check_unused()?;
        let [has_own_rdb, has_own_base] = [Kind::Rdb, Kind::AppendOnly].map(|kind| files.has_own_dump(kind));
        files.change_record(|record| {
            files.note_ignored_rdb(record, plan.is_append_only);
            self.kinds().for_each(|kind| record.expect_dump(kind, fingerprint, files.find(kind).as_ref()));
        })?;
        let owner = files.owner();
        self.copies().for_each(|file| owner.give(&file.path));
        let had_aside = files.aside.path.exists();
        let (has_rdb, has_base) = (self.rdb.is_some(), self.base.is_some());
        let kinds = self.kinds();
        // The files are closed before they are stamped, because some network file systems set the modification time then.
        if let Some(base) = self.base.take() {
            tail.set_base(None);
            let path = files.append_only.publish(&base.path, has_own_base, owner, &files.aside)?;
            let data_bytes = self.room.as_ref().map(Room::data_bytes);
            if self.spooled.is_some() {
                tail.set_base(Base::new(plan.number, path, data_bytes, &files.append_only).ok());
            }
        }
        if let Some(rdb) = self.rdb.take() {
            let path = files.rdb_path();
            if path.is_file() && !has_own_rdb {
                files.aside.keep(&path)?;
            }
            fs::rename(&rdb.path, &path)?;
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
        // If this record is lost, the next start corrects it.
        drop(files.change_record(|record| {
            kinds.for_each(|kind| record.confirm_dump(kind, fingerprint, files.find(kind).as_ref()));
            record.is_rdb_outdated = !has_rdb && record.has(Kind::Rdb);
            // Append-only files that are left for the next start to load must not look outdated.
            if has_base || !plan.is_append_only || plan.follows_primary {
                record.is_append_only_outdated = !has_base && record.has(Kind::AppendOnly);
            }
            record.set_mark(plan.mark);
            record.set_time();
        }));
        Ok(())
    }
}

impl Drop for Dump {
    fn drop(&mut self) {
        // Removing a large file is a step too.
        (self.rdb, self.base) = (None, None);
        let spool = self.files.tail().end_dump(self.plan.number);
        drop(spool);
        reactor::postpone_exit(EXIT_MAX);
    }
}
