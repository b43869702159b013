//! Docker: replicas in containers, by the Docker Engine's API over its unix socket.
//!
//! The life of a container is a series of calls: create, start, inspect for its address; and at its end stop, with a grace time,
//! and remove. What a series began and could not finish is removed. The engine's events report the end of a container at once.
//! Containers and their network carry a label with the network's name, so that those of an earlier run, which nobody stopped,
//! are found before the first start and removed: a replica of unknown age is worth less than the second it takes to start
//! another. The hard thing is to touch nothing else: a container of the right name without the label stays.
//!
//! Responses of the engine are limited in bytes and in time, and what is not as expected becomes an error message.

mod api_call;
mod container_spec;
mod lifecycle;
mod output;

use crate::access_log::LogSink;
use crate::config::Docker;
use crate::message::Context;
use crate::replica_id::ReplicaInstance;
use api_call::{ApiVersion, Call, request};
use container_spec::{label_filter, labels};
use machine::{Address, ConnId, Dial, Input, Instant, Now, Signal};
use output::OutputLines;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Until the engine accepts a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Until a call is answered, beyond the time that it takes by its nature.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// From the end of a stream of events to the next.
const EVENTS_RETRY: Duration = Duration::from_millis(500);

/// Of a container that ends so soon after its start, the log is read for a reason.
const EARLY_EXIT: Duration = Duration::from_secs(10);

/// What became of a replica's container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerEvent {
    /// It runs, with its id and address; or why there is none.
    Started(ReplicaInstance, Result<(Box<str>, Address), String>),
    /// The container of this id ended by itself, and how.
    Died(Box<str>, String),
    /// It was removed.
    Removed(ReplicaInstance),
}

/// How a container is ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// By the stop signal, and after the grace time by SIGKILL.
    Graceful,
    /// By SIGKILL, at once.
    Kill,
}

/// What a call is for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    GetVersion,
    CreateNetwork,
    /// Finds containers of an earlier run.
    ListLeftovers,
    RemoveLeftover,
    /// The stream of containers that die.
    WatchEvents,
    /// Reads the log of a container that died early; its id, and how it ended.
    ReadLog(Box<str>, String),
    /// The stream of a container's standard output and standard error.
    FollowOutput(OutputLines),
    Create(NewContainer),
    /// Finds out whose container has the name.
    InspectNamesake(NewContainer),
    RemoveNamesake(NewContainer),
    Start(NewContainer, Box<str>),
    Inspect(ReplicaInstance, Box<str>),
    /// Reads the log of a new container that does not run; its id, and how it ended.
    ReadStartLog(ReplicaInstance, Box<str>, String),
    /// Removes a new container that is of no use, and why.
    RemoveFailed(ReplicaInstance, String),
    Stop(ReplicaInstance, Box<str>),
    Remove(ReplicaInstance),
}

/// A container that is to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NewContainer {
    replica: ReplicaInstance,
    name: Box<str>,
    /// A container of this name was removed for it.
    is_name_cleared: bool,
}

/// What must be done before the first start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setup {
    NotBegun,
    /// So many calls are under way.
    Pending(usize),
    Done,
}

/// The engine, and the calls under way there.
#[derive(Debug)]
pub struct Engine {
    config: Docker,
    /// From the stop signal to SIGKILL, in whole seconds.
    grace: Duration,
    stop_signal: Signal,
    output: Option<LogSink>,
    version: Option<ApiVersion>,
    calls: BTreeMap<ConnId, Call<Step>>,
    setup: Setup,
    setup_error: Option<String>,
    waiting: Vec<(ReplicaInstance, Box<str>)>,
    /// Containers that the previous process of the program started, which are no leftovers.
    adopted: Vec<Box<str>>,
    /// When containers were started, by id, for as long as their end would be early.
    started: BTreeMap<Box<str>, Instant>,
    /// When the next stream of events is requested.
    watch_again_at: Option<Instant>,
    /// Since when events are missed, in seconds of the date.
    events_missed_since: Option<u64>,
    events: Vec<ContainerEvent>,
}

// Releases had these auto traits, which the closure in `output` would take away.
impl std::panic::UnwindSafe for Engine {}
impl std::panic::RefUnwindSafe for Engine {}

impl Engine {
    /// No call is made yet.
    #[must_use]
    pub fn new(config: &Docker, grace: Duration, stop_signal: Signal) -> Self {
        Self {
            config: config.clone(),
            grace: whole_seconds(grace),
            stop_signal,
            output: None,
            version: None,
            calls: BTreeMap::new(),
            setup: Setup::NotBegun,
            setup_error: None,
            waiting: Vec::new(),
            adopted: Vec::new(),
            started: BTreeMap::new(),
            watch_again_at: None,
            events_missed_since: None,
            events: Vec::new(),
        }
    }

    /// Applies a reloaded stop timeout.
    pub(crate) fn set_stop_timeout(&mut self, timeout: Duration) {
        self.grace = whole_seconds(timeout);
    }

    /// Containers of the previous process that go on serving.
    pub fn adopt(&mut self, containers: Vec<Box<str>>) {
        self.adopted = containers;
    }

    /// What happened since the last call.
    pub fn take_events(&mut self) -> Vec<ContainerEvent> {
        core::mem::take(&mut self.events)
    }

    /// Begins the setup: the network, and the removal of leftovers.
    pub fn begin(&mut self, cx: &mut impl Context) {
        self.setup = Setup::Pending(1);
        self.setup_error = None;
        self.call(Step::GetVersion, "GET", "/version", None, cx);
    }

    /// The version is known: the rest of the setup.
    fn continue_setup(&mut self, cx: &mut impl Context) {
        self.setup = Setup::Pending(3);
        let network =
            json!({ "Name": self.config.network, "CheckDuplicate": true, "Labels": labels(&self.config) });
        self.call(Step::CreateNetwork, "POST", "/networks/create", Some(&network), cx);
        let filter = json!({ "label": [label_filter(&self.config)] }).to_string();
        let path = format!("/containers/json?all=true&filters={}", escaped(&filter));
        self.call(Step::ListLeftovers, "GET", &path, None, cx);
        self.watch_events(cx);
        self.end_setup_call(cx);
    }

    fn watch_events(&mut self, cx: &mut impl Context) {
        self.watch_again_at = None;
        let label = label_filter(&self.config);
        let filter = json!({ "label": [label], "type": ["container"], "event": ["die"] }).to_string();
        let since =
            self.events_missed_since.take().map(|since| format!("&since={since}")).unwrap_or_default();
        let path = format!("/events?filters={}{since}", escaped(&filter));
        self.call(Step::WatchEvents, "GET", &path, None, cx);
    }

    /// Whether this connection is one to the engine.
    #[must_use]
    pub fn has(&self, conn: ConnId) -> bool {
        self.calls.contains_key(&conn)
    }

    /// Creates and starts a container of that name; [`ContainerEvent::Started`] follows.
    pub fn start(&mut self, replica: ReplicaInstance, name: &str, cx: &mut impl Context) {
        match self.setup {
            Setup::Done => {
                self.create(NewContainer { replica, name: name.into(), is_name_cleared: false }, cx);
            }
            Setup::Pending(_) => self.waiting.push((replica, name.into())),
            Setup::NotBegun => {
                self.waiting.push((replica, name.into()));
                self.begin(cx);
            }
        }
    }

    fn create(&mut self, container: NewContainer, cx: &mut impl Context) {
        let path = format!("/containers/create?name={}", container.name);
        let spec = container_spec::new(&self.config, self.stop_signal, &container.name, container.replica.id);
        self.call(Step::Create(container), "POST", &path, Some(&spec), cx);
    }

    /// Ends and removes a container; [`ContainerEvent::Removed`] follows.
    pub fn remove(&mut self, replica: ReplicaInstance, id: &str, mode: StopMode, cx: &mut impl Context) {
        self.started.remove(id);
        match mode {
            StopMode::Graceful => {
                let path = format!("/containers/{id}/stop?t={}", self.grace.as_secs());
                self.call(Step::Stop(replica, id.into()), "POST", &path, None, cx);
            }
            StopMode::Kill => self.delete(Step::Remove(replica), id, cx),
        }
    }

    fn delete(&mut self, step: Step, id: &str, cx: &mut impl Context) {
        self.call(step, "DELETE", &format!("/containers/{id}?force=true&v=true"), None, cx);
    }

    fn read_log(&mut self, step: Step, id: &str, cx: &mut impl Context) {
        let path = format!("/containers/{id}/logs?stdout=true&stderr=true&tail=5");
        self.call(step, "GET", &path, None, cx);
    }

    fn call(&mut self, step: Step, method: &str, path: &str, body: Option<&Value>, cx: &mut impl Context) {
        let version = match step {
            Step::GetVersion => None,
            _ => self.version.or(Some(ApiVersion::to_use(&Value::Null))),
        };
        let deadline = match step {
            Step::WatchEvents | Step::FollowOutput(_) => None,
            Step::Stop(..) => Some(cx.now() + self.grace + RESPONSE_TIMEOUT),
            _ => Some(cx.now() + RESPONSE_TIMEOUT),
        };
        let to = Address::Unix(self.config.socket.clone());
        let conn = cx.dial(Dial { to, from: None, tls: None, by: cx.now() + CONNECT_TIMEOUT });
        cx.write(conn, request(method, version, path, body).as_bytes());
        self.calls.insert(conn, Call::new(step, deadline));
    }

    /// Bytes of the engine.
    pub fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(call) = self.calls.get_mut(&conn) else { return };
        let is_whole = call.response.read(input);
        if call.step == Step::WatchEvents && call.is_success() {
            let events = call.take_lines();
            self.on_deaths(&events, cx);
        }
        if let Some(call) = self.calls.get_mut(&conn) {
            output::forward(call, self.output.as_ref());
        }
        match is_whole {
            Ok(false) => {}
            Ok(true) => {
                if let Some(call) = self.calls.remove(&conn) {
                    cx.close(conn);
                    self.on_response(call, cx);
                }
            }
            Err(error) => {
                input.consume(input.bytes().len());
                self.on_failure(conn, &format!("the engine's answer {error}"), cx);
            }
        }
    }

    /// A connection to the engine ended, or could not be made.
    pub fn on_close(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(call) = self.calls.get_mut(&conn) else { return };
        if !call.response.end() {
            let why = format!("no Docker Engine answers at {}", self.config.socket);
            return self.on_failure(conn, &why, cx);
        }
        if let Some(call) = self.calls.remove(&conn) {
            cx.abort(conn);
            self.on_response(call, cx);
        }
    }

    /// Looks for what is late or due.
    pub fn tick(&mut self, cx: &mut impl Context) {
        let now = cx.now();
        let is_late = |call: &Call<Step>| call.deadline.is_some_and(|deadline| deadline <= now);
        let late: Vec<ConnId> =
            self.calls.iter().filter(|(_, call)| is_late(call)).map(|(conn, _)| *conn).collect();
        for conn in late {
            let why = format!("the engine at {} did not answer in time", self.config.socket);
            self.on_failure(conn, &why, cx);
        }
        self.started.retain(|_, since| now.since(*since) < EARLY_EXIT);
        if self.watch_again_at.is_some_and(|at| at <= now) {
            self.watch_events(cx);
        }
    }

    /// When [`Engine::tick`] is wanted next.
    #[must_use]
    pub fn next_tick(&self) -> Option<Instant> {
        self.calls.values().filter_map(|call| call.deadline).chain(self.watch_again_at).min()
    }

    fn on_events_ended(&mut self, now: Now) {
        self.watch_again_at = Some(now.at + EVENTS_RETRY);
        self.events_missed_since = Some(now.wall.millis() / 1000);
    }

    /// A call of the setup is over: after the last one the starts begin that waited for it.
    fn end_setup_call(&mut self, cx: &mut impl Context) {
        match &mut self.setup {
            Setup::Pending(calls) if *calls > 1 => return *calls -= 1,
            Setup::Pending(_) => {}
            Setup::NotBegun | Setup::Done => return,
        }
        let waiting = core::mem::take(&mut self.waiting);
        match self.setup_error.take() {
            None => {
                self.setup = Setup::Done;
                for (replica, name) in waiting {
                    self.start(replica, &name, cx);
                }
            }
            Some(why) => {
                self.setup = Setup::NotBegun;
                for (replica, _) in waiting {
                    self.report_failed_start(replica, &format!("has no container: {why}"));
                }
            }
        }
    }
}

/// Rounds a stop timeout up to the whole seconds that the engine takes.
fn whole_seconds(timeout: Duration) -> Duration {
    Duration::from_secs(timeout.as_secs().saturating_add(u64::from(timeout.subsec_nanos() > 0)))
}

/// With percent-encoding for all but what may stand in a query as it is.
fn escaped(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'-' | b'_' => char::from(byte).to_string(),
            other => format!("%{other:02X}"),
        })
        .collect()
}
