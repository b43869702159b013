//! Tests forwarding between clients and replicas, and the behaviour when no replica is available.

use balancer::{Balancer, Config, Driver, RequestBuffering};
use machine::{Address, DisconnectReason, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;
use web::Network;

const NODE: NodeId = NodeId(0);

fn replica_at() -> Address {
    Address::Ip(([10, 1, 0, 1], 80).into())
}

fn config() -> Config {
    super::config(Driver::Static(vec![replica_at()]), 1)
}

/// The requests that the replica received, each with its connection.
type Received = Rc<RefCell<Vec<(Client, String)>>>;

/// Starts a replica that answers every request with `response`.
fn serve(sim: &mut Simulation<Balancer>, response: &'static str) -> Received {
    let received = Received::default();
    let seen = received.clone();
    sim.serve_at(replica_at(), move |client: Client, input: &mut Vec<u8>, output: &mut Say| {
        let text = String::from_utf8_lossy(input).into_owned();
        let is_chunked = text.contains("Transfer-Encoding: chunked");
        if text.ends_with("\r\n\r\n") && (!is_chunked || text.contains("\r\n0\r\n")) {
            input.clear();
            seen.borrow_mut().push((client, text));
            output.bytes(response.as_bytes());
        }
    });
    received
}

fn simulation(seed: u64, config: Config, response: &'static str) -> (Simulation<Balancer>, Received) {
    let mut sim = Simulation::new(seed, Setup::new(config).faults(Faults::none()));
    let received = serve(&mut sim, response);
    sim.run_for(Duration::from_secs(1));
    (sim, received)
}

/// Sends `text` on a new connection and returns the response. The connection stays open.
fn fetch(sim: &mut Simulation<Balancer>, text: &str) -> String {
    let client = sim.connect(NODE, 0);
    sim.send(client, text);
    sim.run_until(|sim| !sim.received(client).is_empty());
    sim.run_for(Duration::from_millis(5));
    String::from_utf8_lossy(sim.received(client)).into_owned()
}

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

#[test]
fn without_a_replica_a_request_is_refused_at_once() {
    for_seeds(10, |seed| {
        let mut sim = Simulation::<Balancer>::new(seed, Setup::new(config()).cores(2).faults(Faults::none()));
        let early = sim.connect(NODE, 0);
        sim.send(early, "GET /early HTTP/1.1\r\nHost: a\r\n\r\n");
        // The limit of 20 s is shorter than the queue timeout, so this 503 cannot come from a timeout in the queue.
        let is_refused = |sim: &Simulation<Balancer>| sim.received(early).starts_with(b"HTTP/1.1 503 ");
        assert!(
            sim.run_within(Duration::from_secs(20), is_refused),
            "the request was queued although no replica is expected"
        );
        let before = sim.now();
        let late = sim.connect(NODE, 0);
        sim.send(late, "HEAD /late HTTP/1.1\r\nHost: a\r\n\r\n");
        sim.run_until(|sim| !sim.received(late).is_empty());
        assert!(sim.now().since(before) < Duration::from_millis(50));
        assert!(sim.received(late).ends_with(b"\r\n\r\n"), "the response to HEAD should have no body");
    });
}

#[test]
fn only_a_trusted_proxy_can_set_protocol_and_client_address() {
    let request =
        "GET / HTTP/1.1\r\nHost: inner\r\nX-Forwarded-For: 1.1.1.1\r\nX-Forwarded-Proto: https\r\n\r\n";
    for (is_trusted, proto) in [(true, "https"), (false, "http")] {
        let mut config = config();
        if is_trusted {
            config.traffic.trusted_proxies.extend(Network::new(Ipv4Addr::UNSPECIFIED.into(), 0));
        }
        let (mut sim, received) = simulation(1, config, OK);
        fetch(&mut sim, request);
        let text = received.borrow().last().expect("the replica received no request").1.clone();
        assert!(text.contains(&format!("X-Forwarded-Proto: {proto}\r\n")), "{text}");
        assert_eq!(text.contains("X-Forwarded-For: 1.1.1.1, "), is_trusted, "{text}");
    }
}

#[test]
fn missing_host_header_is_added() {
    let (mut sim, received) = simulation(1, config(), OK);
    fetch(&mut sim, "GET / HTTP/1.0\r\n\r\n");
    let text = received.borrow().last().expect("the replica received no request").1.clone();
    assert!(text.starts_with("GET / HTTP/1.1\r\nHost: localhost\r\n"), "{text}");
}

#[test]
fn reload_updates_proxy_trust_on_open_connections() {
    let (mut sim, received) = simulation(1, config(), OK);
    let client = sim.connect(NODE, 0);
    for proto in ["http", "https"] {
        sim.take_received(client);
        sim.send(client, "GET / HTTP/1.1\r\nHost: a\r\nX-Forwarded-Proto: https\r\n\r\n");
        sim.run_until(|sim| !sim.received(client).is_empty());
        let text = received.borrow().last().expect("the replica received no request").1.clone();
        assert!(text.contains(&format!("X-Forwarded-Proto: {proto}\r\n")), "{text}");
        let mut config = config();
        config.traffic.trusted_proxies.extend(Network::new(Ipv4Addr::UNSPECIFIED.into(), 0));
        sim.reload(config);
        sim.run_for(Duration::from_millis(100));
    }
}

#[test]
fn trailers_pass_in_both_directions() {
    let response =
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\nDigest: b\r\nHost: b\r\n\r\n";
    let mut config = config();
    config.handling.request_buffering = RequestBuffering::Never;
    let (mut sim, received) = simulation(1, config, response);
    let body = "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\nDigest: a\r\nContent-Length: 9\r\n\r\n";
    let text =
        fetch(&mut sim, &format!("POST / HTTP/1.1\r\nHost: a\r\nConnection: te\r\nTE: trailers\r\n{body}"));
    assert!(text.ends_with("2\r\nok\r\n0\r\nDigest: b\r\n\r\n"), "{text}");
    let sent = received.borrow().last().expect("the replica received no request").1.clone();
    assert!(sent.ends_with("2\r\nhi\r\n0\r\nDigest: a\r\n\r\n"), "{sent}");
    assert!(sent.contains("Connection: te\r\nTE: trailers\r\n"), "{sent}");
    let text = fetch(&mut sim, "GET / HTTP/1.0\r\nHost: a\r\n\r\n");
    assert!(text.ends_with("\r\n\r\nok"), "HTTP/1.0 has no trailers: {text}");
}

#[test]
fn malformed_first_chunk_gives_502_if_it_arrives_promptly() {
    // Many servers send the response head before the first chunk. The proxy holds the head back only briefly. If the malformed chunk
    // arrives later, the client has already received status 200.
    for (pause, status) in [(0, 502), (2, 502), (100, 200)] {
        let (mut sim, _) = simulation(1, config(), OK);
        sim.unserve(&replica_at());
        sim.serve_at(replica_at(), move |_: Client, input: &mut Vec<u8>, output: &mut Say| {
            if input.ends_with(b"\r\n\r\n") {
                input.clear();
                output.bytes(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n");
                output.wait(Duration::from_millis(pause));
                output.bytes(b"xyz\r\n");
            }
        });
        let text = fetch(&mut sim, "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n");
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "after {pause} ms: {text}");
    }
}

#[test]
fn truncated_response_is_forwarded_and_detectable() {
    // An HTTP/1.0 client would take a normal close for the end of the body, so only a reset shows the truncation.
    for (version, needs_reset) in [("1.1", false), ("1.0", true)] {
        for is_reset in [false, true] {
            let (mut sim, _) = simulation(1, config(), OK);
            sim.unserve(&replica_at());
            sim.serve_at(replica_at(), move |_: Client, input: &mut Vec<u8>, output: &mut Say| {
                if input.ends_with(b"\r\n\r\n") {
                    input.clear();
                    output.bytes(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n");
                    output.wait(Duration::from_millis(100));
                    if is_reset { output.reset() } else { output.bytes(b"xyz\r\n") }
                }
            });
            let client = sim.connect(NODE, 0);
            sim.send(client, format!("GET / HTTP/{version}\r\nHost: a\r\n\r\n").as_bytes());
            sim.run_until(|sim| sim.is_closed(client));
            let text = String::from_utf8_lossy(sim.received(client)).into_owned();
            assert!(text.contains("ab") && !text.contains("\r\n0\r\n"), "{text}");
            assert_eq!(sim.disconnected(client) == Some(DisconnectReason::Reset), needs_reset);
        }
    }
}

#[test]
fn non_idempotent_request_avoids_long_idle_connections() {
    let (mut sim, received) = simulation(1, config(), OK);
    let mut connection_of = |method: &str, pause: Duration| {
        sim.run_for(pause);
        fetch(&mut sim, &format!("{method} / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n"));
        received.borrow().last().expect("the replica received no request").0
    };
    let (short, long) = (Duration::from_millis(500), Duration::from_millis(1500));
    let first = connection_of("POST", short);
    assert_eq!(connection_of("POST", short), first);
    assert_eq!(connection_of("GET", long), first);
    assert_ne!(connection_of("POST", long), first);
}
