//! RENAME, MOVE and COPY log a large value as a [`Move`], which names the two keys, instead of logging every element.
//!
//! The keys may belong to different cores when the effect is applied, and those cores must then wait for each other. A small value is
//! cheaper to log whole.

use super::Keyspace;
use crate::keyspace::databases::BEFORE_ANY_EXPIRY;
use crate::keyspace::effect::{Effect, Move};
use crate::keyspace::journal::Journal;
use crate::keyspace::store::Store;
use crate::keyspace::stores::Stores;
use state::table::{Detached, Object};
use state::{Entry, Slot};

/// Whether a move of `entry` between two slots may be logged as such. A shard that imports one of the slots has no access to the other
/// key, so it needs the whole value. So does a static node that restarts without the source's slot.
/// All stores of a node give the same answer.
pub(super) fn is_allowed(entry: &Entry<'_>, slots: [Slot; 2], store: &Store) -> bool {
    let bytes = entry.object().map_or_else(|| entry.as_bytes().len(), Object::bytes);
    bytes > store.whole_bytes_max
        && (slots[0] == slots[1] || !store.has_other_nodes)
        && !slots.iter().any(|slot| store.moving.outgoing_slots.contains(slot.number()))
}

/// The first half of applying a move. Returns the value, or `None` if the source does not exist.
pub fn take_source(moved: Move<'_>, stores: &mut Stores) -> Option<Detached> {
    let mut journal = Journal::default();
    take(moved, &mut Keyspace::new(stores, &mut journal, BEFORE_ANY_EXPIRY))
}

/// The second half of applying a move.
pub fn fill_destination(moved: Move<'_>, entry: Detached, stores: &mut Stores) {
    let mut journal = Journal::default();
    fill(moved, entry, &mut Keyspace::new(stores, &mut journal, BEFORE_ANY_EXPIRY));
}

/// Applies a move whose keys belong to no other core. Returns `None` if the destination needs a value that does not exist.
pub(super) fn apply(moved: Move<'_>, keyspace: &mut Keyspace<'_>) -> Option<()> {
    match take(moved, keyspace) {
        Some(entry) => fill(moved, entry, keyspace),
        None if keyspace.owns(moved.to) => return None,
        None => {}
    }
    Some(())
}

fn take(moved: Move<'_>, keyspace: &mut Keyspace<'_>) -> Option<Detached> {
    let from = keyspace.key(moved.from).in_database(moved.from_database);
    let place = keyspace.find(from)?;
    if moved.keeps_source {
        return Some(keyspace.table_mut(from).duplicate(place));
    }
    keyspace.record(from, &Effect::Delete);
    Some(keyspace.store(from).detach(from.database, from.name, place))
}

fn fill(moved: Move<'_>, entry: Detached, keyspace: &mut Keyspace<'_>) {
    // A new list of static nodes may have given the slot to another node.
    if keyspace.owns(moved.to) {
        keyspace.replace(keyspace.key(moved.to).in_database(moved.to_database), entry, Some(moved));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Durability;
    use crate::keyspace::apply::apply;
    use crate::keyspace::store::WHOLE_BYTES_MAX;
    use crate::sharding::slot_ranges::SlotRanges;
    use machine::Seed;
    use state::{Expiry, Value};

    /// Returns the effects of renaming a string.
    fn rename(length: usize, prepare: impl FnOnce(&mut Store)) -> Vec<u8> {
        let mut stores = Stores::from(Store::whole(Seed::new(0)));
        prepare(&mut stores[0]);
        let mut journal = Journal::new(Durability::Batch);
        let mut keyspace = Keyspace::new(&mut stores, &mut journal, BEFORE_ANY_EXPIRY);
        let (from, to) = (keyspace.key(b"from"), keyspace.key(b"to"));
        keyspace.set_string(from, Value::Bytes(&vec![7; length]), Expiry::Never);
        keyspace.journal.take_batch();
        assert!(keyspace.rename(from, to));
        journal.take_batch().1.buffers().concat()
    }

    #[test]
    fn a_value_is_logged_whole_if_it_is_small_or_a_reader_could_not_move_it() {
        let large = WHOLE_BYTES_MAX + 1;
        let send = |store: &mut Store, key: &[u8]| {
            store.begin_outgoing(1, &SlotRanges::from_iter([Slot::of(key).number()]))
        };
        assert!(rename(large, |store| send(store, b"other")).len() < 50);
        assert!(rename(large - 1, |_| {}).len() > large);
        assert!(rename(large, |store| store.has_other_nodes = true).len() > large);
        assert!(rename(large, |store| send(store, b"from")).len() > large);
        assert!(rename(large, |store| send(store, b"to")).len() > large);
    }

    #[test]
    fn a_move_without_its_source_is_invalid() {
        let effects = rename(WHOLE_BYTES_MAX + 1, |_| {});
        assert_eq!(apply(&effects, &mut Store::whole(Seed::new(0)).into()), None);
    }
}
