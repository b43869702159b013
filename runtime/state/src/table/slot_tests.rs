//! Tests of slots that share segments, and of moving and clearing slots of all sizes.

use super::tests::{START, at, audit, scan_all, set, slot, table};
use super::*;
use machine::Seed;
use std::collections::BTreeMap;

type Counts = BTreeMap<Slot, u32>;

fn value(slot: Slot, number: u32) -> Vec<u8> {
    vec![slot.number() as u8; if number % 7 == 3 { 300 } else { 10 }]
}

/// All slots have the same keys, so an entry that is attributed to a wrong slot shows in its value.
fn fill(table: &mut Table, slot: Slot, count: u32) {
    for number in 0..count {
        let expiry = if number % 2 == 0 { Expiry::At(at(START.millis() + 5)) } else { Expiry::Never };
        assert_eq!(set(table, slot, &number.to_le_bytes(), &value(slot, number), expiry), Set::New);
    }
}

fn check(table: &Table, counts: &Counts) {
    audit(table);
    let next = |slot: &Slot| table.occupied_from(Slot::new(slot.number() + 1)?);
    assert!(core::iter::successors(table.occupied_from(slot(0)), next).eq(counts.keys().copied()));
    for (slot, count) in counts {
        assert_eq!(table.slot_len(*slot), *count as usize);
        let expected = (0..*count).map(|number| (number.to_le_bytes().to_vec(), value(*slot, number)));
        assert_eq!(BTreeMap::from_iter(scan_all(table, *slot, START)), expected.collect());
    }
    assert!(counts.keys().map(|slot| table.slot_bytes(*slot)).sum::<usize>() <= table.bytes());
}

#[test]
fn slots_of_any_size_are_moved_and_cleared_independently() {
    for seed in 0..20 {
        let mut random = Seed::new(seed).stream("slots");
        let mut sides = [(table(seed), Counts::new()), (table(seed), Counts::new())];
        for _ in 0..150 {
            sides.swap(0, random.below(2) as usize);
            let [(from, from_counts), (to, to_counts)] = &mut sides;
            let slot = slot([0, 8_190, 16_378][random.below(3) as usize] + random.below(6) as u16);
            match from_counts.remove(&slot) {
                None => {
                    let count = [1, 5, 40, 70, 500][random.below(5) as usize];
                    fill(from, slot, count);
                    from_counts.insert(slot, count);
                }
                Some(count) if to_counts.contains_key(&slot) => {
                    assert_eq!(from.clear_slot(slot), count as usize)
                }
                Some(count) => {
                    from.move_slot(slot, to);
                    to_counts.insert(slot, count);
                }
            }
            from.free_some(3);
            sides.iter().for_each(|(table, counts)| check(table, counts));
        }
        for (table, counts) in &mut sides {
            counts.keys().for_each(|slot| _ = table.clear_slot(*slot));
            while table.free_some(10) {}
            check(table, &Counts::new());
        }
    }
}

#[test]
fn memory_is_proportional_to_the_entries_at_every_size() {
    for value_len in [10, 60, 83, 110, 160] {
        let mut table = table(1);
        for number in 1..=100_000 {
            let key = format!("key:{number:010}");
            set(&mut table, Slot::of(key.as_bytes()), key.as_bytes(), &vec![0; value_len], Expiry::Never);
            let overhead = table.bytes() - number * (key.len() + value_len);
            assert!(
                overhead < 2_000 + 32 * number,
                "{overhead} bytes for {number} values of {value_len} bytes"
            );
        }
    }
}

#[test]
fn a_large_value_is_attributed_to_its_own_slot() {
    let mut table = table(1);
    set(&mut table, slot(1), b"small", b"", Expiry::Never);
    set(&mut table, slot(2), b"large", &[0; 100_000], Expiry::Never);
    assert!(table.slot_bytes(slot(1)) < 1_000 && table.slot_bytes(slot(2)) > 100_000);
    assert_eq!(table.slot_bytes(slot(3)), 0);
}
