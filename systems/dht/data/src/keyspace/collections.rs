//! The code that all collection types share for changing a value.

use super::{Key, Keyspace};
use crate::config::keyspace_events::Class;
use crate::keyspace::effect::Effect;
use crate::keyspace::journal::Journal;
use crate::keyspace::saved_keys::{Inverse, Part, Revert, Saved};
use crate::protocol::errors::{Error, Result};
use crate::values::set_algebra::keyed_hasher;
use crate::values::{Collection, Type, downcast_mut};
use core::ops::RangeInclusive;
use machine::WallTime;
use state::Value;
use state::table::Content;
use std::collections::HashSet;

/// A collection that has shrunk to this many bytes is converted back to its packed form, a byte string in the table entry. This threshold
/// is well below the size at which a packed collection becomes a separate object, so a collection does not switch back and forth.
const REPACK_BYTES_MAX: usize = 512;

/// After this many changes of one collection by a script, a copy is saved instead of further inverses.
const INVERSES_MAX: usize = 128;

/// Whether a new collection should be built from all of `members` at once, which requires them to be distinct. Fewer members may fit into
/// a packed collection, and more would need too much temporary memory.
pub(super) fn suits_bulk_build<'a>(mut members: impl ExactSizeIterator<Item = &'a [u8]>, seed: u64) -> bool {
    const COUNTS: RangeInclusive<usize> = 129..=1 << 16;
    COUNTS.contains(&members.len()) && {
        let mut seen = HashSet::with_capacity_and_hasher(members.len(), keyed_hasher(seed));
        members.all(|member| seen.insert(member))
    }
}

/// Records the effects on one collection.
#[derive(Debug)]
pub(super) struct KeyJournal<'a> {
    journal: &'a mut Journal,
    key: Key<'a>,
    has_changed: bool,
    /// Whether the change aborts the transactions that watch the key.
    is_watched: bool,
    pub(super) is_new: bool,
}

impl KeyJournal<'_> {
    /// Must be called before each change of a hash, list, set or sorted set, so that a script can be [rolled back](super::undo). `prepare`
    /// returns the function that reverts the change. If it returns `None`, a copy of the collection is saved.
    #[inline(always)]
    pub(super) fn save_inverse<C: Collection, F: Revert<C>>(
        &mut self,
        collection: &C,
        prepare: impl FnOnce(&C) -> Option<F>,
    ) {
        if self.journal.undo.is_some() {
            self.push_inverse(collection, prepare);
        }
    }

    /// Like [`save_inverse`](Self::save_inverse), for a change that has no cheap inverse.
    pub(super) fn save_copy<C: Collection>(&mut self, collection: &C) {
        self.save_inverse(collection, |_| None::<fn(&mut C)>);
    }

    #[inline(never)]
    fn push_inverse<C: Collection, F: Revert<C>>(
        &mut self,
        collection: &C,
        prepare: impl FnOnce(&C) -> Option<F>,
    ) {
        let saved = self.saved();
        if saved.entry.is_some() || saved.has_copy {
            return;
        }
        let revert = prepare(collection).filter(|_| saved.inverses.len() < INVERSES_MAX);
        saved.has_copy = revert.is_none();
        saved.inverses.push(Inverse(match revert {
            Some(revert) => Box::new(|object| revert(downcast_mut(object))),
            None => {
                let mut copy = collection.duplicate();
                Box::new(move |object| core::mem::swap::<C>(downcast_mut(object), downcast_mut(&mut *copy)))
            }
        }));
    }

    fn saved(&mut self) -> &mut Saved {
        self.journal.saved.get_or_insert_with(self.key.database, self.key.name, || {
            unreachable!("an edit saves its key first")
        })
    }

    /// Publishes a keyspace notification if the collection has changed.
    #[inline]
    pub(super) fn notify(&mut self, class: Class, event: &str) {
        if self.has_changed {
            self.journal.notify(class, event, self.key.database, self.key.name);
        }
    }

    #[inline(always)]
    pub(super) fn record(&mut self, effect: &Effect<'_>) {
        self.is_watched = true;
        self.record_unwatched(effect);
    }

    /// Records an effect that does not count as a change for WATCH, unless the effect creates the key.
    #[inline(always)]
    pub(super) fn record_unwatched(&mut self, effect: &Effect<'_>) {
        if !core::mem::replace(&mut self.has_changed, true) {
            self.journal.begin_key(self.key.database, self.key.location.slot(), self.key.name);
            if self.is_new {
                self.journal.notify(Class::NEW_KEY, "new", self.key.database, self.key.name);
            }
        }
        self.journal.record(effect);
    }
}

impl Keyspace<'_> {
    /// Lets `edit` change a collection. A missing key is an empty collection, and a collection that ends up empty is removed.
    ///
    /// One edit must never empty a collection and then add to it. Recovery applies removals one by one, so it would remove the key
    /// as soon as the collection is empty, and the key's expiry would be lost.
    #[inline]
    pub(super) fn edit<C: Collection, R>(
        &mut self,
        key: Key<'_>,
        edit: impl FnOnce(&mut C, &mut KeyJournal<'_>) -> R,
    ) -> Result<R> {
        let place = self.find_and_touch(key);
        if self.journal.undo.is_some() {
            self.save_part(key, if C::TYPE == Type::Stream { Part::Whole } else { Part::Elements });
        }
        let store = &mut self.stores[usize::from(key.store)];
        store.preserve(key.database, key.location);
        let table = store.databases.table_mut(key.database);
        let entry = place.map(|place| table.entry_at(place, self.now));
        if entry.is_some_and(|entry| Type::of(&entry) != C::TYPE) {
            return Err(Error::WRONG_TYPE);
        }
        let mut journal = KeyJournal {
            journal: self.journal,
            key,
            has_changed: false,
            is_watched: place.is_none(),
            is_new: place.is_none(),
        };
        let edit = |collection: &mut C, journal: &mut KeyJournal<'_>| {
            (edit(collection, journal), collection.is_empty(), collection.part_expiry())
        };
        let (result, is_empty, part_expiry) = match place.zip(entry) {
            Some((place, entry)) if entry.object().is_some() => {
                let expiry = entry.expiry;
                let mut packed = None;
                let outcome = table.edit_object(place, |object| {
                    let collection: &mut C = downcast_mut(object);
                    let outcome = edit(collection, &mut journal);
                    packed = collection
                        .packed()
                        .filter(|bytes| bytes.len() <= REPACK_BYTES_MAX)
                        .map(<[u8]>::to_vec);
                    outcome
                });
                let outcome @ (_, is_empty, _) = outcome.expect("the value is an object");
                if journal.journal.undo.is_some() && (is_empty || packed.is_some()) {
                    // The object is about to be dropped, but the inverses need it.
                    journal.saved().entry.get_or_insert_with(|| Some(table.duplicate(place)));
                }
                if let Some(bytes) = &packed {
                    let content = Content::bytes(C::TYPE as u8, Value::Bytes(bytes));
                    table.put(
                        (key.location, key.name),
                        Some(place),
                        content,
                        expiry,
                        WallTime::from_millis(self.clock_ms),
                    );
                }
                outcome
            }
            _ => {
                let expiry = entry.and_then(|entry| entry.expiry);
                let mut collection = entry.map_or_else(C::default, |entry| C::unpack(entry.as_bytes()));
                let outcome = edit(&mut collection, &mut journal);
                if journal.has_changed && !collection.is_empty() {
                    let content = match collection.packed() {
                        Some(bytes) => Content::bytes(C::TYPE as u8, Value::Bytes(bytes)),
                        None => Content::object(C::TYPE as u8, Box::new(collection)),
                    };
                    table.put(
                        (key.location, key.name),
                        place,
                        content,
                        expiry,
                        WallTime::from_millis(self.clock_ms),
                    );
                }
                outcome
            }
        };
        if journal.has_changed && journal.is_watched {
            store.signal_change(key.database, key.name, self.journal);
        }
        match place {
            // The removal is not logged. When recovery applies the logged effects, the collection becomes empty and is removed in the same
            // way.
            Some(place) if is_empty => {
                store.remove(key.database, key.name, place);
                self.notify(Class::GENERIC, "del", key);
            }
            // Only a hash can leave the index through an edit.
            _ if C::TYPE == Type::Hash || part_expiry.is_some() => {
                store.field_expiries[usize::from(key.database)].set(key.name, part_expiry)
            }
            _ => {}
        }
        Ok(result)
    }
}
