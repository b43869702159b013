//! Checks percentiles against a simulated server. The server has known response times and drops one request in a
//! hundred.

use super::Client;
use super::tests::take_commands;
use crate::measurement::ErrorKind;
use crate::options::Rate;
use crate::plan::Load;
use machine::{CoreId, NodeId};
use sim::{Say, Setup, Simulation};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_millis(100);
/// Each delay in milliseconds, and the percentage of requests that get this delay. The remaining one percent of the requests are never
/// answered.
const DELAYS_MS: [(u64, usize); 3] = [(10, 80), (20, 13), (40, 6)];

/// Checks that the percentiles measured at this rate are within 2 % of the true ones.
fn check(rate: u64, connections: u32, seconds: u64) {
    let target = "10.9.0.1:6379".parse().unwrap();
    let load = Load {
        targets: vec![target],
        preload: false,
        rate: Some(Rate { milli: rate * 1000 }),
        duration: Some(Duration::from_secs(seconds)),
        connections,
        timeout: TIMEOUT,
        ..Load::default()
    };
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load));
    let delays: Vec<u64> = DELAYS_MS.iter().flat_map(|(ms, count)| vec![*ms; *count]).collect();
    let mut asked = 0;
    simulation.serve_at(target, move |_: sim::Client, received: &mut Vec<u8>, say: &mut Say| {
        for command in take_commands(received) {
            if command[0] == b"PING" {
                say.bytes(b"+PONG\r\n");
                continue;
            }
            if let Some(ms) = delays.get(asked % 100) {
                say.wait(Duration::from_millis(*ms));
                say.bytes(if command[0] == b"GET" { b"$-1\r\n" } else { b"+OK\r\n" });
            }
            asked += 1;
        }
    });
    let end = Duration::from_secs(seconds + 10);
    assert!(simulation.run_within(end, |simulation| simulation.drained(NodeId(0))));
    let result = &simulation.shard(NodeId(0), CoreId(0)).result;
    let (requests, lost) = (rate * seconds, rate * seconds / 100);
    assert_eq!((result.answered, result.errors.of(ErrorKind::Timeout)), (requests - lost, lost), "{rate}/s");
    assert_eq!(result.errors.sum(), lost, "{rate}/s");
    let response = &result.latencies.response;
    for (quantile, ms) in [(0.5, 10), (0.9, 20), (0.98, 40), (0.995, 100), (1.0, 100)] {
        let measured = response.value_at_quantile(quantile);
        let allowed = ms * 1000 / 50;
        assert!(measured.abs_diff(ms * 1000) <= allowed, "{rate}/s, {quantile}: {measured} µs, not {ms} ms");
    }
}

#[test]
fn percentiles_are_accurate_at_any_rate() {
    check(10, 10, 60);
    check(1_000, 100, 10);
    check(50_000, 2_000, 1);
}
