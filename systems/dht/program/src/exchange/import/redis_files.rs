//! Finds the data files of Redis, and chooses between the snapshot and the append-only file.

use super::input;
use cli::process::logs::{self, Level};
use reactor::ExitError;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// The settings of Redis that concern its files, as lines of `NAME VALUE`.
#[derive(Clone, Copy)]
pub(crate) struct FileSettings<'a> {
    /// From a redis.conf or the command line of redis-server. With these, Redis's defaults apply to `dir` and `appendonly`.
    pub(crate) redis: Option<&'a str>,
    pub(crate) toml: Option<&'a str>,
}

impl<'a> FileSettings<'a> {
    pub(crate) fn get(self, name: &str) -> Option<&'a str> {
        self.redis
            .into_iter()
            .chain(self.toml)
            .flat_map(str::lines)
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
    }

    pub(crate) fn flag(self, name: &str) -> Option<bool> {
        yes_or_no(self.get(name)?).ok()
    }

    /// Returns whether Redis had `appendonly yes`, if that is known.
    fn appends(self) -> Option<bool> {
        self.flag("appendonly").or(self.redis.map(|_| false))
    }

    pub(crate) fn is_append_only(self) -> bool {
        self.appends() == Some(true)
    }

    pub(crate) fn snapshot_name(self) -> &'a str {
        self.get("dbfilename").unwrap_or("dump.rdb")
    }

    pub(crate) fn log_directory_name(self) -> &'a str {
        self.get("appenddirname").unwrap_or("appendonlydir")
    }

    pub(crate) fn log_name(self) -> &'a str {
        self.get("appendfilename").unwrap_or("appendonly.aof")
    }

    /// Returns the lines of the settings that name the files.
    pub(crate) fn names(self) -> String {
        let (rdb, directory, log) = (self.snapshot_name(), self.log_directory_name(), self.log_name());
        format!("dbfilename {rdb}\nappenddirname {directory}\nappendfilename {log}")
    }

    /// Returns the directory in which Redis would keep its files.
    pub(crate) fn directory(self) -> Option<&'a Path> {
        self.redis.map(|_| Path::new(self.get("dir").unwrap_or(".")))
    }
}

/// Reads `yes` or `no`, or a boolean from the configuration file.
pub(crate) fn yes_or_no(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "yes" | "true" => Ok(true),
        "no" | "false" => Ok(false),
        _ => Err("it must be yes or no".into()),
    }
}

/// A complete copy of Redis's data.
pub(crate) enum RedisFile {
    Snapshot(PathBuf),
    /// The manifest of a multi-part append-only file.
    Manifest(PathBuf),
    /// The append-only file of Redis 6 or earlier.
    SingleLog(PathBuf),
}

impl RedisFile {
    /// Returns the append-only file and the snapshot of a directory, as far as they exist.
    pub(crate) fn find(directory: &Path, settings: FileSettings<'_>) -> Vec<Self> {
        let logs = directory.join(settings.log_directory_name());
        let name = settings.log_name();
        let manifest = || Self::Manifest(logs.join(format!("{name}.manifest")));
        // Redis 7 moves a single file into the directory of the manifest.
        let candidates =
            [manifest(), Self::SingleLog(directory.join(name)), Self::SingleLog(logs.join(name))];
        let log = candidates.into_iter().find(Self::exists).or_else(|| {
            // Parts that have lost their manifest still hold data. Loading them fails and names the manifest.
            let mut entries = logs.read_dir().ok()?.flatten();
            entries
                .any(|entry| entry.file_name().to_string_lossy().starts_with(&format!("{name}.")))
                .then(manifest)
        });
        let name = settings.snapshot_name();
        let snapshot = Self::Snapshot(directory.join(name));
        log.into_iter().chain((!name.is_empty() && snapshot.exists()).then_some(snapshot)).collect()
    }

    /// Returns the file that Redis would load. `found` must not be empty.
    ///
    /// # Errors
    /// Status 5 if an append-only file may or may not be outdated. Redis leaves that file behind when `appendonly` is turned off.
    pub(crate) fn choose<'f>(found: &'f [Self], settings: FileSettings<'_>) -> Result<&'f Self, ExitError> {
        let snapshot = found.iter().find(|file| file.is_snapshot());
        let log = found.iter().find(|file| !file.is_snapshot());
        let appends = settings.appends();
        match (snapshot, log, appends) {
            // Redis would have created an append-only file if it had ever run with this setting, so the snapshot is current.
            (Some(snapshot), None, Some(true)) => {
                logs::say(Level::Warn, "Redis has left no append-only file, so its snapshot is loaded");
                Ok(snapshot)
            }
            (_, Some(file), Some(true))
            | (Some(file), _, Some(false))
            | (Some(file), None, None)
            | (None, Some(file), None) => Ok(file),
            (Some(snapshot), Some(log), None) => Err(ExitError::unreadable(format!(
                "Redis has left both {} and {}: pass `--appendonly yes` or `--appendonly no`, as Redis had it, or move \
                 the outdated one away",
                snapshot.path().display(),
                log.path().display()
            ))),
            (None, Some(log), Some(false)) => Err(ExitError::unreadable(format!(
                "Redis has left {} and no snapshot: set `appendonly yes` to load it, or move the append-only files \
                 away to start without keys",
                log.path().display()
            ))),
            (None, None, _) => unreachable!("the caller has found a file"),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        let (Self::Snapshot(path) | Self::Manifest(path) | Self::SingleLog(path)) = self;
        path
    }

    pub(crate) fn is_snapshot(&self) -> bool {
        matches!(self, Self::Snapshot(_))
    }

    /// Returns the files that hold the data, in the order in which they must be read.
    pub(crate) fn parts(&self) -> Result<Vec<PathBuf>, ExitError> {
        match self {
            Self::Manifest(path) => input::read_manifest(path),
            Self::Snapshot(path) | Self::SingleLog(path) => Ok(vec![path.clone()]),
        }
    }

    /// A broken link, or a file that cannot be examined, counts as present, so that reading it reports the reason.
    fn exists(&self) -> bool {
        let error = self.path().symlink_metadata().err().map(|error| error.kind());
        !matches!(error, Some(ErrorKind::NotFound | ErrorKind::NotADirectory))
    }
}
