//! Checks the client's measurements in simulated time, against a small server that can stall, send wrong replies or
//! stay silent.

use super::Client;
use crate::measurement::{ErrorKind, Statistics};
use crate::options::{OperationKind, OperationMix, Rate, ValueSizes};
use crate::plan::{Load, Operations, RunPlan, Stage, write_key};
use machine::{CoreId, Instant, NodeId};
use sim::{Faults, Say, Setup, Simulation};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use wire::resp::{Limits, Reader, Version, Writer};
use wire::{Outcome, http};

const NODE: NodeId = NodeId(0);
/// How late a timer can be in the simulation.
const TIMER_LATE_US: u64 = 100;
const MINUTES: Duration = Duration::from_secs(600);

type WrongValue = fn(&BTreeMap<Vec<u8>, Vec<u8>>, &[u8]) -> Option<Vec<u8>>;

/// The behaviour of the test server, and the requests that it has received.
#[derive(Default)]
struct Server {
    now: Instant,
    /// If this is `Some((period, length))`, the server stalls for `length` at the start of each `period`.
    stalls: Option<(Duration, Duration)>,
    delay: Duration,
    /// The index of a connection on which the server answers the initial ping and nothing else.
    silent: Option<usize>,
    /// If set, this function computes an incorrect reply to each GET.
    wrong_value: Option<WrongValue>,
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    received: Vec<(OperationKind, Vec<u8>)>,
    connections: Vec<sim::Client>,
}

impl Server {
    fn answer(&mut self, arguments: &[Vec<u8>], reply: &mut Writer<'_>) {
        let key = arguments.get(1).cloned().unwrap_or_default();
        match &arguments[0][..] {
            b"PING" => reply.simple("PONG"),
            b"GET" => {
                let right: WrongValue = |values, key| values.get(key).cloned();
                match self.wrong_value.unwrap_or(right)(&self.values, &key) {
                    Some(value) => reply.bulk(&value),
                    None => reply.null(),
                }
                self.received.push((OperationKind::Get, key));
            }
            b"SET" => {
                self.received.push((OperationKind::Set, key.clone()));
                self.values.insert(key, arguments[2].clone());
                reply.ok();
            }
            b"DEL" => {
                reply.integer(i64::from(self.values.remove(&key).is_some()));
                self.received.push((OperationKind::Del, key));
            }
            other => panic!("{other:?} was not expected"),
        }
    }

    fn delay(&self) -> Duration {
        let Some((period, silence)) = self.stalls else { return self.delay };
        let within = Duration::from_nanos(self.now.nanos() % period.as_nanos() as u64);
        self.delay + silence.saturating_sub(within)
    }
}

/// Removes and returns the complete commands in `received`.
pub(super) fn take_commands(received: &mut Vec<u8>) -> Vec<Vec<Vec<u8>>> {
    let mut commands = Vec::new();
    while let Outcome::Done { value, used } = Reader::new(Limits::default()).next(received) {
        commands.push((0..value.len()).map(|index| value.get(index).unwrap().to_vec()).collect());
        received.drain(..used);
    }
    commands
}

fn serve(server: Rc<RefCell<Server>>) -> impl FnMut(sim::Client, &mut Vec<u8>, &mut Say) {
    move |client, received, say| {
        let mut server = server.borrow_mut();
        if !server.connections.contains(&client) {
            server.connections.push(client);
        }
        let mut replies = Vec::new();
        let received_before = server.received.len();
        for command in take_commands(received) {
            server.answer(&command, &mut Writer::new(&mut replies, Version::Two));
        }
        let number = server.connections.iter().position(|known| *known == client);
        if server.silent != number || server.received.len() == received_before {
            say.wait(server.delay());
            say.bytes(&replies);
        }
    }
}

fn target() -> SocketAddr {
    "10.9.0.1:6379".parse().unwrap()
}

fn load() -> Load {
    Load { targets: vec![target()], keys: 100, connections: 10, ..Load::default() }
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn per_second(count: u64) -> Option<Rate> {
    Some(Rate { milli: count * 1000 })
}

struct Test {
    simulation: Simulation<Client>,
    server: Rc<RefCell<Server>>,
    cores: u16,
}

impl Test {
    fn new(load: Load, cores: u16, server: Server, faults: Faults) -> Self {
        let setup = Setup::new(load).cores(cores).faults(faults);
        let mut simulation = Simulation::new(1, setup);
        let server = Rc::new(RefCell::new(server));
        simulation.serve_at(target(), serve(server.clone()));
        Self { simulation, server, cores }
    }

    /// Steps the simulation until `holds` returns true, and keeps the server's clock up to date.
    fn until(&mut self, mut holds: impl FnMut(&Simulation<Client>) -> bool) {
        let end = self.simulation.now() + MINUTES;
        while !holds(&self.simulation) {
            assert!(self.simulation.step() && self.simulation.now() < end, "the condition never became true");
            self.server.borrow_mut().now = self.simulation.now();
        }
    }

    fn result(mut self) -> (Statistics, Rc<RefCell<Server>>) {
        self.until(|simulation| simulation.drained(NODE));
        let of = |core| self.simulation.shard(NODE, CoreId(core)).result.clone();
        let mut sum = of(0);
        (1..self.cores).for_each(|core| sum.merge(of(core)));
        (sum, self.server)
    }
}

fn run(load: Load, server: Server) -> (Statistics, Rc<RefCell<Server>>) {
    Test::new(load, 1, server, Faults::none()).result()
}

#[test]
fn a_fixed_rate_sends_each_request_when_it_is_due() {
    for cores in [1, 2, 3] {
        let load = Load {
            rate: per_second(1_000),
            connections: 30,
            duration: Some(seconds(3)),
            warm_up: seconds(1),
            ..load()
        };
        let (result, server) = Test::new(load, cores, Server::default(), Faults::none()).result();
        assert_eq!((result.offered, result.answered, result.errors.sum()), (Some(3_000), 3_000, 0));
        assert_eq!((result.preloaded, result.connected), (100, 30));
        let late = result.latencies.send_delay.max();
        assert!(late <= TIMER_LATE_US, "{late}");
        assert_eq!(result.measured, Some(seconds(3)));
        assert_eq!(server.borrow().received.len(), 100 + 4_000);
        let timeline = result.timeline.rows();
        assert!((3..=5).contains(&timeline.len()), "{}", timeline.len());
        assert!(timeline[..4].iter().all(|row| (990..=1_010).contains(&row.response.len())));
    }
}

/// The server stalls for 200 ms of every 2 s, so one request in ten is due during a stall. If the generator skipped the requests that it
/// could not send during a stall (coordinated omission), only one request on each of the ten connections would be slow. That is about one
/// request in two hundred.
#[test]
fn server_stall_adds_to_the_response_time_of_every_request_due_during_it() {
    let load = Load { rate: per_second(1_000), duration: Some(seconds(20)), ..load() };
    let stalls = Some((seconds(2), Duration::from_millis(200)));
    let (result, _) = run(load, Server { stalls, ..Server::default() });
    assert_eq!((result.answered, result.errors.sum()), (20_000, 0));
    let response = |quantile| result.latencies.response.value_at_quantile(quantile);
    assert!(response(0.5) < 500, "{}", response(0.5));
    assert!((80_000..120_000).contains(&response(0.95)), "{}", response(0.95));
    assert!((170_000..190_000).contains(&response(0.99)), "{}", response(0.99));
    assert!((195_000..210_000).contains(&response(1.0)), "{}", response(1.0));
    let service = result.latencies.service.value_at_quantile(0.99);
    assert!(
        service < 1_000,
        "only the ten requests in flight should have had a long service time: {service}"
    );
    let late = result.latencies.response.max() - result.latencies.undelayed.max();
    assert!(late <= TIMER_LATE_US, "the server's delay was attributed to the generator: {late}");
}

#[test]
fn the_connections_of_a_run_are_dialled_in_small_steps() {
    let mut test = Test::new(Load { connections: 200, ..load() }, 1, Server::default(), Faults::none());
    let (mut before, mut growth_max) = (0, 0);
    test.until(|simulation| {
        let connections = &simulation.shard(NODE, CoreId(0)).connections;
        let dialled = (0..200).filter(|index| connections.conn(*index).is_some()).count();
        growth_max = growth_max.max(dialled - std::mem::replace(&mut before, dialled));
        dialled == 200
    });
    assert_eq!(growth_max, 8);
}

#[test]
fn a_generator_that_has_fallen_behind_catches_up_in_small_steps() {
    let load = Load { rate: per_second(10_000), connections: 1000, duration: Some(seconds(1)), ..load() };
    let mut test = Test::new(load, 1, Server::default(), Faults::none());
    let progress = |simulation: &Simulation<Client>| {
        let client = simulation.shard(NODE, CoreId(0));
        (client.taken, client.in_flight())
    };
    test.until(|simulation| progress(simulation).0 >= 1000);
    test.simulation.pause(NODE, Duration::from_millis(50));
    let (mut before, mut growth_max) = (progress(&test.simulation).1, 0);
    test.until(|simulation| {
        let (taken, in_flight) = progress(simulation);
        growth_max = growth_max.max(in_flight.saturating_sub(std::mem::replace(&mut before, in_flight)));
        taken >= 3000
    });
    assert_eq!(growth_max, 16);
    let (result, _) = test.result();
    assert_eq!((result.answered, result.errors.sum()), (10_000, 0));
    assert!(result.latencies.response.max() < 55_000, "{}", result.latencies.response.max());
}

#[test]
fn requests_unsent_at_the_end_are_counted() {
    let load = Load { rate: per_second(1_000), duration: Some(seconds(2)), ..load() };
    let delay = Duration::from_millis(20);
    let (result, _) = run(load, Server { delay, ..Server::default() });
    let (answered, unsent) = (result.answered, result.errors.of(ErrorKind::Unsent));
    assert_eq!(answered + unsent, 2_000);
    assert!(
        (900..1_010).contains(&answered),
        "ten connections at 20 ms should give 500 requests per second: {answered}"
    );
}

/// The server disappears halfway through the run. Each request must be counted once, regardless of the number of failed
/// dials.
#[test]
fn failed_dials_do_not_count_as_requests_at_a_fixed_rate() {
    let load = Load { rate: per_second(100), connections: 5, duration: Some(seconds(10)), ..load() };
    let mut test = Test::new(load, 1, Server::default(), Faults::none());
    test.until(|simulation| simulation.shard(NODE, CoreId(0)).result.answered == 500);
    test.simulation.unserve(&target().into());
    test.simulation.served().into_iter().for_each(|client| test.simulation.reset(client));
    let (result, _) = test.result();
    assert_eq!(result.answered + result.errors.of(ErrorKind::Unsent), 1_000);
    assert_eq!(result.errors.of(ErrorKind::DialRefused), 0);
}

#[test]
fn a_closed_loop_keeps_all_pipelines_full() {
    let load = Load { pipeline: 3, duration: Some(seconds(1)), ..load() };
    let delay = Duration::from_millis(1);
    let mut test = Test::new(load, 1, Server { delay, ..Server::default() }, Faults::none());
    let state = |simulation: &Simulation<Client>| {
        let client = simulation.shard(NODE, CoreId(0));
        (client.stage, client.connections.in_flight)
    };
    test.until(|simulation| matches!(state(simulation), (Stage::Running, 1..)));
    test.until(|simulation| {
        let (stage, in_flight) = state(simulation);
        assert!(stage > Stage::Running || in_flight == 30, "{in_flight}");
        stage > Stage::Running
    });
    let (result, _) = test.result();
    assert!((25_000..30_001).contains(&result.answered), "{}", result.answered);
    assert_eq!((result.errors.sum(), result.offered), (0, None));
}

#[test]
fn the_seed_determines_the_operations() {
    let mix = OperationMix { get: 5, set: 3, del: 2 };
    let load = Load { connections: 1, requests: Some(500), duration: None, preload: false, mix, ..load() };
    let (result, server) = run(load.clone(), Server::default());
    let mut operations = Operations::new(&load, 0, 1);
    assert_eq!(server.borrow().received.len(), 500);
    for received in &server.borrow().received {
        let (operation, mut key) = (operations.next(), Vec::new());
        write_key(&mut key, operation.key, load.key_size);
        assert_eq!(*received, (operation.kind, key));
    }
    assert_eq!((result.answered, result.errors.sum()), (500, 0));
    assert!(result.misses > 0);
}

#[test]
fn a_run_with_a_request_count_lasts_until_the_last_reply() {
    let load = Load { requests: Some(200), duration: None, ..load() };
    let delay = Duration::from_millis(10);
    let (result, _) = run(load, Server { delay, ..Server::default() });
    assert_eq!(result.answered, 200);
    let measured = result.measured.unwrap();
    assert!((Duration::from_millis(200)..Duration::from_millis(210)).contains(&measured), "{measured:?}");
}

#[test]
fn a_connection_that_is_not_answered_is_closed_counted_and_replaced() {
    let timeout = Duration::from_millis(500);
    let mix = OperationMix { get: 0, set: 1, del: 0 };
    let load = Load { timeout, preload: false, duration: Some(seconds(2)), mix, ..load() };
    let (result, server) = run(load, Server { silent: Some(4), ..Server::default() });
    assert_eq!((result.errors.of(ErrorKind::Timeout), result.errors.sum()), (1, 1));
    assert_eq!(server.borrow().connections.len(), 11);
    assert!(!result.cut_short);
}

#[test]
fn run_ends_even_if_the_server_never_answers() {
    let load = Load { preload: false, duration: Some(seconds(1)), connections: 1, ..load() };
    let mut test = Test::new(load, 1, Server { silent: Some(0), ..Server::default() }, Faults::none());
    test.until(|simulation| simulation.drained(NODE));
    assert!(test.simulation.now() < Instant::ZERO + seconds(7), "{:?}", test.simulation.now());
    let (result, _) = test.result();
    assert_eq!(result.errors.of(ErrorKind::Timeout), 1);
}

#[test]
fn wrong_replies_are_counted_by_error_kind() {
    let check = |wrong: WrongValue, kind: ErrorKind| {
        let mix = OperationMix { get: 1, set: 0, del: 0 };
        let load = Load { requests: Some(200), duration: None, mix, ..load() };
        let (result, _) = run(load, Server { wrong_value: Some(wrong), ..Server::default() });
        assert_eq!(result.errors.of(kind), result.errors.sum(), "{kind:?}");
        assert!(result.errors.sum() >= 190, "{kind:?}: {}", result.errors.sum());
    };
    check(|_, _| None, ErrorKind::Missing);
    check(|values, _| values.values().next().cloned(), ErrorKind::WrongKey);
    check(|values, key| values.get(key).map(|value| value[1..].to_vec()), ErrorKind::WrongLength);
    check(
        |values, key| values.get(key).map(|value| value.iter().map(|byte| byte ^ 1).collect()),
        ErrorKind::WrongValue,
    );
}

#[test]
fn a_run_ends_when_all_connections_are_refused() {
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load()).cores(2));
    assert!(simulation.run_within(MINUTES, |simulation| simulation.drained(NODE)));
    for core in [CoreId(0), CoreId(1)] {
        let result = &simulation.shard(NODE, core).result;
        assert_eq!(result.errors.of(ErrorKind::DialRefused), 5);
        assert_eq!((result.connected, result.measured), (0, None));
    }
}

#[test]
fn the_first_error_message_is_kept() {
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load()));
    simulation.serve_at(target(), |_: sim::Client, received: &mut Vec<u8>, say: &mut Say| {
        received.clear();
        say.bytes(b"-DENIED not from there\r\n");
        say.finish();
    });
    assert!(simulation.run_within(MINUTES, |simulation| simulation.drained(NODE)));
    let result = &simulation.shard(NODE, CoreId(0)).result;
    assert_eq!(result.first_refusal.as_deref(), Some("DENIED not from there"));
    assert_eq!(result.errors.of(ErrorKind::Refused), 10);
}

#[test]
fn a_ramp_spaces_connections_and_connect_times_are_recorded() {
    let load = Load { ramp: per_second(100), connections: 50, requests: Some(1), duration: None, ..load() };
    let mut test = Test::new(load, 1, Server::default(), Faults::none());
    test.until(|simulation| simulation.shard(NODE, CoreId(0)).stage > Stage::Connecting);
    let took = test.simulation.now().since(Instant::ZERO);
    assert!((Duration::from_millis(490)..Duration::from_millis(520)).contains(&took), "{took:?}");
    let (result, _) = test.result();
    assert_eq!(result.latencies.connect.len(), 50);
    assert_eq!(result.answered, 1);
}

#[test]
fn a_shutdown_ends_a_run_early_and_keeps_its_measurements() {
    let mut test =
        Test::new(Load { duration: Some(seconds(100)), ..load() }, 2, Server::default(), Faults::none());
    test.until(|simulation| simulation.now() > Instant::ZERO + seconds(2));
    test.simulation.drain(NODE);
    test.until(|simulation| simulation.drained(NODE));
    assert!(test.simulation.now() < Instant::ZERO + seconds(3));
    let (result, _) = test.result();
    assert!(result.cut_short && result.answered > 1_000);
    assert_eq!(result.errors.sum(), 0);
    assert!(result.measured.is_some_and(|measured| measured < seconds(3) && measured > seconds(1)));
}

#[test]
fn rough_network_conditions_cause_no_errors() {
    let value_sizes = ValueSizes::Range(1_000, 5_000);
    let load = Load { pipeline: 4, value_sizes, duration: Some(seconds(2)), ..load() };
    let (result, _) = Test::new(load, 2, Server::default(), Faults::rough()).result();
    assert_eq!(result.errors.sum() + result.errors_before.sum(), 0);
    assert!(result.answered > 1_000, "{}", result.answered);
}

#[test]
fn lost_connections_are_counted_and_replaced_and_the_run_goes_on() {
    let load = Load { duration: Some(seconds(5)), timeout: seconds(1), ..load() };
    let (result, server) = Test::new(load, 1, Server::default(), Faults::harsh()).result();
    let (errors, before) = (&result.errors, &result.errors_before);
    assert!(errors.of(ErrorKind::Reset) + before.of(ErrorKind::Reset) > 0, "{errors:?}");
    assert!(errors.of(ErrorKind::Lost) <= errors.of(ErrorKind::Reset), "{errors:?}");
    assert!(server.borrow().connections.len() > 10);
    assert!(result.answered > 100);
}

#[test]
fn wrong_http_responses_are_counted_by_error_kind() {
    let options = "-c 4 -P 3 -n 600 --seed 1 --body {key} --expect-status 200 --expect-body fine";
    let load =
        RunPlan::from_command_line(&format!("http://10.9.0.1:80/echo/{{key}} {options}")).unwrap().load;
    let target = load.targets[0];
    let mut simulation: Simulation<Client> = Simulation::new(1, Setup::new(load).faults(Faults::rough()));
    let mut requests = 0;
    simulation.serve_at(target, move |_: sim::Client, received: &mut Vec<u8>, say: &mut Say| {
        loop {
            let Outcome::Done { value, used } =
                http::RequestReader::new(http::Limits::default()).next(received)
            else {
                break;
            };
            let (path, framing) = (value.path().to_owned(), value.framing);
            let mut body = http::Body::new(framing, http::Limits::default());
            let mut at = used;
            while !body.is_done() && at < received.len() {
                at += body.next(&received[at..]).unwrap().used;
            }
            if !body.is_done() {
                break;
            }
            assert!(path == "/" || received[used..at] == path.as_bytes()["/echo/".len()..], "{path}");
            received.drain(..at);
            requests += u64::from(path != "/");
            say.bytes(match requests % 6 {
                1 => b"HTTP/1.1 500 Sorry\r\nContent-Length: 4\r\n\r\nfine",
                2 => b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nbad",
                3 => b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nfi\r\n2\r\nne\r\n0\r\n\r\n",
                _ => b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nfine",
            });
        }
    });
    assert!(simulation.run_within(seconds(60), |simulation| simulation.drained(NODE)));
    let result = &simulation.shard(NODE, CoreId(0)).result;
    assert_eq!((result.answered, result.errors.sum()), (400, 200));
    let (status, value) = (ErrorKind::WrongStatus, ErrorKind::WrongValue);
    assert_eq!((result.errors.of(status), result.errors.of(value)), (100, 100));
}
