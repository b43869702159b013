//! Rolls back the changes of a script that has reached its time limit, or that must run again with the stores of all cores or on a pool
//! thread (see `Retry`).
//!
//! Each key is saved before its first change. When part of a long string changes, only the overwritten bytes are saved. A copy of a large
//! collection shares the original's chunks of memory, but the next change must then duplicate a chunk and its directory. The editors of
//! collections therefore save the inverse of each simple change instead.

use super::{Key, Keyspace};
use crate::keyspace::saved_keys::{Inverse, Part, Saved};
use crate::values::{PartExpiry, ValueRef};
use state::{Value, View};

impl Keyspace<'_> {
    /// Begins to save keys before they change. [`commit`](Self::commit) or [`roll_back`](Self::roll_back) must follow. In between, no
    /// database may be flushed or swapped.
    pub fn begin_undo(&mut self) {
        self.journal.begin_undo();
    }

    /// Keeps the changes that were made since [`begin_undo`](Self::begin_undo). Does nothing if no undo has begun.
    pub fn commit(&mut self) {
        // The saved copies need not be freed in steps. A copy shares its unchanged chunks with the original value, which is either still in
        // use or already queued to be freed. Dropping a copy therefore frees only the chunks that the script's commands have replaced or
        // removed.
        self.journal.saved.clear();
        self.journal.undo = None;
    }

    /// Restores the keys and the journal to their state at [`begin_undo`](Self::begin_undo). Returns false, and does nothing, if the
    /// changes have been committed.
    pub fn roll_back(&mut self) -> bool {
        let Some(start) = self.journal.undo.take() else { return false };
        for ((database, name), saved) in core::mem::take(&mut self.journal.saved).into_entries() {
            self.restore(self.key(&name).in_database(database), saved);
        }
        self.journal.rewind(start);
        true
    }

    /// Saves a key that is about to change, unless it has been saved already.
    #[inline]
    pub(super) fn save(&mut self, key: Key<'_>) {
        if self.journal.undo.is_some() {
            self.save_part(key, Part::Whole);
        }
    }

    /// Like [`save`](Self::save), but for a change that affects only `part`. `begin_undo` must have been called.
    #[inline(never)]
    pub(super) fn save_part(&mut self, key: Key<'_>, part: Part) {
        let store = &self.stores[usize::from(key.store)];
        let saved = self.journal.saved.get_or_insert_with(key.database, key.name, || Saved {
            watches: store.watches.copy(key.database, key.name),
            ..Saved::default()
        });
        if saved.entry.is_some() {
            return;
        }
        let table = store.databases.table(key.database);
        let place = table.place_of(key.location, key.name);
        let entry = || place.map(|place| table.entry_at(place, self.now));
        if let Part::Bytes(range) = &part
            && let Some(View::Blob(blob)) = entry().map(|entry| entry.value)
        {
            let overwritten = &blob[range.start.min(blob.len())..range.end.min(blob.len())];
            saved.length.get_or_insert(blob.len());
            saved.parts.extend((!overwritten.is_empty()).then(|| (range.start, overwritten.into())));
        } else if !matches!(part, Part::Elements) || entry().is_none_or(|entry| entry.object().is_none()) {
            saved.entry = Some(place.map(|place| table.duplicate(place)));
        }
    }

    fn restore(&mut self, key: Key<'_>, Saved { entry, parts, length, inverses, watches, .. }: Saved) {
        let store = self.store(key);
        store.watches.reset(key.database, key.name, watches);
        if let Some(entry) = entry {
            if let Some(place) = store.databases.table(key.database).place_of(key.location, key.name) {
                store.remove(key.database, key.name, place);
            }
            if let Some(entry) = entry {
                store.attach(key.database, key.location, key.name, entry);
            }
        }
        // Inverses and overwritten bytes are saved only until the whole entry is saved. The entry restored above therefore still contains
        // those earlier changes. Undo them now, newest first.
        if !inverses.is_empty() {
            let place = self.find_stored(key).expect("the collection exists again");
            self.table_mut(key).edit_object(place, |object| {
                inverses.into_iter().rev().for_each(|Inverse(revert)| revert(object))
            });
            if let ValueRef::Hash(hash) = ValueRef::of(&self.entry(key, place)) {
                let due = hash.next_expiry();
                self.store(key).field_expiries[usize::from(key.database)]
                    .set(key.name, due.map(PartExpiry::Field));
            }
        }
        if let Some(length) = length {
            let place = self.find_stored(key).expect("the patched string exists again");
            let entry = self.entry(key, place);
            let (mut bytes, expiry) = (entry.as_bytes().to_vec(), entry.expiry);
            for (offset, part) in parts.iter().rev() {
                bytes[*offset..][..part.len()].copy_from_slice(part);
            }
            bytes.truncate(length);
            self.put_string(key, Some(place), Value::Blob(bytes.into()), expiry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::journal::Journal;
    use crate::keyspace::store::Store;
    use crate::values::hash::Field;
    use crate::values::list::End;
    use crate::values::sorted_set::Element;
    use machine::{Rng, Seed, WallTime};

    /// The name of a key selects its type.
    const KEYS: u8 = 24;
    const MEMBERS: u64 = 200;

    /// Applies one of four kinds of change. Kind 0 adds an element, and kind 1 removes one.
    fn change(keyspace: &mut Keyspace<'_>, name: u8, kind: u64, number: u64, random: &mut Rng) {
        let member = &format!("{number} ").repeat(1 + number as usize % 20).into_bytes()[..];
        let small = random.below(20);
        let end = if small < 10 { End::Front } else { End::Back };
        let bytes = [name];
        let key = keyspace.key(&bytes);
        let result = match name % 4 {
            0 => keyspace.edit_sorted_set(key, |set| match kind {
                1 => _ = set.remove(member),
                2 => set.remove_range(0..set.as_ref().len().min(small as usize)),
                _ => _ = set.insert(Element { score: small as f64, member }),
            }),
            1 => keyspace
                .edit_set(key, |set| _ = if kind == 1 { set.remove(member) } else { set.insert(member) }),
            2 => keyspace.edit_hash(key, |hash| match kind {
                1 => _ = hash.remove(member),
                2 => hash.set_expiry(member, Some(9 + small)),
                _ => _ = hash.set(Field::new(member, &[small as u8], (small < 5).then_some(99))),
            }),
            _ => keyspace.edit_list(key, |list| match (kind, small % 4) {
                (1, _) => list.trim(end, 1),
                (2, 0) => list.trim(end, 3),
                (2, 1) => _ = list.set(number as usize, member),
                (2, 2) => list.insert(number as usize, member, None),
                (2, _) => _ = list.remove_equal(end, 1, member),
                _ => list.push(end, member),
            }),
        };
        result.unwrap();
    }

    fn contents(keyspace: &mut Keyspace<'_>, name: u8) -> Vec<(Vec<u8>, String)> {
        let mut all: Vec<_> = match keyspace.read(keyspace.key(&[name])) {
            Some(ValueRef::SortedSet(set)) => {
                set.iter().map(|one| (one.member.to_vec(), one.score.to_string())).collect()
            }
            Some(ValueRef::Set(set)) => set.iter().map(|member| (member.to_vec(), String::new())).collect(),
            Some(ValueRef::Hash(hash)) => {
                hash.iter().map(|one| (one.name.to_vec(), format!("{:?}", (one.value, one.expiry)))).collect()
            }
            Some(ValueRef::List(list)) => {
                list.iter().zip(0..).map(|(one, index)| (one.to_vec(), format!("{index}"))).collect()
            }
            _ => Vec::new(),
        };
        all.sort();
        all
    }

    #[test]
    fn rollback_restores_collections_from_inverses_and_copies() {
        let random = &mut Seed::new(1).stream("changes");
        let mut stores = Store::whole(Seed::new(0)).into();
        let mut journal = Journal::default();
        let keyspace = &mut Keyspace::new(&mut stores, &mut journal, WallTime::from_millis(1));
        for name in 0..KEYS {
            (0..MEMBERS.min(u64::from(name) * 15))
                .for_each(|number| change(keyspace, name, 0, number, random));
        }
        let before: Vec<_> = (0..KEYS).map(|name| contents(keyspace, name)).collect();
        for changes in (1..600).step_by(30) {
            keyspace.begin_undo();
            for _ in 0..changes {
                let name = random.below(KEYS.into()) as u8;
                match random.below(60) {
                    0 => _ = keyspace.remove(keyspace.key(&[name])),
                    1 => (0..MEMBERS).for_each(|number| change(keyspace, name, 1, number, random)),
                    kind => change(keyspace, name, kind % 4, random.below(MEMBERS + 20), random),
                }
            }
            assert!(keyspace.roll_back());
            for (name, before) in (0..).zip(&before) {
                assert!(contents(keyspace, name) == *before, "key {name} after {changes} changes");
            }
        }
    }
}
