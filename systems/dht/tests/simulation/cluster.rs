//! Tests what a server reports about cluster mode and about its request rate. The simulations have no faults.

use crate::{Dht, ask, check, config, node_setup};
use dht::Limits;
use sim::{Client, Simulation};
use std::time::Duration;

fn simulation(limits: Limits) -> Simulation<Dht> {
    Simulation::new(7, node_setup(config(limits)).cores(3))
}

#[test]
fn a_standalone_server_reports_no_cluster() {
    const DISABLED: &str = "-ERR This instance has cluster support disabled";
    let mut simulation = simulation(Limits { cluster_enabled: false, ..Limits::default() });
    let client = simulation.client();
    for request in ["CLUSTER NODES", "CLUSTER HELP", "CLUSTER COUNTKEYSINSLOT x", "ASKING", "READONLY"] {
        check(&mut simulation, client, &[(request, DISABLED)]);
    }
    let dialog = [
        ("CLUSTER KEYSLOT", "-ERR wrong number of arguments for 'cluster|keyslot' command"),
        ("CLUSTER WHAT", "-ERR unknown subcommand 'WHAT'. Try CLUSTER HELP."),
        ("MSET a 1 b 2 c 3", "+OK"),
        ("DEL a b c", ":3"),
    ];
    check(&mut simulation, client, &dialog);
    let info = ask(&mut simulation, client, "INFO server cluster", "cluster_enabled:0\r\n\r\n");
    assert!(info.contains("redis_mode:standalone\r\n"), "{info}");
    let hello = ask(&mut simulation, client, "HELLO 2", "modules\r\n*0\r\n");
    assert!(hello.contains("$4\r\nmode\r\n$10\r\nstandalone\r\n"), "{hello}");
}

#[test]
fn info_reports_recent_rates() {
    fn operations(simulation: &mut Simulation<Dht>, client: Client) -> u64 {
        let info = ask(simulation, client, "INFO stats", "\r\n\r\n");
        let found = info.lines().find_map(|line| line.strip_prefix("instantaneous_ops_per_sec:"));
        found.and_then(|number| number.parse().ok()).unwrap_or_else(|| panic!("{info}"))
    }
    let mut simulation = simulation(Limits::default());
    let client = simulation.client();
    for _ in 0..30 {
        simulation.send(client, "GET k\r\n".repeat(10));
        simulation.run_for(Duration::from_millis(100));
    }
    simulation.take_received(client);
    let busy = operations(&mut simulation, client);
    assert!((80..=120).contains(&busy), "{busy} instead of 100 per second");
    simulation.run_for(Duration::from_secs(3));
    assert_eq!(operations(&mut simulation, client), 0);
}
