//! Rolls back the changes of a script that has to start again elsewhere, or that has reached its time limit.
//!
//! Each key is saved before its first change. Saving a large collection is cheap, because the copy shares its chunks. A long string has no
//! chunks, so when part of it changes, only the overwritten bytes are saved.

use super::{Key, Keyspace};
use crate::keyspace::journal::{Saved, Undo};
use core::ops::Range;
use smallvec::SmallVec;
use state::{Value, View};

impl Keyspace<'_> {
    /// Begins to save keys before they change. [`commit`](Self::commit) or [`roll_back`](Self::roll_back) must follow. In between, no
    /// database may be flushed or swapped.
    pub(crate) fn begin_undo(&mut self) {
        self.journal.begin_undo();
    }

    /// Keeps the changes since [`begin_undo`](Self::begin_undo), if it was called.
    pub(crate) fn commit(&mut self) {
        // The copies need not be freed in steps. A copy shares its unchanged chunks with the original, which is either still in use or
        // already waits to be freed. Dropping a copy therefore frees only the chunks that the commands have changed, or would have freed
        // themselves.
        self.journal.undo = None;
    }

    /// Restores the keys and the journal to their state at [`begin_undo`](Self::begin_undo). Returns false, and does nothing, if the
    /// changes have been committed.
    pub(crate) fn roll_back(&mut self) -> bool {
        let Some(Undo { keys, start }) = self.journal.undo.take() else { return false };
        for ((database, name), saved) in keys {
            self.restore(self.key(&name).in_database(database), saved);
        }
        self.journal.rewind(start);
        true
    }

    /// Saves a key that is about to change, unless it has been saved already.
    #[inline]
    pub(super) fn save(&mut self, key: Key<'_>) {
        if self.journal.undo.is_some() {
            self.save_range(key, None);
        }
    }

    /// Like [`save`](Self::save). If `range` is given, only that part of a string is about to change.
    #[inline(never)]
    pub(super) fn save_range(&mut self, key: Key<'_>, range: Option<Range<usize>>) {
        let Some(undo) = &mut self.journal.undo else { return };
        let store = &self.stores[usize::from(key.store)];
        let saved = undo.keys.entry((key.database, SmallVec::from_slice(key.name))).or_insert_with(|| {
            Saved { watches: store.watches.copy(key.database, key.name), ..Saved::default() }
        });
        if saved.entry.is_some() {
            return;
        }
        let table = store.databases.table(key.database);
        let place = table.place_of(key.location, key.name);
        match (range, place.map(|place| table.entry_at(place, self.now).value)) {
            (Some(range), Some(View::Blob(blob))) => {
                let overwritten = &blob[range.start.min(blob.len())..range.end.min(blob.len())];
                saved.length.get_or_insert(blob.len());
                saved.parts.extend((!overwritten.is_empty()).then(|| (range.start, overwritten.into())));
            }
            _ => saved.entry = Some(place.map(|place| table.duplicate(place))),
        }
    }

    fn restore(&mut self, key: Key<'_>, Saved { entry, parts, length, watches }: Saved) {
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
        // The parts were saved before the whole entry, so they are restored after it.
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
