//! The ready items that have an arrival. Within a priority, they are served oldest first, whatever their groups are.

use super::LineKey;
use core::cmp::Reverse;
use machine::id::Key;
use std::collections::{BTreeMap, BTreeSet};

/// An item and its arrival.
pub(super) type Entry = (u64, Key);

#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The lines that have an item.
    lines: BTreeMap<LineKey, BTreeSet<Entry>>,
    /// The priority, the first item and the group of each line that has not been passed.
    heads: BTreeSet<(Reverse<i8>, Entry, u32)>,
    passed: Vec<LineKey>,
}

impl Arrivals {
    pub(super) fn insert(&mut self, line: LineKey, entry: Entry) {
        self.change(line, |entries| entries.insert(entry));
    }

    pub(super) fn remove(&mut self, line: LineKey, entry: Entry) {
        self.change(line, |entries| entries.remove(&entry));
    }

    /// Returns the next item and its priority.
    pub(super) fn front(&self) -> Option<(Reverse<i8>, Key)> {
        self.heads.first().map(|&(priority, (_, item), _)| (priority, item))
    }

    pub(super) fn pass(&mut self) {
        self.passed.extend(self.heads.pop_first().map(|(priority, _, group)| (priority, group)));
    }

    pub(super) fn end_passes(&mut self) {
        while let Some(line @ (priority, group)) = self.passed.pop() {
            let first = self.lines.get(&line).and_then(BTreeSet::first);
            self.heads.extend(first.map(|first| (priority, *first, group)));
        }
    }

    fn change(&mut self, line: LineKey, change: impl FnOnce(&mut BTreeSet<Entry>) -> bool) {
        let (priority, group) = line;
        let entries = self.lines.entry(line).or_default();
        let was_listed = entries.first().is_some_and(|first| self.heads.remove(&(priority, *first, group)));
        change(entries);
        let Some(first) = entries.first() else { return drop(self.lines.remove(&line)) };
        if was_listed || !self.passed.contains(&line) {
            self.heads.insert((priority, *first, group));
        }
    }
}
