//! Publishes a dump as the base of Redis's append-only files, because Redis ignores `dump.rdb` with `appendonly yes`.
//!
//! The base is a file of its own. A hard link would change when an operator copies a backup over `dump.rdb`.
//!
//! The manifest lists no increment. dht appends its commands to the base, and Redis accepts a torn command only in the last listed file.

use super::aside::Aside;
use super::durable;
use super::header::{Header, Origin};
use super::owner::Owner;
use crate::exchange::import::redis_files::{FileSettings, RedisFile};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct AppendOnlyFiles {
    pub(super) directory: PathBuf,
    /// The value of `appendfilename`, with which the names of all files begin.
    pub(super) name: String,
    /// The file of Redis 6 or earlier.
    single: PathBuf,
}

impl AppendOnlyFiles {
    pub(super) fn new(volume: &Path, settings: FileSettings<'_>) -> Self {
        let name = settings.log_name().to_owned();
        Self { directory: volume.join(settings.log_directory_name()), single: volume.join(&name), name }
    }

    fn manifest_name(&self) -> String {
        format!("{}.manifest", self.name)
    }

    pub(super) fn manifest(&self) -> RedisFile {
        RedisFile::Manifest(self.directory.join(self.manifest_name()))
    }

    /// Returns the base if dht has written it, and Redis has appended nothing since.
    pub(super) fn own_base(&self) -> Option<PathBuf> {
        let manifest = self.manifest();
        (Header::of(&manifest).origin == Origin::Dump).then(|| manifest.parts().ok()?.into_iter().next())?
    }

    pub(super) fn are_from_redis(&self) -> bool {
        self.own_base().is_none() && (self.manifest().path().exists() || self.single.exists())
    }

    /// Makes the file `dump` the base in one atomic step, and returns its new path. Unless `is_own`, the previous files are set aside. Once
    /// the files are dht's, their names stay the same, so that a concurrent copy of the directory is always complete.
    pub(super) fn publish(
        &self,
        dump: &Path,
        is_own: bool,
        owner: Owner,
        aside: &Aside,
    ) -> io::Result<PathBuf> {
        let manifest = self.manifest();
        let old_parts = manifest.parts().unwrap_or_default();
        let own_base = self.own_base().filter(|_| is_own);
        if let Some(base) = own_base.as_ref().filter(|_| old_parts.len() == 1) {
            fs::rename(dump, base)?;
            return durable::sync(&self.directory).map(|()| base.clone());
        }
        let sequence = self.last_sequence()? + 1;
        let name = format!("{}.{sequence}.base.rdb", self.name);
        let base = self.directory.join(&name);
        if own_base.is_none() && manifest.path().exists() {
            aside.keep(manifest.path())?;
        }
        fs::rename(dump, &base)?;
        durable::sync(&self.directory)?;
        durable::replace(&self.directory, &self.manifest_name(), |file| {
            writeln!(file, "file {} seq {sequence} type b", quoted(&name))
        })?;
        owner.give(manifest.path());
        // Nothing refers to these files now. Any that cannot be moved, such as those on another mount, may as well stay.
        let increment = self.directory.join(format!("{}.1.incr.aof", self.name));
        own_base.iter().flat_map(|_| &old_parts).for_each(|path| drop(fs::remove_file(path)));
        let is_empty = |path: &Path| path.metadata().is_ok_and(|file| file.len() == 0);
        let others = old_parts
            .iter()
            .chain([&self.single])
            .chain([&increment].into_iter().filter(|path| !is_empty(path)));
        others.filter(|path| path.exists()).for_each(|path| drop(aside.take(path)));
        // Redis would continue in this file without emptying it. If a backup is copied over Redis's files, this one replaces the leftover.
        if File::create_new(&increment).is_ok() {
            owner.give(&increment);
        }
        Ok(base)
    }

    /// Returns the highest number in the name of any part.
    fn last_sequence(&self) -> io::Result<u64> {
        let numbers = self.directory.read_dir()?.flatten().filter_map(|entry| {
            entry.file_name().to_str()?.strip_prefix(&self.name)?.split('.').nth(1)?.parse::<u32>().ok()
        });
        Ok(numbers.max().map_or(0, u64::from))
    }
}

/// Quotes a name if necessary, as Redis does.
fn quoted(name: &str) -> String {
    let escaped = name.as_bytes().escape_ascii().to_string();
    if escaped == name && !name.contains(' ') { escaped } else { format!("\"{escaped}\"") }
}
