//! Loads the file that Redis would load, if an operator has restored it or Redis has written it since dht last ran.

use super::header::{Header, Origin};
use super::record::Record;
use super::replacement::Replacement;
use crate::exchange::import::redis_files::RedisFile;
use cli::process::logs::{self, Level};
use reactor::ExitError;

/// # Errors
/// Status 5 if the file cannot be loaded, or if Redis and dht each have writes that the other lacks. Nothing is changed then.
pub(super) fn load_if_restored(record: &mut Record, replacement: Replacement<'_>) -> Result<(), ExitError> {
    let mut files = replacement.redis_files();
    // A crash during the first dump can leave parts without their manifest.
    files.retain(|file| file.path().symlink_metadata().is_ok());
    // Redis creates its append-only files at start-up, whereas dht creates them with its first dump.
    let has_log = files.iter().any(|file| !file.is_snapshot())
        || (record.was_append_only && record.append_only.is_empty());
    let loads_snapshot = !(replacement.settings.is_append_only() && has_log);
    for file in &files {
        if record.confirm(file) {
            continue;
        }
        if let Some(reason) = reason_to_keep_log(file, record, replacement) {
            warn(file, reason);
            record.adopt(file);
        } else if file.is_snapshot() == loads_snapshot {
            *record = load(file, record, replacement)?;
        } else if loads_snapshot {
            warn(file, "`appendonly` is off");
        } else {
            warn(
                file,
                "`appendonly yes` makes Redis ignore it too: to load it, move era-* and any append-only files away",
            );
        }
    }
    Ok(())
}

fn reason_to_keep_log(
    file: &RedisFile,
    record: &Record,
    replacement: Replacement<'_>,
) -> Option<&'static str> {
    let Replacement { config, log, .. } = replacement;
    if record.was_cluster_member || config.is_cluster_member() {
        return Some("a member of a cluster never restores; use `dht import`");
    }
    if config.settings.replica_of.primary.is_some() {
        return Some("a replica gets its data from its primary");
    }
    // A backup job may run `redis-cli --rdb dump.rdb` in the data directory.
    let header = Header::of(file);
    let is_backup = header.origin == Origin::Download
        && header.second >= Some(record.second)
        && log.was_written_after(file.path());
    is_backup.then_some("it is a backup that was written here while dht was running")
}

fn load(file: &RedisFile, record: &Record, replacement: Replacement<'_>) -> Result<Record, ExitError> {
    let shown = file.path().display();
    let was_outdated =
        if file.is_snapshot() { record.is_rdb_outdated } else { record.is_append_only_outdated };
    if may_have_new_writes(file, record) && (was_outdated || has_unsaved_writes(record, replacement)) {
        return Err(ExitError::unreadable(format!(
            "Redis and dht each have writes that the other lacks, because {shown} was written after dht had ended without a \
             current dump: to load Redis's data, move {} away; to keep dht's data, move the files of Redis away",
            replacement.log.0.join("era-*").display()
        )));
    }
    logs::say(
        Level::Warn,
        &format!("{shown} was restored or written by Redis, so it replaces the data of dht"),
    );
    replacement.load(file).map_err(|error| {
        ExitError::unreadable(format!(
            "{}. Nothing was restored. Correct this and start again, or move the files of Redis away to keep the data of dht",
            error.sentence
        ))
    })
}

/// Whether a Redis that ran after dht may have written the file. Otherwise it is an earlier backup, which the operator wants back.
fn may_have_new_writes(file: &RedisFile, record: &Record) -> bool {
    let Header { origin, second } = Header::of(file);
    origin == Origin::Other && second.map_or(!file.is_snapshot(), |second| second >= record.second)
}

fn has_unsaved_writes(record: &Record, Replacement { log, node, .. }: Replacement<'_>) -> bool {
    if !record.may_lack_writes(log) {
        return false;
    }
    let (end, error) = log.read(node, |_| ());
    error.is_some() || record.mark() != Some(end.mark)
}

fn warn(file: &RedisFile, reason: &str) {
    logs::say(
        Level::Warn,
        &format!("{} has changed but is NOT loaded, because {reason}", file.path().display()),
    );
}
