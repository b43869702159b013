//! Recovery of log formats 1 and 2. A core rebuilds its tables from the snapshots and logs of all cores, because the number of cores may
//! have changed. It reads everything, but applies only the changes that concern its own slots.
//!
//! Each core that took part in a transaction has logged its own part. The transaction is committed only if all parts are found, or if a
//! snapshot includes it. Until that is known, the previous values of its keys are kept so that the transaction can be undone. If a
//! committed change to the same key follows, the key keeps that later value. With `sync` durability, this is correct because no command
//! could use the key before all parts of the transaction were durable. With `batch` durability, the last change wins. Several incomplete
//! transactions may also have changed one key under `batch`, and they are undone in reverse order.

use crate::log::legacy::record::{KeyChange, LogEntry, LogReader, SNAPSHOT_HEAD, TransactionId};
use dht_data::config::DATABASES;
use dht_data::keyspace::databases::{BEFORE_ANY_EXPIRY, Databases, visit_slot};
use machine::{CoreId, Recovered as Stored, WallTime};
use state::{Expiry, Slot, Table};
use std::collections::BTreeMap;

/// The state of a recovery in progress.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    transactions: BTreeMap<TransactionId, PartialTransaction>,
    /// The number of undoable changes so far. It serves as a sequence number by which the transactions are ordered.
    changes: u64,
    /// The keys whose last change may still be undone, each with the transaction that made the change.
    undoable: BTreeMap<(u8, Vec<u8>), TransactionId>,
    /// The highest number among the snapshots that were found.
    snapshot: Option<u64>,
    /// The highest number among the snapshots that were started.
    snapshot_point: u64,
    /// Whether the snapshot that is being read is skipped, because it contains none of this core's slots.
    is_skipping: bool,
    /// The number of unreadable records, which come from a newer version or indicate a bug.
    unreadable: u64,
}

/// The result of a recovery.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Recovered {
    /// Incomplete transactions, which were undone.
    pub(crate) undone: Vec<TransactionId>,
    /// The highest number of any snapshot that was started.
    pub(crate) last_snapshot: u64,
    /// The number of records that could not be read.
    pub(crate) unreadable: u64,
}

#[derive(Debug, Default)]
struct PartialTransaction {
    /// The number of parts that have not been found yet.
    missing: u16,
    undo: Vec<Undo>,
    /// The value of `Recovery::changes` after this transaction's last change.
    last_change: u64,
    /// The cores whose logs contain the transaction's parts. `snapshot_point` is the number of the first snapshot that started after the
    /// transaction in one of those logs.
    cores: Vec<CoreId>,
    snapshot_point: Option<u64>,
}

/// The information needed to undo a change to a key.
#[derive(Debug)]
struct Undo {
    /// The database and the key.
    key: (u8, Vec<u8>),
    /// The key's previous value and expiry, if it existed.
    before: Option<(Vec<u8>, Option<WallTime>)>,
    /// The incomplete transaction that had changed the key before this one, if any.
    previous: Option<TransactionId>,
}

impl Recovery {
    /// Reads a record or a part of a snapshot.
    pub(crate) fn read(
        &mut self,
        stored: Stored<'_>,
        is_ours: impl Fn(Slot) -> bool,
        databases: &mut Databases,
    ) {
        let bytes = match stored {
            Stored::Record(bytes) => bytes,
            Stored::SnapshotPart(bytes) if self.is_skipping && !LogReader::begins_snapshot(bytes) => return,
            Stored::SnapshotPart(bytes) => bytes,
        };
        self.is_skipping = false;
        let mut reader = LogReader::new(bytes);
        while let Some(entry) = reader.next() {
            match entry {
                LogEntry::Change(change) => self.apply(reader.database(), &change, None, &is_ours, databases),
                LogEntry::Undone(id) => self.end_transaction(id, false, databases),
                LogEntry::Part { id, parts, at, entries } => {
                    let new = || PartialTransaction { missing: parts, ..PartialTransaction::default() };
                    let transaction = self.transactions.entry(id).or_insert_with(new);
                    transaction.missing = transaction.missing.saturating_sub(1);
                    transaction.cores.push(at);
                    let is_complete = transaction.missing == 0;
                    // A complete transaction needs no undo information.
                    let undoable = (!is_complete).then_some(id);
                    let mut part = LogReader::new(entries);
                    while let Some(entry) = part.next() {
                        if let LogEntry::Change(change) = entry {
                            self.apply(part.database(), &change, undoable, &is_ours, databases);
                        }
                    }
                    if is_complete {
                        self.end_transaction(id, true, databases);
                    }
                }
                LogEntry::SnapshotPoint { number, core } => self.snapshot_began(number, core),
                LogEntry::Snapshot { number } => {
                    self.snapshot = self.snapshot.max(Some(number));
                    // The next entry lists the snapshot's slots.
                    if let Some(LogEntry::Change(KeyChange::Flush(slots))) =
                        LogReader::new(&bytes[SNAPSHOT_HEAD..]).next()
                    {
                        self.is_skipping =
                            matches!(stored, Stored::SnapshotPart(_)) && !slots.iter().any(&is_ours);
                    }
                }
            }
            if self.is_skipping {
                return;
            }
        }
        self.unreadable += u64::from(!reader.is_whole());
    }

    /// Records the start of a snapshot in a core's log. If any core has finished this snapshot, the transactions earlier in that log count
    /// as committed.
    fn snapshot_began(&mut self, number: u64, core: CoreId) {
        self.snapshot_point = self.snapshot_point.max(number);
        for transaction in self.transactions.values_mut().filter(|one| one.cores.contains(&core)) {
            transaction.snapshot_point.get_or_insert(number);
        }
    }

    /// Ends the recovery by undoing all incomplete transactions.
    pub(crate) fn finish(mut self, databases: &mut Databases) -> Recovered {
        let mut open: Vec<TransactionId> = self.transactions.keys().copied().collect();
        open.sort_by_key(|id| core::cmp::Reverse(self.transactions[id].last_change));
        let mut undone = Vec::new();
        for id in open {
            let is_in_snapshot =
                self.transactions[&id].snapshot_point.is_some_and(|point| self.snapshot >= Some(point));
            if !is_in_snapshot {
                undone.push(id);
            }
            self.end_transaction(id, is_in_snapshot, databases);
        }
        let last_snapshot = self.snapshot_point.max(self.snapshot.unwrap_or(0));
        Recovered { undone, last_snapshot, unreadable: self.unreadable }
    }

    /// Commits a transaction if `is_complete`, and undoes it otherwise.
    fn end_transaction(&mut self, id: TransactionId, is_complete: bool, databases: &mut Databases) {
        let Some(transaction) = self.transactions.remove(&id) else { return };
        for Undo { key, before, previous } in transaction.undo.into_iter().rev() {
            if self.undoable.get(&key) != Some(&id) {
                continue;
            }
            if is_complete {
                self.undoable.remove(&key);
                continue;
            }
            let (table, name) = (databases.table_mut(key.0), &key.1);
            match before {
                None => drop(table.remove(Slot::of(name), name, BEFORE_ANY_EXPIRY)),
                Some((value, expiry)) => put(table, name, &value, expiry),
            }
            match previous {
                None => drop(self.undoable.remove(&key)),
                Some(previous) => drop(self.undoable.insert(key, previous)),
            }
        }
    }

    /// Applies a change to a database. `None` means all databases, which is valid only for a flush.
    fn apply(
        &mut self,
        database: Option<u8>,
        change: &KeyChange<'_>,
        transaction: Option<TransactionId>,
        is_ours: &impl Fn(Slot) -> bool,
        databases: &mut Databases,
    ) {
        let key = match change {
            KeyChange::Put { key, .. }
            | KeyChange::Value { key, .. }
            | KeyChange::Patch { key, .. }
            | KeyChange::Expiry { key, .. }
            | KeyChange::Del { key } => *key,
            KeyChange::Flush(slots) => {
                let flushed = database.map_or(0..DATABASES, |one| one..one + 1);
                for slot in slots.iter().filter(|slot| is_ours(*slot)) {
                    flushed.clone().for_each(|each| drop(self.take_all(each, slot, transaction, databases)));
                }
                return;
            }
            KeyChange::Swap { with, slots } => {
                let Some(one) = database else { return };
                for slot in slots.iter().filter(|slot| is_ours(*slot)) {
                    let taken = [one, *with].map(|each| self.take_all(each, slot, transaction, databases));
                    for (database, keys) in [*with, one].into_iter().zip(taken) {
                        for (key, value, expiry) in keys {
                            self.before_change(database, &key, slot, transaction, databases);
                            put(databases.table_mut(database), &key, &value, expiry);
                        }
                    }
                }
                return;
            }
        };
        let (slot, Some(database)) = (Slot::of(key), database) else { return };
        if !is_ours(slot) {
            return;
        }
        self.before_change(database, key, slot, transaction, databases);
        let table = databases.table_mut(database);
        match *change {
            KeyChange::Put { value, expiry, .. } => put(table, key, value, expiry),
            KeyChange::Value { value, .. } => {
                table.set(slot, key, value.into(), Expiry::Keep, BEFORE_ANY_EXPIRY);
            }
            KeyChange::Patch { offset, bytes, .. } => patch(table, slot, key, offset, bytes),
            KeyChange::Expiry { expiry, .. } => drop(table.expire_at(slot, key, expiry, BEFORE_ANY_EXPIRY)),
            KeyChange::Del { .. } => drop(table.remove(slot, key, BEFORE_ANY_EXPIRY)),
            KeyChange::Flush(_) | KeyChange::Swap { .. } => {}
        }
    }

    /// Records how to undo a change that `transaction` is about to make. If `transaction` is `None`, the change is final, and the key's
    /// earlier changes cannot be undone after it either.
    fn before_change(
        &mut self,
        database: u8,
        key: &[u8],
        slot: Slot,
        transaction: Option<TransactionId>,
        databases: &Databases,
    ) {
        let Some(id) = transaction else {
            if !self.undoable.is_empty() {
                self.undoable.remove(&(database, key.to_vec()));
            }
            return;
        };
        let Some(transaction) = self.transactions.get_mut(&id) else { return };
        let before = databases.table(database).peek(slot, key, BEFORE_ANY_EXPIRY);
        let before = before.map(|entry| (entry.as_bytes().to_vec(), entry.expiry));
        self.changes += 1;
        transaction.last_change = self.changes;
        let key = (database, key.to_vec());
        let previous = self.undoable.insert(key.clone(), id);
        transaction.undo.push(Undo { key, before, previous });
    }

    /// Removes all keys that a database has in a slot, and returns them with their values and expiries.
    fn take_all(
        &mut self,
        database: u8,
        slot: Slot,
        transaction: Option<TransactionId>,
        databases: &mut Databases,
    ) -> Vec<(Vec<u8>, Vec<u8>, Option<WallTime>)> {
        let mut taken = Vec::new();
        visit_slot(databases.table(database), slot, |entry| {
            taken.push((entry.key.to_vec(), entry.as_bytes().to_vec(), entry.expiry));
        });
        for (key, ..) in &taken {
            self.before_change(database, key, slot, transaction, databases);
            databases.table_mut(database).remove(slot, key, BEFORE_ANY_EXPIRY);
        }
        taken
    }
}

fn put(table: &mut Table, key: &[u8], value: &[u8], expiry: Option<WallTime>) {
    let expiry = expiry.map_or(Expiry::Never, Expiry::At);
    table.set(Slot::of(key), key, value.into(), expiry, BEFORE_ANY_EXPIRY);
}

/// Overwrites part of a value, padding it with zeros if it is shorter than `offset`.
fn patch(table: &mut Table, slot: Slot, key: &[u8], offset: u64, bytes: &[u8]) {
    let mut value =
        table.get(slot, key, BEFORE_ANY_EXPIRY).map_or_else(Vec::new, |entry| entry.as_bytes().to_vec());
    let Ok(start) = usize::try_from(offset) else { return };
    let end = start.saturating_add(bytes.len());
    // No value can be this long, so the log is damaged.
    if end > PATCH_MAX {
        return;
    }
    value.resize(value.len().max(end), 0);
    value[start..end].copy_from_slice(bytes);
    table.set(slot, key, value[..].into(), Expiry::Keep, BEFORE_ANY_EXPIRY);
}

/// An upper bound on the length of a value, in bytes. It exceeds the largest `--max-value` of the versions that wrote these formats.
const PATCH_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::legacy::writer::LogWriter;
    use dht_data::keyspace::store::{Store, StoreId};
    use machine::Seed;

    fn record(write: impl FnOnce(&mut LogWriter)) -> Vec<u8> {
        let mut entries = LogWriter::default();
        write(&mut entries);
        entries.bytes
    }

    fn put<'a>(key: &'a [u8], value: &'a [u8]) -> KeyChange<'a> {
        KeyChange::Put { key, value, expiry: None }
    }

    fn changes(changes: &[KeyChange<'_>]) -> Vec<u8> {
        record(|entries| changes.iter().for_each(|change| entries.change(0, change)))
    }

    fn part(command: u64, changes: &[KeyChange<'_>]) -> Vec<u8> {
        record(|entries| {
            entries.begin_part(TransactionId { incarnation: 1, core: 0, command }, 2, CoreId(0));
            changes.iter().for_each(|change| entries.change(0, change));
            entries.end_part();
        })
    }

    /// Runs a recovery on a core that owns every slot except that of the key `elsewhere`.
    fn recover(stored: &[Stored<'_>]) -> (Databases, Recovered) {
        let mut databases = Store::new(StoreId(0), Slot::all().collect(), Seed::new(1)).databases;
        let mut recovery = Recovery::default();
        for piece in stored {
            recovery.read(*piece, |slot| slot != Slot::of(b"elsewhere"), &mut databases);
        }
        let recovered = recovery.finish(&mut databases);
        (databases, recovered)
    }

    #[track_caller]
    fn check(databases: &Databases, expected: &[(&str, Option<&str>)]) {
        for (key, value) in expected {
            let entry = databases.table(0).peek(Slot::of(key.as_bytes()), key.as_bytes(), BEFORE_ANY_EXPIRY);
            assert_eq!(entry.map(|entry| entry.as_bytes()), value.map(str::as_bytes), "{key}");
        }
    }

    #[test]
    fn replaying_changes_restores_values_and_expiries() {
        let expiry = Some(WallTime::from_micros(5));
        let logged = changes(&[
            put(b"a", b"1"),
            KeyChange::Patch { key: b"a", offset: 1, bytes: b"23" },
            put(b"b", b"x"),
            KeyChange::Del { key: b"b" },
            KeyChange::Patch { key: b"c", offset: 2, bytes: b"c" },
            KeyChange::Expiry { key: b"c", expiry },
            KeyChange::Value { key: b"c", value: b"kept" },
        ]);
        let (databases, recovered) = recover(&[Stored::Record(&logged)]);
        assert_eq!(recovered, Recovered { undone: Vec::new(), last_snapshot: 0, unreadable: 0 });
        check(&databases, &[("a", Some("123")), ("b", None), ("c", Some("kept"))]);
        assert_eq!(
            databases.table(0).peek(Slot::of(b"c"), b"c", BEFORE_ANY_EXPIRY).and_then(|entry| entry.expiry),
            expiry
        );
    }

    #[test]
    fn a_transaction_is_undone_unless_all_parts_are_found() {
        let old = changes(&[put(b"a", b"old")]);
        let parts = [part(7, &[put(b"a", b"new"), put(b"b", b"new")]), part(7, &[put(b"elsewhere", b"new")])];
        let all = [&old, &parts[0], &parts[1]].map(|record| Stored::Record(record));
        let (databases, recovered) = recover(&all[..2]);
        assert_eq!(recovered.undone.len(), 1);
        check(&databases, &[("a", Some("old")), ("b", None)]);
        let (databases, recovered) = recover(&all);
        assert_eq!(recovered.undone.len(), 0);
        check(&databases, &[("a", Some("new")), ("b", Some("new")), ("elsewhere", None)]);
    }

    #[test]
    fn parts_that_follow_each_other_on_a_key_are_all_undone() {
        // The order of their IDs must not matter.
        for [first, second] in [[7, 8], [8, 7]] {
            let old = changes(&[put(b"a", b"old")]);
            let parts = [
                part(first, &[put(b"a", b"1"), put(b"a", b"2")]),
                part(second, &[put(b"a", b"3"), put(b"b", b"3")]),
            ];
            let all = [&old, &parts[0], &parts[1]].map(|record| Stored::Record(record));
            let (databases, recovered) = recover(&all);
            let undone: Vec<u64> = recovered.undone.iter().map(|id| id.command).collect();
            assert_eq!(undone, [second, first]);
            check(&databases, &[("a", Some("old")), ("b", None)]);
        }
    }

    #[test]
    fn a_snapshot_replaces_its_slots_and_foreign_snapshots_are_skipped() {
        let old = changes(&[put(b"a", b"old"), put(b"{a}gone", b"old")]);
        let snapshot = |key: &[u8]| {
            record(|entries| {
                entries.snapshot(3);
                entries.flush(None, [Slot::of(key)].into_iter());
                entries.change(0, &put(key, b"new"));
            })
        };
        let (theirs, ours) = (snapshot(b"elsewhere"), snapshot(b"a"));
        let (their_rest, our_rest) =
            (changes(&[put(b"{elsewhere}more", b"new")]), changes(&[put(b"{a}more", b"new")]));
        let parts = [&theirs, &their_rest, &ours, &our_rest].map(|part| Stored::SnapshotPart(part));
        let (databases, recovered) = recover(&[&[Stored::Record(&old)][..], &parts].concat());
        assert_eq!(recovered, Recovered { undone: Vec::new(), last_snapshot: 3, unreadable: 0 });
        check(&databases, &[("a", Some("new")), ("{a}gone", None), ("{a}more", Some("new"))]);
        assert_eq!(databases.len(), 2);
    }

    #[test]
    fn later_changes_are_not_undone() {
        let (first, later) = (part(7, &[put(b"a", b"1"), put(b"b", b"1")]), changes(&[put(b"a", b"2")]));
        let (databases, _) = recover(&[Stored::Record(&first), Stored::Record(&later)]);
        check(&databases, &[("a", Some("2")), ("b", None)]);
    }

    #[test]
    fn a_transaction_included_in_a_snapshot_is_not_undone() {
        for (snapshot, value) in [(3, Some("1")), (2, None)] {
            let (part, point) =
                (part(7, &[put(b"a", b"1")]), record(|entries| entries.begin_snapshot(3, CoreId(0))));
            let other = record(|entries| entries.snapshot(snapshot));
            let stored = [Stored::Record(&part), Stored::Record(&point), Stored::SnapshotPart(&other)];
            let (databases, Recovered { undone, last_snapshot, .. }) = recover(&stored);
            assert_eq!((undone.len(), last_snapshot), (usize::from(value.is_none()), 3));
            check(&databases, &[("a", value)]);
        }
    }

    #[test]
    fn flushes_and_swaps_apply_per_database_and_can_be_undone() {
        let slots = || [Slot::of(b"a")].into_iter();
        let old = record(|entries| {
            entries.change(1, &put(b"a", b"one"));
            entries.change(2, &put(b"{a}b", b"two"));
            entries.change(0, &put(b"a", b"zero"));
        });
        let swap = record(|entries| {
            entries.begin_part(TransactionId { incarnation: 1, core: 0, command: 7 }, 2, CoreId(0));
            entries.swap(1, 2, slots());
            entries.flush(Some(0), slots());
            entries.end_part();
        });
        let rest = part(7, &[]);
        let check = |stored: &[&Vec<u8>], expected: [&[&str]; 3]| {
            let stored: Vec<Stored<'_>> = stored.iter().map(|record| Stored::Record(record)).collect();
            let (databases, _) = recover(&stored);
            for (database, expected) in (0..).zip(expected) {
                let mut found = Vec::new();
                visit_slot(databases.table(database), Slot::of(b"a"), |entry| {
                    found.push(format!("{}={}", entry.key.escape_ascii(), entry.as_bytes().escape_ascii()));
                });
                assert_eq!(found, expected, "database {database}");
            }
        };
        check(&[&old, &swap, &rest], [&[], &["{a}b=two"], &["a=one"]]);
        check(&[&old, &swap], [&["a=zero"], &["a=one"], &["{a}b=two"]]);
    }
}
