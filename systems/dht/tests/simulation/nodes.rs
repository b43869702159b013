//! Tests a cluster whose keys are spread over a fixed list of nodes. Clients of the framed text protocol send requests to any node, and
//! that node forwards each request to the key's owner. Meanwhile connections are reset, dials fail, and nodes are killed and restarted.
//!
//! The tests check the protocol's guarantees. Replies must come in request order; each value contains its key and a
//! number, so a misplaced reply is detected. A request that failed, or whose client lost its connection, may have been
//! executed, or may still be executed later. The outcome of every other request is known.

use crate::{Dht, ask_for_a_second as ask, check, config, node_setup};
use dht::nodes::{Node, fingerprint, placement};
use dht::{Config, Limits, Network};
use machine::{NodeId, Rng};
use sim::{BrokenGuarantees, Client, Counts, Faults, Setup, Simulation, for_seeds};
use state::Slot;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;
use wire::frame;

const SEEDS: u64 = 60;
const CLIENTS: usize = 4;
const BURSTS: usize = 12;
const KEYS: u64 = 8;
/// Must exceed the longest time that a request can take. A request may wait for a dial, for an unresponsive node, and for a killed node to
/// restart.
const TIMEOUT: Duration = Duration::from_secs(40);
const FRAME: u16 = 5050;
const RESP: u16 = 6379;

fn nodes(count: u16, cores: u16) -> Vec<Node> {
    let at = |id, port| SocketAddr::new(Simulation::<Dht>::ip(NodeId(id)), port);
    (0..count).map(|id| Node { frame: at(id, FRAME), resp: Some(at(id, RESP)), cores }).collect()
}

fn setup(count: u16, cores: u16) -> Setup<Config> {
    let config = Config {
        network: Network {
            resp: Some(([0, 0, 0, 0], RESP).into()),
            frame: Some(([0, 0, 0, 0], FRAME).into()),
            ..Network::default()
        },
        nodes: nodes(count, cores),
        ..config(Limits { pending_max: 20, ..Limits::default() })
    };
    node_setup(config).nodes(count).cores(cores)
}

/// A client that connects again when its connection is lost, and the possible values of its keys.
struct Session {
    index: usize,
    client: Client,
    received: Vec<u8>,
    pending: VecDeque<Pending>,
    keys: BTreeMap<String, PossibleValues>,
    number: u64,
    failures: u64,
}

/// A request without a reply.
struct Pending {
    key: String,
    request: Request,
}

enum Request {
    Put(Vec<u8>),
    Get,
    Rem,
}

/// The possible values of a key; `None` means that the key does not exist.
#[derive(Default)]
struct PossibleValues {
    /// The value after the last request that was answered. The outer `None` means that no request has been answered yet.
    last: Option<Option<Vec<u8>>>,
    /// The values that requests with an unknown outcome would store. Such a request may still be executed at any later time.
    uncertain: BTreeSet<Option<Vec<u8>>>,
    /// The key's node may be killed, which removes the key.
    can_vanish: bool,
}

impl Session {
    fn new(index: usize, client: Client, can_vanish: bool) -> Self {
        let unknown = || PossibleValues { can_vanish, ..PossibleValues::default() };
        let keys = (0..KEYS).map(|key| (format!("{index}:{key}"), unknown())).collect();
        Self { index, client, received: Vec::new(), pending: VecDeque::new(), keys, number: 0, failures: 0 }
    }

    fn request(&mut self, rng: &mut Rng, requests: &mut Vec<u8>) {
        let key = format!("{}:{}", self.index, rng.below(KEYS));
        self.number += 1;
        let request = match rng.below(5) {
            0..2 => Request::Get,
            2..4 => {
                let length = if rng.below(12) == 0 { 40_000 } else { 0 };
                let mut value = format!("{key} {}", self.number).into_bytes();
                value.resize(value.len() + length, b'.');
                Request::Put(value)
            }
            _ => Request::Rem,
        };
        let framed = match &request {
            Request::Put(value) => frame::Request::Put { key: key.as_bytes(), value },
            Request::Get => frame::Request::Get { key: key.as_bytes() },
            Request::Rem => frame::Request::Rem { key: key.as_bytes() },
        };
        frame::write_request(requests, framed);
        self.pending.push_back(Pending { key, request });
    }

    /// Checks the replies that have arrived.
    fn read_replies(&mut self, simulation: &mut Simulation<Dht>) -> Result<(), String> {
        self.received.extend(simulation.take_received(self.client));
        while let wire::Outcome::Done { value, used } = frame::read(&self.received, usize::MAX) {
            let Pending { key, request } = self.pending.pop_front().ok_or("a reply without a request")?;
            let possible = self.keys.get_mut(&key).expect("the key belongs to this session");
            if possible.is_failure(&request, value, &key)? {
                self.failures += 1;
            }
            self.received.drain(..used);
        }
        Ok(())
    }

    /// Records the loss of the connection. Each request without a reply may or may not be executed.
    fn disconnect(&mut self) {
        for Pending { key, request } in self.pending.drain(..) {
            self.keys.get_mut(&key).expect("the key belongs to this session").add_uncertain(request);
        }
        self.received.clear();
    }
}

impl PossibleValues {
    /// Checks the reply to `request` and returns whether it is a failure.
    fn is_failure(&mut self, request: &Request, reply: &[u8], key: &str) -> Result<bool, String> {
        let wrong = || Err(format!("{key}: {} is not possible", reply[..reply.len().min(60)].escape_ascii()));
        if reply.starts_with(b"FAILURE node ") {
            if let Request::Put(value) = request {
                self.uncertain.insert(Some(value.clone()));
            } else if let Request::Rem = request {
                self.uncertain.insert(None);
            }
            return Ok(true);
        }
        let was = match (request, reply) {
            (Request::Put(_), b"SUCCESS") => None,
            (Request::Put(_), _) => return wrong(),
            (Request::Get, b"NONE") | (Request::Rem, b"NONE") => Some(None),
            (Request::Get, value) => Some(Some(value.to_vec())),
            (Request::Rem, b"SUCCESS") => match &self.last {
                Some(None) if self.uncertain.iter().all(Option::is_none) => return wrong(),
                _ => None,
            },
            (Request::Rem, _) => return wrong(),
        };
        if let Some(was) = was {
            // Even if the previous value is unknown, the reply must belong to this key. Each value begins with its key.
            let is_possible = match &self.last {
                Some(last) => {
                    *last == was || self.uncertain.contains(&was) || (self.can_vanish && was.is_none())
                }
                None => was.as_ref().is_none_or(|value| value.starts_with(key.as_bytes())),
            };
            if !is_possible {
                return wrong();
            }
            self.last = Some(was);
        }
        match request {
            Request::Put(value) => self.last = Some(Some(value.clone())),
            Request::Rem => self.last = Some(None),
            Request::Get => {}
        }
        Ok(false)
    }

    fn add_uncertain(&mut self, request: Request) {
        match request {
            Request::Put(value) => self.uncertain.insert(Some(value)),
            Request::Rem => self.uncertain.insert(None),
            Request::Get => false,
        };
    }
}

fn connect(simulation: &mut Simulation<Dht>) -> Client {
    let nodes = u64::from(simulation.nodes());
    loop {
        let node = NodeId(simulation.workload().below(nodes) as u16);
        if simulation.is_alive(node) {
            return simulation.connect(node, 1);
        }
        simulation.run_for(Duration::from_millis(10));
    }
}

/// Runs one simulation in two phases. The first phase has faults. The second has none, so every request in it must succeed.
fn run(seed: u64, faults: Faults, broken: BrokenGuarantees) -> Result<(u64, u64, Counts), String> {
    let shape = seed % 6;
    let can_vanish = faults.kill;
    let mut setup = setup(2 + (shape % 3) as u16, 1 + (shape / 3) as u16).faults(faults).lies(broken);
    // Make the output buffers so small that connections to other nodes sometimes fill up.
    setup.limits.output_high = 500 + 97 * (seed % 50) as usize;
    setup.limits.output_low = setup.limits.output_high / 4;
    let mut simulation = Simulation::<Dht>::new(seed, setup);
    let mut sessions: Vec<Session> =
        (0..CLIENTS).map(|index| Session::new(index, connect(&mut simulation), can_vanish)).collect();
    for _ in 0..BURSTS {
        for session in &mut sessions {
            burst(&mut simulation, session)?;
        }
        let pause = simulation.workload().below(400_000);
        simulation.run_for(Duration::from_micros(pause));
    }
    check_without_faults(&mut simulation, &mut sessions)?;
    let failures = sessions.iter().map(|session| session.failures).sum();
    Ok((simulation.trace_hash(), failures, simulation.counts().clone()))
}

fn burst(simulation: &mut Simulation<Dht>, session: &mut Session) -> Result<(), String> {
    session.read_replies(simulation)?;
    if simulation.is_closed(session.client) {
        session.disconnect();
        session.client = connect(simulation);
    }
    let mut requests = Vec::new();
    for _ in 0..simulation.workload().below(30) {
        session.request(simulation.workload(), &mut requests);
    }
    simulation.send(session.client, requests);
    Ok(())
}

/// Stops the faults, and checks that every request then succeeds and that stored values can be read back.
fn check_without_faults(simulation: &mut Simulation<Dht>, sessions: &mut [Session]) -> Result<(), String> {
    simulation.stop_faults();
    simulation.run_for(TIMEOUT);
    for session in sessions.iter_mut() {
        session.read_replies(simulation)?;
        let is_lost = simulation.is_closed(session.client);
        if !is_lost && !session.pending.is_empty() {
            return Err(format!("{} requests without a reply", session.pending.len()));
        }
        session.disconnect();
        session.client = connect(simulation);
        session.keys.values_mut().for_each(|possible| *possible = PossibleValues::default());
    }
    for session in sessions.iter_mut() {
        let failures = session.failures;
        let mut requests = Vec::new();
        for key in session.keys.keys().cloned().collect::<Vec<_>>() {
            let value = format!("{key} at last").into_bytes();
            frame::write_request(&mut requests, frame::Request::Put { key: key.as_bytes(), value: &value });
            frame::write_request(&mut requests, frame::Request::Get { key: key.as_bytes() });
            session.pending.push_back(Pending { key: key.clone(), request: Request::Put(value) });
            session.pending.push_back(Pending { key, request: Request::Get });
        }
        simulation.send(session.client, requests);
        simulation.run_for(Duration::from_secs(5));
        session.read_replies(simulation)?;
        if !session.pending.is_empty() || session.failures > failures {
            return Err(format!(
                "{} without a reply, {} failed without faults",
                session.pending.len(),
                session.failures - failures
            ));
        }
    }
    Ok(())
}

#[test]
fn requests_are_forwarded_and_answered() {
    let mut counts = Counts::new();
    for_seeds(SEEDS, |seed| {
        let (hash, failures, seen) =
            run(seed, Faults::rough(), BrokenGuarantees::none()).unwrap_or_else(|why| panic!("{why}"));
        assert_eq!(failures, 0, "no request should fail, because no connection was lost");
        counts.add(&seen);
        if seed % 20 == 0 {
            let again = run(seed, Faults::rough(), BrokenGuarantees::none()).map(|(hash, ..)| hash);
            assert_eq!(again, Ok(hash), "the same seed gave another run");
        }
    });
    counts.assert_all(&["on_open dialled", "on_peer parcel", "on_bytes held", "on_room"]);
}

/// Runs all seeds with these faults. Returns the number of failed requests and the counts of simulated events.
fn run_all(faults: &Faults) -> (u64, Counts) {
    let (mut failed, mut counts) = (0, Counts::new());
    for_seeds(SEEDS, |seed| {
        let (_, failures, seen) =
            run(seed, faults.clone(), BrokenGuarantees::none()).unwrap_or_else(|why| panic!("{why}"));
        failed += failures;
        counts.add(&seen);
    });
    (failed, counts)
}

#[test]
fn a_lost_request_fails_and_replies_stay_in_order() {
    let (failed, counts) = run_all(&Faults { reset: 10, ..Faults::harsh() });
    assert!(failed > 0, "no request failed: the faults had no effect");
    counts.assert_all(&["fault: reset", "fault: refused dial", "fault: lost dial", "on_end reset"]);
}

#[test]
fn requests_to_a_killed_node_fail_until_it_restarts() {
    let (failed, counts) =
        run_all(&Faults { kill: true, blow_every: Duration::from_secs(1), ..Faults::harsh() });
    assert!(failed > 0, "no request failed: the faults had no effect");
    counts.assert_all(&["kill", "restart", "on_open dialled"]);
}

/// Checks the test itself: it must detect a runtime that breaks its guarantees.
#[test]
fn broken_guarantees_are_noticed() {
    let all = [
        BrokenGuarantees { lose_tell: 30, ..BrokenGuarantees::none() },
        BrokenGuarantees { wrong_byte: 30, ..BrokenGuarantees::none() },
    ];
    for broken in all {
        assert!(
            crate::fails(SEEDS, |seed| run(seed, Faults::rough(), broken).unwrap()),
            "{broken:?} was not noticed"
        );
    }
}

/// Returns a key that belongs to `node`.
fn key_of(nodes: &[Node], node: NodeId) -> String {
    let placement = placement(nodes).expect("there are nodes");
    let mut keys = (0..).map(|number: u32| number.to_string());
    keys.find(|key| placement.owner(Slot::of(key.as_bytes())).0 == node).expect("each node has keys")
}

fn framed(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::write(&mut bytes, &[text.as_bytes()]);
    bytes
}

#[test]
fn resp_clients_are_redirected() {
    let mut simulation = Simulation::<Dht>::new(1, setup(2, 1));
    let nodes = nodes(2, 1);
    let (here, there) = (key_of(&nodes, NodeId(0)), key_of(&nodes, NodeId(1)));
    let slot = Slot::of(there.as_bytes()).number();
    let moved = format!("-MOVED {slot} {}", nodes[1].resp.expect("the node has a RESP address"));
    let crossed = "-CROSSSLOT Keys in request don't hash to the same slot";
    let denied = "-ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.";
    let client = simulation.client();
    for (request, reply) in [
        (format!("SET {here} v"), "+OK"),
        (format!("SET {there} v"), &*moved),
        (format!("GET {there}"), &*moved),
        (format!("DEL {there}"), &*moved),
        (format!("MGET {there}"), &*moved),
        (format!("MGET {here} {there}"), crossed),
        (format!("MGET {here} {{{here}}}"), "*2\r\n$1\r\nv\r\n$-1"),
        (format!("RPUSH {{{here}}}list 1"), ":1"),
        (format!("SORT {{{here}}}list BY {{{here}}}* GET #"), "*1\r\n$1\r\n1"),
        (format!("SORT {{{here}}}list GET *{{{here}}}"), denied),
    ] {
        check(&mut simulation, client, &[(&request, reply)]);
    }
}

#[test]
fn a_node_with_another_list_of_nodes_is_refused() {
    let mut simulation = Simulation::<Dht>::new(1, setup(2, 1));
    let client = simulation.connect(NodeId(0), 1);
    let key = key_of(&nodes(2, 1), NodeId(0));
    let other = framed(&format!("nodes {:016x}", fingerprint(&nodes(3, 1))));
    let requests = [other, framed(&format!("put {key} v"))].concat();
    assert_eq!(
        ask(&mut simulation, client, requests),
        String::from_utf8_lossy(&framed("FAILURE this node has a different list of nodes"))
    );
    assert!(simulation.is_closed(client), "the connection should have been closed");
    let client = simulation.connect(NodeId(0), 1);
    assert_eq!(ask(&mut simulation, client, framed(&format!("get {key}"))), "\0\0\0\u{4}NONE");
}

#[test]
fn requests_of_nodes_are_not_forwarded_again() {
    let mut simulation = Simulation::<Dht>::new(1, setup(2, 1));
    let client = simulation.connect(NodeId(0), 1);
    let same = framed(&format!("nodes {:016x}", fingerprint(&nodes(2, 1))));
    assert_eq!(ask(&mut simulation, client, same), "\0\0\0\u{7}SUCCESS");
    let there = key_of(&nodes(2, 1), NodeId(1));
    let refused = ask(&mut simulation, client, framed(&format!("get {there}")));
    assert!(refused.ends_with("FAILURE this node does not have that key"), "{refused:?}");
}

#[test]
fn requests_to_an_unreachable_node_get_an_error() {
    let mut simulation = Simulation::<Dht>::new(1, setup(2, 1));
    let client = simulation.connect(NodeId(0), 1);
    let put = framed(&format!("put {} v", key_of(&nodes(2, 1), NodeId(1))));
    assert_eq!(ask(&mut simulation, client, &put), "\0\0\0\u{7}SUCCESS");
    simulation.kill(NodeId(1));
    simulation.run_for(Duration::from_secs(1));
    assert!(ask(&mut simulation, client, &put).ends_with("FAILURE node 1 cannot be reached"));
    simulation.restart(NodeId(1));
    assert_eq!(ask(&mut simulation, client, &put), "\0\0\0\u{7}SUCCESS");
}
