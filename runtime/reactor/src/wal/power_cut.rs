//! Simulates a power cut by rebuilding a directory from a journal of disk operations.
//!
//! Synced data always survives. Each unsynced 512-byte sector and each unsynced directory change survives or is lost at random, so a later
//! change may survive while an earlier one is lost. One journal therefore yields a different directory for each seed.

use super::calls::{Call, read};
use machine::Rng;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

/// The unit that a disk writes atomically.
const SECTOR: usize = 512;

/// The state of a disk and the page cache after a sequence of operations.
#[derive(Debug, Default)]
pub struct PowerCutDisk {
    files: Vec<Content>,
    /// The durable directory entries.
    names: BTreeMap<String, usize>,
    /// Directory changes that are not durable yet. The flag is true if the sync in progress covers the change.
    renaming: Vec<(Naming, bool)>,
    /// The directory entries as the process sees them.
    seen: BTreeMap<String, usize>,
}

#[derive(Debug, Default)]
struct Content {
    /// The durable content.
    safe: Vec<u8>,
    writes: Vec<Write>,
}

#[derive(Debug)]
struct Write {
    offset: usize,
    bytes: Vec<u8>,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The write has been submitted.
    Asked,
    /// The write has completed.
    Done,
    /// A sync started after the write completed.
    Covered,
    Safe,
}

#[derive(Debug)]
enum Naming {
    Name(String, usize),
    Rename(String, String),
    Remove(String),
}

impl PowerCutDisk {
    /// Replays the first `bytes` bytes of a journal. The directory must have been empty when the journal began.
    #[must_use]
    pub fn after(journal: &[u8], bytes: usize) -> Self {
        let mut disk = Self::default();
        let mut rest = &journal[..bytes.min(journal.len())];
        while let Some((call, used)) = read(rest) {
            disk.take(&call);
            rest = &rest[used..];
        }
        disk
    }

    /// Applies one more journal entry.
    pub fn take(&mut self, call: &Call<'_>) {
        match call {
            Call::Make(name) => {
                self.files.push(Content::default());
                let file = self.files.len() - 1;
                self.seen.insert((*name).into(), file);
                self.renaming.push((Naming::Name((*name).into(), file), false));
            }
            Call::Rename(from, to) => {
                if let Some(file) = self.seen.remove(*from) {
                    self.seen.insert((*to).into(), file);
                }
                self.renaming.push((Naming::Rename((*from).into(), (*to).into()), false));
            }
            Call::Remove(name) => {
                self.seen.remove(*name);
                self.renaming.push((Naming::Remove((*name).into()), false));
            }
            Call::Write(name, offset, bytes) => {
                if let Some(content) = self.content(name) {
                    let offset = usize::try_from(*offset).expect("the offset fits in `usize`");
                    content.writes.push(Write { offset, bytes: bytes.to_vec(), state: State::Asked });
                }
            }
            Call::Wrote(name, count, is_safe) => self.wrote(name, *count as usize, *is_safe),
            Call::Sync("") => self.renaming.iter_mut().for_each(|(_, is_covered)| *is_covered = true),
            Call::Synced("") => {
                for (naming, is_covered) in std::mem::take(&mut self.renaming) {
                    match is_covered {
                        true => apply(&mut self.names, &naming),
                        false => self.renaming.push((naming, false)),
                    }
                }
            }
            Call::Sync(name) => {
                let writes = self.content(name).map(|content| &mut content.writes);
                let done = writes.into_iter().flatten().filter(|write| write.state == State::Done);
                done.for_each(|write| write.state = State::Covered);
            }
            Call::Synced(name) => {
                let Some(content) = self.content(name) else { return };
                let covered = content.writes.iter_mut().filter(|write| write.state == State::Covered);
                covered.for_each(|write| write.state = State::Safe);
                content.fold();
            }
        }
    }

    fn content(&mut self, name: &str) -> Option<&mut Content> {
        self.seen.get(name).map(|file| &mut self.files[*file])
    }

    fn wrote(&mut self, name: &str, count: usize, is_safe: bool) {
        let Some(content) = self.content(name) else { return };
        let Some(write) = content.writes.iter_mut().rfind(|write| write.state == State::Asked) else {
            return;
        };
        // After a short write, the remainder may still have reached the disk, so it stays in the `Asked` state.
        if count == write.bytes.len() {
            write.state = if is_safe { State::Safe } else { State::Done };
            return content.fold();
        }
        let rest = write.bytes.split_off(count);
        let offset = write.offset + count;
        write.state = if is_safe { State::Safe } else { State::Done };
        content.writes.push(Write { offset, bytes: rest, state: State::Asked });
        content.fold();
    }

    /// Writes the files that survive a power cut to `directory`, using `rng` to decide which unsynced changes survive.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn leave(&self, directory: &Path, rng: &mut Rng) -> io::Result<()> {
        let mut names = self.names.clone();
        for (naming, _) in &self.renaming {
            if rng.chance_per_mille(500) {
                apply(&mut names, naming);
            }
        }
        // Vary the probability that a sector survives, so that some power cuts keep all unsynced sectors, some keep none, and some keep a
        // random subset.
        let per_mille = *rng.pick(&[0, 100, 500, 900, 1000]).expect("the list is not empty");
        for (name, file) in names {
            fs::write(directory.join(name), self.files[file].left(per_mille, rng))?;
        }
        Ok(())
    }
}

impl Content {
    /// Applies the oldest writes to the durable content, and stops at the first write that is not durable yet.
    fn fold(&mut self) {
        let safe = self.writes.iter().take_while(|write| write.state == State::Safe).count();
        for write in self.writes.drain(..safe) {
            put(&mut self.safe, write.offset, &write.bytes);
        }
    }

    fn left(&self, per_mille: u64, rng: &mut Rng) -> Vec<u8> {
        let mut left = self.safe.clone();
        for write in &self.writes {
            let mut at = 0;
            while at < write.bytes.len() {
                // Stop at the next sector boundary in the file.
                let end = write.bytes.len().min(at + SECTOR - (write.offset + at) % SECTOR);
                if write.state == State::Safe || rng.chance_per_mille(per_mille) {
                    put(&mut left, write.offset + at, &write.bytes[at..end]);
                }
                at = end;
            }
        }
        left
    }
}

fn put(into: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if into.len() < end {
        into.resize(end, 0);
    }
    into[offset..end].copy_from_slice(bytes);
}

fn apply(names: &mut BTreeMap<String, usize>, naming: &Naming) {
    match naming {
        Naming::Name(name, file) => drop(names.insert(name.clone(), *file)),
        Naming::Rename(from, to) => {
            if let Some(file) = names.remove(from) {
                names.insert(to.clone(), file);
            }
        }
        Naming::Remove(name) => drop(names.remove(name)),
    }
}
