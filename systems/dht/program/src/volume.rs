//! The data directory as an operator uses it: Redis may have run in it, backups are copied from it, and dumps are restored into it.
//!
//! The log is the source of durability. A start replaces it only by a [restored](restore) file of Redis, or if it is the short log of a
//! [copy](copies). Whatever is replaced is [set aside](aside), and never deleted.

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
mod record;
mod replacement;
mod restore;

use crate::exchange::import::redis_files::FileSettings;
use dht::FullConfig;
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
    /// Status 5 if those data cannot be read, or if the operator must choose between the data of Redis and of dht.
    pub(crate) fn open(
        settings: FileSettings<'a>,
        data: Option<&'a Path>,
        node: NodeId,
        config: &mut FullConfig,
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
            record.get_or_insert_with(|| Record::of(data, settings, mark));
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
        move || {
            has_recovered.store(true, Ordering::Relaxed);
            data.iter().for_each(|data| Marker::write(OwnLog(data), false));
        }
    }

    /// Records how the server has ended. A node that has found its cluster starts again instead.
    pub(crate) fn close(
        self,
        outcome: Result<(), ExitError>,
        cause: Option<dht::ExitCause>,
    ) -> Result<(), ExitError> {
        if let Some(data) = self.files.data.filter(|_| self.has_recovered.load(Ordering::Relaxed)) {
            self.dumps.iter().for_each(|dumps| dumps.record_exit());
            Marker::write(OwnLog(data), true);
        }
        outcome.map_err(|error| self.files.join_instead(error, cause))
    }
}

/// Replaces the log of a used directory if that is called for. Returns the directory's record of Redis's files.
fn review(replacement: Replacement<'_>) -> Result<Option<Record>, ExitError> {
    let Replacement { log, settings, config, .. } = replacement;
    let _lock = reactor::lock_directory(log.0)?;
    replacement.finish()?;
    if !log.is_used() {
        return Ok(None);
    }
    let mut record = settings.directory().and_then(|_| Record::read(log.0));
    let is_member =
        config.is_cluster_member() || record.as_ref().is_some_and(|record| record.was_cluster_member);
    let copy = Marker::of_copy(log).filter(|_| !is_member);
    copy.iter().try_for_each(|marker| copies::separate_leftovers(marker, log))?;
    if let Some(record) = &mut record {
        restore::load_if_restored(record, replacement)?;
    }
    copy.iter().try_for_each(|marker| copies::repair_if_short(marker, record.as_mut(), replacement))?;
    Ok(record)
}
