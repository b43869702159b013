//! Concurrent pipelines give only results that one Redis could give, also after a crash, and they share their syncs.

mod checker;

use crate::resp::{Connection, Reply, Request};
use crate::{Dht, NODE, always_spread, ask, config, crash, durable_config, fails, racing_setup};
use checker::{Operation, check_order, read_all, survivors};
use dht::{Config, Durability, Limits};
use machine::Rng;
use sim::{Faults, Setup, Simulation, for_seeds};
use std::time::Duration;

const CLIENTS: usize = 4;
const OPERATIONS: usize = 500;
/// The longest pipelines are executed as transactions, and the others hop from core to core.
const PIPELINE_LENGTHS: [u64; 6] = [1, 2, 3, 5, 12, 100];

struct Client {
    connection: Connection,
    operations: Vec<Operation>,
    answered: usize,
}

impl Client {
    fn is_idle(&self) -> bool {
        self.answered == self.operations.len()
    }
}

/// A node with clients that send pipelines on the same keys.
struct Load {
    simulation: Simulation<Dht>,
    clients: Vec<Client>,
    keys: usize,
    /// Counts the requests and the replies.
    clock: usize,
}

impl Load {
    /// Sends the pipelines. The last ones are still unanswered when this function returns.
    fn start(seed: u64, setup: Setup<Config>) -> Self {
        let mut simulation = Simulation::new(seed, setup);
        let connect =
            |_| Client { connection: Connection::open(&mut simulation), operations: Vec::new(), answered: 0 };
        let clients = (0..CLIENTS).map(connect).collect();
        let mut load = Self { simulation, clients, keys: [4, 9, 40][(seed % 3) as usize], clock: 0 };
        while load.clients.iter().map(|client| client.operations.len()).sum::<usize>() < OPERATIONS {
            // Some requests follow their predecessors only after the server has read those.
            let eager = load.simulation.workload().below(8 * CLIENTS as u64) as usize;
            match load.clients.iter().position(Client::is_idle).or((eager < CLIENTS).then_some(eager)) {
                Some(client) => load.send_pipeline(client),
                None => load.wait_for_reply(),
            }
        }
        load
    }

    fn send_pipeline(&mut self, client: usize) {
        let rng = self.simulation.workload();
        let length = *rng.pick(&PIPELINE_LENGTHS).expect("there are lengths");
        let write_chance = *rng.pick(&[0, 500, 1000]).expect("there are chances");
        let several_keys_chance = *rng.pick(&[0, 0, 200]).expect("there are chances");
        let mut requests = Vec::new();
        for _ in 0..length {
            self.clock += 1;
            let count = if rng.chance_per_mille(several_keys_chance) { 3 } else { 1 };
            let number = rng.chance_per_mille(write_chance).then_some(self.clock);
            let operation = Operation::new(draw_keys(rng, self.keys, count), number, self.clock);
            requests.push(operation.request.clone());
            self.clients[client].operations.push(operation);
        }
        self.clients[client].connection.send(&mut self.simulation, &requests);
    }

    fn wait_for_reply(&mut self) {
        let Self { simulation, clients, .. } = self;
        simulation.run_until(|simulation| {
            clients.iter().any(|client| !simulation.received(client.connection.client).is_empty())
        });
        self.receive();
    }

    fn receive(&mut self) {
        for client in &mut self.clients {
            while let Some(operation) = client.operations.get_mut(client.answered)
                && let Some(reply) = client.connection.poll(&mut self.simulation, &operation.request)
            {
                self.clock += 1;
                operation.on_reply(&reply, self.clock);
                client.answered += 1;
            }
        }
    }
}

fn draw_keys(rng: &mut Rng, keys: usize, count: usize) -> Vec<usize> {
    let mut drawn: Vec<_> = (0..count).map(|_| rng.below(keys as u64) as usize).collect();
    drawn.sort_unstable();
    drawn.dedup();
    drawn
}

/// Half of the nodes are spread over 16 cores. The others have up to 8, and keep changing their arrangement.
fn setup(seed: u64, durability: Durability) -> Setup<Config> {
    let setup = racing_setup(seed / 2, durable_config(seed, durability));
    if seed.is_multiple_of(2) { always_spread(setup.cores(16)) } else { setup }
}

fn in_parallel(mut setup: Setup<Config>) -> Setup<Config> {
    setup.config.settings.limits.has_parallel_pipelines = true;
    setup
}

fn check_replies(seed: u64, setup: Setup<Config>) {
    let mut load = Load::start(seed, setup);
    while !load.clients.iter().all(Client::is_idle) {
        load.wait_for_reply();
    }
    check_order(&load.clients.into_iter().map(|client| client.operations).collect::<Vec<_>>());
}

/// Crashes the node in the middle of the pipelines, and returns the operations of each client that precede the crash.
fn crash_under_load(seed: u64, setup: Setup<Config>) -> Vec<Vec<Operation>> {
    let keeps_replies = setup.config.durability == Durability::Sync;
    let mut load = Load::start(seed, setup);
    let delay_max_us = *load.simulation.workload().pick(&[100, 1000, 8000]).expect("there are delays");
    let delay = Duration::from_micros(load.simulation.workload().below(delay_max_us));
    load.simulation.run_for(delay);
    crash(&mut load.simulation);
    load.receive();
    let Load { mut simulation, clients, keys, .. } = load;
    simulation.restart(NODE);
    let data = Connection::open(&mut simulation).ask(&mut simulation, &[read_all(0..keys)]);
    clients.into_iter().map(|client| survivors(client.operations, data[0].items(), keeps_replies)).collect()
}

#[test]
fn concurrent_pipelines_have_a_serial_order() {
    let durability = |seed| if seed % 5 < 2 { Durability::Sync } else { Durability::Memory };
    for_seeds(48, |seed| check_replies(seed, setup(seed, durability(seed))));
    assert!(fails(16, |seed| check_replies(seed, in_parallel(setup(seed, Durability::Memory)))));
}

#[test]
fn a_crash_keeps_a_prefix_of_concurrent_pipelines() {
    let durability = |seed| if seed % 5 < 3 { Durability::Sync } else { Durability::Batch };
    for_seeds(48, |seed| check_order(&crash_under_load(seed, setup(seed, durability(seed)))));
    assert!(fails(48, |seed| crash_under_load(seed, in_parallel(setup(seed, Durability::Sync)))));
}

#[test]
fn a_pipeline_shares_its_syncs() {
    for (length, syncs_max) in [(40, 4), (1000, 40)] {
        let config = Config { durability: Durability::Sync, has_data: true, ..config(Limits::default()) };
        let mut simulation: Simulation<Dht> =
            Simulation::new(1, always_spread(Setup::new(config).all_logs().cores(16).faults(Faults::none())));
        let mut client = Connection::open(&mut simulation);
        client.ask(&mut simulation, &[Request::command("SET first 1")]);
        let before = simulation.counts().of("on_stored logged");
        let writes: Vec<_> = (0..length).map(|key| Request::command(&format!("SET key{key} 1"))).collect();
        assert_eq!(client.ask(&mut simulation, &writes), vec![Reply::ok(); length]);
        let syncs = simulation.counts().of("on_stored logged") - before;
        assert!((1..=syncs_max).contains(&syncs), "{length} writes took {syncs} syncs");
    }
}

fn check_notifications(seed: u64, setup: Setup<Config>) {
    const WRITES: usize = 80;
    let mut simulation: Simulation<Dht> = Simulation::new(seed, setup);
    let subscriber = simulation.client();
    ask(&mut simulation, subscriber, "CONFIG SET notify-keyspace-events E$", "+OK\r\n");
    ask(&mut simulation, subscriber, "SUBSCRIBE __keyevent@0__:set", ":1\r\n");
    let draw = |number| match simulation.workload().below(12) {
        0 => Request::command(&format!("MSET key{number}:0 1 key{number}:1 1")),
        1 => Request::transaction(&[format!("SET key{number}:0 1")]),
        _ => Request::command(&format!("SET key{number}:0 1")),
    };
    let writes: Vec<_> = (0..WRITES).map(draw).collect();
    Connection::open(&mut simulation).ask(&mut simulation, &writes);
    simulation.run_for(Duration::from_secs(1));
    let received = String::from_utf8_lossy(&simulation.take_received(subscriber)).into_owned();
    let numbers =
        received.lines().filter_map(|line| line.strip_prefix("key")?.strip_suffix(":0")?.parse().ok());
    assert_eq!(numbers.collect::<Vec<usize>>(), (0..WRITES).collect::<Vec<_>>());
}

#[test]
fn keyspace_notifications_keep_the_order_of_a_pipeline() {
    let durability = |seed| if seed % 3 == 0 { Durability::Memory } else { Durability::Sync };
    for_seeds(24, |seed| check_notifications(seed, setup(seed, durability(seed))));
    assert!(fails(8, |seed| check_notifications(seed, in_parallel(setup(seed, Durability::Sync)))));
}
