//! One version of a node's directories, and the lookup of paths in it. The working directory is the root, and there are no links.

use machine::WallTime;
use machine::errno::{ENAMETOOLONG, ENOENT, ENOTDIR};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Linux's limits on the lengths of a name and of a path.
const NAME_BYTES_MAX: usize = 255;
const PATH_BYTES_MAX: usize = 4095;
const ROOT: Inode = 0;

pub(super) type Inode = u64;
/// A directory, and a name within it.
pub(super) type Name = (Inode, OsString);
/// A name and its new entry, or `None` if the name is removed.
pub(super) type Assignment = (Name, Option<Entry>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Entry {
    File(Inode),
    Directory(Inode),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    entries: BTreeMap<Name, Entry>,
    modified: BTreeMap<Inode, WallTime>,
}

/// The result of looking up a path whose parent exists.
pub(super) struct Location {
    /// The last component of the path, which may be `.` or `..`. It is empty for the root.
    pub(super) name: Name,
    pub(super) entry: Option<Entry>,
    /// The directories from the root to the parent.
    pub(super) ancestors: Vec<Inode>,
    pub(super) has_trailing_slash: bool,
}

impl Tree {
    pub(super) fn locate(&self, path: &Path) -> io::Result<Location> {
        let path = path.as_os_str().as_bytes();
        if path.is_empty() {
            return Err(ENOENT.into());
        }
        if path.contains(&0) {
            return Err(ErrorKind::InvalidInput.into());
        }
        if path.len() > PATH_BYTES_MAX {
            return Err(ENAMETOOLONG.into());
        }
        let mut at = Location {
            name: (ROOT, OsString::new()),
            entry: Some(Entry::Directory(ROOT)),
            ancestors: Vec::new(),
            has_trailing_slash: path.ends_with(b"/"),
        };
        // `Path::components` would omit a final `.`.
        for component in path.split(|byte| *byte == b'/').filter(|component| !component.is_empty()) {
            let parent = at.directory()?;
            at.name = (parent, OsStr::from_bytes(component).into());
            match component {
                b"." => {}
                b".." => at.entry = Some(Entry::Directory(at.ancestors.pop().unwrap_or(ROOT))),
                _ if component.len() > NAME_BYTES_MAX => return Err(ENAMETOOLONG.into()),
                _ => {
                    at.ancestors.push(parent);
                    at.entry = self.entries.get(&at.name).copied();
                }
            }
        }
        Ok(at)
    }

    pub(super) fn children(&self, directory: Inode) -> impl Iterator<Item = (Name, Entry)> {
        let names = (directory, OsString::new())..(directory + 1, OsString::new());
        self.entries.range(names).map(|(name, entry)| (name.clone(), *entry))
    }

    /// Returns everything below a directory, with parents before their children.
    pub(super) fn descendants(&self, directory: Inode) -> Vec<(Name, Entry)> {
        let mut found = Vec::from_iter(self.children(directory));
        let mut visited = 0;
        while let Some(&(_, entry)) = found.get(visited) {
            visited += 1;
            if let Entry::Directory(inode) = entry {
                found.extend(self.children(inode));
            }
        }
        found
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry> {
        self.entries.values().copied()
    }

    pub(super) fn modified(&self, directory: Inode) -> WallTime {
        self.modified.get(&directory).copied().unwrap_or_default()
    }

    pub(super) fn assign(&mut self, assignments: impl IntoIterator<Item = Assignment>, time: WallTime) {
        for (name, entry) in assignments {
            self.modified.insert(name.0, time);
            if let Some(Entry::Directory(inode)) = entry {
                self.modified.entry(inode).or_insert(time);
            }
            match entry {
                Some(entry) => self.entries.insert(name, entry),
                None => self.entries.remove(&name),
            };
        }
    }

    /// Removes the contents of the directories that have no name.
    pub(super) fn remove_orphans(&mut self) {
        self.entries = BTreeMap::from_iter(self.descendants(ROOT));
    }
}

impl Location {
    pub(super) fn existing(&self) -> io::Result<Entry> {
        match self.entry.ok_or(ENOENT)? {
            Entry::File(_) if self.has_trailing_slash => Err(ENOTDIR.into()),
            entry => Ok(entry),
        }
    }

    pub(super) fn directory(&self) -> io::Result<Inode> {
        match self.entry.ok_or(ENOENT)? {
            Entry::Directory(inode) => Ok(inode),
            Entry::File(_) => Err(ENOTDIR.into()),
        }
    }

    pub(super) fn is_below(&self, entry: Entry) -> bool {
        matches!(entry, Entry::Directory(inode) if self.ancestors.contains(&inode))
    }
}

impl Entry {
    pub(super) fn file(self) -> Option<Inode> {
        match self {
            Self::File(inode) => Some(inode),
            Self::Directory(_) => None,
        }
    }

    pub(super) fn directory(self) -> Option<Inode> {
        match self {
            Self::File(_) => None,
            Self::Directory(inode) => Some(inode),
        }
    }

    pub(super) fn is_directory(self) -> bool {
        matches!(self, Self::Directory(_))
    }
}
