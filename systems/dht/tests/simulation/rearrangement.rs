//! Tests the state that must survive a change of the arrangement, in situations that random workloads rarely reach.

use crate::{Dht, NODE, ask, check, config, node_setup};
use dht::{Config, Durability, Limits};
use sim::{Client, Simulation, for_seeds};
use std::time::Duration;

const KEYS: usize = 8;

fn start(seed: u64, durability: Durability) -> Simulation<Dht> {
    let config = Config { durability, has_data: true, ..config(Limits::default()) };
    Simulation::new(seed, node_setup(config).all_logs().cores(2 + (seed % 3) as u16))
}

/// Keeps the node busy until the arrangement has changed.
fn change_arrangement(simulation: &mut Simulation<Dht>) {
    let changes = |simulation: &Simulation<Dht>| {
        simulation.metrics(NODE).number("ringwise_dht_arrangement_changes_total")
    };
    let before = changes(simulation);
    let has_changed = (0..1000).any(|key| {
        let client = simulation.client();
        simulation.send(client, format!("EXISTS missing{key}\r\n"));
        simulation.run_for(Duration::from_millis(1));
        changes(simulation) > before
    });
    assert!(has_changed);
}

#[test]
fn a_write_that_is_not_durable_stays_unreadable_after_its_store_has_moved() {
    for_seeds(8, |seed| {
        let mut simulation = start(seed, Durability::Sync);
        let writer = simulation.client();
        check(&mut simulation, writer, &[("SET first 1", "+OK")]);
        simulation.set_disk_hung(NODE, true);
        simulation.send(writer, (0..KEYS).map(|key| format!("SET key{key} new\r\n")).collect::<String>());
        simulation.run_for(Duration::from_millis(10));
        let readers: Vec<Client> = (0..KEYS)
            .map(|key| {
                change_arrangement(&mut simulation);
                let reader = simulation.client();
                simulation.send(reader, format!("GET key{key}\r\n"));
                reader
            })
            .collect();
        simulation.run_for(Duration::from_millis(10));
        assert!(readers.iter().all(|reader| simulation.received(*reader).is_empty()));
        simulation.set_disk_hung(NODE, false);
        simulation.run_until(|simulation| {
            readers.iter().all(|reader| simulation.received(*reader) == b"$3\r\nnew\r\n")
        });
    });
}

#[test]
fn exec_finds_the_keys_that_have_moved_since_multi() {
    for_seeds(8, |seed| {
        let mut simulation = start(seed, Durability::Batch);
        let client = simulation.client();
        for round in 1..=10 {
            check(&mut simulation, client, &[("MULTI", "+OK")]);
            (0..KEYS)
                .for_each(|key| check(&mut simulation, client, &[(&format!("INCR key{key}"), "+QUEUED")]));
            change_arrangement(&mut simulation);
            check(
                &mut simulation,
                client,
                &[("EXEC", &format!("*{KEYS}{}", format!("\r\n:{round}").repeat(KEYS)))],
            );
        }
    });
}

#[test]
fn a_client_keeps_its_identity_and_settings_when_it_moves() {
    let mut transfers = 0;
    for_seeds(8, |seed| {
        let mut simulation = start(seed, Durability::Batch);
        let client = simulation.client();
        check(&mut simulation, client, &[("ACL SETUSER app on >secret ~app:* +@all", "+OK")]);
        let setup = [
            ("AUTH app secret", "+OK"),
            ("SELECT 3", "+OK"),
            ("CLIENT SETNAME web", "+OK"),
            ("SET app:key 3", "+OK"),
        ];
        check(&mut simulation, client, &setup);
        let id = ask(&mut simulation, client, "CLIENT ID", "\r\n");
        for _ in 0..10 {
            change_arrangement(&mut simulation);
            let denial = "-NOPERM No permissions to access a key";
            let dialog = [
                ("CLIENT ID", id.trim_end()),
                ("CLIENT GETNAME", "$3\r\nweb"),
                ("GET app:key", "$1\r\n3"),
                ("GET other", denial),
            ];
            check(&mut simulation, client, &dialog);
        }
        transfers += simulation.counts().of("transferred connections");
    });
    assert!(transfers > 20, "only {transfers} connections have moved");
}
