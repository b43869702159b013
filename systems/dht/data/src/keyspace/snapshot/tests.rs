//! Recovers a snapshot whose large values were removed or replaced while it was being written.

use super::*;
use crate::keyspace::Keyspace;
use crate::keyspace::apply::apply;
use crate::keyspace::journal::Journal;
use crate::keyspace::store::Store;
use crate::keyspace::stores::Stores;
use crate::values::hash::Field;
use crate::values::sorted_set::Element;
use machine::Seed;
use state::{Expiry, Value};

/// The values of this many keys exceed `CATCH_UP_BYTES` together.
const KEYS: u8 = 80;

fn with_keyspace<R>(stores: &mut Stores, body: impl FnOnce(&mut Keyspace<'_>) -> R) -> R {
    body(&mut Keyspace::new(stores, &mut Journal::default(), WallTime::from_millis(1)))
}

/// Stores a large value. The name of the key selects its type.
fn fill(keyspace: &mut Keyspace<'_>, name: u8) {
    let bytes = [name];
    let key = keyspace.key(&bytes);
    for number in 0..100 {
        let member = &[name, number].repeat(500)[..];
        match name % 5 {
            0 => keyspace.patch_string(key, usize::from(number) * member.len(), member),
            1 => keyspace.edit_list(key, |list| list.push(End::Back, member)).unwrap(),
            2 => _ = keyspace.edit_set(key, |set| set.insert(member)).unwrap(),
            3 => _ = keyspace.edit_hash(key, |hash| hash.set(Field::new(&[number], member, None))).unwrap(),
            _ => _ = keyspace.edit_sorted_set(key, |set| set.insert(Element { score: 1.0, member })).unwrap(),
        }
    }
}

/// Returns the value of each key, in a form that does not depend on the order of a hash table.
fn contents(keyspace: &mut Keyspace<'_>) -> Vec<BTreeSet<Vec<u8>>> {
    let parts = |name| match keyspace.read(keyspace.key(&[name])).expect("the key exists") {
        ValueRef::Set(set) => set.iter().map(|member| member.to_vec()).collect(),
        ValueRef::Hash(hash) => {
            hash.iter().map(|one| [one.name.to_vec(), one.value.to_vec()].concat()).collect()
        }
        ordered => {
            let mut effects = Vec::new();
            effect::write_value(ordered, None, &mut effects);
            BTreeSet::from([effects])
        }
    };
    (0..KEYS).map(parts).collect()
}

#[test]
fn values_that_are_dropped_during_a_snapshot_are_written_early_and_recovered() {
    for drops_per_turn in [1, 7, KEYS.into()] {
        let [mut stores, mut recovered] = [1, 2].map(|seed| Stores::from(Store::whole(Seed::new(seed))));
        with_keyspace(&mut stores, |keyspace| (0..KEYS).for_each(|name| fill(keyspace, name)));
        let expected = with_keyspace(&mut stores, contents);
        stores[0].snapshot = Some(Box::new(Snapshot::new(Effects::default())));
        let mut names = 0..KEYS;
        loop {
            with_keyspace(&mut stores, |keyspace| {
                for name in names.by_ref().take(drops_per_turn) {
                    match name % 2 {
                        0 => _ = keyspace.remove(keyspace.key(&[name])),
                        _ => keyspace.set_string(keyspace.key(&[name]), Value::Bytes(b"new"), Expiry::Never),
                    }
                }
            });
            let store = &mut stores[0];
            let snapshot = store.snapshot.as_mut().unwrap();
            snapshot.catch_up();
            if core::mem::take(&mut snapshot.keys_ahead) > 0 {
                assert!(
                    snapshot.output.large.len() <= WAITING_MAX || snapshot.output.bytes() >= CATCH_UP_BYTES
                );
            }
            // The step leaves a value partly written.
            snapshot.copy_some(&store.databases, 8, LARGE_MIN / 2);
            apply(&core::mem::take(&mut snapshot.output.effects), &mut recovered).unwrap();
            if snapshot.is_complete() {
                break;
            }
        }
        assert!(with_keyspace(&mut recovered, contents) == expected, "{drops_per_turn} drops per turn");
    }
}

#[test]
fn a_long_key_is_not_repeated_for_each_byte_or_element_of_its_value() {
    const STEP_BYTES: usize = LARGE_MIN / 2;
    for (length, is_list) in
        [STEP_BYTES - 100, STEP_BYTES, 2 * STEP_BYTES].map(|n| [(n, false), (n, true)]).concat()
    {
        let [mut stores, mut recovered] = [1, 2].map(|seed| Stores::from(Store::whole(Seed::new(seed))));
        let (name, value) = (vec![b'k'; length], Vec::from_iter((0..=255).cycle().take(4 * LARGE_MIN)));
        with_keyspace(&mut stores, |keyspace| {
            let key = keyspace.key(&name);
            for (index, part) in value.chunks(1000).enumerate() {
                match is_list {
                    true => keyspace.edit_list(key, |list| list.push(End::Back, part)).unwrap(),
                    false => keyspace.patch_string(key, index * 1000, part),
                }
            }
        });
        let mut snapshot = Snapshot::new(Effects::default());
        while !snapshot.is_complete() {
            snapshot.copy_some(&stores[0].databases, 8, STEP_BYTES);
            assert!(snapshot.output.bytes() < 3 * value.len(), "a key of {length} bytes");
        }
        apply(&snapshot.output.effects, &mut recovered).unwrap();
        let encoded = |keyspace: &mut Keyspace<'_>| {
            let mut effects = Vec::new();
            effect::write_value(
                keyspace.read(keyspace.key(&name)).expect("the key exists"),
                None,
                &mut effects,
            );
            effects
        };
        assert!(with_keyspace(&mut recovered, encoded) == with_keyspace(&mut stores, encoded));
    }
}
