//! Rolls back the changes of a script that has reached its time limit, or that must run again with the stores of all cores or on a pool
//! thread (see `Retry`).
//!
//! Each key is saved before its first change. Saving a large collection is cheap, because the copy shares the original's chunks of memory.
//! A long string has no chunks, so when part of it changes, only the overwritten bytes are saved. Likewise, ZADD on a large sorted set
//! saves only the earlier scores. If the whole set were saved, ZADD would have to duplicate the shared parts that it changes: a path in the
//! set's tree and a segment of its hash map.

use super::{Key, Keyspace};
use crate::keyspace::saved_keys::{Name, Part, Saved};
use crate::values::sorted_set::{Element, SortedSet, SortedSetRef};
use crate::values::{ValueRef, downcast_mut};
use state::{Value, View};

/// At most this many individual scores are saved for one key. If more scores change, the whole sorted set is saved.
const SCORES_MAX: usize = 16;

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
    pub(super) fn save_part(&mut self, key: Key<'_>, part: Part<'_>) {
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
        } else if let Part::Scores(elements) = part
            && saved.scores.len() + elements.len() <= SCORES_MAX
            && let Some(ValueRef::SortedSet(set @ SortedSetRef::Large(_))) =
                entry().as_ref().map(ValueRef::of)
        {
            saved
                .scores
                .extend(elements.iter().map(|new| (Name::from_slice(new.member), set.score(new.member))));
        } else {
            saved.entry = Some(place.map(|place| table.duplicate(place)));
        }
    }

    fn restore(&mut self, key: Key<'_>, Saved { entry, parts, length, scores, watches }: Saved) {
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
        // Individual scores and bytes are saved only until the whole entry is saved. The entry restored above therefore still contains
        // those earlier changes. Undo them now, newest first.
        for (member, score) in scores.iter().rev() {
            let place = self.find_stored(key).expect("the sorted set exists again");
            let seed = self.store(key).hash_seed;
            self.table_mut(key).edit_object(place, |object| {
                let set: &mut SortedSet = downcast_mut(object);
                match *score {
                    Some(score) => _ = set.insert(Element { score, member }, seed),
                    None => _ = set.remove(member),
                }
            });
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
    use machine::{Seed, WallTime};

    const KEYS: u8 = 24;

    fn insert(keyspace: &mut Keyspace<'_>, name: u8, member: u64, score: f64) {
        let member = format!("{member} ").repeat(1 + member as usize % 20);
        let element = Element { score, member: member.as_bytes() };
        keyspace.edit_scores(keyspace.key(&[name]), &[element], |set| set.insert(element)).unwrap();
    }

    fn contents(keyspace: &mut Keyspace<'_>) -> Vec<(u8, Vec<u8>, f64)> {
        let mut all = Vec::new();
        for name in 0..KEYS {
            let set = keyspace.sorted_set(keyspace.key(&[name])).unwrap();
            all.extend(set.iter().map(|element| (name, element.member.to_vec(), element.score)));
        }
        all
    }

    #[test]
    fn rollback_restores_sorted_sets_from_scores_and_copies() {
        let mut random = Seed::new(1).stream("changes");
        let mut stores = Store::whole(Seed::new(0)).into();
        let mut journal = Journal::default();
        let keyspace = &mut Keyspace::new(&mut stores, &mut journal, WallTime::from_millis(1));
        for changes in (1..600).step_by(30) {
            keyspace.begin_undo();
            for name in 0..KEYS {
                (0..u64::from(name) * 10).for_each(|member| insert(keyspace, name, member, changes.into()));
            }
            keyspace.commit();
            let before = contents(keyspace);
            keyspace.begin_undo();
            for _ in 0..changes {
                let name = random.below(KEYS.into()) as u8;
                match random.below(20) {
                    0 => _ = keyspace.remove(keyspace.key(&[name])),
                    member => insert(keyspace, name, member * 17, random.below(9) as f64),
                }
            }
            assert!(keyspace.roll_back());
            assert!(contents(keyspace) == before, "after {changes} changes");
        }
    }
}
