//! Tests that a client with CLIENT TRACKING gets its invalidations if it enabled tracking in a transaction, or is blocked in WAIT.

use crate::{Dht, ask, check, durable_config, racing_setup};
use dht::Durability;
use sim::{Simulation, for_seeds};

const INVALIDATION: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\nkey\r\n";

fn start(seed: u64) -> Simulation<Dht> {
    Simulation::new(seed, racing_setup(seed, durable_config(seed, Durability::Sync)))
}

#[test]
fn tracking_that_a_transaction_turns_on_covers_its_reads() {
    for_seeds(8, |seed| {
        let mut simulation = start(seed);
        let client = simulation.client();
        let requests = "HELLO 3\r\nMULTI\r\nCLIENT TRACKING ON\r\nGET key\r\nSET key 1\r\nEXEC";
        let received = ask(&mut simulation, client, requests, INVALIDATION);
        assert!(received.ends_with(&format!("*3\r\n+OK\r\n_\r\n+OK\r\n{INVALIDATION}")), "{received}");
    });
}

#[test]
fn a_client_that_is_blocked_in_wait_gets_invalidations() {
    for_seeds(8, |seed| {
        let mut simulation = start(seed);
        let (reader, writer) = (simulation.client(), simulation.client());
        ask(&mut simulation, reader, "HELLO 3\r\nCLIENT TRACKING ON\r\nGET key\r\nWAIT 1 0", "+OK\r\n_\r\n");
        simulation.run_for(crate::concurrent::SETTLING_TIME);
        check(&mut simulation, writer, &[("SET key 1", "+OK")]);
        simulation.run_until(|simulation| !simulation.received(reader).is_empty());
        simulation.run_for(crate::concurrent::SETTLING_TIME);
        assert_eq!(String::from_utf8_lossy(&simulation.take_received(reader)), INVALIDATION);
    });
}
