//! Tests the results of requests: missing units, recorded steps, topology replacement, and delivery to external
//! programs.

use crate::simulation::{NODE, answered, bodies, request};
use serde_json::{Value, json};
use sim::{Client, Faults, Say, Setup, Simulation};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use waves::{Config, Network, Waves, plain_units};

const LINE: &[(u32, u32)] = &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 5)];
const RING: &[(u32, u32)] = &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 5), (5, 0)];
const THREE: &str = r#"{"nodes":["a","b","c"],"links":[[0,1],[1,2]]}"#;
const TWO_PARTS: &[(u32, u32)] = &[(0, 1), (1, 2), (3, 4), (4, 5)];

/// Creates a simulation of six units on three cores, and connects a client to the main HTTP port.
fn network(links: &[(u32, u32)]) -> (Simulation<Waves>, Client) {
    network_of_seed(7, links)
}

fn network_of_seed(seed: u64, links: &[(u32, u32)]) -> (Simulation<Waves>, Client) {
    let config = Config {
        network: Arc::new(Network::new(plain_units(6, 2), links).expect("invalid network")),
        http: vec![([127, 0, 0, 1], 7999).into()],
        ..Config::default()
    };
    let mut sim = Simulation::new(seed, Setup::new(config).cores(3).faults(Faults::none()));
    let client = sim.connect(NODE, 0);
    (sim, client)
}

/// Sends a request and returns the response body.
fn fetch(sim: &mut Simulation<Waves>, client: Client, method: &str, target: &str) -> String {
    let before = bodies(sim, client).len();
    request(sim, client, method, target);
    answer(sim, client, before)
}

fn answer(sim: &mut Simulation<Waves>, client: Client, before: usize) -> String {
    assert!(answered(sim, &[(client, before + 1)]), "no answer");
    // A wave that the request has started or ended proceeds a little further.
    sim.run_for(Duration::from_millis(10));
    bodies(sim, client).pop().expect("the request was not answered")
}

/// Returns an HTTP request that replaces the topology.
fn replacement(topology: &str) -> String {
    let head = "POST /topology?name=my%20net.json HTTP/1.1\r\nHost: localhost\r\n";
    format!("{head}Content-Length: {}\r\n\r\n{topology}", topology.len())
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Checks that after `changes`, each kind of wave reports exactly the `missing` units within three seconds.
#[track_caller]
fn check_missing(links: &[(u32, u32)], changes: &[&str], missing: &[u32]) {
    for wave in
        ["algorithm=echo&purpose=status", "algorithm=echo&purpose=count", "algorithm=finn&purpose=count"]
    {
        let (mut sim, client) = network(links);
        for change in changes {
            assert_eq!(parsed(&fetch(&mut sim, client, "POST", change))["status"], "ok", "{change}");
        }
        fetch(&mut sim, client, "POST", &format!("/waves?{wave}"));
        sim.run_for(Duration::from_secs(3));
        let state = parsed(&fetch(&mut sim, client, "GET", "/state"));
        let report = &state["reports"][0];
        let found = report["missing"].as_array().unwrap_or_else(|| panic!("{wave}: no report in {state}"));
        let found: Vec<Value> = found.iter().map(|each| each[1].clone()).collect();
        assert_eq!(json!(found), json!(missing), "{wave}: {report}");
        assert_eq!((&report["units"], &report["of"]), (&json!(6 - missing.len()), &json!(6)), "{wave}");
        // `dependence` is `held` if every unit took part before the result was known, and `excused` if a failure or a disconnected graph
        // prevented that. If a failure occurred but the wave still reached every unit, either value is possible.
        if !missing.is_empty() {
            assert_eq!(report["dependence"], "excused", "{wave}: {report}");
        } else if changes.is_empty() {
            assert_eq!(report["dependence"], "held", "{wave}: {report}");
        }
    }
}

#[test]
fn report_lists_exactly_the_unreached_units() {
    check_missing(LINE, &[], &[]);
    // The units behind a cut link are missing, unless the wave reaches them by another path.
    check_missing(LINE, &["/cut?a=8002&b=8003"], &[3, 4, 5]);
    check_missing(RING, &["/cut?a=8002&b=8003"], &[]);
    // A dead unit is missing, together with any units behind it.
    check_missing(RING, &["/kill?unit=8003"], &[3]);
    check_missing(LINE, &["/kill?unit=8004"], &[4, 5]);
    // A ring that is cut in two, and a network that was never connected.
    check_missing(RING, &["/cut?a=8000&b=8001", "/cut?a=8003&b=8004"], &[1, 2, 3]);
    check_missing(TWO_PARTS, &[], &[3, 4, 5]);
}

/// The link is healed before the wave ends, so the final state of the network does not show which units were missed.
/// The wave's result does not show it either, because a counting wave does not list the units that it reached.
#[test]
fn unreached_units_stay_missing_after_the_link_is_healed() {
    let (mut sim, client) = network(LINE);
    fetch(&mut sim, client, "POST", "/cut?a=8002&b=8003");
    fetch(&mut sim, client, "POST", "/waves?algorithm=echo&purpose=count");
    fetch(&mut sim, client, "POST", "/heal?a=8002&b=8003");
    sim.run_for(Duration::from_secs(3));
    let state = parsed(&fetch(&mut sim, client, "GET", "/state"));
    let report = &state["reports"][0];
    assert_eq!(report["units"], 3, "{report}");
    assert_eq!(report["missing"], json!([[2, 3, "silent"], [2, 4, "silent"], [2, 5, "silent"]]));
}

#[test]
fn partial_tree_lists_the_missing_units() {
    let (mut sim, client) = network(TWO_PARTS);
    let tree = parsed(&fetch(&mut sim, client, "GET", "/echo"));
    assert_eq!((&tree["units"], &tree["of"]), (&json!(3), &json!(6)));
    assert_eq!(tree["missing"], json!([8003, 8004, 8005]));
    let (mut sim, client) = network(LINE);
    assert!(
        parsed(&fetch(&mut sim, client, "GET", "/echo")).get("missing").is_none(),
        "a complete tree should not list missing units"
    );
}

/// When the initiator dies, the request must fail immediately, although the wave itself ends only at its time limit.
#[test]
fn echo_request_fails_when_its_initiator_dies() {
    let (mut sim, client) = network(LINE);
    let (waiting, socket) = (sim.connect(NODE, 0), upgraded(&mut sim));
    fetch(&mut sim, client, "POST", "/kill?unit=8003");
    request(&mut sim, waiting, "GET", "/echo");
    send_text(&mut sim, socket, r#"{"route":"echo"}"#);
    sim.run_for(Duration::from_millis(10));
    fetch(&mut sim, client, "POST", "/kill?unit=8000");
    for requester in [waiting, socket] {
        let received = String::from_utf8_lossy(sim.received(requester));
        assert!(received.contains("the unit is dead"), "{received}");
    }
}

#[test]
fn finn_request_gets_a_reply_only_if_its_wave_cannot_start() {
    let (mut sim, client) = network(LINE);
    let socket = upgraded(&mut sim);
    // Each wave keeps waiting for the dead unit.
    fetch(&mut sim, client, "POST", "/kill?unit=8003");
    sim.take_received(socket);
    let mut request_waves = |count| {
        (0..count).for_each(|_| send_text(&mut sim, socket, r#"{"route":"finn"}"#));
        sim.run_for(Duration::from_millis(100));
        String::from_utf8_lossy(&sim.take_received(socket)).into_owned()
    };
    assert_eq!(request_waves(Config::default().limits.waves_max), "");
    let replies = request_waves(2);
    assert_eq!(replies.matches("the wave cannot be started").count(), 2, "{replies}");
}

#[test]
fn unknown_unit_port_is_rejected() {
    let (mut sim, client) = network(LINE);
    for target in ["/tasks?unit=9999&count=3", "/waves?unit=9999", "/waves?unit=unit-1"] {
        assert!(fetch(&mut sim, client, "POST", target).contains("there is no such unit"), "{target}");
    }
    let state = parsed(&fetch(&mut sim, client, "GET", "/state"));
    assert!(state["units"].as_array().is_some_and(|units| units.iter().all(|unit| unit[3] == 0)), "{state}");
}

#[test]
fn finished_wave_has_recorded_steps() {
    let (mut sim, client) = network(RING);
    assert!(fetch(&mut sim, client, "GET", "/wave/0.1").contains("no record"));
    let started = parsed(&fetch(&mut sim, client, "POST", "/waves?algorithm=echo&purpose=status"));
    sim.run_for(Duration::from_millis(100));
    let id = started["wave"].as_str().expect("the response has no wave id");
    let wave = parsed(&fetch(&mut sim, client, "GET", &format!("/wave/{id}")));
    let steps = wave["steps"].as_array().expect("the field is not a list");
    assert_eq!((&wave["wave"], &wave["algorithm"]), (&json!(id), &json!("Echo")));
    assert_eq!(steps.len(), 1 + 2 * RING.len(), "expected one start step and two messages per link");
    assert_eq!(steps.iter().filter(|step| step["kind"] == "start" && step["from"].is_null()).count(), 1);
    assert_eq!((wave["reports"].as_array().map(Vec::len), &wave["steps_more"]), (Some(1), &json!(0)));
    assert_eq!(wave["units"].as_array().map(Vec::len), Some(6));
}

#[test]
fn uploaded_topology_replaces_the_network() {
    let (mut sim, client) = network(RING);
    let send = |sim: &mut Simulation<Waves>, body: &str| {
        let before = bodies(sim, client).len();
        sim.send(client, replacement(body));
        parsed(&answer(sim, client, before))
    };
    let refused = send(&mut sim, "{\"nodes\":[\"a\",\"b\"],\n\"links\":[[0,7]]}");
    assert_eq!(refused["message"], "line 2: a link ends at 7, which matches no node");
    fetch(&mut sim, client, "POST", "/tasks?unit=8005&count=3");
    fetch(&mut sim, client, "POST", "/kill?unit=8001");
    assert_eq!(send(&mut sim, THREE)["status"], "ok");
    let state = parsed(&fetch(&mut sim, client, "GET", "/state"));
    assert_eq!(
        (&state["label"], &state["links"]),
        (&json!("topology=mynet.json"), &json!([[0, 1, 0], [1, 2, 0]]))
    );
    let units = state["units"].as_array().expect("the field is not a list");
    assert!(units.len() == 3 && units.iter().all(|unit| unit[3] == 0 && unit[4] == 1), "{units:?}");
    let tree = fetch(&mut sim, client, "GET", "/echo");
    assert!(tree.matches("\"name\"").count() == 3 && !tree.contains("missing"), "{tree}");
}

/// A load query waits for replies from all cores. If the topology is replaced before the last reply arrives, the queried unit may
/// be gone, but the request must still get a response.
#[test]
fn load_query_is_answered_when_its_unit_is_removed() {
    for seed in 0..20 {
        let (mut sim, first) = network_of_seed(seed, LINE);
        // Connect one client to each core.
        let clients = [first, sim.connect(NODE, 0), sim.connect(NODE, 0)];
        sim.run_for(Duration::from_millis(10));
        let specs = "GET /units/8005/specs HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let client = clients[seed as usize % clients.len()];
        sim.send(client, format!("{specs}{}", replacement(THREE)));
        assert!(answered(&mut sim, &[(client, 2)]), "no answer");
        assert_eq!(parsed(&bodies(&sim, client)[1])["status"], "ok");
    }
}

#[test]
fn old_waves_do_not_affect_a_replaced_network() {
    let (mut sim, client) = network(LINE);
    let waiting = sim.connect(NODE, 0);
    // Kill a unit, so that the waves wait a second for it and are still running when the network is replaced.
    fetch(&mut sim, client, "POST", "/kill?unit=8004");
    fetch(&mut sim, client, "POST", "/waves?algorithm=finn&purpose=tasks");
    request(&mut sim, waiting, "GET", "/units/8005/echo");
    sim.run_for(Duration::from_millis(100));
    sim.send(client, replacement(THREE));
    assert!(answered(&mut sim, &[(client, 3), (waiting, 1)]), "no answer");
    let tree = parsed(&bodies(&sim, waiting)[0]);
    assert_eq!(
        (&tree["port"], &tree["of"]),
        (&json!(8005), &json!(6)),
        "the tree should describe the old network"
    );
    sim.run_for(Duration::from_secs(4));
    let state = parsed(&fetch(&mut sim, client, "GET", "/state"));
    let units = state["units"].as_array().expect("the field is not a list");
    assert!(units.len() == 3 && units.iter().all(|unit| unit[3] == 0), "an old wave added tasks: {units:?}");
    assert_eq!(state["reports"], json!([]));
}

/// Opens a WebSocket to the main port.
fn upgraded(sim: &mut Simulation<Waves>) -> Client {
    let socket = sim.connect(NODE, 0);
    let upgrade = "GET /ws HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n";
    sim.send(socket, upgrade);
    sim.run_for(Duration::from_millis(10));
    socket
}

fn send_text(sim: &mut Simulation<Waves>, socket: Client, text: &str) {
    let mut frame = Vec::new();
    wire::websocket::Socket::client(1024).text(text, &mut frame);
    sim.send(socket, frame);
}

/// A receiver that accepts a WebSocket upgrade and records the bytes that follow.
fn program(delivered: Rc<RefCell<Vec<u8>>>) -> impl FnMut(Client, &mut Vec<u8>, &mut Say) + 'static {
    move |_, input, output| {
        let text = String::from_utf8_lossy(input).into_owned();
        if let Some(key) = text.lines().find_map(|line| line.strip_prefix("Sec-WebSocket-Key: ")) {
            let accept = wire::websocket::accept(key).expect("the key is valid");
            let head = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n";
            output.bytes(format!("{head}Sec-WebSocket-Accept: {accept}\r\n\r\n").as_bytes());
        } else {
            delivered.borrow_mut().extend_from_slice(input);
        }
        input.clear();
    }
}

/// The receiver's address may have the same port number as a unit, provided that the unit does not listen on that port.
#[test]
fn tree_is_delivered_to_the_receiver_address() {
    let (mut sim, client) = network(LINE);
    let delivered = Rc::new(RefCell::new(Vec::new()));
    sim.serve_at(SocketAddr::from(([127, 0, 0, 1], 8003)), program(delivered.clone()));
    // A remote client cannot have results delivered to this machine.
    let remote = sim.connect(NODE, SocketAddr::new(Simulation::<Waves>::ip(NODE), 7999));
    let refused = fetch(&mut sim, remote, "GET", "/echo_ws?receiver=ws://localhost:8003/ws");
    assert!(refused.contains("may not be sent to") && sim.served().is_empty(), "{refused}");
    let started = fetch(&mut sim, client, "GET", "/echo_ws?receiver=ws://localhost:8003/ws");
    assert_eq!(parsed(&started)["status"], "success");
    sim.run_for(Duration::from_secs(1));
    let mut socket = wire::websocket::Socket::server(1 << 20);
    let bytes = delivered.borrow().clone();
    let Some(wire::websocket::Incoming::Text(text)) = socket.take(&mut &bytes[..], &mut Vec::new()) else {
        panic!("no text in {} bytes", bytes.len())
    };
    let message = parsed(&text);
    assert_eq!((&message["route"], &message["payload"]["port"]), (&json!("echo_back"), &json!(8000)));
}

#[test]
fn http_sender_is_treated_like_a_ws_sender() {
    let (mut sim, _) = network(LINE);
    let delivered = Rc::new(RefCell::new(Vec::new()));
    sim.serve_at(SocketAddr::from(([127, 0, 0, 1], 9000)), program(delivered.clone()));
    let remote = sim.connect(NODE, SocketAddr::new(Simulation::<Waves>::ip(NODE), 7999));
    let refused = fetch(&mut sim, remote, "GET", "/echo_ws?receiver=http://localhost:9000/ws");
    assert!(refused.contains("may not be sent to") && sim.served().is_empty(), "{refused}");
    let (socket, viewer) = (upgraded(&mut sim), upgraded(&mut sim));
    send_text(&mut sim, socket, r#"{"route":"echo","sender":"http://localhost:9000/ws"}"#);
    sim.run_until(|_| !delivered.borrow().is_empty());
    send_text(&mut sim, socket, r#"{"route":"echo","sender":"http://localhost:7999/ws"}"#);
    sim.run_until(|sim| String::from_utf8_lossy(sim.received(viewer)).contains("echo_back"));
}

#[test]
fn wave_runs_despite_a_forbidden_receiver() {
    let (mut sim, client) = network(LINE);
    let started = parsed(&fetch(&mut sim, client, "GET", "/echo_ws?receiver=ws://unit-a:9000/ws"));
    assert_eq!(started["status"], "success", "{started}");
    assert!(started["message"].as_str().is_some_and(|text| text.contains("--receiver-hosts")), "{started}");
    let socket = upgraded(&mut sim);
    send_text(&mut sim, socket, r#"{"route":"echo","sender":"ws://unit-a:9000/ws"}"#);
    sim.run_for(Duration::from_millis(100));
    let received = String::from_utf8_lossy(sim.received(socket));
    assert!(received.contains(r#"{"route":"echo_back","payload":{"name":"unit-0""#), "{received}");
}

#[test]
fn silent_receiver_times_out() {
    let (mut sim, client) = network(LINE);
    let silent = |_: Client, input: &mut Vec<u8>, _: &mut Say| input.clear();
    sim.serve_at(SocketAddr::from(([127, 0, 0, 1], 9000)), silent);
    fetch(&mut sim, client, "GET", "/echo_ws?receiver=ws://localhost:9000/ws");
    sim.run_for(Duration::from_secs(5));
    let [receiver] = sim.served()[..] else { panic!("expected exactly one connection") };
    assert!(sim.is_open(receiver), "the delivery was aborted before its ten-second timeout");
    sim.run_for(Duration::from_secs(6));
    assert!(sim.disconnected(receiver).is_some(), "the delivery never timed out");
}
