//! Tests that stalled uploads and downloads leave room for other visitors of the same replica, on one core and on many.

use balancer::{Balancer, Driver, Http2};
use machine::{Address, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::time::Duration;

type Sim = Simulation<Http2<Balancer>>;

const REPLICA_MAX: usize = 4;
const STALLED_MAX: usize = 16;
/// The size of a download, which is more than all buffers on its way can hold.
const BODY: usize = 1_200_000;
/// This time is enough for all stalls to be found, and shorter than the queue timeout.
const SETTLE: Duration = Duration::from_secs(10);

const UPLOAD: &str = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\nstart";
const DOWNLOAD: &str = "GET /large HTTP/1.1\r\nHost: a\r\n\r\n";
const UNANSWERED: &str = "GET /unanswered HTTP/1.1\r\nHost: a\r\n\r\n";
const VISIT: &str = "GET /visit HTTP/1.1\r\nHost: a\r\n\r\n";

/// Answers `VISIT` and `DOWNLOAD`, and discards everything else.
fn replica(_: Client, input: &mut Vec<u8>, output: &mut Say) {
    if input.starts_with(b"GET /visit") {
        output.bytes(b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\nwelcome");
    } else if input.starts_with(b"GET /large") {
        output.bytes(format!("HTTP/1.1 200 OK\r\nContent-Length: {BODY}\r\n\r\n").as_bytes());
        output.bytes(&vec![b'x'; BODY]);
    }
    input.clear();
}

fn simulation(seed: u64, stalled_max: usize) -> Sim {
    let place = Address::Ip(([10, 1, 0, 1], 80).into());
    let mut config = super::config(Driver::Static(vec![place.clone()]), 1);
    config.balancing.replica_max = REPLICA_MAX as u32;
    config.balancing.stalled_max = stalled_max as u32;
    let cores = if seed.is_multiple_of(2) { 1 } else { 16 };
    let mut sim = Simulation::new(seed, Setup::new(config).cores(cores).faults(Faults::none()));
    sim.serve_at(place, replica);
    sim.run_for(Duration::from_secs(1));
    sim
}

/// Sends the request on each of `count` new connections.
fn send(sim: &mut Sim, count: usize, request: impl AsRef<[u8]>) -> Vec<Client> {
    let clients: Vec<Client> = (0..count).map(|_| sim.connect(NodeId(0), super::TRAFFIC)).collect();
    clients.iter().for_each(|client| sim.send(*client, &request));
    sim.run_for(Duration::from_millis(50));
    clients
}

/// Returns the start of an HTTP/2 connection that sends the heads of `count` requests. A POST never gets its body.
fn http2_requests(count: u32, method: &str, path: &str) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in [(":method", method), (":scheme", "http"), (":path", path), (":authority", "a")] {
        block.extend(
            [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat(),
        );
    }
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    for stream in (0..count).map(|number| 2 * number + 1) {
        bytes.extend([0, 0, block.len() as u8, 1, 4 | u8::from(method == "GET")]);
        bytes.extend(stream.to_be_bytes());
        bytes.extend(&block);
    }
    bytes
}

fn responses(sim: &Sim, client: Client) -> usize {
    sim.received(client).windows(7).filter(|bytes| bytes == b"welcome").count()
}

fn is_visitor_served(sim: &mut Sim) -> bool {
    let visitor = send(sim, 1, VISIT)[0];
    sim.run_within(SETTLE, |sim| responses(sim, visitor) == 1)
}

fn replica_connections(sim: &Sim) -> usize {
    sim.served().into_iter().filter(|conn| !sim.is_closed(*conn)).count()
}

#[test]
fn stalled_transfers_leave_room_for_visitors_and_stay_open() {
    for_seeds(2, |seed| {
        for request in [UPLOAD, DOWNLOAD] {
            let mut sim = simulation(seed, STALLED_MAX);
            for _ in 0..STALLED_MAX {
                let client = sim.connect(NodeId(0), super::TRAFFIC);
                sim.stall(client);
                sim.send(client, request);
            }
            sim.run_for(Duration::from_millis(50));
            assert!(is_visitor_served(&mut sim), "{request}");
            sim.run_for(SETTLE);
            assert!(replica_connections(&sim) >= STALLED_MAX, "{request}");
        }
    });
}

#[test]
fn stalled_transfers_count_towards_a_strict_limit() {
    for_seeds(2, |seed| {
        let mut sim = simulation(seed, 0);
        send(&mut sim, REPLICA_MAX, UPLOAD);
        assert!(!is_visitor_served(&mut sim));
        assert_eq!(replica_connections(&sim), REPLICA_MAX);
    });
}

#[test]
fn requests_that_wait_for_a_response_count_towards_the_limit() {
    for_seeds(2, |seed| {
        let mut sim = simulation(seed, STALLED_MAX);
        let stalled = send(&mut sim, 2 * REPLICA_MAX, UPLOAD);
        // Cores reorder the queue at different moments, so a later request could overtake a queued upload.
        sim.run_until(|sim| replica_connections(sim) == stalled.len());
        send(&mut sim, 4 * REPLICA_MAX, UNANSWERED);
        sim.run_for(SETTLE);
        assert_eq!(replica_connections(&sim), 3 * REPLICA_MAX);
        // A stalled request has no place that it could free.
        stalled.into_iter().for_each(|client| sim.reset(client));
        sim.run_for(SETTLE);
        assert_eq!(replica_connections(&sim), REPLICA_MAX);
    });
}

#[test]
fn resumed_uploads_count_again_unless_they_trickle() {
    for_seeds(2, |seed| {
        for (bytes, is_served) in [(1, true), (2000, false)] {
            let mut sim = simulation(seed, STALLED_MAX);
            let uploads = send(&mut sim, REPLICA_MAX, UPLOAD);
            assert!(is_visitor_served(&mut sim));
            let upload_for_a_while = |sim: &mut Sim| {
                for _ in 0..20 {
                    uploads.iter().for_each(|client| sim.send(*client, vec![b'x'; bytes]));
                    sim.run_for(Duration::from_millis(200));
                }
            };
            upload_for_a_while(&mut sim);
            let visitor = send(&mut sim, 1, VISIT)[0];
            upload_for_a_while(&mut sim);
            assert_eq!(responses(&sim, visitor) == 1, is_served);
        }
    });
}

#[test]
fn the_oldest_stalled_request_ends_only_if_another_needs_its_place() {
    for_seeds(2, |seed| {
        let mut sim = simulation(seed, STALLED_MAX);
        let clients = send(&mut sim, REPLICA_MAX + STALLED_MAX, UPLOAD);
        sim.run_for(SETTLE);
        assert!(clients.iter().all(|client| !sim.is_closed(*client)));
        assert!(is_visitor_served(&mut sim));
        let ended: Vec<_> = clients.iter().filter(|client| sim.is_closed(**client)).collect();
        assert_eq!(ended.len(), 1);
        assert!(sim.received(*ended[0]).starts_with(b"HTTP/1.1 408 "));
    });
}

#[test]
fn visitors_overtake_the_queued_streams_of_stalled_connections() {
    for_seeds(2, |seed| {
        let mut sim = simulation(seed, STALLED_MAX);
        send(&mut sim, STALLED_MAX, http2_requests(100, "POST", "/"));
        for _ in 0..2 {
            let browser = send(&mut sim, 1, http2_requests(20, "GET", "/visit"))[0];
            assert!(is_visitor_served(&mut sim));
            assert!(sim.run_within(SETTLE, |sim| responses(sim, browser) == 20));
            sim.run_for(SETTLE / 2);
            assert!(replica_connections(&sim) <= REPLICA_MAX + STALLED_MAX);
        }
    });
}
