//! Tests that sampling is uniform and terminates, and that each eviction policy picks the right entries.

use super::*;
use crate::table::{Expiry, Tracking, Value};
use machine::Seed;
use std::collections::{BTreeMap, BTreeSet};

const START: WallTime = WallTime::from_millis(1_000_000_000);

fn later(seconds: u64) -> WallTime {
    WallTime::from_millis(START.millis() + seconds * 1_000)
}

fn slot(number: u32) -> Slot {
    Slot::new(number as u16).unwrap()
}

/// Builds a table from `(slot, entry count)` pairs. One in every `expiring` entries has an expiry. If `expiring` is 0, no entry
/// has an expiry.
fn table(slots: &[(u32, u32)], expiring: u32) -> Table {
    let mut table = Table::new(&mut Seed::new(1).stream("keys"));
    for (of, count) in slots {
        for number in 0..*count {
            let expires = expiring > 0 && number % expiring == 0;
            let expiry = if expires { Expiry::At(later(10 + u64::from(number))) } else { Expiry::Never };
            table.set(slot(*of), &number.to_le_bytes(), Value::Bytes(b"v"), expiry, START);
        }
    }
    table
}

#[test]
fn sampling_is_uniform_across_slots_of_different_sizes() {
    let table = table(&[(1, 1), (2, 99), (9_000, 900)], 0);
    let mut rng = Seed::new(1).stream("samples");
    let mut seen: BTreeMap<(Slot, Vec<u8>), u32> = BTreeMap::new();
    for _ in 0..200_000 {
        let (slot, entry) = table.sample(&mut rng).unwrap();
        *seen.entry((slot, entry.key.to_vec())).or_default() += 1;
    }
    assert_eq!(seen.len(), 1_000);
    // Each entry should be drawn about 200 times, with a standard deviation of 14.
    assert!(seen.values().all(|times| (120..280).contains(times)), "{seen:?}");
}

#[test]
fn a_batch_samples_each_table_uniformly() {
    let tables = [table(&[(1, 1), (2, 99), (9_000, 300)], 4), table(&[(1, 10)], 0)];
    let mut rng = Seed::new(1).stream("samples");
    let chosen = tables.iter().enumerate().cycle().take(40_000).collect();
    let mut seen: BTreeMap<(Slot, &[u8]), u32> = BTreeMap::new();
    for (label, table, sample) in Table::sample_each(chosen, Policy::VolatileTtl, &mut rng) {
        let (slot, entry) = table.sampled_entry(sample).unwrap();
        assert!(label == 0 && entry.expiry.is_some());
        assert_eq!(
            table.score_sample(sample, Policy::VolatileTtl, START),
            Policy::VolatileTtl.score(&entry, START)
        );
        *seen.entry((slot, entry.key)).or_default() += 1;
    }
    assert_eq!(seen.len(), tables[0].expiring());
    assert!(seen.values().all(|times| (130..270).contains(times)), "{seen:?}");
}

#[test]
fn a_sample_of_a_removed_entry_is_empty() {
    let mut table = table(&[(1, 1_000)], 0);
    let drawn =
        Table::sample_each(vec![((), &table); 100], Policy::AllKeysLru, &mut Seed::new(1).stream("samples"));
    let samples: Vec<_> = drawn.into_iter().map(|(.., sample)| sample).collect();
    assert_eq!(samples.len(), 100);
    (0..1_000u32).for_each(|number| assert!(table.remove(slot(1), &number.to_le_bytes(), START)));
    Table::prefetch_samples(samples.iter().map(|sample| (&table, *sample)));
    assert!(samples.iter().all(|sample| table.sampled_entry(*sample).is_none()));
}

#[test]
fn sampling_terminates_on_empty_and_sparse_tables() {
    let mut rng = Seed::new(1).stream("samples");
    assert!(table(&[], 0).sample(&mut rng).is_none());
    assert!(table(&[(1, 100)], 0).sample_expiring(&mut rng).is_none());
    let mut sparse = table(&[(1, 5_000), (2, 1)], 0);
    (0..4_999u32).for_each(|number| assert!(sparse.remove(slot(1), &number.to_le_bytes(), START)));
    let seen: BTreeSet<Slot> =
        (0..1_000).filter_map(|_| sparse.sample(&mut rng).map(|(slot, _)| slot)).collect();
    assert_eq!(seen.len(), 2);
    let mut one = table(&[(1, 5_000)], 0);
    one.expire_at(slot(1), &77u32.to_le_bytes(), Some(later(5)), START);
    let found = (0..100).filter(|_| one.sample_expiring(&mut rng).is_some()).count();
    assert_eq!(found, 100, "every sample should find the only expiring entry");
    sparse.clear();
    assert!(sparse.sample(&mut rng).is_none());
}

#[test]
fn repeated_eviction_removes_every_eligible_entry() {
    #[track_caller]
    fn check(policy: Policy, left: usize) {
        let mut table = table(&[(1, 1_000), (7, 50)], 4);
        let mut rng = Seed::new(1).stream("samples");
        let mut bytes = table.bytes();
        while let Some((slot, key)) = table.evict_candidate(policy, &mut rng, START, 5) {
            assert!(table.remove(slot, &key, START), "the eviction candidate is not in the table");
            assert!(table.bytes() <= bytes);
            bytes = table.bytes();
        }
        assert_eq!(table.len(), left, "{policy:?}");
    }
    check(Policy::NoEviction, 1_050);
    check(Policy::AllKeysLru, 0);
    check(Policy::AllKeysLfu, 0);
    check(Policy::AllKeysRandom, 0);
    check(Policy::VolatileLru, 787);
    check(Policy::VolatileLfu, 787);
    check(Policy::VolatileRandom, 787);
    check(Policy::VolatileTtl, 787);
}

#[test]
fn volatile_ttl_evicts_in_expiry_order() {
    let mut table = table(&[(1, 2_000)], 1);
    let mut rng = Seed::new(1).stream("samples");
    for number in 0..2_000u32 {
        let (_, key) = table.evict_candidate(Policy::VolatileTtl, &mut rng, START, 5).unwrap();
        assert_eq!(key, number.to_le_bytes());
        table.remove(slot(1), &key, START);
    }
}

#[test]
fn volatile_ttl_spares_entries_whose_expiry_was_postponed() {
    let mut table = table(&[(1, 1_000)], 1);
    for number in 0..1_000u32 {
        table.set(slot(9_000), &number.to_le_bytes(), Value::Bytes(b"v"), Expiry::At(later(5_000)), START);
        table.expire_at(slot(1), &number.to_le_bytes(), Some(later(90_000)), START);
    }
    let mut rng = Seed::new(1).stream("samples");
    let victims = (0..100).filter_map(|_| table.evict_candidate(Policy::VolatileTtl, &mut rng, START, 5));
    assert!(victims.filter(|(of, _)| *of == slot(1)).count() < 15);
}

/// Stores 4,000 entries, reads half of them and then evicts 1,000. Returns how many of the evicted entries had been read.
fn mistakes_per_mille(track: Tracking, policy: Policy) -> usize {
    let mut table = Table::new(&mut Seed::new(1).stream("keys"));
    table.set_tracking(track);
    for number in 0..4_000u32 {
        table.set(slot(number % 50), &number.to_le_bytes(), Value::Bytes(b"v"), Expiry::Never, START);
    }
    for _ in 0..20 {
        (0..4_000u32).step_by(2).for_each(|number| {
            assert!(table.get(slot(number % 50), &number.to_le_bytes(), later(100)).is_some());
        });
    }
    let mut rng = Seed::new(1).stream("samples");
    let mut mistakes = 0;
    for _ in 0..1_000 {
        let (slot, key) = table.evict_candidate(policy, &mut rng, later(101), 5).unwrap();
        mistakes += usize::from(key[0].is_multiple_of(2));
        assert!(table.remove(slot, &key, later(101)));
    }
    mistakes
}

#[test]
fn lru_and_lfu_keep_used_entries() {
    // Random eviction picks a used entry half of the time. LRU and LFU pick one only if all five samples are used
    // entries, which initially happens in 1 of 32 cases.
    assert!(mistakes_per_mille(Tracking::Recency, Policy::AllKeysLru) < 90);
    assert!(mistakes_per_mille(Tracking::Frequency, Policy::AllKeysLfu) < 90);
    assert!(mistakes_per_mille(Tracking::Recency, Policy::AllKeysRandom) > 400);
}
