//! Tests replays whose connections fill up.

use super::Client;
use super::tests::take_commands;
use crate::plan::{Load, RunPlan};
use machine::{CoreId, NodeId};
use sim::{Say, Setup, Simulation};
use std::time::Duration;

/// `name` must be unique among the tests.
fn replay(name: &str, capture: &str, options: &str) -> Load {
    let file = std::env::temp_dir().join(format!("loadgen-{name}-{}", std::process::id()));
    std::fs::write(&file, capture).unwrap();
    let plan = RunPlan::from_command_line(&format!("redis://10.9.0.1 --replay {} {options}", file.display()));
    std::fs::remove_file(file).unwrap();
    plan.unwrap().load
}

#[test]
fn waiting_behind_a_full_connection_is_not_a_delay_of_the_generator() {
    let capture = "1.000000 [0 busy:1] \"GET\" \"slow\"\n".repeat(257) + "1.001000 [0 quiet:1] \"PING\"\n";
    let load = replay("full", &capture, "");
    let target = load.targets[0];
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load));
    let mut has_stalled = false;
    simulation.serve_at(target, move |_: sim::Client, received: &mut Vec<u8>, say: &mut Say| {
        for command in take_commands(received) {
            if command[0] == b"GET" && !std::mem::replace(&mut has_stalled, true) {
                say.wait(Duration::from_secs(1));
            }
            say.bytes(b"+PONG\r\n");
        }
    });
    assert!(simulation.run_within(Duration::from_secs(60), |simulation| simulation.drained(NodeId(0))));
    let result = &simulation.shard(NodeId(0), CoreId(0)).result;
    assert_eq!(result.answered, 258);
    // Every request has waited for the stall, so no time may be subtracted as the generator's own delay.
    assert!(result.latencies.undelayed.min() > 900_000, "{}", result.latencies.undelayed.min());
}

#[test]
fn large_requests_limit_the_pipeline_depth() {
    let capture = format!("1.0 [0 a:1] \"PING\"\n1.1 [0 a:1] \"SET\" \"k\" \"{}\"\n", "x".repeat(1 << 20));
    for (options, depth) in [("--speed 100", 31), ("--speed max -P 100", 31), ("--speed max", 1)] {
        assert_eq!(replay("large", &capture, options).pipeline, depth, "{options}");
    }
}

#[test]
fn writes_to_a_popular_key_do_not_wait_for_each_others_replies() {
    let line = |number| format!("1.{number:06} [0 client:{number}] \"RPUSH\" \"k\" \"{number}\"\n");
    let load = replay("popular", &(0..20).map(line).collect::<String>(), "");
    let target = load.targets[0];
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load));
    let mut writer = None;
    simulation.serve_at(target, move |client: sim::Client, received: &mut Vec<u8>, say: &mut Say| {
        for command in take_commands(received) {
            assert!(command[0] == b"PING" || *writer.get_or_insert(client) == client);
            say.wait(Duration::from_millis(100));
            say.bytes(b"+PONG\r\n");
        }
    });
    assert!(simulation.run_within(Duration::from_secs(60), |simulation| simulation.drained(NodeId(0))));
    let result = &simulation.shard(NodeId(0), CoreId(0)).result;
    assert_eq!(result.answered, 20);
    assert!(result.latencies.send_delay.max() < 1_000, "{}", result.latencies.send_delay.max());
}
