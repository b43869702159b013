//! Decides what one of Redis's files means for the log beside it. This module changes nothing.
//!
//! A restore drops acknowledged writes, so it needs evidence that no file system or backup tool produces by itself: other contents, a
//! write to the file after the last write to the log, or a new directory of append-only files.

use super::header::{Header, Origin};
use super::own_log::OwnLog;
use super::record::{Kind, Record};
use super::sighting::{filled_parts, is_replaced, later_write, metadata_of};
use super::stamp::changed_ns;
use crate::exchange::import::redis_files::RedisFile;
use dht::Config;
use std::fmt::{self, Display};
use std::os::unix::fs::MetadataExt as _;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The log has the file's data.
    Unchanged,
    /// The file has changed, but the log stays.
    Ignore(Reason),
    /// The file replaces the log.
    Restore,
    /// Redis and dht each have writes that the other lacks, so the operator must choose.
    Conflict,
    /// A copy has replaced the file, and either a tool or the operator may have done that. The operator must choose.
    Unclear,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    ClusterMember,
    Replica,
    Download,
    /// Redis would load the files of the other kind.
    AppendOnlyIsOff,
    AppendOnlyIsOn,
}

impl Reason {
    /// Returns the reason if the server's data depend on other nodes, so that it never restores.
    pub(super) fn of_role(config: &Config, was_cluster_member: bool) -> Option<Self> {
        if was_cluster_member || config.is_cluster_member() {
            return Some(Self::ClusterMember);
        }
        config.settings.replica_of.primary.as_ref().map(|_| Self::Replica)
    }

    /// Records that `file` is not loaded. If only `appendonly` is the reason, a later start with the other setting restores the file.
    pub(super) fn record(self, file: &RedisFile, record: &mut Record) {
        record.ignore(file);
        match self {
            Self::ClusterMember | Self::Replica | Self::Download => record.adopt(file),
            Self::AppendOnlyIsOff | Self::AppendOnlyIsOn => {}
        }
    }
}

impl Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ClusterMember => "a member of a cluster never restores; use `dht import`",
            Self::Replica => "a replica gets its data from its primary",
            Self::Download => "it is a backup that was written here while dht was running: to load it, move era-* away",
            Self::AppendOnlyIsOff => "`appendonly` is off",
            Self::AppendOnlyIsOn => {
                "`appendonly yes` makes Redis ignore it too: to load it, move era-* and any append-only files away"
            }
        })
    }
}

/// The circumstances under which files are judged.
#[derive(Clone, Copy)]
pub(super) struct Situation<'a> {
    pub(super) record: &'a Record,
    pub(super) log: OwnLog<'a>,
    pub(super) role: Option<Reason>,
    pub(super) is_append_only: bool,
    /// Whether the operator has removed the append-only files, so that `dump.rdb` is the only file that could be loaded.
    pub(super) lacks_append_only_files: bool,
}

impl Situation<'_> {
    /// `has_unsaved_writes` returns whether the log has writes that the last dump lacks. It may have to read the whole log.
    pub(super) fn judge(self, file: &RedisFile, has_unsaved_writes: impl FnOnce() -> bool) -> Verdict {
        let verdict = if self.record.knows(file) {
            self.judge_by_stamps(file)
        } else if self.may_have_new_writes(file) {
            Verdict::Conflict
        } else {
            Verdict::Restore
        };
        if verdict != Verdict::Unchanged
            && let Some(reason) = self.reason_to_ignore(file)
        {
            return Verdict::Ignore(reason);
        }
        let is_in_doubt = matches!(verdict, Verdict::Conflict | Verdict::Unclear);
        let loses_nothing = is_in_doubt && !self.record.is_outdated(Kind::of(file)) && !has_unsaved_writes();
        match verdict {
            Verdict::Conflict if loses_nothing => Verdict::Restore,
            Verdict::Unclear if loses_nothing => Verdict::Unchanged,
            _ => verdict,
        }
    }

    /// Judges a file with known contents.
    fn judge_by_stamps(self, file: &RedisFile) -> Verdict {
        let stamps = self.record.stamps(Kind::of(file));
        let is_after_log = |time_ns| !self.log.was_written_since(time_ns);
        let is_rewritten =
            later_write(file, stamps).is_some_and(is_after_log) && !self.record.is_extended(file);
        if !is_replaced(file, stamps) {
            return if is_rewritten { Verdict::Restore } else { Verdict::Unchanged };
        }
        // Deduplication replaces a file with a hard link to its backup, which has a later time.
        let is_link = metadata_of(file).iter().any(|part| part.nlink() > 1);
        let directory = file.path().parent().filter(|_| matches!(file, RedisFile::Manifest(_)));
        let Ok(arrival) = directory.unwrap_or(file.path()).metadata() else { return Verdict::Unchanged };
        // `cp -a` keeps the times of the append-only files, but their new directory is younger than the base that was in the old one.
        let is_new_directory =
            directory.is_some() && stamps.first().is_some_and(|base| base.was_born_before(&arrival));
        if (is_rewritten && !is_link) || is_new_directory {
            Verdict::Restore
        } else if is_after_log(changed_ns(&arrival)) {
            Verdict::Unclear
        } else {
            Verdict::Unchanged
        }
    }

    fn reason_to_ignore(self, file: &RedisFile) -> Option<Reason> {
        let because_of_setting = match (Kind::of(file), self.is_append_only) {
            (Kind::Rdb, false) | (Kind::AppendOnly, true) => None,
            (Kind::AppendOnly, false) => Some(Reason::AppendOnlyIsOff),
            // Deleting the append-only files does not revive a dump that was already there while dht ran.
            (Kind::Rdb, true) if self.lacks_append_only_files && !self.record.has_ignored(file) => None,
            (Kind::Rdb, true) => Some(Reason::AppendOnlyIsOn),
        };
        self.role.or(self.is_download_of_last_run(file).then_some(Reason::Download)).or(because_of_setting)
    }

    /// A backup job may run `redis-cli --rdb dump.rdb` in the data directory.
    fn is_download_of_last_run(self, file: &RedisFile) -> bool {
        let header = Header::of(file);
        header.origin == Origin::Download
            && header.second >= Some(self.record.second)
            && (self.record.download.as_ref().is_some_and(|download| download.describes(file))
                || file.path().metadata().is_ok_and(|file| self.log.was_written_since(changed_ns(&file))))
    }

    /// Whether a Redis that ran after dht may have written the file. Otherwise it is an earlier backup, which the operator wants back.
    fn may_have_new_writes(self, file: &RedisFile) -> bool {
        let Header { origin, second } = Header::of(file);
        let is_recent = |second: u64| second >= self.record.second;
        if origin != Origin::Other {
            return false;
        }
        if second.is_some() || file.is_snapshot() {
            return second.is_some_and(is_recent);
        }
        // The increments have no time. But Redis would have continued the current base, or written a recent one.
        let is_earlier_backup = filled_parts(file).first().is_some_and(|base| {
            !self.record.knows_part(base)
                && Header::read(base).second.is_some_and(|second| !is_recent(second))
        });
        !is_earlier_backup || matches!(file, RedisFile::SingleLog(_)) || self.record.is_append_only_outdated
    }
}
