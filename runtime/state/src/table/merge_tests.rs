//! Tests of tables that shrink: merged segments, and random draws from sparse tables.

use super::segment_index::Scope;
use super::tests::{START, at, audit, set, slot, table};
use super::*;
use machine::Seed;
use std::collections::{BTreeMap, BTreeSet};

const LATER: Expiry = Expiry::At(WallTime::from_millis(START.millis() + 5));

fn filled(numbers: impl Iterator<Item = u32>, expiry: impl Fn(u32) -> Expiry) -> Table {
    let mut table = table(1);
    for number in numbers {
        set(&mut table, slot(3), &number.to_le_bytes(), b"value", expiry(number));
    }
    table
}

#[test]
fn shrunken_table_uses_about_as_much_memory_as_a_fresh_one() {
    let expiry = |number: u32| if number.is_multiple_of(100) { Expiry::Never } else { LATER };
    let fresh = filled((0..50_000).step_by(100), expiry);
    let mut expired = filled(0..50_000, expiry);
    while expired.expire_some(at(START.millis() + 5), 64, |_, _| {}).more {}
    let mut removed = filled(0..50_000, expiry);
    for number in (0..50_000).filter(|number| expiry(*number) == LATER) {
        assert!(removed.remove(slot(3), &number.to_le_bytes(), START));
    }
    for table in [expired, removed] {
        audit(&table);
        assert_eq!(table.len(), fresh.len());
        assert!(table.bytes() < 3 * fresh.bytes(), "{} bytes instead of {}", table.bytes(), fresh.bytes());
    }
}

#[test]
fn scan_returns_each_remaining_entry_once_while_segments_merge() {
    let mut table = filled(0..20_000, |_| LATER);
    let mut doomed = (0..20_000u32).filter(|number| !number.is_multiple_of(20)).peekable();
    let mut shown = BTreeSet::new();
    let mut cursor = 0;
    loop {
        cursor = table.scan(slot(3), cursor, START, |entry| assert!(shown.insert(entry.key.to_vec())));
        if cursor == 0 {
            break;
        }
        doomed
            .by_ref()
            .take(200)
            .for_each(|number| assert!(table.remove(slot(3), &number.to_le_bytes(), START)));
        audit(&table);
    }
    assert!(doomed.peek().is_none(), "the table must shrink during the scan");
    assert!((0..20_000u32).step_by(20).all(|number| shown.contains(&number.to_le_bytes()[..])));
}

/// Returns a table with one crowded slot, and many slots that have lost all but one entry. Half of the entries have an
/// expiry.
fn sparse() -> Table {
    let mut table = filled(0..100, |number| if number < 50 { LATER } else { Expiry::Never });
    for number in 100..200 {
        for key in 0..100 {
            set(&mut table, slot(number), &[key], b"", if number % 2 == 0 { LATER } else { Expiry::Never });
        }
        (1..100).for_each(|key| assert!(table.remove(slot(number), &[key], START)));
    }
    table
}

#[test]
fn over_a_quarter_of_draws_from_a_sparse_table_hit_an_entry() {
    let table = sparse();
    let mut rng = Seed::new(1).stream("draws");
    for scope in Scope::BOTH {
        let draws = core::iter::from_fn(|| table.indexes[scope as usize].draw(&mut rng));
        let hits = draws.take(1_000).filter(|(id, nth)| *nth < table.segments[*id].count(scope)).count();
        assert!(hits > 250, "{hits} of 1,000 in {scope:?}");
    }
}

#[test]
fn samples_of_a_sparse_table_are_uniform() {
    let table = sparse();
    let mut rng = Seed::new(1).stream("draws");
    for (sample, count) in [(Table::sample as fn(_, &mut Rng) -> _, 200), (Table::sample_expiring, 100)] {
        let mut seen: BTreeMap<(Slot, &[u8]), u32> = BTreeMap::new();
        for _ in 0..200 * count {
            let (slot, entry) = sample(&table, &mut rng).unwrap();
            *seen.entry((slot, entry.key)).or_default() += 1;
        }
        assert_eq!(seen.len(), count);
        // Each entry should be drawn about 200 times, with a standard deviation of 14.
        assert!(seen.values().all(|times| (130..270).contains(times)), "{seen:?}");
    }
}

#[test]
fn eviction_finds_new_entries_while_cleared_ones_wait_to_be_freed() {
    let mut rng = Seed::new(1).stream("draws");
    for clear in [Table::clear, |table: &mut Table| assert_eq!(table.clear_slot(slot(3)), 1_000)] {
        let mut table = filled(0..1_000, |_| LATER);
        clear(&mut table);
        set(&mut table, slot(3), b"new", b"", Expiry::At(at(START.millis() + 50)));
        audit(&table);
        for policy in [Policy::AllKeysRandom, Policy::VolatileLru, Policy::VolatileTtl] {
            assert_eq!(table.evict_candidate(policy, &mut rng, START, 5), Some((slot(3), b"new".to_vec())));
        }
    }
}
