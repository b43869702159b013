//! Tests slow clients and replicas. The balancer waits for a peer that keeps reading, and disconnects one that stops.

use balancer::{Balancer, Config, Driver};
use machine::{Address, DisconnectReason, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::time::Duration;

const NODE: NodeId = NodeId(0);
/// The body size in bytes. The balancer buffers part of the body for a slow peer. At `PACE` bytes per second, reading just
/// that part takes longer than the body timeout.
const BODY: usize = 600_000;
const PACE: usize = 2_000;
const LONG: Duration = Duration::from_secs(2_000);

fn replica_at() -> Address {
    Address::Ip(([10, 1, 0, 1], 80).into())
}

fn config() -> Config {
    let mut config = super::config(Driver::Static(vec![replica_at()]), 1);
    config.timeouts.drain = LONG;
    config
}

/// Answers a request once it is complete. A GET receives a long body.
fn replica(_: Client, input: &mut Vec<u8>, output: &mut Say) {
    let Some(end) = input.windows(4).position(|four| four == b"\r\n\r\n") else { return };
    if input.starts_with(b"POST") {
        if input.len() == end + 4 + BODY {
            input.clear();
            output.bytes(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nread");
        }
        return;
    }
    let body = if input.starts_with(b"GET /heartbeat") { 0 } else { BODY };
    input.clear();
    output.bytes(format!("HTTP/1.1 200 OK\r\nContent-Length: {body}\r\n\r\n").as_bytes());
    output.bytes(&vec![b'x'; body]);
}

fn simulation(seed: u64) -> Simulation<Balancer> {
    let faults = if seed.is_multiple_of(2) { Faults::none() } else { Faults::rough() };
    let mut sim = Simulation::new(seed, Setup::new(config()).faults(faults));
    sim.serve_at(replica_at(), replica);
    sim.run_for(Duration::from_secs(1));
    sim
}

#[test]
fn slow_clients_get_whole_responses_during_reload_and_shutdown() {
    for_seeds(4, |seed| {
        let mut sim = simulation(seed);
        let clients = ["1.0", "1.1"].map(|version| {
            let client = sim.connect(NODE, 0);
            sim.slow_down(client, PACE);
            sim.send(client, format!("GET / HTTP/{version}\r\nHost: a\r\n\r\n").as_bytes());
            client
        });
        sim.run_for(Duration::from_secs(5));
        sim.reload(config());
        sim.run_for(Duration::from_secs(5));
        sim.drain_within(NODE, LONG);
        assert!(sim.run_within(LONG, |sim| sim.drained(NODE)), "the shutdown never completed");
        sim.kill(NODE);
        sim.run_within(LONG, |sim| clients.iter().all(|client| sim.is_closed(*client)));
        for client in clients {
            let received = sim.received(client);
            assert!(
                received.ends_with(&[b'x'; BODY]),
                "{} bytes, {:?}",
                received.len(),
                sim.disconnected(client)
            );
        }
    });
}

#[test]
fn a_replica_that_reads_slowly_does_not_fail_its_client() {
    for_seeds(4, |seed| {
        let mut sim = simulation(seed);
        let client = sim.connect(NODE, 0);
        let head = format!("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: {BODY}\r\n\r\n");
        sim.send(client, head.as_bytes());
        let before = sim.served().len();
        sim.run_until(|sim| sim.served().len() > before || !sim.received(client).is_empty());
        let replica = *sim.served().last().expect("the balancer did not connect to the replica");
        // At this pace, the whole upload takes longer than the response timeout. However, once the balancer has written the
        // last byte, the replica reads the remaining buffered data within that timeout.
        sim.slow_down(replica, 4 * PACE);
        sim.send(client, [b'x'; BODY]);
        sim.run_within(LONG, |sim| sim.received(client).ends_with(b"read") || sim.is_closed(client));
        assert!(
            sim.received(client).starts_with(b"HTTP/1.1 200 "),
            "{}",
            sim.received(client).escape_ascii()
        );
    });
}

#[test]
fn stalled_client_is_reset() {
    for_seeds(4, |seed| {
        let mut sim = simulation(seed);
        let client = sim.connect(NODE, 0);
        sim.send(client, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n");
        sim.run_until(|sim| !sim.received(client).is_empty());
        sim.stall(client);
        assert!(sim.run_within(LONG, |sim| sim.disconnected(client) == Some(DisconnectReason::Reset)));
    });
}
