//! Mixes all kinds of open work with deploys, restarts and changing DNS answers, and checks the promises of the manual.

use super::{at, take_head};
use balancer::{Application, Balancer, Config, Driver, History, Host, Output, OutputQuery, Route, Run};
use machine::{Address, Instant, NodeId, Signal};
use sim::{ChildScript, Client, Fate, Faults, Process, Say, Setup, Simulation, Stage, for_seeds};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const NODE: NodeId = NodeId(0);
const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(200);
const DRAIN: Duration = Duration::from_secs(60);
const WORKER_STOP: Duration = Duration::from_secs(90);
/// How long visitors may be kept out while no finite request is left. It includes the probation of new workers.
const OUTAGE_MAX: Duration = Duration::from_secs(10);
const WORK_SECONDS_MAX: u64 = 120;

/// An application whose versions run side by side, one with `stop-first`, and one behind a host name.
const APPS: [&str; 3] = ["shop", "wiki", "external"];
/// A long poll and a slow request look the same to a proxy, apart from their length.
const KINDS: [&str; 5] = ["slow", "poll", "quiet", "busy", "websocket"];

thread_local!(static WARNINGS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) });

#[derive(Debug)]
struct NoDisk;

impl Host for NoDisk {
    fn save(&self, _: &str, _: &History) -> Result<(), String> {
        Ok(())
    }

    fn open_run(&self, _: &Run) -> Option<Box<str>> {
        None
    }

    fn close_run(&self, _: u32) {}

    fn output(&self, _: &str, _: &OutputQuery) -> Output {
        Output::default()
    }
}

fn config() -> Config {
    let application = |name: &str, driver, replicas| {
        let mut config = super::config(driver, replicas);
        config.timeouts.drain = DRAIN;
        config.timeouts.response = 5 * DRAIN;
        config.timeouts.queue = 2 * DRAIN;
        config.timeouts.worker_stop = WORKER_STOP;
        if name == "wiki" {
            config.lifecycle.stops_first = true;
            config.lifecycle.workers = vec![vec!["worker".into()]];
        }
        let mut route = Route::default();
        route.hosts.push(name.into());
        Application::new(name, route, config)
    };
    let process =
        || Driver::Process { command: vec!["app".into(), "{port}".into()], ports: (20_000, 20_999) };
    let named = Driver::Static(vec![Address::Name("web.example".into(), 80)]);
    let mut config = super::config(Driver::Static(Vec::new()), 0);
    config.applications = Some(
        [
            application("shop", process(), 2),
            application("wiki", process(), 1),
            application("external", named, 1),
        ]
        .into(),
    );
    config.host = Some(Arc::new(NoDisk));
    config.timeouts.drain = DRAIN;
    config.logs.warn = Some(|line| WARNINGS.with_borrow_mut(|lines| lines.push(line.to_owned())));
    config
}

/// A process that exits this long after its stop signal.
struct ExitsAfter(Duration);

impl Process for ExitsAfter {
    fn on_signal(&mut self, _: Signal, stage: &mut Stage) {
        stage.wake(self.0);
    }

    fn on_wake(&mut self, stage: &mut Stage) {
        stage.end(Fate::Exits(0));
    }
}

/// Answers `/KIND/SECONDS`. A complete response ends with `done`.
fn replica(_: Client, input: &mut Vec<u8>, output: &mut Say) {
    let Some(head) = take_head(input) else { return };
    let (kind, seconds) =
        head.split(' ').nth(1).and_then(|path| path[1..].split_once('/')).unwrap_or(("page", "0"));
    let seconds: u32 = seconds.parse().unwrap();
    if matches!(kind, "page" | "slow" | "poll") {
        output.wait(seconds * SECOND);
        return output.bytes(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone");
    }
    output.bytes(match kind {
        "websocket" => b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
        _ => b"HTTP/1.0 200 OK\r\nContent-Type: text/event-stream\r\n\r\n",
    });
    for _ in 0..seconds {
        output.wait(SECOND);
        if kind == "busy" {
            output.bytes(b"data: 1\n\n");
        }
    }
    // The simulator may reorder actions that are due at the same time.
    output.wait(STEP);
    output.bytes(b"done");
    output.wait(STEP);
    output.finish();
}

#[derive(Debug)]
struct Request {
    client: Client,
    app: &'static str,
    kind: &'static str,
    began_at: Instant,
}

impl Request {
    fn is_stream(&self) -> bool {
        matches!(self.kind, "quiet" | "busy" | "websocket")
    }
}

/// A stop that may interrupt requests.
#[derive(Debug)]
struct Stop {
    /// This is `None` for a shutdown.
    app: Option<&'static str>,
    began_at: Instant,
    /// When the old processes had got their last request, if that is known yet.
    ended_at: Option<Instant>,
}

impl Stop {
    fn covers(&self, request: &Request) -> bool {
        self.app.is_none_or(|app| app == request.app) && self.ended_at.is_none_or(|at| request.began_at <= at)
    }

    fn may_interrupt(&self, request: &Request, now: Instant) -> bool {
        // Nothing replaces the old processes of these stops, so they wait for streams only while they still serve.
        let is_late_stream = request.is_stream() && self.app != Some("shop");
        let since = if is_late_stream { self.began_at } else { self.began_at.max(request.began_at) };
        // A stream that has begun within the last moments may not have been recognized as one.
        let is_last = is_late_stream && now.since(request.began_at) <= 2 * STEP;
        self.covers(request) && (now >= since + DRAIN || is_last)
    }
}

struct Site {
    sim: Simulation<Balancer>,
    /// The ports of new processes, which do not listen yet.
    starting: Rc<RefCell<Vec<u16>>>,
    open: Vec<Request>,
    stops: Vec<Stop>,
    /// The chance that long work begins in a step, per mille.
    load: u64,
    refused_since: Option<Instant>,
    /// When a slow request or a poll was last open. Only these may keep visitors out.
    worked_at: Instant,
    interrupted: usize,
    seen: BTreeSet<String>,
}

impl Site {
    fn new(seed: u64) -> Self {
        WARNINGS.take();
        let setup = Setup::new(config()).cores(1 + (seed % 3) as u16).faults(Faults::none());
        let mut sim = Simulation::new(seed, Setup { shutdown_timeout: DRAIN + OUTAGE_MAX, ..setup });
        let starting = Rc::<RefCell<Vec<u16>>>::default();
        let ports = starting.clone();
        sim.children(move |command, rng| {
            let port = command.args.last().and_then(|port| port.parse::<u16>().ok());
            ports.borrow_mut().extend(port);
            let milliseconds = rng.below(if port.is_some() { 900 } else { 80_000 });
            ChildScript::Acts(Box::new(ExitsAfter(Duration::from_millis(milliseconds))))
        });
        let mut site = Self {
            sim,
            starting,
            open: Vec::new(),
            stops: Vec::new(),
            load: 0,
            refused_since: None,
            worked_at: Instant::ZERO,
            interrupted: 0,
            seen: BTreeSet::new(),
        };
        site.move_name(0);
        site
    }

    fn move_name(&mut self, number: u8) {
        let ip = IpAddr::from([10, 1, 0, number + 1]);
        self.sim.serve_at(Address::Ip((ip, 80).into()), replica);
        self.sim.set_addresses("web.example", vec![ip]);
    }

    fn open(&mut self, app: &'static str, kind: &'static str, seconds: u64) {
        // The balancer must not hide an interruption by repeating the request.
        let (method, headers) = match kind {
            "websocket" => ("GET", "Connection: upgrade\r\nUpgrade: websocket"),
            "quiet" | "busy" => ("GET", "Connection: close"),
            _ => ("POST", "Connection: close"),
        };
        let client = self.sim.connect(NODE, at(5000));
        self.sim
            .send(client, format!("{method} /{kind}/{seconds} HTTP/1.1\r\nHost: {app}\r\n{headers}\r\n\r\n"));
        self.open.push(Request { client, app, kind, began_at: self.sim.now() });
    }

    /// Requests a page, may begin long work, and checks the requests that have ended.
    fn step(&mut self) {
        self.starting.take().into_iter().for_each(|port| self.sim.serve_at(at(port), replica));
        let rng = self.sim.workload();
        let (app, kind) = (*rng.pick(&APPS).unwrap(), *rng.pick(&KINDS).unwrap());
        let seconds = rng.below(if kind == "slow" { 20 } else { WORK_SECONDS_MAX });
        if rng.chance_per_mille(self.load) {
            self.open(app, kind, seconds);
        }
        self.open(app, "page", 0);
        self.sim.run_for(STEP);
        for request in core::mem::take(&mut self.open) {
            if self.sim.is_closed(request.client) {
                self.check(&request);
            } else {
                if matches!(request.kind, "slow" | "poll") {
                    self.worked_at = self.sim.now();
                }
                let waited = self.sim.now().since(request.began_at.max(self.worked_at));
                let is_overdue = request.kind == "page" && waited > OUTAGE_MAX;
                assert!(!is_overdue, "{request:?} is still queued");
                self.open.push(request);
            }
        }
    }

    fn check(&mut self, request: &Request) {
        let now = self.sim.now();
        let response = String::from_utf8_lossy(self.sim.received(request.client));
        let stops = &self.stops;
        if response.contains("done") {
            self.refused_since.take_if(|since| *since < request.began_at);
            if stops.iter().any(|stop| stop.covers(request) && request.began_at < stop.began_at) {
                self.seen.insert(format!("finished {}", request.kind));
            }
        } else if response.is_empty() && now.since(request.began_at) <= STEP {
            assert!(
                stops.iter().any(|stop| stop.app.is_none() && stop.covers(request)),
                "{request:?} was refused"
            );
            let refused_since = *self.refused_since.get_or_insert(request.began_at);
            assert!(now.since(refused_since.max(self.worked_at)) <= OUTAGE_MAX, "the outage is too long");
            self.seen.insert("refused".to_owned());
        } else {
            let is_due = stops.iter().any(|stop| stop.may_interrupt(request, now));
            assert!(is_due, "{request:?} was lost at {now:?} with {response:?}, after {stops:?}");
            self.interrupted += 1;
            self.seen.insert(format!("interrupted {}", request.kind));
        }
    }

    fn run_for(&mut self, span: Duration) {
        (0..span.as_millis() / STEP.as_millis()).for_each(|_| self.step());
    }

    /// Records a stop, and keeps visiting until it `has_ended`.
    fn follow(&mut self, app: Option<&'static str>, has_ended: impl Fn(&Self) -> bool) {
        let began_at = self.sim.now();
        self.stops.push(Stop { app, began_at, ended_at: None });
        while !has_ended(self) {
            // A worker may still be stopping from an earlier deploy, but no new one starts before it has exited.
            assert!(
                self.sim.now().since(began_at) < WORKER_STOP + DRAIN + 2 * OUTAGE_MAX,
                "the stop does not end"
            );
            self.step();
        }
        self.stops.last_mut().unwrap().ended_at = Some(self.sim.now());
    }

    fn order(&mut self, app: &'static str, action: &str) {
        let order = self.sim.connect(NODE, at(5001));
        self.sim.send(
            order,
            format!("POST /apps/{app}/{action} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"),
        );
        if action == "deploy" {
            // The simulator does not act on the request for a reload.
            self.sim.run_for(STEP / 4);
            self.sim.reload(config());
        }
        self.follow(Some(app), |site| site.sim.is_closed(order));
        let response = String::from_utf8_lossy(self.sim.received(order));
        assert!(response.contains("successful"), "{action} of {app}: {response}");
    }

    fn restart_balancer(&mut self) {
        self.sim.signal_termination(NODE);
        self.follow(None, |site| site.sim.drained(NODE));
        assert_eq!(self.sim.children_of(NODE), 0);
        self.sim.kill(NODE);
        self.sim.restart(NODE);
        self.sim.run_for(STEP / 4);
    }
}

/// Returns the number of interrupted requests that the log has reported.
fn reported() -> usize {
    let count = |line: &String| {
        assert!(!line.contains("was killed") && !line.contains("died"), "{line}");
        let (_, rest) = line.split_once("a request was interrupted because of --drain-timeout")?;
        Some(1 + rest.trim_matches(|each: char| !each.is_ascii_digit()).parse().unwrap_or(0))
    };
    WARNINGS.with_borrow(|lines| lines.iter().filter_map(count).sum())
}

#[test]
fn stops_lose_no_work_within_the_drain_timeout_and_report_the_rest() {
    let mut seen = BTreeSet::new();
    for_seeds(6, |seed| {
        let mut site = Site::new(seed);
        for round in 1..=8 {
            site.load = *site.sim.workload().pick(&[0, 10, 50, 200]).unwrap();
            let pause = site.sim.workload().between(3, 40) as u32;
            site.run_for(pause * SECOND);
            match site.sim.workload().below(8) {
                0 => site.order("shop", "deploy"),
                1 => site.order("shop", "restart"),
                2 => site.order("shop", &format!("scale?replicas={}", 1 + round % 3)),
                3 => site.order("wiki", "deploy"),
                4 => site.order("wiki", "restart"),
                5 => site.move_name(round),
                _ => site.restart_balancer(),
            }
        }
        site.load = 0;
        site.run_for(Duration::from_secs(WORK_SECONDS_MAX) + 2 * OUTAGE_MAX);
        assert!(site.open.is_empty(), "{:?}", site.open);
        assert!(reported() >= site.interrupted, "{} of {} were reported", reported(), site.interrupted);
        seen.append(&mut site.seen);
    });
    let finished = KINDS.map(|kind| format!("finished {kind}"));
    let others =
        ["refused", "interrupted poll", "interrupted quiet", "interrupted busy", "interrupted websocket"];
    for outcome in finished.iter().map(String::as_str).chain(others) {
        assert!(seen.contains(outcome), "never exercised: {outcome}");
    }
}
