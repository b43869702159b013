//! Many seeded simulations with too little memory. Under every policy, the limit must hold and each write must be executed or refused. A
//! read must return the last written value, or null if that value may have been evicted.

use crate::{Dht, NODE, ask, check, config, node_setup};
use dht::{EvictionPolicy, Limits};
use machine::{Rng, Seed};
use sim::{Client, Faults, Simulation, for_seeds};
use std::collections::BTreeMap;
use std::time::Duration;

const SEEDS: u64 = 60;
const ROUNDS: usize = 12;
/// The test allows each core to exceed the memory limit by this many bytes. A table needs memory besides its entries, for example while a
/// part of the table is being split or enlarged.
const OVERHEAD: i64 = 64 << 10;

/// Returns the encoded writes and reads of one round, and the two allowed replies to each request.
fn round(
    rng: &mut Rng,
    policy: EvictionPolicy,
    model: &mut BTreeMap<String, String>,
) -> (Vec<u8>, Vec<[Vec<u8>; 2]>) {
    let (mut requests, mut allowed) = (Vec::new(), Vec::new());
    for number in 0..200 {
        let key = rng.below(4_000);
        let key = format!("{{{}}}key{key}", key % 32);
        if rng.below(4) == 0 {
            wire::resp::write_request(&mut requests, &[b"GET", key.as_bytes()]);
            let nothing = b"$-1\r\n".to_vec();
            let value = model.get(&key).map(|value| format!("${}\r\n{value}\r\n", value.len()).into_bytes());
            allowed.push([value.unwrap_or_else(|| nothing.clone()), nothing]);
            continue;
        }
        let length = if rng.below(50) == 0 { rng.below(40_000) } else { rng.below(600) };
        let value = format!("{number}:{}", "v".repeat(length as usize));
        let expiry: &[&[u8]] = if policy.is_volatile() { &[b"EX", b"100000"] } else { &[] };
        let words = [&[b"SET", key.as_bytes(), value.as_bytes()], expiry].concat();
        wire::resp::write_request(&mut requests, &words);
        let refused = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";
        allowed.push([b"+OK\r\n".to_vec(), refused.to_vec()]);
        model.insert(key, value);
    }
    (requests, allowed)
}

/// Matches the received bytes against the allowed replies, and stops at the first reply that does not match. Returns the index of the
/// matching reply for each request, and the bytes that were not matched.
fn outcomes<'r>(mut received: &'r [u8], allowed: &[[Vec<u8>; 2]]) -> (Vec<usize>, &'r [u8]) {
    let next = |allowed: &[Vec<u8>; 2]| {
        let which = allowed.iter().position(|reply| received.starts_with(reply))?;
        received = &received[allowed[which].len()..];
        Some(which)
    };
    let outcomes = allowed.iter().map_while(next).collect();
    (outcomes, received)
}

/// Returns how many keys were evicted.
fn run(seed: u64) -> i64 {
    let mut rng = Seed::new(seed).stream("setup");
    let cores = 1 + rng.below(4) as u16;
    let policy = EvictionPolicy::ALL[1 + rng.below(EvictionPolicy::ALL.len() as u64 - 1) as usize];
    let memory_max = u64::from(cores) * rng.between(150 << 10, 400 << 10);
    let config = config(Limits { memory_max, policy, ..Limits::default() });
    let setup = node_setup(config).cores(cores).faults(Faults::rough());
    let mut simulation: Simulation<Dht> = Simulation::new(seed, setup);
    let client = simulation.client();
    let mut model = BTreeMap::new();
    for _ in 0..ROUNDS {
        let (requests, allowed) = round(simulation.workload(), policy, &mut model);
        simulation.send(client, requests);
        simulation.run_within(simulation.patience(), |simulation| {
            outcomes(simulation.received(client), &allowed).0.len() == allowed.len()
        });
        let received = simulation.take_received(client);
        let (outcomes, rest) = outcomes(&received, &allowed);
        let shown = rest[..rest.len().min(80)].escape_ascii();
        assert_eq!(outcomes.len(), allowed.len(), "{policy:?}: a reply is {shown}");
        let is_refused = |(which, allowed): (&usize, &[Vec<u8>; 2])| *which == 1 && allowed[0] == b"+OK\r\n";
        let refused = outcomes.iter().zip(&allowed).position(is_refused);
        assert_eq!(refused, None, "{policy:?}: a write was refused although keys may be evicted");
        // A store that is on its way to another core may be counted on both cores.
        while simulation.metrics(NODE).number("ringwise_dht_slots") != 16_384 {
            simulation.step();
        }
        let bytes = simulation.metrics(NODE).number("ringwise_dht_bytes");
        let limit = memory_max as i64 + i64::from(cores) * OVERHEAD;
        assert!(bytes <= limit, "{policy:?}: {bytes} bytes of {limit}");
    }
    simulation.metrics(NODE).number("ringwise_dht_evicted_total")
}

#[test]
fn the_memory_limit_always_holds() {
    let mut evicted = 0;
    for_seeds(SEEDS, |seed| evicted += run(seed));
    assert!(evicted > 10_000, "only {evicted} keys were evicted: memory was not short");
}

const LIMIT: i64 = 1 << 20;

/// Starts a node with one to four cores, and returns it with a client.
fn start(seed: u64, memory_max: i64, policy: EvictionPolicy) -> (Simulation<Dht>, Client) {
    let config = config(Limits { memory_max: memory_max as u64, policy, ..Limits::default() });
    let mut simulation = Simulation::new(seed, node_setup(config).cores(1 + (seed % 4) as u16));
    let client = simulation.client();
    (simulation, client)
}

/// Sends a pipeline of writes, none of which may be refused.
#[track_caller]
fn write_all(simulation: &mut Simulation<Dht>, client: Client, writes: impl Iterator<Item = String>) {
    let pipeline: String = writes.map(|write| write + "\r\n").collect();
    let replies = ask(simulation, client, &(pipeline + "PING"), "+PONG\r\n");
    assert_eq!(replies.lines().find(|reply| reply.starts_with('-')), None);
}

/// Lets the node finish evicting, and checks that its data then nearly fill the limit.
#[track_caller]
fn check_settles_at(simulation: &mut Simulation<Dht>, limit: i64) {
    simulation.run_for(Duration::from_secs(1));
    let bytes = simulation.metrics(NODE).number("ringwise_dht_bytes");
    assert!((limit * 9 / 10..=limit + limit / 100).contains(&bytes), "{bytes} bytes with a limit of {limit}");
}

#[test]
fn one_list_may_use_the_memory_of_the_whole_node() {
    for_seeds(4, |seed| {
        let (mut simulation, client) = start(seed, LIMIT, EvictionPolicy::NoEviction);
        let element = "e".repeat(4_000);
        let push = format!("RPUSH queue {element}");
        let is_stored = |_: &i64| ask(&mut simulation, client, &push, "\r\n").starts_with(':');
        let stored = (0..LIMIT / 2_000).take_while(is_stored).count() as i64 * 4_000;
        assert!((LIMIT * 9 / 10..LIMIT).contains(&stored), "{stored} bytes were stored");
        check_settles_at(&mut simulation, LIMIT);

        // The list uses the memory of the whole node, so writes on the other cores are also refused until the list shrinks.
        let writes = || (0..8).map(|key| format!("SET {key} {}", element.repeat(4)));
        for write in writes() {
            assert!(ask(&mut simulation, client, &write, "\r\n").starts_with("-OOM "));
        }
        check(&mut simulation, client, &[("LTRIM queue 0 9", "+OK")]);
        write_all(&mut simulation, client, writes());
    });
}

#[test]
fn a_growing_list_evicts_the_keys_of_all_cores() {
    for_seeds(4, |seed| {
        let (mut simulation, client) = start(seed, LIMIT, EvictionPolicy::VolatileLru);
        let value = "v".repeat(4_000);
        write_all(&mut simulation, client, (0..250).map(|key| format!("SET {key} {value} EX 9999")));
        write_all(&mut simulation, client, (0..220).map(|_| format!("RPUSH queue {value}")));
        check_settles_at(&mut simulation, LIMIT);
        check(&mut simulation, client, &[("LLEN queue", ":220")]);
    });
}

#[test]
fn hashes_and_lists_are_accounted_for_and_evicted() {
    const KEYS: i64 = 200;
    const ELEMENTS: i64 = 30;
    const ELEMENT_BYTES: i64 = 500;
    for_seeds(8, |seed| {
        let (mut simulation, client) = start(seed, LIMIT, EvictionPolicy::AllKeysRandom);
        let value = "v".repeat(ELEMENT_BYTES as usize);
        let (add, count) = if seed < 4 { ("HSET", "HLEN") } else { ("RPUSH", "LLEN") };
        let field = |element| if add == "HSET" { format!("{element} ") } else { String::new() };
        for key in 0..KEYS {
            let writes = (0..ELEMENTS).map(|element| format!("{add} {key} {}{value}", field(element)));
            write_all(&mut simulation, client, writes);
        }
        check_settles_at(&mut simulation, LIMIT);
        let length = |key| {
            let reply = ask(&mut simulation, client, &format!("{count} {key}"), "\r\n");
            reply[1..].trim().parse::<i64>().expect("a length is an integer")
        };
        let payload = (0..KEYS).map(length).sum::<i64>() * ELEMENT_BYTES;
        assert!((LIMIT * 2 / 3..LIMIT).contains(&payload), "{add}: {payload} bytes remain");
    });
}

#[test]
fn lowering_the_limit_neither_refuses_nor_delays_writes() {
    const KEYS: usize = 20_000;
    for_seeds(4, |seed| {
        let (mut simulation, client) = start(seed, 0, EvictionPolicy::AllKeysLru);
        let write = |key| format!("SET {{{}}}{key} value", key % 64);
        write_all(&mut simulation, client, (0..KEYS).map(write));
        let limit = simulation.metrics(NODE).number("ringwise_dht_bytes") / 4;
        // The reply to DBSIZE shows how much was evicted before the writes were answered.
        let requests = format!("CONFIG SET maxmemory {limit}\r\nSET a 1\r\nMSET b 1 c 1\r\nDBSIZE\r\nPING");
        let replies = ask(&mut simulation, client, &requests, "+PONG\r\n");
        let left = replies.strip_prefix("+OK\r\n+OK\r\n+OK\r\n:").and_then(|rest| rest.lines().next());
        assert!(left.is_some_and(|left| left.parse::<usize>().unwrap() > KEYS / 2), "{replies}");
        write_all(&mut simulation, client, (KEYS..KEYS + 500).map(write));
        check_settles_at(&mut simulation, limit);
    });
}

/// Returns how many of the keys with this prefix and a number below `count` exist.
fn existing(simulation: &mut Simulation<Dht>, client: Client, prefix: &str, count: usize) -> usize {
    let keys: Vec<_> = (0..count).map(|key| format!("{prefix}{key}")).collect();
    let reply = ask(simulation, client, &format!("EXISTS {}", keys.join(" ")), "\r\n");
    reply[1..].trim().parse().expect("EXISTS returns an integer")
}

#[test]
fn hot_keys_survive_whatever_their_slot_and_database() {
    const HOT: usize = 500;
    for (seed, policy) in (0..).zip([
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-lrfu",
        "volatile-lru",
        "volatile-lfu",
        "volatile-ttl",
    ]) {
        let (mut simulation, hot) = start(seed + 1, LIMIT, EvictionPolicy::NoEviction);
        let cold = simulation.client();
        check(
            &mut simulation,
            cold,
            &[(&format!("CONFIG SET maxmemory-policy {policy}"), "+OK"), ("SELECT 3", "+OK")],
        );
        let value = "v".repeat(200);
        write_all(&mut simulation, hot, (0..HOT).map(|key| format!("SET {{hot}}{key} {value} EX 100")));
        for round in 0..20 {
            write_all(&mut simulation, hot, (0..HOT).map(|key| format!("GETEX {{hot}}{key} EX 9999")));
            write_all(
                &mut simulation,
                cold,
                (0..500).map(|key| format!("SET {{cold{}}}{round}:{key} {value} EX 999", key % 3)),
            );
            simulation.run_for(Duration::from_secs(1));
        }
        let left = existing(&mut simulation, hot, "{hot}", HOT);
        assert!(simulation.metrics(NODE).number("ringwise_dht_evicted_total") > 5_000);
        assert!(left >= HOT * 95 / 100, "{policy}: only {left} hot keys are left");
    }
}

#[test]
fn a_large_write_does_not_empty_a_core_with_small_keys() {
    for tag in ["b", "c", "d", "e"] {
        let config =
            config(Limits { memory_max: 8 << 20, policy: EvictionPolicy::AllKeysLru, ..Limits::default() });
        let simulation = &mut Simulation::new(1, crate::always_spread(node_setup(config).cores(2)));
        let client = simulation.client();
        write_all(simulation, client, (0..3_000).map(|key| format!("SET {{a}}cold{key} value")));
        simulation.run_for(Duration::from_secs(2));
        write_all(simulation, client, (0..760).map(|key| format!("SETRANGE {{{tag}}}{key} 10000 v")));
        simulation.run_for(Duration::from_secs(2));
        write_all(simulation, client, (0..1_000).map(|key| format!("SET {{a}}hot{key} value")));
        let value = "v".repeat(1 << 20);
        let write = format!("*3\r\n$3\r\nSET\r\n$3\r\n{{{tag}}}\r\n${}\r\n{value}", value.len());
        check(simulation, client, &[(&write, "+OK")]);
        check_settles_at(simulation, 8 << 20);
        let left = existing(simulation, client, "{a}hot", 1_000);
        assert!(left > 900, "{tag}: only {left} hot keys are left");
    }
}

#[test]
fn a_scan_evicts_hot_keys_under_lru_but_not_under_lrfu() {
    let left_after_scan = |policy: &str| {
        let (mut simulation, client) = start(1, LIMIT, EvictionPolicy::NoEviction);
        check(&mut simulation, client, &[(&format!("CONFIG SET maxmemory-policy {policy}"), "+OK")]);
        let value = "v".repeat(1_000);
        write_all(&mut simulation, client, (0..800).map(|key| format!("SET hot{} {value}", key % 200)));
        for round in 0..8 {
            simulation.run_for(Duration::from_secs(1));
            write_all(&mut simulation, client, (0..250).map(|key| format!("SET {round}:{key} {value}")));
        }
        existing(&mut simulation, client, "hot", 200)
    };
    assert!(left_after_scan("allkeys-lru") < 20);
    assert!(left_after_scan("allkeys-lrfu") > 180);
}

#[test]
fn small_keys_in_many_slots_and_databases_take_little_memory() {
    let (mut simulation, client) = start(1, 0, EvictionPolicy::NoEviction);
    write_all(
        &mut simulation,
        client,
        (0..8_000).map(|key| format!("SELECT {}\r\nSET key:{key} value", key % 8)),
    );
    simulation.run_for(Duration::from_secs(1));
    let bytes = simulation.metrics(NODE).number("ringwise_dht_bytes");
    assert!(bytes < 8_000 * 100, "{bytes} bytes");
}
