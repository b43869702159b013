//! Runs replicas as containers, using the Docker Engine API over its Unix socket.
//!
//! Starting a container takes three calls: `create`, `start`, and then `inspect` to learn the container's address.
//! Stopping a container takes two calls: `stop` with a grace period, and then `remove`. If a start fails partway, the
//! container is removed. The engine's event stream reports container exits immediately.
//!
//! Containers and their network carry a label with the network's name. Before the balancer starts its first container, it
//! removes any labelled containers that are left over from an earlier run. Leftover containers are not reused, because their
//! state is unknown and a new container starts in about a second. A container without the label is never touched, even if it
//! has the name of a replica.
//!
//! Responses from the engine have size and time limits. An unexpected response becomes an error message.

mod api_call;
mod container_spec;
mod lifecycle;
mod output;

pub(crate) use container_spec::Template;

use crate::access_log::LogSink;
use crate::config::Docker;
use crate::message::Context;
use crate::replica_id::ReplicaInstance;
use api_call::{ApiVersion, Call, request};
use container_spec::{label_filter, labels};
use machine::{Address, ConnId, Dial, DisconnectReason, Input, Instant, Now, Signal};
use output::OutputLines;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use web::client::percent_encode;

/// The timeout for connecting to the engine.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for a call. For a stop call, the grace period is added to this timeout.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before the event stream is reopened.
const EVENTS_RETRY: Duration = Duration::from_millis(500);

/// If a container exits within this time after its start, its log is read to find the reason.
const EARLY_EXIT: Duration = Duration::from_secs(10);

/// A change in the state of a replica's container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContainerEvent {
    /// The result of a start: the container's id and address, or an error message.
    Started(ReplicaInstance, Result<(Box<str>, Address), String>),
    /// The container with this id exited on its own, for the given reason.
    Died(Box<str>, String),
    /// The container was removed.
    Removed(ReplicaInstance),
}

/// How a container is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopMode {
    /// Sends the stop signal, and SIGKILL after the grace period.
    Graceful,
    /// Sends SIGKILL immediately.
    Kill,
}

/// The purpose of an API call.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    GetVersion,
    CreateNetwork,
    /// Finds containers of an earlier run.
    ListLeftovers,
    RemoveLeftover,
    /// Streams container exit events.
    WatchEvents,
    /// Reads the log of a container that exited early. Holds its id and exit reason.
    ReadLog(Box<str>, String),
    /// The stream of a container's standard output and standard error.
    FollowOutput(OutputLines),
    Create(NewContainer),
    /// Checks whether an existing container with the same name has the balancer's label.
    InspectConflict(NewContainer),
    RemoveConflict(NewContainer),
    Start(NewContainer, Box<str>),
    Inspect(NewContainer, Box<str>),
    /// Reads the log of a new container that is not running. Holds its id and exit reason.
    ReadStartLog(ReplicaInstance, Box<str>, String),
    /// Removes a container that failed to start. Holds the reason for the failure.
    RemoveFailed(ReplicaInstance, String),
    /// Holds the end of the grace period.
    Stop(ReplicaInstance, Box<str>, Instant),
    Remove(ReplicaInstance),
}

/// A container that is to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NewContainer {
    replica: ReplicaInstance,
    name: Box<str>,
    template: Box<Template>,
    /// Whether a name conflict has already been handled once. If so, another conflict fails the start.
    is_name_cleared: bool,
}

/// The progress of the setup, which must finish before the first container is started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setup {
    NotBegun,
    /// This many setup calls are in flight.
    Pending(usize),
    Done,
}

/// A client of the Docker Engine, with its calls in flight.
#[derive(Debug)]
pub struct Engine {
    config: Docker,
    /// The time between the stop signal and SIGKILL, in whole seconds.
    grace: Duration,
    /// The replicas whose containers have outlasted their grace period. The controller takes them.
    pub(crate) killed: Vec<ReplicaInstance>,
    stop_signal: Signal,
    output: Option<LogSink>,
    version: Option<ApiVersion>,
    calls: BTreeMap<ConnId, Call<Step>>,
    setup: Setup,
    setup_error: Option<String>,
    waiting: Vec<NewContainer>,
    /// Containers taken over in a hot upgrade, which must not be removed as leftovers.
    adopted: Vec<Box<str>>,
    /// The start times of recently started containers, by id. An entry is removed once it is older than [`EARLY_EXIT`].
    started: BTreeMap<Box<str>, Instant>,
    /// When to reopen the event stream.
    watch_again_at: Option<Instant>,
    /// When the event stream was interrupted, in Unix seconds.
    events_missed_since: Option<u64>,
    events: Vec<ContainerEvent>,
}

// These auto traits are part of the public API. The compiler does not implement them for `Engine`, because `output` holds a
// closure, so they are implemented explicitly.
impl std::panic::UnwindSafe for Engine {}
impl std::panic::RefUnwindSafe for Engine {}

impl Engine {
    /// Creates a client without contacting the engine.
    #[must_use]
    pub fn new(config: &Docker, grace: Duration, stop_signal: Signal) -> Self {
        Self {
            config: config.clone(),
            grace: whole_seconds(grace),
            killed: Vec::new(),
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

    /// Sets the time between the stop signal and SIGKILL for all later calls to `remove`.
    pub(crate) fn set_stop_timeout(&mut self, timeout: Duration) {
        self.grace = whole_seconds(timeout);
    }

    /// Takes over running containers after a hot upgrade, so that the setup does not remove them as leftovers.
    pub(crate) fn adopt(&mut self, containers: Vec<Box<str>>) {
        self.adopted = containers;
    }

    /// Returns the events since the previous call.
    pub fn take_events(&mut self) -> Vec<ContainerEvent> {
        core::mem::take(&mut self.events)
    }

    /// Begins the setup, which creates the network and removes leftover containers.
    pub fn begin(&mut self, cx: &mut impl Context) {
        self.setup = Setup::Pending(1);
        self.setup_error = None;
        self.call(Step::GetVersion, "GET", "/version", None, cx);
    }

    /// Continues the setup once the API version is known.
    fn continue_setup(&mut self, cx: &mut impl Context) {
        self.setup = Setup::Pending(3);
        let network =
            json!({ "Name": self.config.network, "CheckDuplicate": true, "Labels": labels(&self.config) });
        self.call(Step::CreateNetwork, "POST", "/networks/create", Some(&network), cx);
        let filter = json!({ "label": [label_filter(&self.config)] }).to_string();
        let path = format!("/containers/json?all=true&filters={}", percent_encode(&filter));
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
        let path = format!("/events?filters={}{since}", percent_encode(&filter));
        self.call(Step::WatchEvents, "GET", &path, None, cx);
    }

    /// Whether `conn` is a connection to the engine.
    #[must_use]
    pub fn has(&self, conn: ConnId) -> bool {
        self.calls.contains_key(&conn)
    }

    /// Creates and starts a container called `name`. The result is reported as [`ContainerEvent::Started`].
    pub fn start(&mut self, replica: ReplicaInstance, name: &str, cx: &mut impl Context) {
        let template = Template {
            docker: self.config.clone(),
            stop_signal: self.stop_signal,
            hostname: name.into(),
            variables: Vec::new(),
        };
        self.start_from(template, replica, name, cx);
    }

    /// Like [`Engine::start`], but takes the container's settings from `template`, because they differ between applications.
    pub(crate) fn start_from(
        &mut self,
        template: Template,
        replica: ReplicaInstance,
        name: &str,
        cx: &mut impl Context,
    ) {
        let container =
            NewContainer { replica, name: name.into(), template: template.into(), is_name_cleared: false };
        match self.setup {
            Setup::Done => self.create(container, cx),
            Setup::Pending(_) => self.waiting.push(container),
            Setup::NotBegun => {
                self.waiting.push(container);
                self.begin(cx);
            }
        }
    }

    fn create(&mut self, container: NewContainer, cx: &mut impl Context) {
        let path = format!("/containers/create?name={}", container.name);
        let spec = container_spec::new(&self.config, &container.template, container.replica.id);
        self.call(Step::Create(container), "POST", &path, Some(&spec), cx);
    }

    /// Stops and removes a container. Completion is reported as [`ContainerEvent::Removed`].
    pub fn remove(&mut self, replica: ReplicaInstance, id: &str, mode: StopMode, cx: &mut impl Context) {
        self.started.remove(id);
        match mode {
            StopMode::Graceful => {
                let path = format!("/containers/{id}/stop?t={}", self.grace.as_secs());
                self.call(Step::Stop(replica, id.into(), cx.now() + self.grace), "POST", &path, None, cx);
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
            Step::Stop(.., killed_at) => Some(killed_at + RESPONSE_TIMEOUT),
            _ => Some(cx.now() + RESPONSE_TIMEOUT),
        };
        let to = Address::Unix(self.config.socket.clone());
        let conn = cx.dial(Dial { to, from: None, tls: None, by: cx.now() + CONNECT_TIMEOUT });
        cx.write(conn, &request(method, version, path, body));
        self.calls.insert(conn, Call::new(step, deadline));
    }

    /// Handles bytes received from the engine.
    pub fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(call) = self.calls.get_mut(&conn) else { return };
        let is_complete = call.decoder.read(input);
        if call.step == Step::WatchEvents && call.is_success() {
            let events = call.take_lines();
            self.on_deaths(&events, cx);
        }
        if let Some(call) = self.calls.get_mut(&conn) {
            output::forward(call, self.output.as_ref());
        }
        match is_complete {
            Ok(false) => {}
            Ok(true) => {
                if let Some(call) = self.calls.remove(&conn) {
                    cx.close(conn);
                    self.on_response(call, cx);
                }
            }
            Err(error) => {
                input.consume(input.bytes().len());
                self.on_failure(conn, &format!("the call to the engine failed: {error}"), cx);
            }
        }
    }

    /// Handles a connection to the engine that was closed or could not be established.
    pub fn on_close(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(call) = self.calls.get_mut(&conn) else { return };
        if call.decoder.end(DisconnectReason::Closed).is_err() {
            let why = format!("no Docker Engine answers at {}", self.config.socket);
            return self.on_failure(conn, &why, cx);
        }
        if let Some(call) = self.calls.remove(&conn) {
            cx.abort(conn);
            self.on_response(call, cx);
        }
    }

    /// Fails a call for which the balancer has lacked a descriptor or memory.
    pub(crate) fn on_exhausted(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.on_failure(conn, "the balancer has run out of file descriptors or memory", cx);
    }

    /// Fails calls that have timed out, and reopens the event stream when that is due.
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

    /// Returns when [`Engine::tick`] must be called next.
    #[must_use]
    pub fn next_tick(&self) -> Option<Instant> {
        self.calls.values().filter_map(|call| call.deadline).chain(self.watch_again_at).min()
    }

    fn on_events_ended(&mut self, now: Now) {
        self.watch_again_at = Some(now.at + EVENTS_RETRY);
        self.events_missed_since = Some(now.wall.millis() / 1000);
    }

    /// Records the end of a setup call. After the last call, starts the waiting containers, or reports them as failed
    /// if the setup failed.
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
                for container in waiting {
                    self.create(container, cx);
                }
            }
            Some(why) => {
                self.setup = Setup::NotBegun;
                for NewContainer { replica, .. } in waiting {
                    self.report_failed_start(replica, &format!("has no container: {why}"));
                }
            }
        }
    }
}

/// Rounds a stop timeout up, because the engine accepts only whole seconds.
fn whole_seconds(timeout: Duration) -> Duration {
    Duration::from_secs(timeout.as_secs().saturating_add(u64::from(timeout.subsec_nanos() > 0)))
}
