//! Sends pipelined requests through the balancer to fake replicas, with network faults.
//!
//! Every request must be answered exactly once, either by a replica that received it or by the balancer with an error
//! status. A non-idempotent request must never be delivered twice.

use super::{ADMIN, TRAFFIC, at, take_head};
use balancer::{Algorithm, Balancer, Config, Driver, HashPair, ReplicaInstance};
use machine::{Address, CoreId, NodeId, Seed};
use sim::{BrokenGuarantees, ChildScript, Client, Faults, Say, Setup, Simulation, for_seeds};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const SEEDS: u64 = 200;
const CLIENTS: usize = 6;
const REQUESTS: usize = 8;
const NODE: NodeId = NodeId(0);

fn replica_at(index: u16) -> Address {
    Address::Ip(([10, 1, 0, index as u8 + 1], 80).into())
}

fn config(replicas: u16) -> Config {
    super::config(Driver::Static((0..replicas).map(replica_at).collect()), replicas.into())
}

/// How often replicas received each request, by its path.
type Received = Rc<RefCell<BTreeMap<String, u32>>>;

/// A replica that answers each request with the request's path as the body. Some responses are chunked.
fn replica(received: Received) -> impl FnMut(Client, &mut Vec<u8>, &mut Say) + 'static {
    move |_, input, output| {
        while let Some(head) = take_head(input) {
            let path = head.split(' ').nth(1).unwrap_or_default().to_owned();
            *received.borrow_mut().entry(path.clone()).or_default() += 1;
            let (first, second) = path.split_at(path.len() / 2);
            let text = if path.ends_with('0') {
                format!(
                    "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{first}\r\n{:x}\r\n{second}\r\n0\r\n\r\n",
                    first.len(),
                    second.len()
                )
            } else {
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{path}", path.len())
            };
            output.wait(Duration::from_millis(1));
            output.bytes(text.as_bytes());
        }
    }
}

fn simulation(
    seed: u64,
    cores: u16,
    config: Config,
    faults: Faults,
    broken: BrokenGuarantees,
) -> (Simulation<Balancer>, Received) {
    let received = Received::default();
    let replicas = config.replicas.count as u16;
    let mut sim = Simulation::new(seed, Setup::new(config).cores(cores).faults(faults).lies(broken));
    for index in 0..replicas {
        sim.serve_at(replica_at(index), replica(received.clone()));
    }
    (sim, received)
}

/// Parses a client's responses into status and body. Returns `None` if the last one is incomplete.
fn responses(mut input: &[u8]) -> Option<Vec<(u16, String)>> {
    let mut found = Vec::new();
    while !input.is_empty() {
        let end = input.windows(4).position(|four| four == b"\r\n\r\n")?;
        let head = String::from_utf8_lossy(&input[..end]).to_ascii_lowercase();
        input = &input[end + 4..];
        let status = head.split(' ').nth(1)?.parse().ok()?;
        let length =
            head.split("content-length: ").nth(1).map(|rest| rest.lines().next().unwrap_or_default());
        let mut body = Vec::new();
        match length {
            Some(length) => {
                let length: usize = length.trim().parse().ok()?;
                body.extend_from_slice(input.get(..length)?);
                input = &input[length..];
            }
            None => loop {
                let line = input.windows(2).position(|two| two == b"\r\n")?;
                let size = usize::from_str_radix(std::str::from_utf8(&input[..line]).ok()?, 16).ok()?;
                body.extend_from_slice(input.get(line + 2..line + 2 + size)?);
                input = input.get(line + 4 + size..)?;
                if size == 0 {
                    break;
                }
            },
        }
        found.push((status, String::from_utf8_lossy(&body).into_owned()));
    }
    Some(found)
}

/// Runs clients that pipeline requests. Returns the hash of the simulation's event trace, or a description of the first violation.
fn run(
    seed: u64,
    cores: u16,
    config: Config,
    faults: Faults,
    broken: BrokenGuarantees,
) -> Result<u64, String> {
    let resets = faults.reset > 0;
    let (mut sim, received) = simulation(seed, cores, config, faults, broken);
    let clients: Vec<Client> = (0..CLIENTS).map(|_| sim.connect(NODE, TRAFFIC)).collect();
    for (number, client) in clients.iter().enumerate() {
        for request in 0..REQUESTS {
            let method = if request % 2 == 0 { "GET" } else { "POST" };
            let text = format!("{method} /{method}-{number}-{request} HTTP/1.1\r\nHost: localhost\r\n\r\n");
            sim.send(*client, text.as_bytes());
            let pause = sim.workload().below(4);
            sim.run_for(Duration::from_millis(pause));
        }
    }
    let done = |sim: &Simulation<Balancer>, client: Client| {
        sim.is_closed(client) || responses(sim.received(client)).is_some_and(|found| found.len() == REQUESTS)
    };
    if !sim.run_within(Duration::from_secs(120), |sim| clients.iter().all(|each| done(sim, *each))) {
        return Err("a request is not answered".into());
    }
    for (number, client) in clients.iter().enumerate() {
        let ended = sim.is_closed(*client);
        let found = match responses(sim.received(*client)) {
            Some(found) => found,
            None if resets && ended => continue,
            None => return Err(format!("client {number} received invalid HTTP")),
        };
        if found.len() != REQUESTS && !(resets && ended) {
            return Err(format!("client {number}: {} responses", found.len()));
        }
        for (request, (status, body)) in found.iter().enumerate() {
            let method = if request % 2 == 0 { "GET" } else { "POST" };
            let path = format!("/{method}-{number}-{request}");
            match status {
                200 if *body == path => {}
                200 => return Err(format!("{path} was answered by {body:?}")),
                502..=504 if resets && body.contains("<Error>") => {}
                other => return Err(format!("{path}: {other} {body:?}")),
            }
            if *status == 200 && !received.borrow().contains_key(&path) {
                return Err(format!("{path} was answered, and no replica received it"));
            }
        }
    }
    if let Some((path, count)) =
        received.borrow().iter().find(|(path, count)| path.starts_with("/POST") && **count > 1)
    {
        return Err(format!("{path} was sent {count} times"));
    }
    Ok(sim.trace_hash())
}

#[test]
fn every_request_is_answered_once_and_in_order() {
    for_seeds(SEEDS, |seed| {
        let mut draws = Seed::new(seed).stream("shape");
        let (cores, replicas) = (1 + draws.below(4) as u16, 1 + draws.below(5) as u16);
        let mut config = config(replicas);
        config.balancing.algorithm =
            [Algorithm::Auto, Algorithm::Maglev, Algorithm::TwoChoices, Algorithm::Slots512(HashPair::Plain)]
                [draws.below(4) as usize];
        config.balancing.replica_max = 1 + draws.below(4) as u32;
        let first = run(seed, cores, config.clone(), Faults::rough(), BrokenGuarantees::none());
        let first = first.unwrap_or_else(|why| panic!("{why}"));
        let again = run(seed, cores, config, Faults::rough(), BrokenGuarantees::none());
        assert_eq!(again, Ok(first), "the same seed produced a different trace");
    });
}

#[test]
fn resets_and_failed_dials_cause_no_wrong_responses_or_duplicate_posts() {
    for_seeds(SEEDS, |seed| {
        let outcome = run(seed, 2, config(3), Faults::harsh(), BrokenGuarantees::none());
        outcome.unwrap_or_else(|why| panic!("{why}"));
    });
}

#[test]
fn detects_lost_messages_and_corrupted_bytes() {
    let broken = [
        BrokenGuarantees { lose_tell: 300, ..BrokenGuarantees::none() },
        BrokenGuarantees { wrong_byte: 20, ..BrokenGuarantees::none() },
    ];
    for guarantee in broken {
        let is_caught = |seed| {
            std::panic::catch_unwind(|| run(seed, 3, config(3), Faults::rough(), guarantee))
                .map_or(true, |run| run.is_err())
        };
        assert!((0..SEEDS).any(is_caught), "{guarantee:?} was not noticed");
    }
}

fn fetch(sim: &mut Simulation<Balancer>, path: &str) -> (u16, String) {
    let client = sim.connect(NODE, TRAFFIC);
    sim.send(client, format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes());
    sim.run_until(|sim| responses(sim.received(client)).is_some_and(|found| found.len() == 1));
    let found = responses(sim.received(client)).expect("the response is complete").remove(0);
    sim.reset(client);
    found
}

fn states(sim: &Simulation<Balancer>) -> Vec<&'static str> {
    let registry = sim.shard(NODE, CoreId(0)).registry().expect("core 0 has the registry");
    registry.replicas().iter().map(|replica| replica.status()).collect()
}

#[test]
fn dead_replica_gets_no_requests_until_it_recovers() {
    for_seeds(20, |seed| {
        let (mut sim, received) = simulation(seed, 2, config(3), Faults::none(), BrokenGuarantees::none());
        sim.run_until(|sim| states(sim) == ["healthy"; 3]);
        sim.unserve(&replica_at(1));
        sim.run_until(|sim| states(sim) == ["healthy", "dead", "healthy"]);
        for request in 0..30 {
            assert_eq!(fetch(&mut sim, &format!("/x{request}")).0, 200);
        }
        sim.serve_at(replica_at(1), replica(received.clone()));
        sim.run_until(|sim| states(sim) == ["healthy"; 3]);
    });
}

#[test]
fn request_is_retried_if_its_replica_dies_before_the_connection_is_established() {
    for_seeds(10, |seed| {
        let delay = Duration::from_millis(50);
        let faults = Faults { delay: (delay, delay), ..Faults::none() };
        let (mut sim, _) = simulation(seed, 1, config(2), faults, BrokenGuarantees::none());
        sim.run_until(|sim| states(sim) == ["healthy"; 2]);
        let clients: Vec<Client> = (0..8).map(|_| sim.connect(NODE, TRAFFIC)).collect();
        for client in &clients {
            sim.send(*client, b"POST /a HTTP/1.1\r\nHost: a\r\n\r\n");
        }
        assert_eq!(super::fetch(&mut sim, ADMIN, "POST", "/kill?hostname=Server-1", "").0, 200);
        sim.run_until(|sim| clients.iter().all(|client| !sim.received(*client).is_empty()));
        for client in clients {
            let received = sim.received(client);
            assert!(received.starts_with(b"HTTP/1.1 200 "), "{}", received.escape_ascii());
        }
    });
}

#[test]
fn all_cores_have_the_same_replica_table() {
    let (mut sim, _) = simulation(7, 4, config(5), Faults::rough(), BrokenGuarantees::none());
    sim.run_until(|sim| states(sim) == ["healthy"; 5]);
    sim.unserve(&replica_at(0));
    sim.run_until(|sim| states(sim)[0] == "dead");
    sim.run_for(Duration::from_secs(1));
    let table = |core| -> Vec<(ReplicaInstance, String)> {
        let view = sim.shard(NODE, CoreId(core)).view();
        view.replicas().map(|replica| (replica.instance, replica.name.to_string())).collect()
    };
    assert_eq!(table(0).len(), 4);
    assert!((1..4).all(|core| table(core) == table(0)));
}

/// The port of the last process that was started.
fn last_port(log: &Rc<RefCell<Vec<u16>>>) -> u16 {
    *log.borrow().last().expect("no process was started")
}

#[test]
fn hanging_first_replica_does_not_block_the_others() {
    for_seeds(5, |seed| {
        let command = ["replica", "{port}", "{id}"].map(Into::into).to_vec();
        let mut config = super::config(Driver::Process { command, ports: (20_000, 20_099) }, 3);
        config.balancing.algorithm = Algorithm::Slots512(HashPair::Plain);
        let mut sim: Simulation<Balancer> = Simulation::new(seed, Setup::new(config).faults(Faults::none()));
        let started = Rc::new(RefCell::new(BTreeMap::new()));
        let seen = started.clone();
        sim.children(move |command, _| {
            let number =
                |word: usize| command.args[word].parse::<u16>().expect("the argument is not a number");
            seen.borrow_mut().insert(number(1), number(0));
            ChildScript::Hangs
        });
        sim.run_until(|_| started.borrow().len() == 3);
        for id in [2, 3] {
            sim.serve_at(at(started.borrow()[&id]), replica(Received::default()));
        }
        let has_others = |sim: &Simulation<Balancer>| states(sim) == ["starting", "healthy", "healthy"];
        assert!(sim.run_within(Duration::from_secs(4), has_others), "{:?}", states(&sim));
    });
}

#[test]
fn a_process_that_dies_is_replaced_under_its_own_name() {
    for_seeds(20, |seed| {
        let command = ["replica", "{port}", "{id}"].map(Into::into).to_vec();
        let config = super::config(Driver::Process { command, ports: (20_000, 20_099) }, 1);
        let log = Rc::new(RefCell::new(Vec::new()));
        let mut sim: Simulation<Balancer> = Simulation::new(seed, Setup::new(config).cores(2));
        let seen = log.clone();
        sim.children(move |command, _| {
            seen.borrow_mut().push(command.args[0].parse().expect("invalid port"));
            let after = Duration::from_secs(5);
            ChildScript::Killed { after, signal: 9 }
        });
        sim.run_until(|_| !log.borrow().is_empty());
        assert_eq!(states(&sim), ["starting"], "the replica should not be healthy before its first check");
        let received = Received::default();
        sim.serve_at(at(last_port(&log)), replica(received.clone()));
        sim.run_until(|sim| states(sim) == ["healthy"]);
        assert_eq!(fetch(&mut sim, "/a").0, 200);
        sim.unserve(&at(last_port(&log)));
        sim.run_until(|_| log.borrow().len() == 2);
        sim.serve_at(at(last_port(&log)), replica(received.clone()));
        sim.run_until(|sim| states(sim) == ["healthy"]);
        let registry = sim.shard(NODE, CoreId(0)).registry().expect("core 0 has the registry");
        assert_eq!(registry.names().collect::<Vec<_>>(), ["Server-1"]);
        assert_eq!(fetch(&mut sim, "/b").0, 200);
    });
}
