//! Tests changes of the network on several cores whose messages are delayed: concurrency, confirmation and refusals.

use crate::simulation::{NODE, answered, bodies, request};
use serde_json::{Value, json};
use sim::{Client, Faults, Setup, Simulation, for_seeds};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use waves::{Config, Network, Waves, plain_units};

/// Creates a line of three units on three to five cores, and connects `count` clients.
fn network(seed: u64, count: usize) -> (Simulation<Waves>, Vec<Client>) {
    let config = Config {
        network: Arc::new(Network::new(plain_units(3, 2), &[(0, 1), (1, 2)]).expect("invalid network")),
        http: vec![([127, 0, 0, 1], 7999).into()],
        balancer: None,
        ..Config::default()
    };
    let faults = Faults { slow_lane: 300, slow_lane_max: Duration::from_millis(50), ..Faults::none() };
    let mut sim = Simulation::new(seed, Setup::new(config).cores(3 + (seed % 3) as u16).faults(faults));
    let clients = (0..count).map(|_| sim.connect(NODE, 0)).collect();
    (sim, clients)
}

/// Sends a request from all `clients` at once. Returns the responses as soon as the last one has arrived.
fn fetch_all(sim: &mut Simulation<Waves>, clients: &[Client], method: &str, target: &str) -> Vec<Value> {
    for client in clients {
        sim.take_received(*client);
        request(sim, *client, method, target);
    }
    let expected: Vec<(Client, usize)> = clients.iter().map(|client| (*client, 1)).collect();
    assert!(answered(sim, &expected), "{target} was not answered");
    let parse = |client: &Client| serde_json::from_str(&bodies(sim, *client)[0]).expect("invalid JSON");
    clients.iter().map(parse).collect()
}

#[test]
fn concurrent_requests_each_add_a_unit() {
    for_seeds(10, |seed| {
        let (mut sim, clients) = network(seed, 20);
        let responses = fetch_all(&mut sim, &clients, "POST", "/units?cpu=4&links=8000");
        assert_eq!(responses, vec![json!({"status": "ok"}); 20]);
        let tree = &fetch_all(&mut sim, &clients[..1], "GET", "/echo")[0];
        let children = tree["children"].as_array().expect("the field is not a list");
        for key in ["name", "port"] {
            let values: BTreeSet<String> = children.iter().map(|unit| unit[key].to_string()).collect();
            assert_eq!(values.len(), 21, "{tree}");
        }
    });
}

#[test]
fn every_core_has_a_change_when_it_is_confirmed() {
    for_seeds(30, |seed| {
        let (mut sim, clients) = network(seed, 12);
        let changes = [("/units", true), ("/kill?unit=8003", false), ("/revive?unit=8003", true)];
        for (client, (change, is_alive)) in clients.iter().zip(changes) {
            assert_eq!(fetch_all(&mut sim, &[*client], "POST", change), [json!({"status": "ok"})]);
            // The core that receives this request checks the unit in its own copy of the network.
            for response in fetch_all(&mut sim, &clients, "GET", "/units/8003/add_task") {
                let expected = match is_alive {
                    true => json!({"status": "ok"}),
                    false => json!({"status": "error", "message": "there is no such unit, or it is dead"}),
                };
                assert_eq!(response, expected, "after {change}");
            }
        }
    });
}

#[test]
fn refusals_have_a_message() {
    let (mut sim, clients) = network(1, 2);
    let mut responses = fetch_all(&mut sim, &clients, "POST", "/kill?unit=8002");
    responses.retain(|response| response["status"] != "ok");
    assert_eq!(responses, [json!({"status": "error", "message": "unit 8002 is already dead"})]);
    let mut check = |target: &str, words: &str| {
        let response = &fetch_all(&mut sim, &clients[..1], "POST", target)[0];
        let message = response["message"].as_str().unwrap_or_default();
        assert!(response["status"] == "error" && message.contains(words), "{target}: {response}");
    };
    check("/revive?unit=8000", "unit 8000 is already alive");
    check("/kill?unit=9", "no unit has port 9");
    check("/cut?a=8000&b=8002", "units 8000 and 8002 have no link");
    check("/heal?a=8000&b=8000", "have no link");
    check("/units?port=8001", "another unit has port 8001");
    check("/units?links=8000,9", "no unit has port 9");
    check("/units?cpu=0", "between 1 and 4096 CPUs");
    check("/units?cpu=many", "must be numbers");
    check("/units?name=", "1 to 64 bytes");
    fetch_all(&mut sim, &clients[..1], "POST", "/units?port=65535");
    let response = &fetch_all(&mut sim, &clients[..1], "POST", "/units")[0];
    assert_eq!(response["message"], "a unit has port 65535, so choose a port with port=");
    let mut add_tasks =
        || fetch_all(&mut sim, &clients[..1], "POST", "/tasks?unit=8000&count=10000").remove(0);
    let refused = (0..200).map(|_| add_tasks()).find(|response| response["status"] == "error");
    assert_eq!(
        refused.expect("the queue has no limit")["message"],
        "the unit is dead, or its queue of tasks is full"
    );
}
