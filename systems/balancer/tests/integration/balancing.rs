//! Tests every balancing algorithm: each replica's share of the keys, how many keys move when a replica leaves, and the
//! load bounds. The hash ring of `Algorithm::Slots512` is also compared with the tables in `golden/slots512.json`.

use balancer::{
    Algorithm, ChoiceReason, FULL_WEIGHT, HashPair, HashRing, Key, KeyOwners, Load, ReplicaIndex, choose,
    mean_bound,
};
use machine::Seed;
use std::collections::BTreeMap;

const GOLDEN: &str = include_str!("../golden/slots512.json");
const KEYS: usize = 100_000;

fn owners(algorithm: Algorithm, members: u16) -> KeyOwners {
    let mut owners = KeyOwners::new(algorithm);
    (0..members).for_each(|index| owners.join(&format!("Server-{}", index + 1), ReplicaIndex(index)));
    owners
}

fn golden() -> serde_json::Value {
    serde_json::from_str(GOLDEN).expect("the text is valid JSON")
}

#[test]
fn the_hash_ring_has_the_golden_slots() {
    let mut compared = 0;
    for number in 0..3u8 {
        for members in 2..=4u16 {
            let mut ring = HashRing::new(HashPair::numbered(number).expect("invalid hash pair number"));
            (0..members).for_each(|index| assert!(ring.join(ReplicaIndex(index))));
            let found: BTreeMap<String, String> = (0..)
                .zip(ring.slots())
                .filter_map(|(slot, owner)| {
                    owner.map(|index| (format!("{slot}"), format!("Server-{}", index.0 + 1)))
                })
                .collect();
            let table = &golden()[format!("pair{number}_N{members}")]["slots"];
            let expected: BTreeMap<String, String> =
                serde_json::from_value(table.clone()).expect("invalid golden slot table");
            assert_eq!(found, expected, "pair {number}, {members} replicas");
            compared += expected.len();
        }
    }
    assert_eq!(compared, 3 * 9 * (2 + 3 + 4));
}

#[test]
fn the_hash_ring_has_the_golden_shares() {
    for number in 0..3u8 {
        for members in 2..=4u16 {
            let pair = HashPair::numbered(number).expect("invalid hash pair number");
            let shares = owners(Algorithm::Slots512(pair), members).shares();
            for (index, share) in shares.iter().enumerate() {
                let name = format!("Server-{}", index + 1);
                let expected = golden()[format!("pair{number}_N{members}")]["share"][&name].as_f64();
                let expected = expected.expect("the golden share is not a number");
                let wrong = (share - expected).abs();
                assert!(wrong < 0.000_006, "pair {number}, {members}: {name} {share} is not {expected}");
            }
        }
    }
}

#[test]
fn hash_ring_reuses_the_number_and_slots_of_a_removed_replica() {
    let mut ring = HashRing::new(HashPair::Plain);
    (0..3).for_each(|index| assert!(ring.join(ReplicaIndex(index))));
    let before = *ring.slots();
    ring.leave(ReplicaIndex(1));
    assert!(ring.slots().iter().all(|holder| *holder != Some(ReplicaIndex(1))));
    assert!(ring.join(ReplicaIndex(9)));
    let renamed =
        before.map(|holder| if holder == Some(ReplicaIndex(1)) { Some(ReplicaIndex(9)) } else { holder });
    assert_eq!(*ring.slots(), renamed);
}

#[test]
fn hash_ring_holds_at_most_56_replicas() {
    let mut ring = HashRing::new(HashPair::Sha256);
    assert!((0..56).all(|index| ring.join(ReplicaIndex(index))));
    assert!(!ring.join(ReplicaIndex(56)));
    assert_eq!(ring.slots().iter().flatten().count(), 56 * 9);
}

fn shares_seen(owners: &mut KeyOwners) -> Vec<f64> {
    let mut rng = Seed::new(7).stream("keys");
    let mut seen = vec![0usize; owners.len()];
    for _ in 0..KEYS {
        seen[owners.owner(Key::random(&mut rng)).expect("the key has no owner").as_usize()] += 1;
    }
    seen.into_iter().map(|count| count as f64 / KEYS as f64).collect()
}

#[test]
fn observed_shares_match_the_computed_shares() {
    let algorithms = [
        Algorithm::Rendezvous,
        Algorithm::Maglev,
        Algorithm::Auto,
        Algorithm::Slots512(HashPair::Plain),
        Algorithm::Slots512(HashPair::Sha256),
    ];
    for algorithm in algorithms {
        for members in 1..=7 {
            let mut owners = owners(algorithm, members);
            for (seen, ideal) in shares_seen(&mut owners).iter().zip(owners.shares()) {
                // Allow five standard deviations for a sample of `KEYS` keys.
                let allowed = 5.0 * (ideal * (1.0 - ideal) / KEYS as f64).sqrt() + 1e-9;
                assert!((seen - ideal).abs() <= allowed, "{algorithm:?} of {members}: {seen} is not {ideal}");
            }
        }
    }
}

#[test]
fn membership_change_moves_few_keys_of_other_replicas() {
    for (algorithm, slack) in [(Algorithm::Rendezvous, 0.0), (Algorithm::Maglev, 0.03)] {
        let mut before = owners(algorithm, 8);
        let mut after = before.clone();
        after.leave(ReplicaIndex(3));
        let mut rng = Seed::new(1).stream("keys");
        let (mut moved, mut owned) = (0, 0);
        for _ in 0..KEYS {
            let key = Key::random(&mut rng);
            let (old, new) = (before.owner(key), after.owner(key));
            assert_ne!(new, Some(ReplicaIndex(3)));
            owned += usize::from(old == Some(ReplicaIndex(3)));
            moved += usize::from(old != new && old != Some(ReplicaIndex(3)));
        }
        assert!(moved as f64 <= slack * KEYS as f64, "{algorithm:?} moved {moved} keys of other replicas");
        after.join("Server-4", ReplicaIndex(3));
        let mut rng = Seed::new(2).stream("keys");
        assert!((0..KEYS).all(|_| {
            let key = Key::random(&mut rng);
            before.owner(key) == after.owner(key)
        }));
        assert!(owned > KEYS / 10);
    }
}

#[test]
fn the_default_changes_from_rendezvous_to_maglev_and_stays_fair() {
    for members in [64, 65, 200] {
        let mut owners = owners(Algorithm::Auto, members);
        let even = KEYS as f64 / f64::from(members);
        for seen in shares_seen(&mut owners) {
            let count = seen * KEYS as f64;
            assert!(
                (count - even).abs() < 6.0 * even.sqrt(),
                "{members} members: got {count} keys, expected about {even}"
            );
        }
    }
}

/// Chooses a replica for each of `requests` requests, none of which finishes. Returns each replica's load and the number of requests that
/// did not go to the owner of their key.
fn placed(algorithm: Algorithm, members: u16, requests: u32, factor: u32) -> (Vec<Load>, usize) {
    let mut owners = owners(algorithm, members);
    let mut loads = vec![Load { max: u32::MAX, ..Load::NONE }; usize::from(members)];
    let mut rng = Seed::new(3).stream("draws");
    let mut jumped = 0;
    for total in 0..requests {
        let key = Key::random(&mut rng);
        let found =
            choose(&mut owners, key, &loads, total, factor, &[], &mut rng).expect("no replica was chosen");
        jumped += usize::from(found.reason != ChoiceReason::Owner);
        loads[found.replica.as_usize()].in_flight += 1;
    }
    (loads, jumped)
}

#[test]
fn no_load_exceeds_its_bound() {
    for algorithm in [Algorithm::Rendezvous, Algorithm::Maglev, Algorithm::Slots512(HashPair::Plain)] {
        let (loads, jumped) = placed(algorithm, 5, 5000, 1250);
        assert!(loads.iter().all(|load| load.in_flight <= 1250), "{algorithm:?}: {loads:?}");
        assert!(jumped > 0, "{algorithm:?}");
    }
    let (loads, _) = placed(Algorithm::TwoChoices, 5, 5000, 1250);
    assert!(loads.iter().all(|load| (995..=1005).contains(&load.in_flight)), "{loads:?}");
    let (loads, jumped) = placed(Algorithm::Slots512(HashPair::Plain), 3, 3000, 0);
    assert!(jumped == 0 && loads[0].in_flight > 2400, "{loads:?}");
}

#[test]
fn bounds_are_rounded_up_and_lower_during_a_slow_start() {
    let check = |total, members, factor, expected| assert_eq!(mean_bound(total, members, factor), expected);
    check(0, 3, 1250, 1);
    check(9, 4, 1250, 4);
    check(15, 4, 1000, 4);
    check(16, 4, 1000, 5);
    check(5, 4, 0, u32::MAX);
    let starting = Load { weight: FULL_WEIGHT / 10, ..Load::NONE };
    assert_eq!((starting.bound(1), starting.bound(50)), (1, 5));
}

#[test]
fn choice_skips_tried_replicas_and_counts_queued_requests() {
    let mut owners = owners(Algorithm::Rendezvous, 3);
    let mut loads = vec![Load { max: 2, ..Load::NONE }; 3];
    let mut rng = Seed::new(3).stream("draws");
    for _ in 0..200 {
        let key = Key::random(&mut rng);
        let found = choose(&mut owners, key, &loads, 0, 1250, &[ReplicaIndex(0), ReplicaIndex(2)], &mut rng);
        assert_eq!(found.map(|found| found.replica), Some(ReplicaIndex(1)));
    }
    loads[0].waiting = 9;
    loads[2].in_flight = 9;
    for _ in 0..200 {
        let found = choose(&mut owners, Key::random(&mut rng), &loads, 18, 1250, &[], &mut rng);
        assert_eq!(found.map(|found| found.replica), Some(ReplicaIndex(1)));
    }
    let all = [ReplicaIndex(0), ReplicaIndex(1), ReplicaIndex(2)];
    assert_eq!(choose(&mut owners, Key::of_id(123_456), &loads, 18, 1250, &all, &mut rng), None);
    let mut no_members = KeyOwners::new(Algorithm::TwoChoices);
    assert_eq!(choose(&mut no_members, Key::of_id(123_456), &[], 0, 1250, &[], &mut rng), None);
}
