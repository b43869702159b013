//! Tests that a disconnected client frees its replica, and that a half-closed client still gets its response. Both kinds of client send a
//! FIN. To distinguish them, the proxy *probes* the client by writing harmless bytes: a `100 Continue`, or a leading `0` of the next chunk
//! size.

use super::take_head;
use balancer::{Balancer, Driver};
use machine::{Address, DisconnectReason, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;
use web::Network;

const NODE: NodeId = NodeId(0);
const SLOW: Duration = Duration::from_secs(1);
/// The time within which a replica must be freed after its client disconnects.
const FREED: Duration = Duration::from_millis(100);

/// The connection and path of each request that the replica received.
type Asked = Rc<RefCell<Vec<(Client, String)>>>;

/// A replica that responds after a second. For `/chunks`, it sends a first chunk immediately.
fn replica(asked: Asked) -> impl FnMut(Client, &mut Vec<u8>, &mut Say) + 'static {
    move |client, input, output| {
        while let Some(head) = take_head(input) {
            let path = head.split(' ').nth(1).unwrap_or_default();
            asked.borrow_mut().push((client, path.to_owned()));
            if path == "/chunks" {
                output.bytes(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n");
                output.wait(SLOW);
                output.bytes(b"2\r\ncd\r\n");
                output.wait(SLOW);
                output.bytes(b"0\r\n\r\n");
            } else {
                output.wait(SLOW);
                output.bytes(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
            }
        }
    }
}

fn simulation(seed: u64, replica_max: u32) -> (Simulation<Balancer>, Asked) {
    let place = Address::Ip(([10, 1, 0, 1], 80).into());
    let mut config = super::config(Driver::Static(vec![place.clone()]), 1);
    config.balancing.replica_max = replica_max;
    config.traffic.trusted_proxies.extend(Network::new(Ipv4Addr::UNSPECIFIED.into(), 0));
    let asked = Asked::default();
    let mut sim = Simulation::new(seed, Setup::new(config).faults(Faults::none()));
    sim.serve_at(place, replica(asked.clone()));
    sim.run_for(Duration::from_secs(1));
    (sim, asked)
}

fn request(sim: &mut Simulation<Balancer>, path: &str) -> Client {
    let client = sim.connect(NODE, 0);
    sim.send(client, format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes());
    client
}

/// Simulates closing the client's socket. A closed socket answers further data with a reset. Returns whether the proxy
/// probed the client.
fn close(sim: &mut Simulation<Balancer>, client: Client) -> bool {
    let before = sim.received(client).len();
    sim.finish(client);
    let is_written_to = sim.run_within(FREED, |sim| sim.received(client).len() > before);
    sim.reset(client);
    is_written_to
}

#[test]
fn a_client_that_hangs_up_frees_its_replica() {
    for_seeds(10, |seed| {
        for (path, is_reset) in [("/slow", true), ("/slow", false), ("/chunks", true), ("/chunks", false)] {
            let (mut sim, asked) = simulation(seed, 256);
            let client = request(&mut sim, path);
            sim.run_until(|_| asked.borrow().iter().any(|(_, asked)| asked == path));
            sim.run_for(Duration::from_millis(5));
            let replica = asked.borrow().last().expect("the replica received no request").0;
            let until = sim.now() + FREED;
            if is_reset {
                sim.reset(client);
            } else {
                assert!(close(&mut sim, client), "{path}: the client was not probed");
            }
            sim.run_until(|sim| sim.disconnected(replica).is_some());
            assert!(sim.now() <= until, "{path}: the replica was not freed in time");
        }
    });
}

#[test]
fn idle_replica_connection_is_closed_without_a_reset() {
    for_seeds(10, |seed| {
        let (mut sim, asked) = simulation(seed, 256);
        let client = request(&mut sim, "/slow");
        sim.run_until(|sim| sim.received(client).ends_with(b"ok"));
        let replica = asked.borrow().last().expect("the replica received no request").0;
        assert!(
            sim.run_within(Duration::from_secs(120), |sim| sim.is_closed(replica)),
            "the idle connection was never closed"
        );
        assert_ne!(sim.disconnected(replica), Some(DisconnectReason::Reset));
    });
}

#[test]
fn disconnect_after_a_pipelined_request_frees_the_replica() {
    for_seeds(10, |seed| {
        let (mut sim, asked) = simulation(seed, 256);
        let client = request(&mut sim, "/slow");
        sim.run_until(|_| asked.borrow().iter().any(|(_, asked)| asked == "/slow"));
        sim.send(client, b"GET /next HTTP/1.1\r\nHost: a\r\n\r\n");
        sim.run_for(Duration::from_millis(5));
        let replica = asked.borrow().last().expect("the replica received no request").0;
        assert!(close(&mut sim, client), "the client was not probed");
        assert!(
            sim.run_within(FREED, |sim| sim.disconnected(replica).is_some()),
            "the replica was not freed in time"
        );
    });
}

#[test]
fn half_closed_client_gets_all_pipelined_responses() {
    for_seeds(10, |seed| {
        let (mut sim, _) = simulation(seed, 256);
        let client = sim.connect(NODE, 0);
        // The last request is so large that the proxy stops buffering input and pauses the connection.
        let mut text = "GET /slow HTTP/1.1\r\nHost: a\r\n\r\n".repeat(3);
        text +=
            &format!("POST /slow HTTP/1.1\r\nHost: a\r\nContent-Length: 40000\r\n\r\n{}", "a".repeat(40_000));
        sim.send(client, text.as_bytes());
        sim.finish(client);
        sim.run_until(|sim| sim.is_closed(client));
        let text = String::from_utf8_lossy(sim.received(client)).into_owned();
        assert_eq!(text.matches("HTTP/1.1 200 OK\r\n").count(), 4, "{text:?}");
    });
}

#[test]
fn half_closed_client_gets_its_response() {
    for_seeds(10, |seed| {
        let (mut sim, _) = simulation(seed, 256);
        for (path, beginning, end) in [
            ("/slow", "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n", "\r\n\r\nok"),
            ("/chunks", "HTTP/1.1 200 OK\r\n", "\r\n\r\n2\r\nab\r\n02\r\ncd\r\n0\r\n\r\n"),
        ] {
            let client = request(&mut sim, path);
            sim.finish(client);
            sim.run_until(|sim| sim.is_closed(client));
            let text = String::from_utf8_lossy(sim.received(client)).into_owned();
            assert!(text.starts_with(beginning) && text.ends_with(end), "{text:?}");
        }
    });
}

#[test]
fn response_truncated_after_a_probe_resets_the_client() {
    for_seeds(10, |seed| {
        let (mut sim, asked) = simulation(seed, 256);
        let client = request(&mut sim, "/chunks");
        sim.finish(client);
        // Some clients mistake the probe's `0` for the last chunk if the connection closes after it.
        sim.run_until(|sim| sim.received(client).ends_with(b"ab\r\n0"));
        let replica = asked.borrow().last().expect("the replica received no request").0;
        sim.reset(replica);
        sim.run_until(|sim| sim.disconnected(client).is_some());
        assert_eq!(sim.disconnected(client), Some(DisconnectReason::Reset));
    });
}

#[test]
fn fin_from_an_http_1_0_proxy_is_a_disconnect() {
    for_seeds(10, |seed| {
        for path in ["/slow", "/chunks"] {
            let (mut sim, asked) = simulation(seed, 256);
            let client = sim.connect(NODE, 0);
            sim.send(client, format!("GET {path} HTTP/1.0\r\nHost: a\r\n\r\n").as_bytes());
            sim.run_until(|_| asked.borrow().iter().any(|(_, asked)| asked == path));
            sim.run_for(Duration::from_millis(5));
            let replica = asked.borrow().last().expect("the replica received no request").0;
            sim.finish(client);
            let is_freed = sim.run_within(FREED, |sim| sim.disconnected(replica).is_some());
            assert!(is_freed, "{path}: the replica was not freed in time");
        }
    });
}

#[test]
fn waiting_upload_of_a_half_closed_client_is_forwarded() {
    for_seeds(10, |seed| {
        // The upload waits either in the queue or for a new connection.
        for replica_max in [1, 256] {
            let (mut sim, _) = simulation(seed, replica_max);
            request(&mut sim, "/first");
            sim.run_for(Duration::from_millis(5));
            let upload = sim.connect(NODE, 0);
            sim.send(upload, b"POST /upload HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nhi");
            sim.finish(upload);
            sim.run_until(|sim| sim.is_closed(upload));
            let text = String::from_utf8_lossy(sim.received(upload)).into_owned();
            assert!(text.ends_with("\r\n\r\nok"), "{text:?}");
        }
    });
}

#[test]
fn a_request_whose_client_hung_up_leaves_the_queue() {
    for_seeds(10, |seed| {
        let (mut sim, asked) = simulation(seed, 1);
        let first = request(&mut sim, "/first");
        sim.run_for(Duration::from_millis(5));
        let second = request(&mut sim, "/second");
        sim.run_for(Duration::from_millis(5));
        assert!(close(&mut sim, second), "the client was not probed");
        let third = request(&mut sim, "/third");
        sim.run_until(|sim| [first, third].iter().all(|client| sim.received(*client).ends_with(b"ok")));
        assert!(!asked.borrow().iter().any(|(_, path)| path == "/second"));
    });
}
