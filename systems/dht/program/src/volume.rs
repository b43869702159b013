//! The data directory as an operator uses it: Redis may have run in it, backups are copied from it, and dumps are restored into it.
//!
//! The log is the source of durability. Redis's files follow five rules, whose reasons are in `runtime/decisions/dumps.md`.
//!
//! 1. **Files belong to one server.** dht neither starts from nor replaces files that another process is writing, and it does not open the
//!    log of a server with other file names ([`ownership`]).
//! 2. **Only a file with other contents, or one that was written after the log, is a restore**, and only if Redis would load it
//!    ([`verdict`]). Apart from that, only the short log of a [copy](copies) is ever replaced.
//! 3. **Whatever is replaced is [set aside](aside) and reported**, except for the server's own earlier dumps.
//! 4. **If the server cannot tell which data are wanted, it refuses to start**, and names the remedies.
//! 5. **`dump.rdb` is written when Redis would write it, and the append-only files follow the log** ([`dump_files`], and
//!    `service::dumps` in the crate `dht`).

mod append_only;
mod aside;
mod copies;
mod dump_files;
mod durable;
mod fingerprints;
mod first_start;
mod header;
mod origin;
mod own_log;
mod owner;
mod ownership;
mod record;
mod replacement;
mod restore;
mod sighting;
mod stamp;
mod verdict;

pub(crate) use copies::advise_reader;

use crate::exchange::import::redis_files::FileSettings;
use dht::Config;
use dht::dumps::LogMark;
use dump_files::DumpFiles;
use first_start::RedisFiles;
use machine::NodeId;
use origin::Marker;
use own_log::OwnLog;
use reactor::ExitError;
use record::Record;
use replacement::Replacement;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tempfile::TempDir;

/// The directory of a server, from its start to its exit.
pub(crate) struct Volume<'a> {
    files: RedisFiles<'a>,
    /// A server without a data directory recovers from this converted copy of Redis's snapshot.
    temporary: Option<TempDir>,
    dumps: Option<Arc<DumpFiles>>,
    has_recovered: Arc<AtomicBool>,
}

impl<'a> Volume<'a> {
    /// Decides which data the server starts with, and completes `config`.
    ///
    /// # Errors
    /// Status 5 if those data cannot be read or belong to another server, or if the operator must choose between the data of Redis and
    /// of dht.
    pub(crate) fn open(
        settings: FileSettings<'a>,
        data: Option<&'a Path>,
        node: NodeId,
        config: &mut Config,
    ) -> Result<Self, ExitError> {
        let files = RedisFiles::new(settings, data);
        let mut record = match data.filter(|data| data.is_dir()) {
            Some(data) => review(Replacement { log: OwnLog(data), node, settings, config })?,
            None => None,
        };
        if record.is_some() {
            files.warn_of_other_directory();
        }
        let converted = if record.is_none() { files.load(node, config)? } else { None };
        config.replication.iter_mut().for_each(|config| config.has_converted_data = converted.is_some());
        if let Some(data) = data {
            let first = if converted.is_some() { LogMark::FIRST_SNAPSHOT } else { LogMark::default() };
            let mark = (!OwnLog(data).is_used()).then_some(first);
            record.get_or_insert_with(|| {
                let mut record = Record::of(data, settings, mark);
                record.was_append_only = converted.is_some() && settings.is_append_only();
                record
            });
        }
        let dumps =
            settings.directory().map(|dir| DumpFiles::open(data.unwrap_or(dir), settings, record, config));
        Ok(Self {
            files,
            temporary: converted.and_then(|converted| converted.temporary),
            dumps,
            has_recovered: Arc::default(),
        })
    }

    /// Returns the directory from which the server recovers.
    pub(crate) fn log_directory(&self) -> Option<&Path> {
        self.files.data.or(self.temporary.as_ref().map(TempDir::path))
    }

    /// Returns the step that must follow a successful recovery. A directory that is refused thus stays unchanged.
    pub(crate) fn on_recovered(&self) -> impl FnOnce() + use<> {
        let data = self.files.data.map(Path::to_owned);
        let has_recovered = self.has_recovered.clone();
        // The cores already serve clients when the step runs.
        let downloads = self.dumps.clone().and_then(DumpFiles::watch_downloads);
        move || {
            has_recovered.store(true, Ordering::Relaxed);
            data.iter().for_each(|data| Marker::write(OwnLog(data), false));
            if let Some(downloads) = downloads {
                downloads.start();
            }
        }
    }

    /// Records how the server has ended. A node that has found its cluster starts again instead.
    ///
    /// # Errors
    /// The error of `outcome`, or status 6 if the stop needed a dump that could not be written.
    pub(crate) fn close(
        self,
        outcome: Result<(), ExitError>,
        cause: Option<dht::ExitCause>,
    ) -> Result<(), ExitError> {
        let mut dumped = Ok(());
        if self.has_recovered.load(Ordering::Relaxed) {
            dumped = self.dumps.iter().try_for_each(|dumps| dumps.record_exit());
            self.files.data.iter().for_each(|data| Marker::write(OwnLog(data), true));
        }
        outcome.map_err(|error| self.files.join_instead(error, cause)).and(dumped)
    }
}

/// Replaces the log of a used directory if that is called for. Returns the directory's record of Redis's files.
fn review(replacement: Replacement<'_>) -> Result<Option<Record>, ExitError> {
    let Replacement { log, settings, config, .. } = replacement;
    let _lock = reactor::lock_directory(log.0)?;
    replacement.finish()?;
    let is_used = log.is_used();
    let mut record = settings.directory().filter(|_| is_used).and_then(|_| Record::read(log.0));
    ownership::check_unused(log.0, settings, config, record.is_none())?;
    if !is_used {
        return Ok(None);
    }
    record.iter().try_for_each(|record| ownership::check_names(record, log.0, settings))?;
    let is_member =
        config.is_cluster_member() || record.as_ref().is_some_and(|record| record.was_cluster_member);
    let copy = Marker::of_copy(log);
    if copy.is_some() || Marker::is_missing(log) {
        // New writes must not be acknowledged on top of a copied log that is only in the page cache.
        durable::try_sync_all(log.files().chain(log.eras()));
    }
    let copy = copy.filter(|_| !is_member);
    copy.iter().try_for_each(|marker| copies::separate_leftovers(marker, log))?;
    if let Some(record) = &mut record {
        restore::load_if_restored(record, replacement)?;
    }
    copy.iter().try_for_each(|marker| copies::repair_if_short(marker, record.as_mut(), replacement))?;
    Ok(record)
}
