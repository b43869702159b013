//! Tests static replicas whose addresses change through reloads, `/add` and `/rm`, and DNS.

use super::{TRAFFIC, fetch, send_request, take_head};
use balancer::{Balancer, Config, Driver};
use machine::{Address, CoreId, NodeId};
use sim::{Client, Faults, Say, Setup, Simulation, for_seeds};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

const NODE: NodeId = NodeId(0);
const PORT: u16 = 80;
/// The number of running servers, whether or not they are configured.
const SERVERS: u8 = 6;
/// Within this time, the balancer does enough lookups to drop an address that has disappeared from DNS.
const LOOKUPS: Duration = Duration::from_secs(20);

fn ip(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 1, 0, number))
}

fn at(ip: IpAddr) -> Address {
    Address::Ip((ip, PORT).into())
}

fn config(numbers: &[u8]) -> Config {
    let addresses = numbers.iter().map(|number| at(ip(*number)));
    // The replica count is ignored for static replicas.
    super::config(Driver::Static(addresses.collect()), 1)
}

fn config_of_name(name: &str) -> Config {
    super::config(Driver::Static(vec![Address::Name(name.into(), PORT)]), 1)
}

/// Returns a replica that answers every request with `number` after a short delay.
fn replica(number: u8) -> impl FnMut(Client, &mut Vec<u8>, &mut Say) + 'static {
    move |_, input, output| {
        while take_head(input).is_some() {
            output.wait(Duration::from_millis(5));
            output.bytes(format!("HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n{number}").as_bytes());
        }
    }
}

fn simulation(seed: u64, config: Config) -> Simulation<Balancer> {
    let mut sim = Simulation::new(seed, Setup::new(config).faults(Faults::none()));
    for number in 1..=SERVERS {
        sim.serve_at(at(ip(number)), replica(number));
    }
    sim
}

fn names(sim: &Simulation<Balancer>) -> Vec<String> {
    let registry = sim.shard(NODE, CoreId(0)).registry().expect("core 0 has the registry");
    registry.names().map(str::to_owned).collect()
}

/// Sends 60 requests, and returns the identifying number of each server that answered one of them.
fn answering(sim: &mut Simulation<Balancer>) -> BTreeSet<String> {
    (0..60)
        .map(|_| fetch(sim, TRAFFIC, "GET", "/", ""))
        .filter(|(status, _)| *status == 200)
        .map(|(_, body)| body)
        .collect()
}

fn set(numbers: &[u8]) -> BTreeSet<String> {
    numbers.iter().map(u8::to_string).collect()
}

#[test]
fn each_configured_address_is_a_replica() {
    for_seeds(5, |seed| {
        let mut sim = simulation(seed, config(&[1, 2, 3, 4, 5]));
        assert_eq!(answering(&mut sim), set(&[1, 2, 3, 4, 5]));
        assert_eq!(names(&sim), ["Server-1", "Server-2", "Server-3", "Server-4", "Server-5"]);
    });
}

#[test]
fn no_request_fails_while_reloads_add_and_remove_addresses() {
    for_seeds(10, |seed| {
        let mut sim = simulation(seed, config(&[1, 2]));
        let mut clients = Vec::new();
        for reload in 0..20 {
            for _ in 0..5 {
                let client = sim.connect(NODE, TRAFFIC);
                sim.send(client, b"GET / HTTP/1.1\r\nHost: a\r\n\r\n");
                clients.push(client);
                sim.run_for(Duration::from_millis(3));
            }
            let first = reload % SERVERS;
            sim.reload(config(&[first + 1, (first + 1) % SERVERS + 1]));
        }
        sim.run_until(|sim| clients.iter().all(|client| !sim.received(*client).is_empty()));
        for client in clients {
            let received = sim.received(client);
            assert!(received.starts_with(b"HTTP/1.1 200 "), "{}", received.escape_ascii());
        }
        sim.run_for(Duration::from_secs(2));
        assert_eq!(answering(&mut sim), set(&[2, 3]));
    });
}

#[test]
fn manual_changes_survive_a_reload() {
    for_seeds(5, |seed| {
        let mut sim = simulation(seed, config(&[1, 2]));
        let (status, body) = fetch(&mut sim, TRAFFIC, "POST", "/add", r#"{"n":1}"#);
        assert!(status == 400 && body.contains("hostnames"), "{body}");
        let (status, body) =
            fetch(&mut sim, TRAFFIC, "POST", "/add", r#"{"n":1,"hostnames":["10.1.0.3:80"]}"#);
        assert!(status == 200 && body.contains(r#"["Server-1","Server-2","10.1.0.3:80"]"#), "{body}");
        let (status, body) = fetch(&mut sim, TRAFFIC, "DELETE", "/rm", r#"{"n":1,"hostnames":["Server-1"]}"#);
        assert!(status == 200 && body.contains(r#"["Server-2","10.1.0.3:80"]"#), "{body}");
        sim.reload(config(&[1, 2, 4]));
        sim.run_for(Duration::from_secs(2));
        assert_eq!(answering(&mut sim), set(&[2, 3, 4]));
        sim.reload(config(&[1, 4]));
        sim.run_for(Duration::from_secs(2));
        assert_eq!(answering(&mut sim), set(&[3, 4]));
    });
}

#[test]
fn every_core_has_a_change_when_add_or_rm_confirms_it() {
    for_seeds(20, |seed| {
        let cores = 3 + (seed % 3) as u16;
        let faults = Faults { slow_lane: 300, slow_lane_max: Duration::from_millis(50), ..Faults::none() };
        let mut sim = Simulation::<Balancer>::new(seed, Setup::new(config(&[1])).cores(cores).faults(faults));
        for number in 1..=2 {
            sim.serve_at(at(ip(number)), replica(number));
        }
        sim.run_for(Duration::from_secs(1));
        let clients: Vec<Client> = (0..30).map(|_| sim.connect(NODE, super::at(5000))).collect();
        change_second_server(&mut sim, "POST /add");
        for core in 0..cores {
            assert_eq!(sim.shard(NODE, CoreId(core)).view().replicas().count(), 2, "core {core}");
        }
        // Let the slow start end, so that the new replica gets its full share of the requests.
        sim.run_for(Duration::from_secs(2));
        change_second_server(&mut sim, "DELETE /rm");
        for client in &clients {
            sim.send(*client, "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        }
        sim.run_until(|sim| clients.iter().all(|client| sim.is_closed(*client)));
        for client in clients {
            let response = sim.received(client);
            assert!(response.ends_with(b"\r\n\r\n1"), "after /rm: {}", response.escape_ascii());
        }
    });
}

/// Adds or removes server 2 through any core, and returns as soon as the response has arrived.
fn change_second_server(sim: &mut Simulation<Balancer>, operation: &str) {
    let client = sim.connect(NODE, super::at(5000));
    let body = r#"{"n":1,"hostnames":["10.1.0.2:80"]}"#;
    let head = format!("{operation} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json");
    sim.send(client, format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()));
    sim.run_until(|sim| sim.received(client).ends_with(b"}\n"));
    let response = sim.received(client);
    assert!(response.starts_with(b"HTTP/1.1 200 "), "{}", response.escape_ascii());
}

#[test]
fn unreachable_address_is_not_added() {
    let mut sim = simulation(1, config(&[1]));
    let (status, body) = fetch(&mut sim, TRAFFIC, "POST", "/add", r#"{"n":1,"hostnames":["10.1.0.99:80"]}"#);
    let why =
        "Server `10.1.0.99:80` did not start: it did not accept a connection at 10.1.0.99:80 within 10 s";
    assert!(status == 400 && body.contains(why), "{body}");
    assert_eq!(names(&sim), ["Server-1"]);
}

#[test]
fn replicas_follow_the_addresses_of_a_name() {
    for_seeds(5, |seed| {
        let mut sim = simulation(seed, config_of_name("web"));
        sim.run_for(Duration::from_secs(1));
        assert_eq!((fetch(&mut sim, TRAFFIC, "GET", "/", "").0, names(&sim)), (503, vec!["Server-1".into()]));
        let mut resolve_to = |numbers: &[u8], expected: &[u8]| {
            sim.set_addresses("web", numbers.iter().map(|number| ip(*number)).collect());
            sim.run_for(LOOKUPS);
            assert_eq!(answering(&mut sim), set(expected), "the name resolves to {numbers:?}");
            assert_eq!(names(&sim).len(), expected.len());
        };
        resolve_to(&[1, 2], &[1, 2]);
        resolve_to(&[2, 3, 4], &[2, 3, 4]);
        resolve_to(&[5], &[5]);
        // The old address is dropped if the name disappears, and also if nothing answers at its new address.
        for addresses in [vec![], vec![ip(99)]] {
            sim.set_addresses("web", addresses);
            sim.run_for(LOOKUPS);
            assert_eq!((fetch(&mut sim, TRAFFIC, "GET", "/", "").0, names(&sim).len()), (503, 1));
            sim.set_addresses("web", vec![ip(5)]);
            sim.run_for(LOOKUPS);
            assert_eq!(answering(&mut sim), set(&[5]));
        }
    });
}

#[test]
fn a_replaced_name_loses_its_addresses_and_gains_none() {
    let mut sim = simulation(1, config_of_name("web"));
    sim.set_addresses("web", vec![ip(1)]);
    sim.run_for(LOOKUPS);
    sim.reload(config(&[99]));
    sim.run_for(LOOKUPS);
    assert_eq!(answering(&mut sim), set(&[1]));
    sim.set_addresses("web", vec![ip(2)]);
    sim.run_for(LOOKUPS);
    assert_eq!((fetch(&mut sim, TRAFFIC, "GET", "/", "").0, names(&sim).len()), (503, 1));
}

#[test]
fn addresses_in_rotating_dns_answers_are_kept() {
    for_seeds(5, |seed| {
        let mut sim = simulation(seed, config_of_name("web"));
        for round in 0..8 {
            let first = 1 + round % 2 * 2;
            sim.set_addresses("web", vec![ip(first), ip(first + 1)]);
            sim.run_for(Duration::from_secs(5));
        }
        assert_eq!(answering(&mut sim), set(&[1, 2, 3, 4]));
    });
}

#[test]
fn name_is_still_resolved_after_one_replica_is_removed() {
    for_seeds(5, |seed| {
        let mut sim = simulation(seed, config_of_name("web"));
        sim.set_addresses("web", vec![ip(1), ip(2)]);
        sim.run_for(LOOKUPS);
        assert_eq!(fetch(&mut sim, TRAFFIC, "DELETE", "/rm", r#"{"n":1,"hostnames":["Server-1"]}"#).0, 200);
        sim.set_addresses("web", vec![ip(1)]);
        sim.run_for(LOOKUPS);
        assert_eq!(fetch(&mut sim, TRAFFIC, "GET", "/", "").0, 503, "the removed address should not return");
        sim.set_addresses("web", vec![ip(3)]);
        sim.run_for(LOOKUPS);
        assert_eq!(answering(&mut sim), set(&[3]));
    });
}

#[test]
fn a_name_is_removed_and_added_with_all_its_addresses() {
    for_seeds(5, |seed| {
        let mut sim = simulation(seed, config_of_name("web"));
        sim.set_addresses("web", vec![ip(1), ip(2)]);
        sim.run_for(LOOKUPS);
        let body = r#"{"n":1,"hostnames":["web:80"]}"#;
        assert_eq!((fetch(&mut sim, TRAFFIC, "DELETE", "/rm", body).0, names(&sim).len()), (200, 0));
        sim.set_addresses("web", vec![ip(1), ip(3)]);
        sim.run_for(LOOKUPS);
        assert_eq!(names(&sim).len(), 0, "a new address should not restore a removed name");
        assert_eq!(fetch(&mut sim, TRAFFIC, "POST", "/add", body).0, 200);
        sim.run_for(Duration::from_secs(2));
        assert_eq!(answering(&mut sim), set(&[1, 3]));
    });
}

#[test]
fn name_with_an_ipv4_and_an_ipv6_address_is_one_replica() {
    for has_both in [false, true] {
        let mut sim = simulation(1, config_of_name("localhost"));
        let six = IpAddr::V6(Ipv6Addr::LOCALHOST);
        sim.set_addresses("localhost", vec![ip(1), six]);
        if has_both {
            sim.serve_at(at(six), replica(6));
        }
        sim.run_for(LOOKUPS);
        assert_eq!((answering(&mut sim), names(&sim)), (set(&[1]), vec!["Server-1".into()]));
    }
}

#[test]
fn a_server_at_either_address_of_localhost_is_found() {
    for ip in [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)] {
        let mut sim = simulation(1, config_of_name("localhost"));
        sim.set_addresses("localhost", vec![Ipv4Addr::LOCALHOST.into()]);
        sim.serve_at(at(ip), replica(1));
        sim.run_for(Duration::from_secs(2));
        assert_eq!((answering(&mut sim), names(&sim)), (set(&[1]), vec!["Server-1".into()]));
        sim.run_for(LOOKUPS);
        assert_eq!(answering(&mut sim), set(&[1]));
    }
}

#[test]
fn old_address_serves_until_the_new_one_is_healthy() {
    for_seeds(5, |seed| {
        let mut sim = simulation(seed, config(&[1]));
        sim.run_for(Duration::from_secs(1));
        sim.reload(config(&[7]));
        sim.run_for(Duration::from_secs(3));
        assert_eq!(answering(&mut sim), set(&[1]));
        sim.serve_at(at(ip(7)), replica(7));
        sim.run_for(Duration::from_secs(3));
        assert_eq!(answering(&mut sim), set(&[7]));
    });
}

#[test]
fn addition_fails_when_its_address_disappears_from_dns() {
    for_seeds(5, |seed| {
        let mut config = config(&[1]);
        config.timeouts.start = Duration::from_secs(60);
        let mut sim = simulation(seed, config);
        sim.set_addresses("web", vec![ip(99)]);
        let client = send_request(&mut sim, TRAFFIC, "POST", "/add", r#"{"n":1,"hostnames":["web:80"]}"#);
        sim.run_for(Duration::from_secs(2));
        sim.set_addresses("web", vec![ip(2)]);
        sim.run_for(LOOKUPS);
        let answer = String::from_utf8_lossy(sim.received(client)).into_owned();
        assert!(answer.contains("Server `web:80` did not start: it lost its address"), "{answer}");
        assert_eq!(names(&sim), ["Server-1"]);
    });
}

#[test]
fn address_configured_during_a_failing_add_is_kept() {
    for_seeds(5, |seed| {
        let mut sim = simulation(seed, config(&[1]));
        let body = r#"{"n":1,"hostnames":["10.1.0.7:80"]}"#;
        let client = send_request(&mut sim, TRAFFIC, "POST", "/add", body);
        sim.run_for(Duration::from_secs(1));
        sim.reload(config(&[1, 7]));
        sim.run_for(Duration::from_secs(11));
        let answer = String::from_utf8_lossy(sim.received(client)).into_owned();
        assert!(answer.contains("Server `10.1.0.7:80` did not start"), "{answer}");
        sim.serve_at(at(ip(7)), replica(7));
        sim.run_for(Duration::from_secs(3));
        assert_eq!(answering(&mut sim), set(&[1, 7]));
    });
}
