//! A journal of the disk operations of a process's logs, and their results. Tests use it to reconstruct a directory as
//! a power cut at any moment might have left it ([`power_cut`](super::power_cut)). The journal is written only if
//! `WalOptions::calls` is set.
//!
//! An operation is recorded before it is submitted, and a result before it is acted on. Each entry is a single append
//! to one file, so the entries of all cores are totally ordered, and each prefix of the journal describes the state at
//! one point in time.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;

/// A journal entry. File names are relative to the log's directory, and the empty name is the directory itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call<'a> {
    /// An empty file is created, replacing any file of that name.
    Make(&'a str),
    /// A file is renamed. The fields are its old name and its new name.
    Rename(&'a str, &'a str),
    /// The file is removed.
    Remove(&'a str),
    /// A write of these bytes at this offset is submitted.
    Write(&'a str, u64, &'a [u8]),
    /// The most recent write to the file has completed. The fields after the name are the number of bytes written, and
    /// whether they are already durable.
    Wrote(&'a str, u64, bool),
    /// A sync of the file is submitted.
    Sync(&'a str),
    /// The sync completed, so all writes that had completed before its submission are durable.
    Synced(&'a str),
}

/// The maximum length of a file name in bytes.
const NAME_MAX: usize = 255;

/// A writer of the journal.
#[derive(Debug)]
pub struct Calls {
    file: File,
    entry: Vec<u8>,
}

impl Calls {
    /// Opens a journal for appending, creating it if necessary.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub fn append_to(path: &Path) -> io::Result<Self> {
        Ok(Self { file: OpenOptions::new().create(true).append(true).open(path)?, entry: Vec::new() })
    }

    /// Appends an entry.
    ///
    /// # Panics
    /// Panics if the journal cannot be written, because a test would prove nothing without it.
    pub fn note(&mut self, call: &Call<'_>) {
        let (kind, name, number, bytes) = match call {
            Call::Make(name) => (0, *name, 0, &b""[..]),
            Call::Rename(from, to) => (1, *from, 0, to.as_bytes()),
            Call::Remove(name) => (2, *name, 0, &b""[..]),
            Call::Write(name, offset, bytes) => (3, *name, *offset, *bytes),
            Call::Wrote(name, count, is_durable) => {
                (if *is_durable { 5 } else { 4 }, *name, *count, &b""[..])
            }
            Call::Sync(name) => (6, *name, 0, &b""[..]),
            Call::Synced(name) => (7, *name, 0, &b""[..]),
        };
        assert!(name.len() <= NAME_MAX, "a file's name has at most {NAME_MAX} bytes");
        self.entry.clear();
        self.entry.extend_from_slice(&[kind, name.len() as u8]);
        self.entry.extend_from_slice(&number.to_le_bytes());
        self.entry.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        self.entry.extend_from_slice(name.as_bytes());
        self.entry.extend_from_slice(bytes);
        self.file.write_all(&self.entry).expect("cannot write the journal of disk operations");
    }
}

/// Reads the first entry of a journal and returns it with its length in bytes. Returns `None` if the entry is
/// truncated.
#[must_use]
pub fn read(journal: &[u8]) -> Option<(Call<'_>, usize)> {
    const HEAD: usize = 14;
    let head: &[u8; HEAD] = journal.first_chunk()?;
    let name_end = HEAD + usize::from(head[1]);
    let number = u64::from_le_bytes(head[2..10].try_into().expect("the slice is eight bytes long"));
    let length = u32::from_le_bytes(head[10..14].try_into().expect("the slice is four bytes long"));
    let name = std::str::from_utf8(journal.get(HEAD..name_end)?).ok()?;
    let end = name_end.checked_add(length as usize)?;
    let bytes = journal.get(name_end..end)?;
    let call = match head[0] {
        0 => Call::Make(name),
        1 => Call::Rename(name, std::str::from_utf8(bytes).ok()?),
        2 => Call::Remove(name),
        3 => Call::Write(name, number, bytes),
        4 => Call::Wrote(name, number, false),
        5 => Call::Wrote(name, number, true),
        6 => Call::Sync(name),
        7 => Call::Synced(name),
        _ => return None,
    };
    Some((call, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_round_trip_and_truncated_ones_are_rejected() {
        let path = std::env::temp_dir().join(format!("calls-test-{}", std::process::id()));
        let all = [
            Call::Make("a"),
            Call::Rename("a", "b"),
            Call::Write("b", 1 << 40, b"bytes"),
            Call::Wrote("b", 3, false),
            Call::Wrote("b", 2, true),
            Call::Sync("b"),
            Call::Synced("b"),
            Call::Sync(""),
            Call::Remove("b"),
        ];
        let mut calls = Calls::append_to(&path).expect("cannot open the journal");
        all.iter().for_each(|call| calls.note(call));
        let journal = std::fs::read(&path).expect("cannot read the journal");
        std::fs::remove_file(&path).expect("cannot remove the journal");
        let mut rest = &journal[..];
        for call in &all {
            let (found, used) = read(rest).expect("the journal should contain another entry");
            assert_eq!(found, *call);
            (0..used).for_each(|cut| assert_eq!(read(&rest[..cut]), None, "cut at {cut}"));
            rest = &rest[used..];
        }
        assert_eq!(read(rest), None);
    }
}
