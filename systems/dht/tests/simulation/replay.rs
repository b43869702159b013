//! The log and the snapshots record everything that changes the data, including expiry and eviction.

use crate::dump::{differences, dump};
use crate::model::HOUR_MS;
use crate::resp::{Bytes, Connection, Reply, Request};
use crate::workload::Workload;
use crate::{Dht, NODE, crash, durable_config, racing_setup, recovered_crossings, wall_ms};
use dht::{Config, Durability, EvictionPolicy};
use machine::Seed;
use sim::{Counts, Simulation, for_seeds};
use std::collections::BTreeSet;
use std::time::Duration;

const CLIENTS: usize = 4;
const BURSTS: usize = 8;
const BURST_MAX: u64 = 40;

/// Commands that the usual workload lacks, such as those whose result depends on the current time or on rounding.
const MORE_COMMANDS: &[&str] = &[
    "EXPIRE $key 1800",
    "PEXPIRE $key $count",
    "SETEX $string 1800 $value",
    "SET $string $value PX $count",
    "SET $string $value IFNE $value",
    "MSETEX 2 $string $value $string $value EX 1800",
    "DELEX $string IFNE $value",
    "INCRBYFLOAT $string 0.1",
    "HINCRBYFLOAT $hash $field 0.1",
    "HEXPIRE $hash 1800 FIELDS 2 $field $field",
    "HPEXPIRE $hash $count FIELDS 2 $field $field",
    "HSETEX $hash KEEPTTL FIELDS 1 $field $value",
    "HGETEX $hash PERSIST FIELDS 1 $field",
    "HSETEX $hash EX 1800 FIELDS 1 $field $value",
    "RPOPLPUSH $list $list",
    "RPUSH $list $blob $blob $blob $blob $blob",
    "HSET $hash $field $blob $field $blob f4 $blob f5 $blob f6 $blob",
    "SETRANGE $string 70000 $blob",
    "RENAME $set $set",
    "RENAME $zset $zset",
    "RENAME $stream $stream",
    "SPOP $set",
    "SPOP $set $count",
    "SADD $set $blob $blob $blob $blob $blob",
    "ZADD $zset 1 $blob 2 $blob 3 $blob 4 $blob 5 $blob",
    "ZMPOP 2 $zset $zset MIN COUNT $count",
    "GEOADD $zset 13.4 52.5 $member",
    "XADD $stream MAXLEN ~ $count * name $blob other $blob third $blob fourth $blob",
    "XAUTOCLAIM $stream group $common 0 0 COUNT $count",
    "XGROUP DELCONSUMER $stream group $common",
    "PFADD $string $many-fields",
    "PFCOUNT $string",
    "PFMERGE $string $string",
    "BITFIELD $string INCRBY u8 $count 7",
    "BITOP XOR $string $string $string",
    "SORT $set ALPHA STORE $list",
    "SORT $list BY nosort GET *1 STORE $list",
];

fn durability(seed: u64) -> Durability {
    if seed.is_multiple_of(3) { Durability::Sync } else { Durability::Batch }
}

/// Sends long pipelines from several clients while snapshots are written and keys expire, and waits for the replies.
fn send_pipelines(simulation: &mut Simulation<Dht>, workload: &mut Workload) {
    let clients = simulation.clients(CLIENTS);
    // With this many keys, each core needs several steps for a snapshot.
    let padding: String = (0..100 * simulation.cores()).map(|index| format!(" padding{index} 1")).collect();
    for _ in 0..BURSTS {
        for client in &clients {
            for _ in 0..simulation.workload().below(BURST_MAX) {
                let request = match simulation.workload().below(100) {
                    0 => Request::command("BGSAVE"),
                    1 => Request::command(&format!("MSET{padding}")),
                    2..=15 => {
                        let template = simulation.workload().pick(MORE_COMMANDS).expect("there are commands");
                        Request::command(&workload.expand(template))
                    }
                    _ => workload.request(),
                };
                simulation.send(*client, request.encode());
            }
        }
        let pause_us = simulation.workload().below(4000);
        simulation.run_for(Duration::from_micros(pause_us));
        if simulation.workload().below(4) == 0 {
            simulation.move_wall(NODE, HOUR_MS * 1000);
            workload.now_ms += HOUR_MS;
        }
    }
    clients.iter().for_each(|client| simulation.finish(*client));
    simulation.run_until(|simulation| clients.iter().all(|client| simulation.is_closed(*client)));
}

/// Restarts the node without a memory limit, so that nothing is evicted before the recovered data are read.
fn restart_unlimited(simulation: &mut Simulation<Dht>, config: &Config) {
    let mut config = config.clone();
    config.settings.limits.memory_max = 0;
    simulation.reload(crate::restless(simulation.seed(), config));
    simulation.restart(NODE);
}

fn evicted(simulation: &Simulation<Dht>) -> i64 {
    simulation.metrics(NODE).number("ringwise_dht_evicted_total")
}

#[test]
fn replaying_the_log_restores_the_live_data() {
    let mut counts = Counts::new();
    let mut evictions = 0;
    let mut crossings = 0;
    for_seeds(8, |seed| {
        let mut config = durable_config(seed, durability(seed));
        let mut rng = Seed::new(seed).stream("requests");
        if rng.below(2) == 0 {
            config.settings.limits.memory_max = rng.between(100 << 10, 300 << 10);
            config.settings.limits.policy = *rng.pick(&EvictionPolicy::ALL).expect("there are policies");
        }
        let mut simulation = Simulation::new(seed, racing_setup(seed, config.clone()));
        let keys_per_type = rng.between(2, 20);
        let started_ms = wall_ms(&simulation);
        // FLUSHDB and FLUSHALL can erase the evidence of a bug, so some seeds use a workload without them.
        let mut workload = match seed % 3 {
            1 => Workload::private(rng, "key", keys_per_type, started_ms),
            _ => Workload::shared(rng, keys_per_type, started_ms),
        };
        for _ in 0..2 {
            send_pipelines(&mut simulation, &mut workload);
            // Wait until the log has reached the disk, and the deadlines that are only milliseconds away have passed.
            simulation.run_for(Duration::from_secs(2));
            let live = dump(&mut simulation);
            evictions += evicted(&simulation);
            crash(&mut simulation);
            // Set the clock back, so that a key or field reappears if its expiry was not logged.
            simulation.move_wall(NODE, (started_ms - workload.now_ms) * 1000);
            workload.now_ms = started_ms;
            let cores = simulation.workload().between(1, 8) as u16;
            simulation.set_cores(NODE, cores);
            restart_unlimited(&mut simulation, &config);
            crossings += recovered_crossings(&simulation, NODE, cores);
            let differences = differences(&live, &dump(&mut simulation));
            assert!(differences.is_empty(), "the recovered data differ:\n{}", differences.join("\n"));
            simulation.reload(crate::restless(seed, config.clone()));
        }
        counts.add(simulation.counts());
    });
    counts.assert_all(&["on_stored saved"]);
    assert!(crossings > 0, "no value moved between cores");
    assert!(evictions > 0, "no key was evicted");
}

/// Each transaction adds a key and lists all keys. Suppose that transaction `n` is the last one that survives the crash. Every recovered
/// key must then be in the list of transaction `n`. Every key in the list of transaction `n + 1` must be recovered, except for the key that
/// transaction `n + 1` added.
#[test]
fn a_crash_keeps_a_prefix_of_the_evictions() {
    let key = |number: usize| format!("key{number}");
    let keys = |reply: &Reply| reply.items().iter().map(Reply::bytes).collect::<BTreeSet<Bytes>>();
    let mut evictions = 0;
    for_seeds(12, |seed| {
        let mut config = durable_config(seed, durability(seed));
        config.settings.limits.memory_max = 300 << 10;
        config.settings.limits.policy = EvictionPolicy::VolatileRandom;
        let mut simulation = Simulation::new(seed, racing_setup(seed, config.clone()));
        let mut connection = Connection::open(&mut simulation);
        let mut lists = vec![BTreeSet::new()];
        for number in 1..simulation.workload().between(40, 120) as usize {
            let set = format!("SET {} {} EX 100000", key(number), "v".repeat(10_000));
            let request = Request::transaction(&[set, format!("SET last {number}"), "KEYS key*".into()]);
            lists.push(keys(&connection.ask(&mut simulation, &[request])[0].items()[2]));
        }
        evictions += evicted(&simulation);
        crash(&mut simulation);
        restart_unlimited(&mut simulation, &config);
        let reads = [Request::command("GET last"), Request::command("KEYS key*")];
        let replies = Connection::open(&mut simulation).ask(&mut simulation, &reads);
        let last = replies[0].number() as usize;
        let mut found = keys(&replies[1]);
        assert!(
            durability(seed) == Durability::Batch || last == lists.len() - 1,
            "{last} is not the last write"
        );
        assert!(found.is_subset(&lists[last]), "evicted keys are back: {:?}", found.difference(&lists[last]));
        found.insert(Bytes::new(key(last + 1)));
        if let Some(next) = lists.get(last + 1) {
            assert!(next.is_subset(&found), "keys are lost: {:?}", next.difference(&found));
        }
    });
    assert!(evictions > 0, "no key was evicted");
}
