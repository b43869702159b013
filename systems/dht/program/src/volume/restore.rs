//! Carries out the [verdicts](super::verdict) on Redis's files when the server starts in a used directory.

use super::ownership;
use super::record::{Kind, Record};
use super::replacement::Replacement;
use super::sighting::{filled_parts, is_rdb};
use super::verdict::{Reason, Situation, Verdict};
use crate::exchange::import::redis_files::RedisFile;
use cli::process::logs::{self, Level};
use reactor::ExitError;

/// # Errors
/// Status 5 if a restored file cannot be loaded, or if the operator must choose between a file and the log. Nothing is changed then.
pub(super) fn load_if_restored(record: &mut Record, replacement: Replacement<'_>) -> Result<(), ExitError> {
    let Replacement { log, settings, config, .. } = replacement;
    let mut files = replacement.redis_files();
    files.retain(|file| !is_remnant(file, record));
    let is_present = |kind| files.iter().any(|file| Kind::of(file) == kind);
    // If dht has ended before it could create the append-only files, nobody has removed them.
    let lacks_append_only_files =
        !is_present(Kind::AppendOnly) && (record.has(Kind::AppendOnly) || !record.was_append_only);
    for file in &files {
        let role = Reason::of_role(config, record.was_cluster_member);
        let situation = Situation {
            record,
            log,
            role,
            is_append_only: settings.is_append_only(),
            lacks_append_only_files,
        };
        let shown = file.path().display();
        let refuse = |problem: String| {
            Err(ExitError::unreadable(format!(
                "{problem}: to load Redis's data, move {} away; to keep dht's data, move the files of Redis away ({})",
                log.0.join("era-*").display(),
                ownership::path_of(Kind::of(file), settings)
            )))
        };
        match situation.judge(file, || has_unsaved_writes(record, replacement)) {
            Verdict::Unchanged => record.adopt(file),
            Verdict::Ignore(reason) => {
                logs::say(Level::Warn, &format!("{shown} has changed but is NOT loaded, because {reason}"));
                reason.record(file, record);
            }
            Verdict::Restore => *record = load(file, replacement)?,
            Verdict::Conflict => {
                return refuse(format!(
                    "Redis and dht each have writes that the other lacks, because {shown} was written after dht had ended without a \
                     current dump"
                ));
            }
            Verdict::Unclear => {
                return refuse(format!(
                    "{shown} was replaced with a copy, which may or may not be meant as a restore, and the log has later writes"
                ));
            }
        }
    }
    for kind in [Kind::Rdb, Kind::AppendOnly] {
        if record.has(kind) && !is_present(kind) {
            let path = log.0.join(ownership::path_of(kind, settings));
            let remedy = "to start without keys, move era-* away too";
            logs::say(
                Level::Warn,
                &format!("{} is missing, but the log still has the data: {remedy}", path.display()),
            );
            record.forget(kind);
        }
    }
    Ok(())
}

/// Whether `file` is what remains of append-only files after a deletion, or after a crash during the first dump.
fn is_remnant(file: &RedisFile, record: &Record) -> bool {
    let filled = filled_parts(file);
    let (present, missing): (Vec<_>, Vec<_>) =
        filled.iter().partition(|path| path.symlink_metadata().is_ok());
    let is_emptied =
        filled.is_empty() && file.parts().is_ok_and(|parts| parts.iter().any(|path| is_rdb(path)));
    file.path().symlink_metadata().is_err()
        || (is_emptied && !file.is_snapshot())
        || (!missing.is_empty() && present.iter().all(|path| record.knows_part(path)))
}

fn load(file: &RedisFile, replacement: Replacement<'_>) -> Result<Record, ExitError> {
    let shown = file.path().display();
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

fn has_unsaved_writes(record: &Record, Replacement { log, node, .. }: Replacement<'_>) -> bool {
    if !record.may_lack_writes(log) {
        return false;
    }
    let (end, error) = log.read(node, |_| ());
    error.is_some() || record.mark() != Some(end.mark)
}
