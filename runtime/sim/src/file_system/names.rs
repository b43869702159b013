//! The changes of a node's names. A new, changed or removed name is durable only after a sync of the directory that contains it.
//!
//! A power cut keeps or loses each change as a whole. It preserves the order of the changes of one name, but not of different names.
//! The exception is a *barrier*, which renames or removes a directory. It becomes durable only together with all earlier changes, as in a
//! journal. A directory could otherwise end up inside itself, or disappear with a file that had been moved out of it.

use super::tree::{Assignment, Entry, Inode, Name, Tree};
use machine::errno::{EBUSY, EEXIST, EINVAL, EISDIR, ENOTDIR, ENOTEMPTY};
use machine::{Rng, WallTime};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    current: Tree,
    durable: Tree,
    unsynced: Vec<Change>,
    last_inode: Inode,
}

#[derive(Clone, Debug)]
struct Change {
    assignments: Vec<Assignment>,
    is_barrier: bool,
    time: WallTime,
}

impl Names {
    pub(super) fn current(&self) -> &Tree {
        &self.current
    }

    pub(super) fn create(&mut self, name: Name, kind: fn(Inode) -> Entry, time: WallTime) -> Inode {
        self.last_inode += 1;
        self.change(Change {
            assignments: vec![(name, Some(kind(self.last_inode)))],
            is_barrier: false,
            time,
        });
        self.last_inode
    }

    pub(super) fn create_directory(&mut self, path: &Path, time: WallTime) -> io::Result<()> {
        let at = self.current.locate(path)?;
        if at.entry.is_some() {
            return Err(EEXIST.into());
        }
        self.create(at.name, Entry::Directory, time);
        Ok(())
    }

    pub(super) fn create_directories(
        &mut self,
        path: &Path,
        is_durable: bool,
        time: WallTime,
    ) -> io::Result<()> {
        let mut prefix = PathBuf::new();
        let mut is_file = false;
        for component in path.components() {
            prefix.push(component);
            let at = self.current.locate(&prefix)?;
            is_file = matches!(at.entry, Some(Entry::File(_)));
            if at.entry.is_none() {
                self.create(at.name.clone(), Entry::Directory, time);
            }
            if is_durable && !is_file {
                self.sync(|name| *name == at.name);
            }
        }
        if is_file { Err(EEXIST.into()) } else { Ok(()) }
    }

    /// The checks have the same order as in Linux.
    pub(super) fn rename(&mut self, from: &Path, to: &Path, time: WallTime) -> io::Result<()> {
        let from = self.current.locate(from)?;
        let to = self.current.locate(to)?;
        if [&from, &to].iter().any(|at| matches!(at.name.1.to_str(), Some("" | "." | ".."))) {
            return Err(EBUSY.into());
        }
        let entry = from.existing()?;
        let error = match (entry, to.entry) {
            (Entry::File(_), _) if to.has_trailing_slash => ENOTDIR,
            _ if from.name == to.name => return Ok(()),
            _ if to.is_below(entry) => EINVAL,
            (_, Some(replaced)) if from.is_below(replaced) => ENOTEMPTY,
            (Entry::File(_), Some(Entry::Directory(_))) => EISDIR,
            (Entry::Directory(_), Some(Entry::File(_))) => ENOTDIR,
            (_, Some(Entry::Directory(replaced))) if self.has_children(replaced) => ENOTEMPTY,
            _ => {
                let assignments = vec![(from.name, None), (to.name, Some(entry))];
                self.change(Change { assignments, is_barrier: entry.is_directory(), time });
                return Ok(());
            }
        };
        Err(error.into())
    }

    pub(super) fn remove_file(&mut self, path: &Path, time: WallTime) -> io::Result<()> {
        let at = self.current.locate(path)?;
        let entry @ Entry::File(_) = at.existing()? else { return Err(EISDIR.into()) };
        self.remove(at.name, entry, time);
        Ok(())
    }

    pub(super) fn remove_directory(&mut self, path: &Path, time: WallTime) -> io::Result<()> {
        let at = self.current.locate(path)?;
        let directory = at.directory()?;
        match at.name.1.to_str() {
            Some("") => return Err(EBUSY.into()),
            Some(".") => return Err(EINVAL.into()),
            name if name == Some("..") || self.has_children(directory) => return Err(ENOTEMPTY.into()),
            _ => self.remove(at.name, Entry::Directory(directory), time),
        }
        Ok(())
    }

    /// Each removal is a separate change, so a power cut can restore a part of the contents.
    pub(super) fn remove_recursively(&mut self, path: &Path, time: WallTime) -> io::Result<()> {
        let directory = self.current.locate(path)?.directory()?;
        for (name, entry) in self.current.descendants(directory).into_iter().rev() {
            self.remove(name, entry, time);
        }
        self.remove_directory(path, time)
    }

    /// Makes the matching names durable.
    pub(super) fn sync(&mut self, matches: impl Fn(&Name) -> bool) {
        let is_synced = |change: &Change| change.assignments.iter().any(|(name, _)| matches(name));
        if let Some(barrier) = self.unsynced.iter().rposition(|change| change.is_barrier && is_synced(change))
        {
            self.commit_through(barrier);
        }
        self.unsynced.retain_mut(|Change { assignments, time, .. }| {
            self.durable.assign(assignments.extract_if(.., |(name, _)| matches(name)), *time);
            !assignments.is_empty()
        });
    }

    pub(super) fn cut_power(&mut self, rng: &mut Rng) {
        if let Some(barrier) = self.unsynced.iter().rposition(|change| change.is_barrier && rng.below(2) == 0)
        {
            self.commit_through(barrier);
        }
        let mut lost_names = BTreeSet::new();
        let mut lost_entries = BTreeSet::new();
        for Change { assignments, is_barrier, time } in self.unsynced.drain(..) {
            let depends_on_lost = assignments.iter().any(|(name, _)| {
                lost_names.contains(name) || lost_entries.contains(&Entry::Directory(name.0))
            });
            if is_barrier || depends_on_lost || rng.below(3) == 0 {
                lost_entries.extend(assignments.iter().filter_map(|(_, entry)| *entry));
                lost_names.extend(assignments.into_iter().map(|(name, _)| name));
            } else {
                self.durable.assign(assignments, time);
            }
        }
        self.durable.remove_orphans();
        self.current = self.durable.clone();
    }

    /// Returns the entries that have a name now, or could have one after a power cut.
    pub(super) fn reachable(&self) -> impl Iterator<Item = Entry> {
        let unsynced = self.unsynced.iter().flat_map(|change| &change.assignments);
        self.durable.entries().chain(unsynced.filter_map(|(_, entry)| *entry))
    }

    fn has_children(&self, directory: Inode) -> bool {
        self.current.children(directory).next().is_some()
    }

    fn remove(&mut self, name: Name, entry: Entry, time: WallTime) {
        self.change(Change { assignments: vec![(name, None)], is_barrier: entry.is_directory(), time });
    }

    fn change(&mut self, change: Change) {
        self.current.assign(change.assignments.iter().cloned(), change.time);
        self.unsynced.push(change);
    }

    fn commit_through(&mut self, index: usize) {
        self.unsynced.drain(..=index).for_each(|change| self.durable.assign(change.assignments, change.time));
    }
}
