//! Uncommitted changes, laid over the stored entries.

use super::{Body, Outcome};
use crate::durable_map::{Entries, Operation};
use machine::catch_panic;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The maximum size of one transaction's changes. A batch of transactions must fit into one message between nodes, which has at most 4 MiB.
/// A single node has the same limit, so that the same handlers work on both.
pub(in crate::app) const TRANSACTION_BYTES_MAX: usize = 3 << 20;
/// A step of a migration or a restore may be a little larger, so that it can hold the largest value together with other changes.
pub(in crate::app) const PREPARATION_BYTES_MAX: usize = TRANSACTION_BYTES_MAX + (384 << 10);
/// Handlers cannot grow the tables of a cluster beyond this size, because a snapshot is one buffer that must stay below 1 GiB.
pub(in crate::app) const TABLE_BYTES_MAX: usize = 512 << 20;

/// The new value of a key, or `None` if the key is removed.
type Change = Option<Box<[u8]>>;

/// The combined changes of one or more transactions.
#[derive(Default)]
pub(super) struct Changes {
    keys: BTreeMap<Box<[u8]>, Change>,
    bytes: usize,
    /// The size before the running transaction.
    earlier_bytes: usize,
    /// The changes of earlier transactions that the running transaction has replaced. It stays empty for the first transaction.
    undo: Vec<(Box<[u8]>, Option<Change>)>,
    /// The number of bytes by which the running transaction grows the tables. It is counted only if they are full.
    growth: Option<isize>,
}

impl Changes {
    #[cfg(feature = "raft")]
    pub(super) fn in_cluster(table_bytes: usize) -> Self {
        Self { growth: (table_bytes >= TABLE_BYTES_MAX).then_some(0), ..Self::default() }
    }

    /// Runs a transaction. If it fails or panics, its changes are undone, and those of earlier transactions remain.
    pub(super) fn run(&mut self, entries: &Entries, body: Body) -> Outcome {
        self.earlier_bytes = self.bytes;
        self.growth = self.growth.and(Some(0));
        let outcome = catch_panic(|| body(Draft { entries, changes: self }));
        let outcome = outcome.unwrap_or_else(|panic| Err(panic.into()));
        if outcome.is_err() {
            self.roll_back();
        }
        self.undo.clear();
        outcome
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = Operation<'_>> + Clone {
        self.keys.iter().map(|(key, change)| operation(key, change))
    }

    fn roll_back(&mut self) {
        self.bytes = self.earlier_bytes;
        if self.bytes == 0 {
            self.keys.clear();
        }
        while let Some((key, earlier)) = self.undo.pop() {
            match earlier {
                Some(change) => self.keys.insert(key, change),
                None => self.keys.remove(&key),
            };
        }
    }
}

fn operation<'a>(key: &'a [u8], change: &'a Change) -> Operation<'a> {
    change.as_ref().map_or(Operation::Remove { key }, |value| Operation::Insert { key, value })
}

/// The entries as a running transaction sees them.
pub(in crate::app) struct Draft<'a> {
    entries: &'a Entries,
    changes: &'a mut Changes,
}

impl Draft<'_> {
    pub(in crate::app) fn reborrow(&mut self) -> Draft<'_> {
        Draft { entries: self.entries, changes: self.changes }
    }

    pub(in crate::app) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        match self.changes.keys.get(key) {
            Some(change) => change.as_deref(),
            None => self.entries.get(key).map(|value| &**value),
        }
    }

    /// Sets or removes a key.
    pub(in crate::app) fn set(&mut self, key: &[u8], value: Option<Vec<u8>>) {
        if let Some(growth) = self.changes.growth {
            let size = |value: Option<&[u8]>| value.map_or(0, |value| (key.len() + value.len()) as isize);
            self.changes.growth = Some(growth + size(value.as_deref()) - size(self.get(key)));
        }
        let changes = &mut *self.changes;
        let change = value.map(Vec::into_boxed_slice);
        changes.bytes += operation(key, &change).size();
        let replaced = changes.keys.insert(key.into(), change);
        changes.bytes -= replaced.as_ref().map_or(0, |change| operation(key, change).size());
        if changes.earlier_bytes > 0 {
            changes.undo.push((key.into(), replaced));
        }
    }

    pub(in crate::app) fn grows_full_tables(&self) -> bool {
        self.changes.growth.is_some_and(|growth| growth > 0)
    }

    /// Returns the number of bytes that this transaction has added to the changes.
    pub(in crate::app) fn bytes(&self) -> usize {
        self.changes.bytes.saturating_sub(self.changes.earlier_bytes)
    }

    /// Returns the entries whose keys are at least `low` and less than `high`.
    pub(in crate::app) fn range<'s>(
        &'s self,
        low: &[u8],
        high: &[u8],
        is_reversed: bool,
    ) -> impl Iterator<Item = (&'s [u8], &'s [u8])> + use<'s> {
        let bounds = (Bound::Included(low), Bound::Excluded(high.max(low)));
        let stored = self.entries.range::<[u8], _>(bounds).map(|(key, value)| (&**key, Some(&**value)));
        let changed = self.changes.keys.range::<[u8], _>(bounds).map(|(key, new)| (&**key, new.as_deref()));
        let mut stored = directed(stored, is_reversed).peekable();
        let mut changed = directed(changed, is_reversed).peekable();
        let merged = std::iter::from_fn(move || {
            let order = match (stored.peek(), changed.peek()) {
                (Some((old, _)), Some((new, _))) if is_reversed => new.cmp(old),
                (Some((old, _)), Some((new, _))) => old.cmp(new),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            if order == Ordering::Equal {
                stored.next();
            }
            if order == Ordering::Less { stored.next() } else { changed.next() }
        });
        merged.filter_map(|(key, value)| Some((key, value?)))
    }
}

fn directed<I: DoubleEndedIterator>(mut items: I, is_reversed: bool) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || if is_reversed { items.next_back() } else { items.next() })
}
