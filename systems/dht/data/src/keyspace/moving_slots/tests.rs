//! Changes keys and ownership at random while a snapshot is being copied.

use super::*;
use crate::keyspace::apply::{apply, apply_on_follower};
use crate::keyspace::databases::visit_slot;
use crate::keyspace::effect::{self, Consumer};
use crate::keyspace::field_expiries::FieldExpiries;
use crate::keyspace::journal::Journal;
use crate::keyspace::ownership::Import;
use crate::keyspace::store::StoreId;
use crate::keyspace::stores::Stores;
use crate::sharding::ShardId;
use crate::values::PartExpiry;
use crate::values::Type;
use crate::values::hash::Field;
use crate::values::list::End;
use machine::{Rng, WallTime};

const TAGS: [&str; 4] = ["a", "b", "c", "d"];

fn slots() -> [Slot; 4] {
    TAGS.map(|tag| Slot::of(tag.as_bytes()))
}

fn new_store(seed: u64) -> Stores {
    Store::new(StoreId(0), slots().into_iter().collect(), Seed::new(seed)).into()
}

/// Returns the keys and pending jobs of a store and of its import, in a form that does not depend on the hash seeds.
fn contents(store: &Store) -> Vec<Vec<u8>> {
    let mut items = Vec::new();
    for ((database, table), slot) in
        store.databases.iter().flat_map(|table| slots().map(|slot| (table, slot)))
    {
        visit_slot(table, slot, |entry| {
            assert!(store.ownership.serves(slot));
            let mut item = [&[database], entry.key].concat();
            effect::write_value(crate::values::ValueRef::of(&entry), entry.expiry, &mut item);
            items.push(item);
        });
    }
    items.sort();
    let mut rest = store.moving.imported_bytes.to_le_bytes().to_vec();
    store.pending_jobs.write(|_| true, &mut rest);
    store.ownership.write(&mut rest);
    items.push(rest);
    items.extend(store.moving.staging.iter().flat_map(|staging| contents(staging)));
    items
}

fn write_key_changes(tag: &str, random: &mut Rng, into: &mut Vec<u8>) {
    let database = random.below(2) as u8;
    if random.below(12) == 0 {
        Effect::Flush { database, slots: &[u8::MAX; _] }.write(into);
    }
    for _ in 0..random.below(100) {
        let number = random.below(300);
        let name = format!("{{{tag}}}{number}").into_bytes();
        let element = random.next_u64().to_le_bytes();
        Effect::Key { database, slot: Slot::of(&name), name: &name }.write(into);
        match random.below(10) {
            0 => Effect::Delete,
            1 => Effect::AddPendingJob(Consumer { term: 1, client: 1 }, End::Back, &element),
            _ if number < 30 => Effect::SetField(Field::new(b"field", &element, Some(5))),
            _ => Effect::Push(End::Back, &element),
        }
        .write(into);
    }
}

fn change(stores: &mut Stores, random: &mut Rng) {
    let store = &mut stores[0];
    let tag = TAGS[random.below(4) as usize];
    let slot = Slot::of(tag.as_bytes());
    let slots = SlotRanges::from_iter([slot.number()]);
    let mut ownership = Ownership { is_logged: true, ..(*store.ownership).clone() };
    let is_imported = ownership.import.as_ref().is_some_and(|import| import.slots == slots);
    let mut effects = Vec::new();
    match random.below(8) {
        0 if ownership.serves(slot) => ownership.absent = ownership.absent.union(&slots),
        _ if ownership.serves(slot) => write_key_changes(tag, random, &mut effects),
        0 if is_imported => ownership.import = None,
        1 | 2 if is_imported => {
            (ownership.import, ownership.absent) = (None, ownership.absent.without(&slots))
        }
        _ if is_imported => {
            let mut imported = Vec::new();
            write_key_changes(tag, random, &mut imported);
            Effect::Import { total: random.next_u64(), effects: &imported }.write(&mut effects);
        }
        _ => {
            let number = random.next_u64();
            ownership.import.get_or_insert(Import {
                number,
                move_id: 1,
                source: ShardId::FIRST,
                slots,
                is_prepared: false,
            });
        }
    }
    ownership.write(&mut effects);
    apply_on_follower(&effects, stores).unwrap();
}

#[test]
fn snapshot_has_the_keys_and_the_import_of_its_start_while_slots_come_and_go() {
    let mut random = Seed::new(1).stream("changes");
    let mut stores = new_store(0);
    for round in 0..100 {
        let expected = contents(&stores[0]);
        let mut output = Effects::default();
        stores[0].begin_ownership_copy(&mut output.effects);
        stores[0].pending_jobs.write(|_| true, &mut output.effects);
        stores[0].snapshot = Some(Box::new(Snapshot::new(output)));
        while !stores[0].snapshot.as_ref().unwrap().is_complete() {
            (0..random.below(6)).for_each(|_| change(&mut stores, &mut random));
            stores[0].free_some();
            if stores[0].is_copying_import() {
                stores[0].copy_import(8, 1024);
            } else {
                let store = &mut stores[0];
                store.snapshot.as_mut().unwrap().copy_some(&store.databases, 8, 1024);
            }
        }
        let mut loaded = new_store(round);
        apply(&stores[0].snapshot.as_ref().unwrap().output.effects, &mut loaded).unwrap();
        assert!(contents(&loaded[0]) == expected, "round {round}");
        stores[0].end_snapshot();
    }
}

#[test]
fn index_of_field_expiries_follows_the_served_slots() {
    let mut random = Seed::new(2).stream("changes");
    let mut stores = new_store(0);
    for _ in 0..1000 {
        change(&mut stores, &mut random);
        while stores[0].free_some() {}
        let mut expected = FieldExpiries::default();
        for slot in slots() {
            visit_slot(stores[0].databases.table(0), slot, |entry| {
                expected.set(entry.key, (Type::of(&entry) == Type::Hash).then_some(PartExpiry::Field(5)))
            });
        }
        assert_eq!(stores[0].field_expiries[0].bytes(), expected.bytes());
    }
}

#[test]
fn expired_field_is_invisible_while_the_index_is_rebuilt() {
    let mut effects = Vec::new();
    for name in [b"a", b"b"] {
        Effect::Key { database: 0, slot: Slot::of(name), name }.write(&mut effects);
        Effect::SetField(Field::new(b"field", b"value", Some(5))).write(&mut effects);
    }
    let absent = SlotRanges::from_iter([Slot::of(b"a").number()]);
    Ownership { is_logged: true, absent, ..Ownership::default() }.write(&mut effects);
    let mut stores = new_store(0);
    apply(&effects, &mut stores).unwrap();
    assert!(stores[0].field_expiries[0].first().is_none(), "recovery does not rebuild the index");

    let mut journal = Journal::default();
    let mut keyspace = Keyspace::new(&mut stores, &mut journal, WallTime::from_millis(6));
    let key = keyspace.key(b"b");
    assert!(keyspace.hash(key).unwrap().get(b"field").is_none());
}
