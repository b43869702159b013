//! The directories of a node. A new, changed or removed name of a file is durable only after a sync of its directory.
//!
//! A power cut keeps or loses each change as a whole. It preserves the order of the changes of one name, but not of different names.

use machine::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

/// Linux's limits on the lengths of a name and of a path.
const NAME_BYTES_MAX: usize = 255;
const PATH_BYTES_MAX: usize = 4095;

pub(super) type Inode = u64;
/// A name and its new file, or `None` if the name is removed.
type Assignment = (PathBuf, Option<Inode>);

/// All stored paths are absolute and normalized.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    directories: BTreeSet<PathBuf>,
    current: BTreeMap<PathBuf, Inode>,
    durable: BTreeMap<PathBuf, Inode>,
    unsynced: Vec<Vec<Assignment>>,
}

impl Names {
    /// Normalizes a path whose parent exists. The working directory is the root.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        let bytes = path.as_os_str().as_encoded_bytes();
        if bytes.is_empty() {
            return Err(ErrorKind::NotFound.into());
        }
        if bytes.contains(&0) {
            return Err(ErrorKind::InvalidInput.into());
        }
        if bytes.len() > PATH_BYTES_MAX || path.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(ErrorKind::InvalidFilename.into());
        }
        let mut resolved = PathBuf::from("/");
        for component in path.components() {
            self.require_directory(&resolved)?;
            match component {
                Component::Normal(name) => resolved.push(name),
                Component::ParentDir => _ = resolved.pop(),
                Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
            }
        }
        // `Path::components` omits these endings.
        if bytes.ends_with(b"/") || bytes.ends_with(b"/.") {
            self.require_directory(&resolved)?;
        }
        Ok(resolved)
    }

    fn require_directory(&self, path: &Path) -> io::Result<()> {
        if path.parent().is_none() || self.directories.contains(path) {
            Ok(())
        } else if self.current.contains_key(path) {
            Err(ErrorKind::NotADirectory.into())
        } else {
            Err(ErrorKind::NotFound.into())
        }
    }

    pub(super) fn directory(&self, path: &Path) -> io::Result<PathBuf> {
        let path = self.resolve(path)?;
        self.require_directory(&path).map(|()| path)
    }

    /// Returns the normalized name of a file, and the file if it exists.
    pub(super) fn look_up(&self, path: &Path) -> io::Result<(PathBuf, Option<Inode>)> {
        let path = self.resolve(path)?;
        if self.require_directory(&path).is_ok() {
            return Err(ErrorKind::IsADirectory.into());
        }
        let inode = self.current.get(&path).copied();
        Ok((path, inode))
    }

    pub(super) fn create_directories(&mut self, path: &Path) -> io::Result<()> {
        let mut prefix = PathBuf::new();
        for component in path.components() {
            prefix.push(component);
            if let Ok((name, None)) = self.look_up(&prefix) {
                self.sync(|changed| changed == name);
                self.directories.insert(name);
            }
        }
        self.require_directory(&self.resolve(path)?).map_err(|_| ErrorKind::AlreadyExists.into())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, inode) = self.look_up(from)?;
        let inode = inode.ok_or(ErrorKind::NotFound)?;
        self.change(vec![(from, None), (self.look_up(to)?.0, Some(inode))]);
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let (name, inode) = self.look_up(path)?;
        inode.ok_or(ErrorKind::NotFound)?;
        self.change(vec![(name, None)]);
        Ok(())
    }

    pub(super) fn change(&mut self, change: Vec<Assignment>) {
        assign(&mut self.current, change.iter().cloned());
        self.unsynced.push(change);
    }

    /// Makes the matching names durable.
    pub(super) fn sync(&mut self, matches: impl Fn(&Path) -> bool) {
        self.unsynced.retain_mut(|change| {
            assign(&mut self.durable, change.extract_if(.., |(name, _)| matches(name)));
            !change.is_empty()
        });
    }

    pub(super) fn cut_power(&mut self, rng: &mut Rng) {
        let mut lost = BTreeSet::new();
        for change in self.unsynced.drain(..) {
            if change.iter().any(|(name, _)| lost.contains(name)) || rng.below(3) == 0 {
                lost.extend(change.into_iter().map(|(name, _)| name));
            } else {
                assign(&mut self.durable, change.into_iter());
            }
        }
        self.current = self.durable.clone();
    }

    pub(super) fn named(&self) -> impl Iterator<Item = Inode> {
        self.current.values().copied()
    }

    /// Returns the files that have a name now, or could have one after a power cut.
    pub(super) fn reachable(&self) -> impl Iterator<Item = Inode> {
        self.durable.values().copied().chain(self.unsynced.iter().flatten().filter_map(|(_, inode)| *inode))
    }
}

fn assign(names: &mut BTreeMap<PathBuf, Inode>, assignments: impl Iterator<Item = Assignment>) {
    for (name, inode) in assignments {
        match inode {
            Some(inode) => names.insert(name, inode),
            None => names.remove(&name),
        };
    }
}
