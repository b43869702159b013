//! The history of a replicated log, by which two members detect that their logs have diverged.
//!
//! Raft assumes that a term has one leader, so two entries with the same term and index are the same. If an operator restores a majority
//! of the disks from old copies, the restored nodes use the following terms a second time, for other entries. Each node therefore remembers
//! where each term began, and the wall-clock time of its first entry, which distinguishes two uses of a term.

use core::fmt;
use dht_data::protocol::archive;
use rkyv::{Archive, Deserialize, Serialize};

/// The history forgets the oldest term when it has this many. It then detects no divergence from a member that has missed all of them.
const TERMS_MAX: usize = 1024;

/// Begins a history inside a membership record. No membership begins with these bytes, because no node has the number 65,535.
const MARKER: [u8; 8] = [0xff; 8];
/// The alignment of an rkyv archive.
const ALIGNMENT: usize = 16;

/// The terms of the entries that this node has applied, oldest first.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// The first known entry of each term.
    terms: Vec<Mark>,
    last_index: u64,
}

/// Identifies a committed entry.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    index: u64,
    term: u64,
    /// The time of the term's first entry in microseconds, or 0 if that entry precedes the history.
    began_us: u64,
}

impl History {
    /// Records a committed entry. Entries must be added in order.
    pub(crate) fn add(&mut self, index: u64, term: u64, time_us: u64) {
        self.last_index = index;
        if !self.ends_in(term) {
            let began_us = if self.terms.is_empty() { 0 } else { time_us };
            self.terms.drain(..(self.terms.len() + 1).saturating_sub(TERMS_MAX));
            self.terms.push(Mark { index, term, began_us });
        }
    }

    /// Whether the last entry has this term.
    pub(crate) fn ends_in(&self, term: u64) -> bool {
        self.terms.last().is_some_and(|last| last.term == term)
    }

    /// Returns the mark of the last entry.
    pub(crate) fn end(&self) -> Option<Mark> {
        self.terms.last().map(|first| Mark { index: self.last_index, ..*first })
    }

    /// Whether this history has another entry at the index of `theirs`. Of two members, the one with the longer history can decide this.
    pub(crate) fn contradicts(&self, theirs: Mark) -> bool {
        let ours = self.terms.iter().rfind(|first| first.index <= theirs.index);
        ours.filter(|_| theirs.index <= self.last_index).is_some_and(|ours| {
            ours.term != theirs.term
                || (ours.began_us != theirs.began_us && ours.began_us.min(theirs.began_us) != 0)
        })
    }

    /// Inserts this history into a record, between the byte for its kind and its archive. An archive is read from its end, so records with
    /// and without a history are read alike.
    pub(crate) fn insert_into(&self, mut record: Vec<u8>) -> Vec<u8> {
        let history = archive::encode(self);
        let mut prefix = [&MARKER[..], &(history.len() as u64).to_le_bytes(), &history].concat();
        prefix.resize(prefix.len().next_multiple_of(ALIGNMENT), 0);
        record.splice(1..1, prefix);
        record
    }

    /// Returns the history that [`insert_into`](Self::insert_into) has put into a record, if there is one.
    pub(crate) fn of_record(record: &[u8]) -> Option<Self> {
        let (length, rest) = record.get(1..)?.strip_prefix(&MARKER)?.split_first_chunk()?;
        archive::decode(rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)?)
    }
}

impl Mark {
    /// Parses the output of `Display`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split(' ').map(|number| number.parse().ok());
        Some(Self { index: numbers.next()??, term: numbers.next()??, began_us: numbers.next()?? })
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.index, self.term, self.began_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the history of entries with these terms and times. The first entry has the index `first`.
    fn history(first: u64, entries: &[(u64, u64)]) -> History {
        let mut history = History::default();
        (first..).zip(entries).for_each(|(index, (term, time))| history.add(index, *term, *time));
        history
    }

    fn have_diverged(one: &History, other: &History) -> bool {
        let end = |history: &History| Mark::parse(&history.end().unwrap().to_string()).unwrap();
        one.contradicts(end(other)) || other.contradicts(end(one))
    }

    #[test]
    fn histories_diverge_only_if_an_index_has_two_entries() {
        let ours = history(1, &[(2, 10), (2, 11), (3, 12), (3, 13)]);
        for (theirs, expected) in [
            (history(1, &[(2, 10)]), false),
            (history(1, &[(2, 10), (2, 11), (3, 12), (3, 13), (4, 14)]), false),
            (history(4, &[(3, 13)]), false),
            (history(9, &[(7, 90)]), false),
            (history(1, &[(2, 10), (2, 11), (3, 50)]), true),
            (history(1, &[(2, 10), (2, 11), (3, 50), (3, 51), (3, 52)]), true),
            (history(1, &[(2, 10), (3, 50)]), true),
        ] {
            assert_eq!(have_diverged(&ours, &theirs), expected, "{theirs:?}");
        }
    }
}
