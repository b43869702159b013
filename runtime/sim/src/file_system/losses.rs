//! Describes what a power cut has lost, by comparing the files before and after it. It also corrupts files.

use super::FileSystem;
use super::tree::{Entry, Inode};
use machine::{Rng, WallTime};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Only this many bytes at the start of a file are compared, because a sparse file may be huge.
const COMPARED_BYTES_MAX: usize = 64 << 20;
const UNSYNCED_NAME: &str = "its directory was not synced";

impl FileSystem {
    /// Returns a sentence for each difference from the files before a power cut.
    pub(crate) fn losses_since(&self, before: &Self) -> Vec<String> {
        let (old, new) = (before.paths(), self.paths());
        let changed = old.iter().filter_map(|(path, entry)| match (entry, new.get(path)) {
            (_, None) => Some(format!("{path:?} is gone, because {UNSYNCED_NAME} after it got this name")),
            (_, Some(other)) if other != entry => Some(format!(
                "{path:?} is an older file again, because {UNSYNCED_NAME} after its replacement"
            )),
            (Entry::File(inode), Some(_)) => {
                Some(format!("{path:?} {}", self.lost_contents(before, *inode)?))
            }
            (Entry::Directory(_), Some(_)) => None,
        });
        let returned = new.keys().filter(|path| !old.contains_key(*path));
        changed
            .chain(returned.map(|path| {
                format!("{path:?} is back, because {UNSYNCED_NAME} after its removal or renaming")
            }))
            .collect()
    }

    /// Flips a bit of a random file durably. Returns the file and the offset of the byte.
    pub(crate) fn corrupt(&mut self, time: WallTime, rng: &mut Rng) -> Option<(PathBuf, u64)> {
        let files = self.paths().into_iter().filter_map(|(path, entry)| Some((path, entry.file()?)));
        let files = Vec::from_iter(files.filter(|(_, inode)| self.files[inode].length() > 0));
        let (path, inode) = rng.pick(&files)?.clone();
        let contents = self.contents(inode);
        let offset = rng.below(contents.length());
        let byte = contents.read(offset, 1)[0] ^ 1 << rng.below(8);
        contents.write(offset, &[byte], time);
        contents.sync(u64::MAX);
        Some((path, offset))
    }

    fn lost_contents(&self, before: &Self, inode: Inode) -> Option<String> {
        let [old, new] = [before, self].map(|files| &files.files[&inode]);
        let length = (old.length() != new.length())
            .then(|| format!("has {} bytes instead of {}", new.length(), old.length()));
        let [old, new] = [old, new].map(|contents| contents.read(0, COMPARED_BYTES_MAX));
        let mut differences =
            old.iter().zip(&new).enumerate().filter(|(_, (old, new))| old != new).map(|(offset, _)| offset);
        let bytes = differences.next().map(|first| {
            format!(
                "has old data or zeros between the offsets {first} and {}",
                differences.next_back().unwrap_or(first) + 1
            )
        });
        let parts = Vec::from_iter(length.into_iter().chain(bytes));
        (!parts.is_empty())
            .then(|| format!("{}, because no sync had stored those changes", parts.join(", and ")))
    }

    fn paths(&self) -> BTreeMap<PathBuf, Entry> {
        let tree = self.names.current();
        let root = tree.locate(Path::new("/")).and_then(|root| root.directory()).expect("the root exists");
        let mut directories = BTreeMap::from([(root, PathBuf::new())]);
        let paths = tree.descendants(root).into_iter().map(|((parent, name), entry)| {
            let path = directories[&parent].join(name);
            directories.extend(entry.directory().map(|inode| (inode, path.clone())));
            (path, entry)
        });
        paths.collect()
    }
}
