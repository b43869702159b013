//! Tests of compaction with mimalloc, the allocator that the programs use. The tests measure its effect by counting the memory pages that
//! contain values.

use super::*;
use crate::slot::Slot;
use crate::table::place_tests::{List, put};
use crate::table::tests::{START, audit, set, slot, table};
use crate::table::{Expiry, Policy};
use machine::Seed;
use std::collections::BTreeSet;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MIB: usize = 1 << 20;

fn slot_of(number: usize) -> Slot {
    slot((number % 61) as u16)
}

fn insert(table: &mut Table, number: usize, len: usize) {
    set(table, slot_of(number), &number.to_le_bytes(), &vec![number as u8; len], Expiry::Never);
}

/// The number of 64 KiB pages in which these values begin.
fn pages<'a>(values: impl Iterator<Item = &'a [u8]>) -> usize {
    values.map(|value| value.as_ptr().addr() >> 16).collect::<BTreeSet<_>>().len()
}

/// Checks the values of these keys, and returns the number of pages that the values occupy.
fn value_pages(table: &Table, numbers: impl Iterator<Item = usize>, len: usize) -> usize {
    pages(numbers.map(|number| {
        let value = table.peek(slot_of(number), &number.to_le_bytes(), START).unwrap().as_bytes();
        assert_eq!(value, vec![number as u8; len]);
        value
    }))
}

/// Compacts until nothing is left to do, and returns the number of steps.
fn compact(compactor: &mut Compactor, tables: &mut [Table]) -> usize {
    let mut steps = 0;
    while let Some(index) = compactor.next_table(tables.iter()) {
        compactor.step(&mut tables[index]);
        steps += 1;
    }
    tables.iter().for_each(audit);
    steps
}

#[test]
fn a_pass_empties_the_pages_that_removals_left_sparse() {
    for len in [100, 1_000, 20_000] {
        let mut tables = [table(1)];
        let mut compactor = Compactor::default();
        let count = 32 * MIB / len;
        (0..count).for_each(|number| insert(&mut tables[0], number, len));
        assert_eq!(compactor.next_table(tables.iter()), None);
        let full = value_pages(&tables[0], 0..count, len);
        for number in (0..count).step_by(3) {
            tables[0].remove(slot_of(number), &number.to_le_bytes(), START);
        }
        let bytes = tables[0].bytes();
        compact(&mut compactor, &mut tables);
        let left = value_pages(&tables[0], (0..count).filter(|number| number % 3 != 0), len);
        assert!(left < full * 4 / 5, "values of {len} bytes use {left} of {full} pages");
        assert_eq!(tables[0].bytes(), bytes);
    }
}

#[test]
fn clearing_one_table_compacts_another_that_shared_its_pages() {
    let mut tables = [table(1), table(2)];
    let mut compactor = Compactor::default();
    (0..16_000).for_each(|number| insert(&mut tables[number % 2], number, 1_000));
    assert_eq!(compactor.next_table(tables.iter()), None);
    let before = value_pages(&tables[1], (1..16_000).step_by(2), 1_000);
    tables[0].clear();
    while tables[0].free_some(100) {}
    compact(&mut compactor, &mut tables);
    let after = value_pages(&tables[1], (1..16_000).step_by(2), 1_000);
    assert!(after < before * 2 / 3, "{after} of {before} pages");
}

#[test]
fn a_large_object_is_compacted_in_several_steps() {
    let mut tables = [table(1)];
    let mut compactor = Compactor::default();
    let place = put(&mut tables[0], b"list", List::content(200_000, 160), None);
    assert_eq!(compactor.next_table(tables.iter()), None);
    let list_pages = |table: &Table| {
        pages(List::of(table.entry_at(place, START).object().unwrap()).0.iter().map(|element| &**element))
    };
    let mut keep = [true, false].into_iter().cycle();
    tables[0].edit_object(place, |list| List::of_mut(list).0.retain(|_| keep.next().unwrap()));
    let before = list_pages(&tables[0]);
    assert!(compact(&mut compactor, &mut tables) > 100_000 / STEP_WORK_MAX);
    let after = list_pages(&tables[0]);
    assert!(after < before * 2 / 3, "{after} of {before} pages");
}

#[test]
fn a_cache_is_compacted_only_when_its_value_sizes_change() {
    let mut tables = [table(1)];
    let mut compactor = Compactor::default();
    let mut rng = Seed::new(1).stream("cache");
    let mut numbers = 0..;
    let mut steps_for = |writes, len_min, len_max| {
        let mut steps = 0;
        for number in numbers.by_ref().take(writes) {
            insert(&mut tables[0], number, rng.between(len_min, len_max) as usize);
            while tables[0].bytes() > 16 * MIB {
                let (slot, key) =
                    tables[0].evict_candidate(Policy::AllKeysRandom, &mut rng, START, 1).unwrap();
                tables[0].remove(slot, &key, START);
            }
            if compactor.next_table(tables.iter()).is_some() {
                compactor.step(&mut tables[0]);
                steps += 1;
            }
        }
        audit(&tables[0]);
        steps
    };
    assert_eq!(steps_for(100_000, 10, 2_000), 0);
    assert!(steps_for(5_000, 4_000, 8_000) > 0);
}
