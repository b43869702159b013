//! Starts from a [copy](super::origin) of a data directory.
//!
//! A tool such as rsync reads a running server's log before the watermark, so the copy's log looks as if it had lost its end. In the
//! original directory, that would mean lost writes, and the server refuses to start.

use super::aside::Aside;
use super::header::{Header, Origin};
use super::origin::Marker;
use super::own_log::OwnLog;
use super::record::Record;
use super::replacement::Replacement;
use crate::data_directory::advise;
use cli::process::logs::{self, Level};
use dht::dumps::LogMark;
use reactor::{ExitError, LogError};
use std::fmt::Display;
use std::path::Path;

/// Sets aside the files of another log, which the recovery would mix with those of the copy.
pub(super) fn separate_leftovers(marker: &Marker, log: OwnLog<'_>) -> Result<(), ExitError> {
    let aside = Aside::next(log.0);
    for path in marker.leftovers(log) {
        let problem = format!("{} does not belong to the backup that was copied here", path.display());
        aside
            .take(&path)
            .map_err(|error| ExitError::unreadable(format!("{problem}, and cannot be moved: {error}")))?;
        logs::say(Level::Warn, &format!("{problem}, so it is set aside in {}", aside.path.display()));
    }
    Ok(())
}

/// If the copy's log is short, replaces it with a state that is verified to include the last SAVE.
///
/// # Errors
/// Status 5 if the copy is damaged and has no such state.
pub(super) fn repair_if_short(
    marker: &Marker,
    mut record: Option<&mut Record>,
    replacement: Replacement<'_>,
) -> Result<(), ExitError> {
    let log = replacement.log;
    if !marker.has_exited()
        && log.has_snapshot_after_watermark()
        && load_dump("its snapshot is newer than its watermark", record.as_deref_mut(), replacement)?
    {
        return Ok(());
    }
    let (end, Some(error)) = log.read(replacement.node, |_| ()) else { return Ok(()) };
    // The copy of a stopped server has no reason to be short, so only its last dump can make up for damage.
    let is_repairable = !marker.has_exited() || record.is_some();
    let damage = match &error {
        LogError::Damaged(damage) if is_repairable => damage,
        LogError::Damaged(_) | LogError::Foreign { .. } | LogError::Other(_) => return Err(advise(error)),
    };
    // Without dumps, SAVE writes a snapshot. That snapshot has been read whole if the damage is in another file of the newest era.
    let saved = Record::read(log.0).and_then(|record| record.mark()).unwrap_or(LogMark::FIRST_SNAPSHOT);
    let is_after_snapshot = !damage.path.ends_with(OwnLog::SNAPSHOT)
        && log.eras().last().is_some_and(|era| damage.path.starts_with(era));
    if is_after_snapshot && !end.has_other_records && end.mark >= saved && end.mark != LogMark::default() {
        report(damage, "and the readable log after it");
        return replacement.keep_readable_part(record);
    }
    if load_dump(damage, record, replacement)? { Ok(()) } else { Err(advise(error)) }
}

/// Like [`advise`], for the commands that only read a directory. They cannot repair a short copy, so they refer to the server.
pub(crate) fn advise_reader(directory: &Path, error: LogError) -> ExitError {
    let is_live_copy = Marker::of_copy(OwnLog(directory)).is_some_and(|marker| !marker.has_exited());
    if let LogError::Damaged(damage) = &error
        && is_live_copy
    {
        return ExitError::unreadable(format!(
            "{damage}: this directory is a copy, and an incomplete log is usual if the server was running. A single server \
             repairs such a log when it starts, so try that on a second copy. A replicated node should instead rejoin its cluster with \
             an empty directory"
        ));
    }
    advise(error)
}

/// Replaces the log with the latest recorded dump. Returns false if there is none.
fn load_dump(
    problem: impl Display,
    record: Option<&mut Record>,
    replacement: Replacement<'_>,
) -> Result<bool, ExitError> {
    let Some(record) = record else { return Ok(false) };
    let files = replacement.redis_files();
    let dumps = files.iter().filter(|file| record.knows(file) && Header::of(file).origin == Origin::Dump);
    let Some(dump) = dumps.max_by_key(|file| Header::of(file).second) else { return Ok(false) };
    report(problem, &format!("in {}", dump.path().display()));
    *record = replacement.load(dump)?;
    Ok(true)
}

fn report(problem: impl Display, source: &str) {
    let warning = format!(
        "this directory is a copy with an incomplete log ({problem}), as is usual if the server was running: starting from the last \
         SAVE {source}, without any later writes"
    );
    logs::say(Level::Warn, &warning);
}
