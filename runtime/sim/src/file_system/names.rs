//! The changes of a node's names. A new, changed or removed name is durable only after a sync of the directory that contains it.
//!
//! A power cut keeps or loses each change as a whole. It preserves the order of the changes of one name, but not of different names.
//! Two further rules keep the tree valid. A directory disappears only together with the changes that have emptied it. A rename survives
//! only together with the directories on the way from its old to its new name, because a directory could otherwise end up inside itself.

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
    /// The number of changes so far.
    version: u64,
}

#[derive(Clone, Debug, Default)]
struct Change {
    assignments: Vec<Assignment>,
    /// Whether the change renames or removes a directory. A sync saves such a change as a whole, so that no directory gets two names.
    is_of_directory: bool,
    /// The empty directory that the change removes or replaces.
    removed: Option<Inode>,
    /// The directories that contain only one of the two names of a rename.
    crossed: Vec<Inode>,
    version: u64,
    time: WallTime,
}

/// The earlier assignments on which some changes depend.
#[derive(Default)]
struct Prerequisites {
    names: BTreeSet<Name>,
    removed: BTreeSet<Inode>,
    crossed: BTreeSet<Inode>,
}

impl Prerequisites {
    fn add(&mut self, change: &Change) {
        self.names.extend(change.assignments.iter().map(|(name, _)| name.clone()));
        self.removed.extend(change.removed);
        self.crossed.extend(&change.crossed);
    }

    fn contains(&self, (name, entry): &Assignment) -> bool {
        self.names.contains(name)
            || self.removed.contains(&name.0)
            || entry.and_then(Entry::directory).is_some_and(|inode| self.crossed.contains(&inode))
    }
}

impl Names {
    pub(super) fn current(&self) -> &Tree {
        &self.current
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn create(&mut self, name: Name, kind: fn(Inode) -> Entry, time: WallTime) -> Inode {
        self.last_inode += 1;
        self.change(Change {
            assignments: vec![(name, Some(kind(self.last_inode)))],
            time,
            ..Change::default()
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
                self.sync(u64::MAX, |name| *name == at.name);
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
                let shared =
                    from.ancestors.iter().zip(&to.ancestors).take_while(|(from, to)| from == to).count();
                self.change(Change {
                    assignments: vec![(from.name, None), (to.name, Some(entry))],
                    is_of_directory: entry.is_directory(),
                    removed: to.entry.and_then(Entry::directory),
                    crossed: [&from.ancestors[shared..], &to.ancestors[shared..]].concat(),
                    time,
                    ..Change::default()
                });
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

    /// Removes as many of a directory's descendants as `choose_count` returns for their number. Each removal is a separate change, so a
    /// power cut can restore a part of them.
    pub(super) fn remove_descendants(
        &mut self,
        path: &Path,
        time: WallTime,
        choose_count: impl FnOnce(usize) -> usize,
    ) -> io::Result<()> {
        let descendants = self.current.descendants(self.current.locate(path)?.directory()?);
        let count = choose_count(descendants.len());
        descendants.into_iter().rev().take(count).for_each(|(name, entry)| self.remove(name, entry, time));
        Ok(())
    }

    /// Makes the changes of the matching names durable, up to `version`.
    pub(super) fn sync(&mut self, version: u64, matches: impl Fn(&Name) -> bool) {
        let mut needed = Prerequisites::default();
        let mut synced = Vec::new();
        for change in self.unsynced.iter_mut().rev().skip_while(|change| change.version > version) {
            let is_synced = |assignment: &Assignment| matches(&assignment.0) || needed.contains(assignment);
            let assignments = if change.is_of_directory && change.assignments.iter().any(is_synced) {
                needed.add(change);
                std::mem::take(&mut change.assignments)
            } else {
                change.assignments.extract_if(.., |assignment| is_synced(assignment)).collect()
            };
            needed.names.extend(assignments.iter().map(|(name, _)| name.clone()));
            synced.push((assignments, change.time));
        }
        synced.into_iter().rev().for_each(|(assignments, time)| self.durable.assign(assignments, time));
        self.unsynced.retain(|change| !change.assignments.is_empty());
    }

    pub(super) fn cut_power(&mut self, rng: &mut Rng) {
        // With a fixed probability, a long series of changes would hardly ever be kept or lost as a whole.
        let lost_per_mille = *rng.pick(&[50, 333, 333, 900]).expect("the array is not empty");
        let mut lost_names = BTreeSet::new();
        let mut lost_directories = BTreeSet::new();
        let mut not_emptied = BTreeSet::new();
        for Change { assignments, removed, crossed, time, .. } in self.unsynced.drain(..) {
            let depends_on_lost = assignments.iter().any(|(name, _)| lost_names.contains(name))
                || removed.is_some_and(|inode| not_emptied.contains(&inode))
                || crossed.iter().any(|inode| lost_directories.contains(inode));
            if depends_on_lost || rng.chance_per_mille(lost_per_mille) {
                lost_directories
                    .extend(assignments.iter().filter_map(|(_, entry)| entry.and_then(Entry::directory)));
                not_emptied.extend(assignments.iter().map(|((directory, _), _)| *directory));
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
        self.change(Change {
            assignments: vec![(name, None)],
            is_of_directory: entry.is_directory(),
            removed: entry.directory(),
            time,
            ..Change::default()
        });
    }

    fn change(&mut self, change: Change) {
        self.current.assign(change.assignments.iter().cloned(), change.time);
        self.version += 1;
        self.unsynced.push(Change { version: self.version, ..change });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Renames directories at random, and syncs some. None is replaced, so each must still have exactly one path after a power cut.
    #[test]
    fn power_cut_leaves_each_directory_in_the_tree_once() {
        let time = WallTime::default();
        for seed in 0..2000 {
            let mut rng = machine::Seed::new(seed).stream("names");
            let mut names = Names::default();
            names.create_directories(Path::new("a/b/c/d/e"), true, time).unwrap();
            for _ in 0..12 {
                let mut paths = std::collections::BTreeMap::from([(0, PathBuf::from("/"))]);
                for ((parent, name), entry) in names.current.descendants(0) {
                    paths.insert(entry.directory().unwrap(), paths[&parent].join(name));
                }
                let from = &paths[&rng.between(1, 5)];
                let to = paths[&rng.below(6)].join(*rng.pick(&["a", "b", "c"]).unwrap());
                if !paths.values().any(|path| *path == to) {
                    drop(names.rename(from, &to, time));
                }
                let synced = rng.below(20);
                names.sync(rng.between(0, names.version + 5), |(directory, _)| *directory == synced);
            }
            names.cut_power(&mut rng);
            let mut found = Vec::from_iter(names.current.entries());
            found.sort();
            assert_eq!(found, [1, 2, 3, 4, 5].map(Entry::Directory), "seed {seed}");
        }
    }
}
