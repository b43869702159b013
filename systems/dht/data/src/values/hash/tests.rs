//! Compares all forms of a hash with a model, and checks their sizes.

use super::*;
use core::assert_matches;
use machine::Seed;
use std::collections::BTreeMap;

type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<u64>)>;

fn contents(hash: &Hash) -> Model {
    let mut found = Model::new();
    let mut cursor = 0;
    loop {
        cursor = hash.as_ref().scan(cursor, 7, |field| {
            assert_eq!(hash.as_ref().get(&field.name.to_vec()), Some(field));
            assert!(found.insert(field.name.to_vec(), (field.value.to_vec(), field.expiry)).is_none());
        });
        if cursor == 0 {
            assert_eq!([hash.as_ref().len(), hash.as_ref().iter().count()], [found.len(); 2]);
            return found;
        }
    }
}

#[test]
fn an_integer_value_is_stored_in_binary() {
    let mut hash = Hash::default();
    hash.set(Field::new(b"time", b"1700000000000", None), 0);
    assert_eq!(hash.packed().map(<[u8]>::len), Some(HEADER + 2 + "time".len() + 6));
}

fn numbers(names: Range<u64>, seed: u64) -> Hash {
    let mut hash = Hash::default();
    for name in names {
        hash.set(Field::new(name.to_string().as_bytes(), b"654321", None), seed);
    }
    hash
}

#[test]
fn a_hash_of_numbers_takes_no_more_memory_than_a_listpack() {
    // A listpack has two bytes beside each integer of more than 13 bits.
    for (first, listpack_bytes) in [(100_000, 5 + 5), (1 << 28, 6 + 5), (1 << 60, 10 + 5)] {
        for count in [100, 400, 512] {
            let bytes = numbers(first..first + count, 0).bytes();
            let listpack = crate::values::block_size::size_class(7 + count as usize * listpack_bytes);
            assert!(bytes <= listpack + 200, "{count} fields from {first} take {bytes} bytes");
        }
    }
}

#[test]
fn a_scan_misses_no_field_when_the_hash_is_replaced() {
    for (before, after) in [(1000, 1000), (400, 400), (400, 1000), (1000, 400)] {
        let [old, new] = [numbers(0..before, 1), numbers(0..after, 2)];
        let mut seen = std::collections::BTreeSet::new();
        let cursor = old.as_ref().scan(0, 200, |field| _ = seen.insert(field.name));
        assert_ne!(cursor, 0);
        assert_eq!(new.as_ref().scan(cursor, 1000, |field| _ = seen.insert(field.name)), 0);
        assert!(new.as_ref().iter().all(|field| seen.contains(&field.name)));
    }
}

#[test]
fn short_and_long_fields_of_buckets_are_drawn_equally_often() {
    let mut hash = numbers(0..200, 0);
    hash.set(Field::new(b"long", &[b'v'; 200], None), 0);
    assert_matches!(hash, Hash::Buckets(_));
    let mut random = Seed::new(1).stream("draws");
    let mut counts = BTreeMap::new();
    for _ in 0..20_100 {
        *counts.entry(hash.as_ref().random(&mut random).unwrap().name).or_insert(0) += 1;
    }
    assert!(counts.len() == 201 && counts.values().all(|count| (60..140).contains(count)));
}

#[test]
fn a_hash_matches_a_model_and_its_copies_do_not_change() {
    sim::for_seeds(12, |seed| {
        let mut random = Seed::new(seed).stream("changes");
        let names = [20, 200, 500, 2_000][seed as usize % 4];
        // Short fields without expiries lead to buckets.
        let plain_rounds = [0, 4, 12][seed as usize % 3];
        let mut hash = Hash::default();
        let mut model = Model::new();
        for round in 0..12 {
            let copy = (hash.clone(), model.clone());
            for _ in 0..names / 2 {
                let name = match random.below(names) {
                    number if number % 3 == 0 => number.to_le_bytes()[..2].to_vec(),
                    number => number.to_string().into_bytes(),
                };
                if random.below(12) < round {
                    assert_eq!(hash.remove(&name), model.remove(&name).is_some());
                    continue;
                }
                let byte = b"019-\xff"[random.below(5) as usize];
                let is_plain = round < plain_rounds;
                let value = vec![
                    byte;
                    [0, 3, 3, 19, 130, 245, 300]
                        [random.below(if is_plain { 4 } else { 7 }) as usize]
                ];
                let expiry = (!is_plain && random.below(3) == 0).then(|| round + random.below(5));
                if random.below(4) == 0 {
                    let stored = model.get_mut(&name).map(|(_, stored)| *stored = expiry);
                    assert_eq!(hash.set_expiry(&name, expiry, seed), stored.is_some());
                    continue;
                }
                let is_new = hash.set(Field::new(&name, &value, expiry), seed);
                assert_eq!(is_new, model.insert(name, (value, expiry)).is_none());
            }
            while hash.next_expiry().is_some_and(|expiry| expiry <= round) {
                hash.remove_expired(round, 2, |name| {
                    assert!(model.remove(name).unwrap().1.unwrap() <= round)
                });
            }
            assert!(model.values().all(|(_, expiry)| expiry.is_none_or(|expiry| expiry > round)));
            assert!(contents(&hash) == model && contents(&copy.0) == copy.1, "seed {seed}");
            assert_eq!(hash.as_ref().random(&mut random).is_some(), !model.is_empty());
        }
        model.keys().for_each(|name| assert!(hash.remove(name)));
        assert!(hash.bytes() <= Hash::Table(Arc::new(FieldTable::new(0))).bytes(), "seed {seed}");
    });
}
