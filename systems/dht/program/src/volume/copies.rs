//! Starts from a copy that was made while the server ran.
//!
//! A tool such as rsync reads the log before the watermark, so the copy's log looks as if it had lost its end. In the original directory,
//! that would mean lost writes, and the server refuses to start. To distinguish the two, a marker file holds its own inode number and
//! birth time, which no copy preserves.

use super::durable;
use super::header::{Header, Origin};
use super::record::Record;
use super::replacement::Replacement;
use cli::process::logs::{self, Level};
use dht::dumps::LogMark;
use reactor::ExitError;
use std::fs::{self, Metadata};
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::SystemTime;

const MARKER: &str = "log-origin";

/// Errors are ignored, because a full disk must not prevent a start. Without a marker, any damage is refused.
pub(super) fn mark_original(data: &Path) {
    let write = |file: &mut fs::File| file.write_all(&serde_json::to_vec(&identity(&file.metadata()?))?);
    if durable::replace(data, MARKER, write).is_err() {
        mark_stopped(data);
    }
}

/// The copy of a stopped server has no reason to be short.
pub(super) fn mark_stopped(data: &Path) {
    drop(fs::remove_file(data.join(MARKER)));
}

/// Returns the inode number, and the birth time in nanoseconds if the file system has one.
fn identity(file: &Metadata) -> (u64, Option<u64>) {
    let birth = file.created().ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    (file.ino(), birth.map(|time| time.as_nanos() as u64))
}

fn is_copy(data: &Path) -> Option<bool> {
    let marker = data.join(MARKER);
    let (inode, birth): (u64, Option<u64>) = serde_json::from_slice(&fs::read(&marker).ok()?).ok()?;
    let found = identity(&marker.metadata().ok()?);
    // Some network file systems assign new inode numbers at each mount.
    Some(birth.zip(found.1).map_or(inode != found.0, |(stored, found)| stored != found))
}

/// If the directory is a copy with a short log, replaces that log with a state that is verified to include the last SAVE.
///
/// # Errors
/// Status 5 if the copy is damaged and has no such state.
pub(super) fn repair_if_short(
    record: Option<&mut Record>,
    replacement: Replacement<'_>,
) -> Result<(), ExitError> {
    let Replacement { log, node, config, .. } = replacement;
    let is_member =
        config.is_cluster_member() || record.as_ref().is_some_and(|record| record.was_cluster_member);
    if is_member || is_copy(log.0) != Some(true) {
        return Ok(());
    }
    let (end, Some(error)) = log.read(node, |_| ()) else { return Ok(()) };
    let Some(damage) = reactor::damage_of(&error) else { return Err(error) };
    let report = |source: &str| {
        let warning = format!(
            "this directory is a copy with an incomplete log ({damage}), as is usual if the server was running: starting from {source}, \
             without any later writes"
        );
        logs::say(Level::Warn, &warning);
    };
    // Without dumps, SAVE writes a snapshot. That snapshot has been read whole if the damage is in another file of the newest era.
    let saved = Record::read(log.0).and_then(|record| record.mark()).unwrap_or(LogMark::FIRST_SNAPSHOT);
    let is_after_snapshot = !damage.contains("core-0.snapshot")
        && log.eras().last().is_some_and(|era| damage.contains(&*era.to_string_lossy()));
    if is_after_snapshot && !end.has_other_records && end.mark >= saved && end.mark != LogMark::default() {
        report("the last SAVE and the readable log after it");
        return replacement.keep_readable_part(record);
    }
    let Some(record) = record else { return Err(error) };
    let files = replacement.redis_files();
    let dumps = files.iter().filter(|file| record.knows(file) && Header::of(file).origin == Origin::Dump);
    let Some(dump) = dumps.max_by_key(|file| Header::of(file).second) else { return Err(error) };
    report(&format!("the last SAVE in {}", dump.path().display()));
    *record = replacement.load(dump)?;
    Ok(())
}
