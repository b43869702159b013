//! Tests the distributed hash table in seeded simulations. All tests are in one binary, because each test binary would
//! compile the simulated service again.

mod against_model;
mod claims;
mod clocks;
mod cluster;
mod concurrent;
#[path = "../../../../fuzz/src/corpus_files.rs"]
mod corpus_files;
mod crashes;
mod dump;
mod durability;
mod eviction;
mod functions;
mod history;
mod large_values;
mod limits;
mod long_replies;
mod many_cores;
mod memory_limit;
mod model;
mod multi_core;
mod nodes;
mod pipelines;
mod pubsub;
mod rdb_files;
mod rdb_oracle;
mod rearrangement;
mod replay;
mod replication;
mod resp;
mod script_faults;
mod scripts;
mod serializability;
mod shard_map;
mod slow_readers;
mod slowlog;
mod subscribers;
mod tracking;
mod transcripts;
mod waitaof;
mod waiters;
mod workload;

use dht::{Config, Dht, Durability, Limits, Network, Settings, Spread};
use machine::{CoreId, NodeId, Seed};
use sim::{Client, Faults, Setup, Simulation};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

const NODE: NodeId = NodeId(0);

/// Returns the configuration of a node that serves RESP.
fn config(limits: Limits) -> Config {
    Config {
        network: Network { resp: Some(([127, 0, 0, 1], 6379).into()), ..Network::default() },
        settings: Settings { limits, ..Settings::default() },
        ..Config::default()
    }
}

/// Like [`config`], with framed text on the second listener.
fn config_with_frames(limits: Limits) -> Config {
    let mut config = config(limits);
    config.network.frame = Some(([127, 0, 0, 1], 5050).into());
    config
}

/// A node with a data directory. For half of the seeds, snapshots start automatically and often.
fn durable_config(seed: u64, durability: Durability) -> Config {
    let snapshot_after = Seed::new(seed).stream("snapshots").below(2) * 3000;
    Config { durability, has_data: true, ..config(Limits { snapshot_after, ..Limits::default() }) }
}

/// Returns the configuration of a node that checks its invariants, and that changes its arrangement at random moments while it has work.
/// The seed chooses between changes during most requests and rare changes.
fn restless(seed: u64, mut config: Config) -> Config {
    let micros = [1000, 200, 5000, 50_000][Seed::new(seed).stream("spread").below(4) as usize];
    config.spread = Spread::Random(Duration::from_micros(micros));
    config.testing.checks_invariants = true;
    config.testing.small_bytes_max = [Some(60), Some(0), None][(seed % 3) as usize];
    config
}

/// A [`restless`] node.
fn node_setup(config: Config) -> Setup<Config> {
    let mut config = restless(0, config);
    config.spread = Spread::Random(Duration::from_millis(2));
    Setup::new(config)
}

/// Keeps a node spread, for tests of the work between cores.
fn always_spread(mut setup: Setup<Config>) -> Setup<Config> {
    setup.config.spread = Spread::Always;
    setup
}

/// A node with 1 to 8 cores. For most seeds the network is faster than the cores, so that requests race inside the node.
fn racing_setup(seed: u64, config: Config) -> Setup<Config> {
    let racing = Faults {
        delay: (Duration::from_micros(1), Duration::from_micros(20)),
        stall: 0,
        slow_turn: 100,
        slow_turn_max: Duration::from_micros(200),
        slow_lane: 200,
        slow_lane_max: Duration::from_micros(300),
        slow_disk_max: Duration::from_millis(10),
        ..Faults::rough()
    };
    let faults = if seed % 7 == 6 { Faults::rough() } else { racing };
    Setup::new(restless(seed, config)).all_logs().cores(1 + (seed % 8) as u16).faults(faults)
}

/// Cuts the power or kills the process, and waits until the clients have received all that was sent to them.
fn crash(simulation: &mut Simulation<Dht>) {
    match simulation.workload().below(3) {
        0 => simulation.kill(NODE),
        _ => simulation.power_cut(NODE),
    }
    simulation.run_for(Duration::from_secs(1));
}

/// The number of values that have moved between cores during the last recovery of a node.
fn recovered_crossings(simulation: &Simulation<Dht>, node: NodeId, cores: u16) -> u64 {
    (0..cores).map(|core| simulation.shard(node, CoreId(core)).crossings().0).sum()
}

/// The node's wall-clock time.
fn wall_ms(simulation: &Simulation<Dht>) -> i64 {
    (simulation.now_on(NODE).wall.micros() / 1000) as i64
}

/// Whether `test` panics for one of the first `seeds` seeds.
fn fails<T>(seeds: u64, test: impl Fn(u64) -> T) -> bool {
    (0..seeds).any(|seed| catch_unwind(AssertUnwindSafe(|| test(seed))).is_err())
}

/// Sends requests one after another and checks the replies. `dialog` has pairs of a request and its reply, without their final CRLF.
#[track_caller]
fn check(simulation: &mut Simulation<Dht>, client: Client, dialog: &[(&str, &str)]) {
    for (request, reply) in dialog {
        let expected = format!("{reply}\r\n");
        simulation.send(client, format!("{request}\r\n"));
        let is_whole = |simulation: &Simulation<Dht>| simulation.received(client) == expected.as_bytes();
        simulation.run_within(simulation.patience(), is_whole);
        assert_eq!(String::from_utf8_lossy(&simulation.take_received(client)), expected, "{request}");
    }
}

/// Sends a request, and returns the received text once it ends with `end`.
#[track_caller]
fn ask(simulation: &mut Simulation<Dht>, client: Client, request: &str, end: &str) -> String {
    simulation.send(client, format!("{request}\r\n"));
    simulation.run_until(|simulation| simulation.received(client).ends_with(end.as_bytes()));
    String::from_utf8_lossy(&simulation.take_received(client)).into_owned()
}

/// Sends bytes and returns what is received within a second.
fn ask_for_a_second(simulation: &mut Simulation<Dht>, client: Client, bytes: impl AsRef<[u8]>) -> String {
    simulation.send(client, bytes);
    simulation.run_for(Duration::from_secs(1));
    String::from_utf8_lossy(&simulation.take_received(client)).into_owned()
}
