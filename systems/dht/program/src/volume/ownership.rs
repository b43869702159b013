//! Files belong to one server. That server is identified by the names of its files, because its port and host may change.

use super::header::{Header, Origin};
use super::record::{self, Kind, Record};
use crate::exchange::import::redis_files::{FileSettings, RedisFile};
use dht::Config;
use reactor::{ExitError, FileHolder, FileUse};
use std::path::Path;
use std::time::Duration;

/// A start waits this long for files in use, because Redis closes its port before it exits.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSES_MAX: u32 = 20;

/// # Errors
/// Status 5 if the log in `data` belongs to a server with other file names.
pub(super) fn check_names(record: &Record, data: &Path, settings: FileSettings<'_>) -> Result<(), ExitError> {
    let Some(names) = record.names.clone().or_else(|| infer_names(record, data, settings)) else {
        return Ok(());
    };
    let previous = FileSettings { redis: Some(&names), toml: None };
    let find =
        |settings, kind| RedisFile::find(data, settings).into_iter().find(|file| Kind::of(file) == kind);
    let was_renamed =
        |kind| find(previous, kind).is_none() && find(settings, kind).is_some_and(|file| record.knows(&file));
    // Only the files that Redis would load count, so the other setting may differ.
    for kind in [record.was_append_only, settings.is_append_only()].map(Kind::loaded) {
        let (old, new) = (path_of(kind, previous), path_of(kind, settings));
        if old != new && !was_renamed(kind) {
            return Err(ExitError::unreadable(format!(
                "the log in {} belongs to the server whose data are in {old}, but this server's are in {new}: give each server a \
                 `dir` of its own. If it is the same server, rename its files too or delete {} to keep the data of the log, or \
                 move era-* away to load {new}",
                data.display(),
                record::NAME
            )));
        }
    }
    Ok(())
}

/// Returns the names of the last run of an earlier release, if the files that it has recorded are not under this server's names.
fn infer_names(record: &Record, data: &Path, settings: FileSettings<'_>) -> Option<String> {
    let is_known = |names: &String| {
        let files = RedisFile::find(data, FileSettings { redis: Some(names), toml: None });
        files.iter().any(|file| Kind::of(file) == Kind::loaded(record.was_append_only) && record.knows(file))
    };
    let entries = |directory: &Path| {
        directory.read_dir().into_iter().flatten().flatten().flat_map(|entry| entry.file_name().into_string())
    };
    let mut candidates = Vec::new();
    for name in entries(data) {
        candidates.extend(name.ends_with(".rdb").then(|| format!("dbfilename {name}")));
        for inner in entries(&data.join(&name)) {
            let log = inner.strip_suffix(".manifest");
            candidates.extend(log.map(|log| format!("appenddirname {name}\nappendfilename {log}")));
        }
    }
    // The first line with a setting counts, so this server's names fill the gaps.
    let own = settings.names();
    [own.clone()].into_iter().chain(candidates.iter().map(|lines| format!("{lines}\n{own}"))).find(is_known)
}

/// Returns the path within the volume by which users know the files.
pub(super) fn path_of(kind: Kind, settings: FileSettings<'_>) -> String {
    match kind {
        Kind::Rdb => settings.snapshot_name().to_owned(),
        Kind::AppendOnly => format!("{}/{}.*", settings.log_directory_name(), settings.log_name()),
    }
}

/// # Errors
/// Status 5 if another process is writing the files with which this server would start.
pub(super) fn check_unused(
    data: &Path,
    settings: FileSettings<'_>,
    config: &Config,
    is_first_start: bool,
) -> Result<(), ExitError> {
    // A replica may share the directory of its primary, whose append-only files it leaves alone.
    if settings.directory().is_none() || config.settings.replica_of.primary.is_some() {
        return Ok(());
    }
    // A first start would record the files of both kinds as its own.
    let counts =
        |file: &RedisFile| is_first_start || Kind::of(file) == Kind::loaded(settings.is_append_only());
    let find = || {
        let files = RedisFile::find(data, settings);
        files.iter().filter(|file| counts(file)).find_map(|file| describe_use(file, FileUse::Writing))
    };
    for _ in (0..PAUSES_MAX).take_while(|_| find().is_some()) {
        std::thread::sleep(PAUSE);
    }
    find().map_or(Ok(()), |problem| {
        Err(ExitError::unreadable(format!(
            "{problem} for writing, so another server seems to be running with these files: stop it first, or give dht a `dir` of \
             its own. With `replicaof`, dht copies the data of a running Redis"
        )))
    })
}

/// If another process has a part of `file` open, returns a sentence that names both.
///
/// A caller that asks for [`FileUse::Any`] is about to move the files. If Redis has written them, they count as open unless the kernel
/// confirms the opposite.
pub(super) fn describe_use(file: &RedisFile, usage: FileUse) -> Option<String> {
    let describe = |path: &Path| {
        match FileHolder::find(path, usage) {
        Ok(holder) => holder.map(|holder| format!("{holder} has {} open", path.display())),
        Err(error) => (usage == FileUse::Any && Header::of(file).origin == Origin::Other).then(|| {
            format!(
                "a running Redis may have {} open, and dht cannot find out ({error}): if Redis has stopped, move its append-only \
                 files away while dht runs",
                path.display()
            )
        }),
    }
    };
    // Reading a pipe in the place of a manifest would block.
    file.path().is_file().then(|| file.parts().ok())??.iter().find_map(|path| describe(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_same_server(previous: &str, now: &str) -> bool {
        let [previous, now] = [previous, now].map(|lines| FileSettings { redis: Some(lines), toml: None });
        let volume = tempfile::tempdir().expect("the directory can be created");
        let mut record = Record::of(volume.path(), previous, None);
        record.was_append_only = previous.is_append_only();
        check_names(&record, volume.path(), now).is_ok()
    }

    #[test]
    fn only_the_names_of_files_that_redis_would_load_identify_a_server() {
        assert!(is_same_server("", "dbfilename dump.rdb\nappendfilename other.aof"));
        assert!(is_same_server("appendonly yes", "appendonly yes\ndbfilename other.rdb"));
        assert!(is_same_server("", "appendonly yes"));
        assert!(!is_same_server("", "dbfilename other.rdb"));
        assert!(!is_same_server("appendonly yes", "appendonly yes\nappenddirname other"));
        assert!(!is_same_server("appendonly yes", "appendonly yes\nappendfilename other.aof"));
        assert!(!is_same_server("appendonly yes", "dbfilename other.rdb"));
        assert!(!is_same_server("", "appendonly yes\nappendfilename other.aof"));
    }
}
