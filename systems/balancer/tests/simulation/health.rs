//! Tests which replicas count as healthy, and what the balancer responds and logs while no replica is healthy.

use super::{ADMIN, TRAFFIC, at, fetch, take_head};
use balancer::{Balancer, Config, Driver, HealthCheck};
use machine::{Address, NodeId};
use sim::{ChildScript, Client, Faults, Say, Setup, Simulation, for_seeds};
use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

const NODE: NodeId = NodeId(0);
/// The time within which a request must be answered if no replica is available.
const AT_ONCE: Duration = Duration::from_millis(50);

thread_local! {
    /// The messages that the balancer has logged.
    static LOGGED: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

fn log(message: &str) {
    LOGGED.with_borrow_mut(|logged| logged.push(message.to_owned()));
}

fn take_logged() -> Vec<String> {
    LOGGED.take()
}

fn simulation(seed: u64, mut config: Config) -> Simulation<Balancer> {
    take_logged();
    config.logs.warn = Some(log);
    config.logs.inform = Some(log);
    Simulation::new(seed, Setup::new(config).faults(Faults::none()))
}

fn static_config() -> Config {
    super::config(Driver::Static(vec![replica_at()]), 1)
}

fn process_config(words: &[&str]) -> Config {
    let command = words.iter().map(|word| (*word).into()).collect();
    super::config(Driver::Process { command, ports: (20_000, 20_099) }, 1)
}

fn replica_at() -> Address {
    Address::Ip(([10, 1, 0, 1], 80).into())
}

/// A replica that answers every request with `status` and records the request's path.
fn replica(
    status: u16,
    asked: Rc<RefCell<Vec<String>>>,
) -> impl FnMut(Client, &mut Vec<u8>, &mut Say) + 'static {
    move |_, input, output| {
        while let Some(head) = take_head(input) {
            asked.borrow_mut().push(head.split(' ').nth(1).unwrap_or_default().to_owned());
            output.bytes(format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n").as_bytes());
        }
    }
}

#[test]
fn connect_check_passes_without_sending_a_request() {
    for_seeds(10, |seed| {
        let asked = Rc::new(RefCell::new(Vec::new()));
        let mut sim = simulation(seed, static_config());
        sim.serve_at(replica_at(), replica(404, asked.clone()));
        sim.run_for(Duration::from_secs(5));
        assert_eq!(*asked.borrow(), Vec::<String>::new());
        assert_eq!(
            fetch(&mut sim, TRAFFIC, "GET", "/page", "").0,
            404,
            "the response should come from the replica"
        );
        assert_eq!(fetch(&mut sim, ADMIN, "GET", "/healthz", ""), (200, "ok\n".into()));
        assert_eq!(take_logged(), Vec::<String>::new());
    });
}

#[test]
fn unexpected_health_status_is_reported() {
    for_seeds(10, |seed| {
        let mut config = static_config();
        config.health.check =
            HealthCheck::Http { path: "/up".into(), host: None, statuses: vec![(200, 204), (301, 301)] };
        let mut sim = simulation(seed, config);
        let asked = Rc::new(RefCell::new(Vec::new()));
        sim.serve_at(replica_at(), replica(404, asked.clone()));
        sim.run_for(Duration::from_secs(1));
        let why = "answered GET /up with status 404, expected 200 to 204 or 301";
        let message = format!("no replica is healthy: Server-1 {why}");
        assert_eq!(fetch(&mut sim, ADMIN, "GET", "/healthz", ""), (503, format!("{message}\n")));
        assert_eq!(take_logged(), [format!("Server-1 is not healthy: it {why}"), message]);
        sim.unserve(&replica_at());
        sim.serve_at(replica_at(), replica(301, asked));
        sim.run_for(Duration::from_secs(3));
        assert_eq!(fetch(&mut sim, TRAFFIC, "GET", "/page", "").0, 301);
        assert_eq!(take_logged(), ["1 of 1 replicas are healthy again"]);
    });
}

#[test]
fn health_check_sends_the_configured_host_name() {
    for_seeds(5, |seed| {
        let mut config = super::config(Driver::Static(vec![Address::Name("web".into(), 80)]), 1);
        config.health.check =
            HealthCheck::Http { path: "/up".into(), host: None, statuses: vec![(200, 200)] };
        let mut sim = simulation(seed, config);
        sim.set_addresses("web", vec![IpAddr::from([10u8, 1, 0, 1])]);
        sim.serve_at(replica_at(), |_: Client, input: &mut Vec<u8>, output: &mut Say| {
            while let Some(head) = take_head(input) {
                let status = if head.contains("\r\nHost: web:80\r\n") { 200 } else { 400 };
                output.bytes(format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n").as_bytes());
            }
        });
        sim.run_for(Duration::from_secs(7));
        assert_eq!(fetch(&mut sim, ADMIN, "GET", "/healthz", ""), (200, "ok\n".into()));
    });
}

#[test]
fn ejected_replica_serves_when_no_other_is_left() {
    for_seeds(5, |seed| {
        let other = Address::Ip(([10, 1, 0, 2], 80).into());
        let mut config = super::config(Driver::Static(vec![replica_at(), other.clone()]), 1);
        config.health.eject_after_5xx = 1;
        let mut sim = simulation(seed, config);
        let asked = Rc::new(RefCell::new(Vec::new()));
        sim.serve_at(replica_at(), replica(500, asked.clone()));
        sim.serve_at(other.clone(), replica(200, asked));
        sim.run_for(Duration::from_secs(2));
        for _ in 0..40 {
            fetch(&mut sim, TRAFFIC, "GET", "/", "");
        }
        sim.unserve(&other);
        sim.run_for(Duration::from_secs(4));
        assert_eq!(
            fetch(&mut sim, TRAFFIC, "GET", "/", "").0,
            500,
            "the response should come from the replica"
        );
        assert_eq!(fetch(&mut sim, ADMIN, "GET", "/healthz", ""), (200, "ok\n".into()));
    });
}

#[test]
fn request_is_refused_immediately_if_no_replica_is_expected() {
    let check = |seed, config: Config| {
        let mut sim = simulation(seed, config);
        sim.children(|_, _| ChildScript::Exits {
            says: Vec::new(),
            after: Duration::from_millis(5),
            status: 1,
        });
        sim.run_for(Duration::from_secs(1));
        let before = sim.now();
        assert_eq!(fetch(&mut sim, TRAFFIC, "GET", "/", "").0, 503);
        assert!(sim.now().since(before) < AT_ONCE);
    };
    for_seeds(10, |seed| {
        // The cases are an unreachable replica, no replicas, and a process that exits before it answers.
        check(seed, static_config());
        check(seed, super::config(Driver::Static(Vec::new()), 1));
        check(seed, process_config(&["app", "{port}"]));
    });
}

#[test]
fn requests_wait_while_the_only_replica_is_replaced() {
    for_seeds(20, |seed| {
        let ports = Rc::new(RefCell::new(Vec::<u16>::new()));
        let mut sim = simulation(seed, process_config(&["app", "{port}"]));
        let started = ports.clone();
        sim.children(move |command, _| {
            let port = command.env.iter().find(|(name, _)| &**name == "PORT").map(|(_, port)| port.clone());
            assert_eq!(port.as_ref(), command.args.first());
            started.borrow_mut().push(command.args[0].parse().expect("invalid port"));
            ChildScript::Killed { after: Duration::from_secs(5), signal: 9 }
        });
        let asked = Rc::new(RefCell::new(Vec::new()));
        sim.run_until(|_| ports.borrow().len() == 1);
        let first = at(ports.borrow()[0]);
        sim.serve_at(first.clone(), replica(200, asked.clone()));
        assert_eq!(
            fetch(&mut sim, TRAFFIC, "GET", "/a", "").0,
            200,
            "the request should wait for the replica's first start"
        );
        sim.run_for(Duration::from_secs(4));
        sim.unserve(&first);
        sim.run_until(|_| ports.borrow().len() == 2);
        let client = sim.connect(NODE, TRAFFIC);
        sim.send(client, b"GET /b HTTP/1.1\r\nHost: a\r\n\r\n");
        sim.run_for(Duration::from_millis(500));
        assert!(sim.received(client).is_empty(), "{}", sim.received(client).escape_ascii());
        let second = at(ports.borrow()[1]);
        sim.serve_at(second, replica(200, asked));
        sim.run_until(|sim| sim.received(client).starts_with(b"HTTP/1.1 200 "));
    });
}

#[test]
fn failed_starts_are_logged_with_a_reason_and_a_rate_limit() {
    let mut sim = simulation(1, process_config(&["app"]));
    sim.children(|_, _| ChildScript::Hangs);
    sim.run_for(Duration::from_secs(11));
    let logged = take_logged();
    let [first, all] = &logged[..] else { panic!("{logged:?}") };
    assert!(
        first.starts_with("Server-1 did not start: it did not accept a connection at 127.0.0.1:"),
        "{first}"
    );
    assert!(first.ends_with(
        "within 10 s (--start-timeout); its command has no {port}, so it must listen on the port in $PORT"
    ));
    assert!(all.starts_with("no replica is healthy: Server-1 did not accept"), "{all}");

    let mut sim = simulation(1, process_config(&["app", "{port}"]));
    sim.children(|_, _| ChildScript::Exits { says: Vec::new(), after: Duration::from_millis(5), status: 7 });
    sim.run_for(Duration::from_secs(60));
    let logged = take_logged();
    assert_eq!(logged[0], "Server-1 did not start: it exited with status 7 before it answered");
    assert!(logged.len() < 9, "{logged:?}");
    assert!(logged.last().is_some_and(|last| last.contains("times in a row")), "{logged:?}");
}
