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
/// A batch takes no further transaction once it has about this size.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// The size of the largest entry that a transaction can write, which it reaches by replacing the earlier changes of its batch.
pub(in crate::app) const ENTRY_BYTES_MAX: usize = TRANSACTION_BYTES_MAX + BATCH_BYTES;
/// Migrations and restores proceed in steps of about this size.
pub(in crate::app) const STEP_BYTES: usize = 256 << 10;
/// A step has room for the largest entry and the schema too. No changes precede it in its batch, because handlers refuse unprepared data.
pub(in crate::app) const PREPARATION_BYTES_MAX: usize = STEP_BYTES + ENTRY_BYTES_MAX + (127 << 10);
/// Handlers cannot grow the tables of a cluster beyond this size, because core 0 serves nothing while it copies them into a snapshot.
pub(in crate::app) const TABLE_BYTES_MAX: usize = 512 << 20;
/// Migrations cannot grow the tables of a cluster beyond this size, because a node accepts no snapshot of more than 4 GiB.
pub(in crate::app) const MIGRATED_BYTES_MAX: usize = 3 << 30;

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
    /// The size of the tables in a cluster, and 0 on a single node, which has no limit.
    table_bytes: usize,
}

impl Changes {
    #[cfg(feature = "raft")]
    pub(super) fn in_cluster(table_bytes: usize) -> Self {
        Self { growth: (table_bytes >= TABLE_BYTES_MAX).then_some(0), table_bytes, ..Self::default() }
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
            let size = |value: Option<&[u8]>| {
                value.map_or(0, |value| Operation::Insert { key, value }.size() as isize)
            };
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

    /// Returns whether this transaction grows tables that have reached `limit`, which is at least [`TABLE_BYTES_MAX`].
    pub(in crate::app) fn grows_beyond(&self, limit: usize) -> bool {
        self.changes.growth.is_some_and(|growth| growth > 0 && self.changes.table_bytes >= limit)
    }

    /// Returns the keys that the batch changes, each with whether it now has a value.
    pub(in crate::app) fn changed_keys(&self) -> impl Iterator<Item = (&[u8], bool)> {
        self.changes.keys.iter().map(|(key, change)| (&**key, change.is_some()))
    }

    /// Returns the size of the largest change in the batch.
    pub(in crate::app) fn largest_change(&self) -> usize {
        self.changes.operations().map(Operation::size).max().unwrap_or(0)
    }

    /// Undoes the changes of this transaction, and passes them to `take`.
    pub(in crate::app) fn take_changes(&mut self, mut take: impl FnMut(Operation<'_>)) {
        assert!(self.changes.earlier_bytes == 0, "the batch has the changes of another transaction");
        self.changes.bytes = 0;
        self.changes.growth = self.changes.growth.and(Some(0));
        for (key, change) in std::mem::take(&mut self.changes.keys) {
            take(operation(&key, &change));
        }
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
