//! Tests clients that write a whole pipeline before they read, clients that read slowly, and clients that never read.

use crate::{Dht, NODE, ask, check, config_with_frames, node_setup};
use dht::{Limits, MemoryShare, OutputLimits};
use sim::{Client, Simulation};
use std::time::Duration;

const ECHOS: &str = "commands_total{command=\"echo\"}";

fn simulation(cores: u16, limits: Limits) -> Simulation<Dht> {
    Simulation::new(7, node_setup(config_with_frames(limits)).cores(cores))
}

fn output(limits: &str) -> Limits {
    let output = OutputLimits::default().changed(limits).expect("valid limits");
    Limits { output, ..Limits::default() }
}

fn metric(simulation: &Simulation<Dht>, name: &str) -> i64 {
    simulation.metrics(NODE).number(&format!("ringwise_dht_{name}"))
}

/// Requests `count` replies of about 100 bytes and reads none of them.
fn ask_without_reading(simulation: &mut Simulation<Dht>, count: usize) -> Client {
    let client = simulation.client();
    simulation.stall(client);
    simulation.send(client, format!("ECHO {}\r\n", "x".repeat(92)).repeat(count));
    client
}

fn add_frame(frames: &mut Vec<u8>, text: &str) {
    frames.extend((text.len() as u32).to_be_bytes());
    frames.extend(text.bytes());
}

/// Sends CLIENT LIST on `client`, and returns a numeric field of the client whose last command was ECHO.
fn field_of_other(simulation: &mut Simulation<Dht>, client: Client, name: &str) -> usize {
    let list = ask(simulation, client, "CLIENT LIST", "\n\r\n");
    let line = list.lines().find(|line| line.contains(" cmd=echo ")).expect("the other client");
    let value = line.split(' ').find_map(|field| field.strip_prefix(&format!("{name}=")));
    value.expect("the field").parse().expect("a number")
}

#[test]
fn a_pipeline_is_executed_before_the_client_reads_any_reply() {
    const PAIRS: usize = 150_000;
    // In each pair, one request goes to the key's core and the other is answered immediately.
    let mut resp = (String::new(), Vec::new());
    let mut framed = (Vec::new(), Vec::new());
    for number in 0..PAIRS {
        let text = number.to_string();
        resp.0 += &format!("INCR count\r\nECHO {text}\r\n");
        resp.1.extend(format!(":{}\r\n${}\r\n{text}\r\n", number + 1, text.len()).bytes());
        add_frame(&mut framed.0, &format!("put key {text}"));
        add_frame(&mut framed.1, "SUCCESS");
        add_frame(&mut framed.0, "get key");
        add_frame(&mut framed.1, &text);
    }
    for (cores, port, requests, replies) in
        [(1, 0, resp.0.as_bytes(), &resp.1), (3, 0, resp.0.as_bytes(), &resp.1), (3, 1, &framed.0, &framed.1)]
    {
        let mut simulation = simulation(cores, Limits::default());
        let (client, other) = (simulation.connect(NODE, port), simulation.client());
        check(&mut simulation, other, &[("PING", "+PONG")]);
        let commands = |simulation: &Simulation<Dht>| {
            ["incr", "echo", "get", "set"]
                .map(|name| metric(simulation, &format!("commands_total{{command=\"{name}\"}}")))
                .iter()
                .sum::<i64>()
        };
        simulation.stall(client);
        simulation.send(client, requests);
        check(&mut simulation, other, &[("PING", "+PONG")]);
        assert!(commands(&simulation) < PAIRS as i64, "the other client had to wait for all of them");
        simulation.run_for(Duration::from_secs(20));
        assert_eq!(commands(&simulation), 2 * PAIRS as i64, "{cores} cores, listener {port}");
        simulation.unstall(client);
        simulation.run_until(|simulation| simulation.received(client).len() >= replies.len());
        assert!(simulation.received(client) == replies, "{cores} cores, listener {port}");
    }
}

#[test]
fn a_client_that_never_reads_is_closed_at_the_limit() {
    let of_all = Limits { clients_memory: MemoryShare::Bytes(1 << 20), ..Limits::default() };
    for limits in [output("normal 700kb 0 0"), of_all] {
        let mut simulation = simulation(2, limits);
        let client = ask_without_reading(&mut simulation, 100_000);
        let other = simulation.client();
        simulation.run_for(Duration::from_secs(8));
        let waiting = field_of_other(&mut simulation, other, "omem");
        assert!((600_000..1_100_000).contains(&waiting), "{waiting} bytes wait");
        assert!(simulation.is_open(client), "the client was closed before its timeout");
        simulation.run_for(Duration::from_secs(5));
        assert!(simulation.is_closed(client));
        assert_eq!(metric(&simulation, "overfull_total"), 1);
        let info = ask(&mut simulation, other, "INFO memory", "\r\n\r\n");
        let held = info
            .lines()
            .find_map(|line| line.strip_prefix("mem_clients_normal:"))
            .expect("INFO has the field");
        assert!(held.parse::<usize>().expect("a number") < 10_000, "{held} bytes are still held");
    }
}

#[test]
fn a_client_that_reads_slowly_gets_everything() {
    let mut simulation = simulation(2, output("normal 100kb 0 0"));
    let client = ask_without_reading(&mut simulation, 50_000);
    simulation.unstall(client);
    simulation.slow_down(client, 200_000);
    simulation.run_until(|simulation| simulation.received(client).len() == 50_000 * 99);
    assert_eq!(metric(&simulation, "overfull_total"), 0);
}

#[test]
fn the_client_with_the_largest_backlog_is_paused_first() {
    let mut simulation =
        simulation(2, Limits { clients_memory: MemoryShare::Bytes(4 << 20), ..Limits::default() });
    let greedy = ask_without_reading(&mut simulation, 100_000);
    simulation.run_for(Duration::from_secs(1));
    let before = metric(&simulation, ECHOS);
    let modest = ask_without_reading(&mut simulation, 8_000);
    simulation.run_for(Duration::from_secs(1));
    assert_eq!(
        metric(&simulation, ECHOS) - before,
        8_000,
        "the first client should leave room for the second"
    );
    simulation.unstall(modest);
    simulation.run_until(|simulation| simulation.received(modest).len() == 8_000 * 99);
    simulation.run_until(|simulation| simulation.is_closed(greedy));
    assert!(simulation.is_open(modest));
}

#[test]
fn a_client_over_the_soft_limit_is_closed_after_soft_seconds() {
    let mut simulation = simulation(1, output("normal 0 1mb 3"));
    let client = ask_without_reading(&mut simulation, 30_000);
    simulation.run_for(Duration::from_secs(3));
    assert!(simulation.is_open(client));
    simulation.run_for(Duration::from_secs(3));
    assert!(simulation.is_closed(client));
}

#[test]
fn a_shutdown_does_not_wait_for_a_client_that_never_reads() {
    let mut simulation = simulation(2, Limits::default());
    ask_without_reading(&mut simulation, 30_000);
    simulation.run_for(Duration::from_secs(1));
    simulation.drain(NODE);
    assert!(simulation.run_within(Duration::from_secs(8), |simulation| simulation.drained(NODE)));
}
