//! Tests how unhealthy replicas are treated. At first, a replica that fails its health checks merely gets no new requests. The replica is
//! restarted much later, and gets its stop signal before it is killed.

use super::{ADMIN, TRAFFIC, at, fetch, send_request, take_head};
use balancer::{Balancer, Config, Driver, HealthCheck};
use machine::{CoreId, NodeId, Signal};
use sim::{ChildScript, Client, Faults, Process, Say, Setup, Simulation, Stage, for_seeds};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const NODE: NodeId = NodeId(0);
const PORT: u16 = 20_000;
const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// The state of a simulated application, shared with the test.
#[derive(Default)]
struct Application {
    /// The response to health checks. If it is empty, the checks time out.
    health: Cell<&'static [u8]>,
    /// The connection of the request for `/slow`, to which the test responds.
    slow: Cell<Option<Client>>,
    starts: Cell<usize>,
    signals: RefCell<Vec<Signal>>,
}

/// A process that records signals and ignores them.
struct Stubborn(Rc<Application>);

impl Process for Stubborn {
    fn on_signal(&mut self, signal: Signal, _: &mut Stage) {
        self.0.signals.borrow_mut().push(signal);
    }
}

fn process_config() -> Config {
    super::config(Driver::Process { command: vec!["app".into()], ports: (PORT, PORT) }, 1)
}

fn with_health_path(mut config: Config) -> Config {
    config.health.check = HealthCheck::heartbeat();
    config
}

/// Runs a balancer until its only replica is healthy.
fn start(seed: u64, config: Config) -> (Simulation<Balancer>, Rc<Application>) {
    let mut sim = Simulation::new(seed, Setup::new(config).faults(Faults::none()));
    let app = Rc::new(Application { health: OK.into(), ..Application::default() });
    let shared = app.clone();
    sim.children(move |_, _| {
        shared.starts.set(shared.starts.get() + 1);
        ChildScript::Acts(Box::new(Stubborn(shared.clone())))
    });
    // The port must be free until the process has been started.
    sim.run_for(Duration::from_millis(500));
    let shared = app.clone();
    sim.serve_at(at(PORT), move |client: Client, input: &mut Vec<u8>, output: &mut Say| {
        while let Some(head) = take_head(input) {
            match head.split(' ').nth(1) {
                Some("/heartbeat") => output.bytes(shared.health.get()),
                Some("/slow") => {
                    assert!(shared.slow.replace(Some(client)).is_none(), "the slow request was retried")
                }
                _ => output.bytes(OK),
            }
        }
    });
    sim.run_until(|sim| status(sim) == "healthy");
    (sim, app)
}

fn status(sim: &Simulation<Balancer>) -> &'static str {
    sim.shard(NODE, CoreId(0)).registry().expect("core 0 has the registry").replicas()[0].status()
}

#[test]
fn failed_checks_queue_new_requests_without_aborting_a_slow_request() {
    for_seeds(5, |seed| {
        for config in [process_config(), super::config(Driver::Static(vec![at(PORT)]), 1)] {
            let (mut sim, app) = start(seed, with_health_path(config));
            let slow = send_request(&mut sim, TRAFFIC, "GET", "/slow", "");
            app.health.set(b"");
            sim.run_for(seconds(40));
            assert_eq!(status(&sim), "unhealthy");
            let next = send_request(&mut sim, TRAFFIC, "GET", "/", "");
            sim.run_for(seconds(15));
            assert!(sim.received(slow).is_empty() && sim.received(next).is_empty());
            app.health.set(OK);
            sim.run_until(|sim| sim.is_closed(next));
            sim.send(app.slow.get().expect("the slow request did not arrive"), OK);
            sim.run_until(|sim| sim.is_closed(slow));
            assert!([slow, next].iter().all(|client| sim.received(*client).starts_with(b"HTTP/1.1 200 ")));
            assert!(app.starts.get() <= 1 && app.signals.borrow().is_empty());
        }
    });
}

#[test]
fn a_restart_waits_for_requests_and_sends_the_stop_signal_before_sigkill() {
    for_seeds(5, |seed| {
        let mut config = with_health_path(process_config());
        config.replicas.stop_signal = Signal::Interrupt;
        let (mut sim, app) = start(seed, config);
        app.health.set(b"HTTP/1.1 503 X\r\nContent-Length: 0\r\n\r\n");
        let download = send_request(&mut sim, TRAFFIC, "GET", "/slow", "");
        sim.run_until(|sim| status(sim) == "unhealthy");
        assert_eq!(fetch(&mut sim, TRAFFIC, "GET", "/", "").0, 503);
        let upstream = app.slow.get().expect("the slow request did not arrive");
        sim.send(upstream, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n");
        sim.run_for(seconds(55));
        assert_eq!(status(&sim), "unhealthy");
        sim.send(upstream, "o");
        sim.run_for(seconds(10));
        assert!(status(&sim) == "draining" && app.signals.borrow().is_empty());
        sim.send(upstream, "k");
        sim.run_for(seconds(4));
        assert!(sim.received(download).ends_with(b"\r\n\r\nok"));
        assert_eq!((&app.signals.borrow()[..], sim.children_of(NODE)), (&[Signal::Interrupt][..], 1));
        sim.unserve(&at(PORT));
        sim.run_for(seconds(2));
        assert_eq!(app.starts.get(), 2);
    });
}

#[test]
fn a_hung_replica_does_not_hold_its_requests_for_the_whole_drain_timeout() {
    let mut config = with_health_path(process_config());
    config.timeouts.drain = seconds(60);
    config.timeouts.unhealthy_drain = seconds(10);
    config.health.restart_after = Some(seconds(1));
    let (mut sim, app) = start(1, config);
    send_request(&mut sim, TRAFFIC, "GET", "/slow", "");
    app.health.set(b"");
    sim.run_until(|sim| status(sim) == "draining");
    sim.run_for(seconds(9));
    assert!(app.signals.borrow().is_empty());
    sim.run_for(seconds(2));
    assert_eq!(app.signals.borrow()[..], [Signal::Terminate]);
    app.health.set(OK);
    sim.unserve(&at(PORT));
    sim.run_for(seconds(30));
    assert!(
        fetch(&mut sim, ADMIN, "GET", "/problems", "").1.contains("interrupted because of --drain-timeout")
    );
}

#[test]
fn an_unhealthy_replica_is_left_running_if_restarts_are_off() {
    let mut config = with_health_path(process_config());
    config.health.restart_after = None;
    config.health.timeout = seconds(20);
    let (mut sim, app) = start(1, config);
    app.health.set(b"");
    sim.run_for(seconds(19));
    assert_eq!(status(&sim), "healthy", "the check should not have timed out yet");
    sim.run_for(seconds(600));
    assert!(status(&sim) == "unhealthy" && app.signals.borrow().is_empty());
}

#[test]
fn a_replica_that_does_not_start_in_time_gets_its_stop_signal() {
    let mut sim = Simulation::<Balancer>::new(1, Setup::new(process_config()).faults(Faults::none()));
    let app = Rc::new(Application::default());
    let shared = app.clone();
    sim.children(move |_, _| ChildScript::Acts(Box::new(Stubborn(shared.clone()))));
    sim.run_for(seconds(12));
    assert_eq!((&app.signals.borrow()[..], sim.children_of(NODE)), (&[Signal::Terminate][..], 1));
}

#[test]
fn shutdown_applies_the_drain_timeout_and_then_the_stop_timeout() {
    let mut config = process_config();
    config.timeouts.drain = seconds(30);
    let (mut sim, app) = start(1, config);
    let slow = send_request(&mut sim, TRAFFIC, "GET", "/slow", "");
    sim.run_for(seconds(1));
    sim.drain_within(NODE, seconds(40));
    sim.run_for(seconds(29));
    assert!(sim.received(slow).is_empty() && app.signals.borrow().is_empty());
    sim.run_for(seconds(5));
    assert!(sim.received(slow).starts_with(b"HTTP/1.1 503 "));
    assert_eq!((&app.signals.borrow()[..], sim.children_of(NODE)), (&[Signal::Terminate][..], 1));
    sim.run_for(seconds(2));
    assert_eq!(sim.children_of(NODE), 0);
}

#[test]
fn shorter_health_interval_applies_immediately_after_a_reload() {
    let mut config = with_health_path(process_config());
    config.health.interval = seconds(3600);
    let (mut sim, app) = start(1, config);
    app.health.set(b"");
    sim.reload(with_health_path(process_config()));
    sim.run_for(seconds(5));
    assert_eq!(fetch(&mut sim, ADMIN, "GET", "/healthz", "").0, 503);
}
