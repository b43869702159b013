//! Tests the background work of a core that holds many stores.

use super::eviction::Candidates;
use super::journal::Journal;
use super::store::{Store, StoreId};
use super::stores::Stores;
use super::{Keyspace, compaction};
use crate::config::eviction_policy::EvictionPolicy::AllKeysLru;
use core::ops::Range;
use machine::{Seed, WallTime};
use state::{Expiry, Slot, Value};
use std::sync::Arc;

const START: WallTime = WallTime::from_millis(1_000_000);
const LATER: WallTime = WallTime::from_millis(1_100_000);

fn gathered(count: u16) -> Stores {
    let owners: Arc<[StoreId]> = Slot::all().map(|slot| StoreId(slot.index() as u16 % count)).collect();
    let mut stores = Stores::default();
    for id in (0..count).map(StoreId) {
        let slots = Slot::all().filter(|slot| owners[slot.index()] == id).collect();
        stores.append(Stores::new(Store::new(id, slots, Seed::new(1)), owners.clone()));
    }
    stores
}

fn write(
    stores: &mut Stores,
    prefix: &str,
    numbers: Range<usize>,
    value: &[u8],
    expiry: Expiry,
    now: WallTime,
) {
    for key in numbers.map(|number| format!("{prefix}{number}").into_bytes()) {
        let slot = Slot::of(&key);
        stores.of_slot_mut(slot).databases.table_mut(0).set(slot, &key, Value::Bytes(value), expiry, now);
    }
}

fn count_keys(stores: &Stores) -> usize {
    stores.iter().map(|store| store.databases.len()).sum()
}

#[test]
fn waste_is_summed_over_the_stores_and_moves_with_them() {
    let mut stores = gathered(16);
    write(&mut stores, "", 0..4_000, &[0; 4_000], Expiry::Never, START);
    assert!(!compaction::is_due(&mut stores));

    let mut moved = stores.split_off(StoreId(8));
    assert!(!compaction::is_due(&mut stores) && !compaction::is_due(&mut moved), "a move wastes nothing");
    stores.append(moved);
    assert!(!compaction::is_due(&mut stores));

    // Each store frees only half a megabyte.
    write(&mut stores, "", 0..2_000, b"", Expiry::Never, START);
    assert!(compaction::is_due(&mut stores));
    for mut half in [stores.split_off(StoreId(8)), stores] {
        let steps = (0..100).take_while(|_| compaction::step(&mut half)).count();
        assert!((8..100).contains(&steps), "{steps} steps");
    }
}

#[test]
fn keys_of_one_slot_expire_as_fast_among_many_stores_as_in_one() {
    let left_after_step = |count| {
        let mut stores = gathered(count);
        write(&mut stores, "{tag}", 0..2_000, b"", Expiry::At(LATER), START);
        Keyspace::new(&mut stores, &mut Journal::default(), LATER).expire_some();
        count_keys(&stores)
    };
    assert!((1..1_000).contains(&left_after_step(1)));
    assert_eq!(left_after_step(16), left_after_step(1));
}

#[test]
fn batched_eviction_spares_hot_keys_and_survives_the_loss_of_stores() {
    let mut stores = gathered(4);
    write(&mut stores, "cold", 0..8_000, &[0; 300], Expiry::Never, START);
    write(&mut stores, "{hot}", 0..4_000, b"", Expiry::At(WallTime::from_millis(9_000_000)), LATER);
    let mut candidates = Candidates::default();
    let mut random = Seed::new(1).stream("evictions");
    let mut evict = |stores: &mut Stores| {
        Keyspace::new(stores, &mut Journal::default(), LATER).evict(
            AllKeysLru,
            &mut candidates,
            &mut random,
            |_| false,
        )
    };
    assert!((0..3_001).all(|_| evict(&mut stores)));
    let hot: usize = stores.iter().map(|store| store.databases.table(0).expiring()).sum();
    assert_eq!((count_keys(&stores), hot), (8_999, 4_000));

    stores.split_off(StoreId(1));
    while evict(&mut stores) {}
    assert_eq!(count_keys(&stores), 0);
}
