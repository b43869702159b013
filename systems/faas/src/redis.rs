//! A core's session with the shared store: pipelined commands, scripts and subscriptions, on Redis, Valkey or `dht`.
//!
//! A session has one socket for commands and one for subscriptions, because Redis disconnects a subscriber that
//! receives large replies. With Sentinel, a third socket finds the master and then listens for failovers. The command socket alone would
//! not reveal a failover: the old master keeps accepting writes, although it will later discard them.
//!
//! Almost every failure has the same remedy: close all sockets, fail the unanswered commands, and connect to the next host. Reconnecting
//! also fixes a `NOSCRIPT` error, because each handshake loads the scripts. This module never retries a command.

mod cluster;
mod diagnosis;
mod handshake;
mod socket;
mod value;

use crate::config::{RedisUrl, SharedStore};
use cluster::{Migration, Redirection};
use core::time::Duration;
use diagnosis::Failure;
pub(crate) use diagnosis::{Condition, Problem};
use machine::{Address, ConnId, Context, CoreId, DisconnectReason, Input, Instant};
use socket::Socket;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
pub(crate) use value::Value;

/// Each time all hosts have been tried without success, the pause between connection attempts grows by this much.
const RETRY_STEP: Duration = Duration::from_millis(25);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(500);

/// The interval between pings. Without pings, an idle core would not notice that the store's machine has lost power, and would wait
/// forever for messages.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of distinct problems that are logged during one outage.
const LOGGED_MAX: usize = 32;

/// Each command causes exactly one `Reply` or `Failed`, in the order of the commands.
#[derive(Debug)]
pub(crate) enum Event {
    /// The scripts are loaded and the subscriptions are active. Any message that was published before this event has been missed.
    Connected,
    /// The session has ended. `Failed` follows for each unanswered command.
    Disconnected,
    Reply(Value),
    /// The command may or may not have been executed.
    Failed,
    /// A published message. Messages and replies arrive on different sockets, so their relative order is undefined.
    Message(Vec<u8>),
}

/// The purpose of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Link {
    Commands,
    Subscriptions,
    Sentinel,
    /// The node of a Redis Cluster from which the hash slot is migrating.
    Source,
}

/// The purpose of a request, which determines how its reply is handled.
#[derive(Clone, Copy, Debug)]
enum Request {
    Command,
    /// Any reply other than an error is accepted.
    Required,
    /// Any reply is accepted.
    Optional,
    MasterAddress,
    Info,
    /// `INFO memory`, which is repeated, because the policy for eviction can change at any time.
    MemoryInfo,
    TrialWrite,
    LoadScript,
    /// `CLUSTER NODES`, to find the node of a redirection whose host is unknown.
    Nodes(Redirection),
    KeysLeft,
}

#[derive(Debug)]
enum State {
    /// Waiting to connect. If a server has redirected the client, the next attempt goes to `target`. Otherwise it goes to the next
    /// host.
    Waiting {
        until: Instant,
        target: Option<Address>,
    },
    Connecting,
    Connected {
        ping_at: Instant,
    },
}

#[derive(Debug)]
pub(crate) struct Redis {
    url: RedisUrl,
    reread_password: fn() -> Option<String>,
    scripts: Vec<Box<str>>,
    /// The SHA-1 digests of the scripts that this session has loaded.
    digests: Vec<String>,
    channels: Vec<Box<str>>,
    state: State,
    sockets: BTreeMap<Link, Socket<Request>>,
    migration: Option<Migration>,
    /// The hosts of the URL, followed by the latest nodes to which the client was redirected.
    hosts: Vec<Address>,
    /// The index of the host that is dialled next.
    next_host: usize,
    events: VecDeque<Event>,
    has_connected: bool,
    outage: Outage,
    eviction_problem: Option<String>,
    log: fn(&str),
}

/// The failures since the last successful handshake.
#[derive(Debug, Default)]
struct Outage {
    failures: usize,
    /// The number of consecutive failures that only the operator can fix.
    misconfigurations: usize,
    problem: Option<Problem>,
    logged: BTreeSet<String>,
}

impl Redis {
    /// Creates a client that connects at the first [`poll`](Self::poll). Only core 0 calls `log`.
    pub(crate) fn new(
        store: &SharedStore,
        scripts: Vec<Box<str>>,
        channels: Vec<Box<str>>,
        log: fn(&str),
    ) -> Self {
        Self {
            url: store.url.clone(),
            reread_password: store.reread_password,
            scripts,
            digests: Vec::new(),
            channels,
            state: State::Waiting { until: Instant::from_nanos(0), target: None },
            sockets: BTreeMap::new(),
            migration: None,
            hosts: store.url.hosts.clone(),
            next_host: 0,
            events: VecDeque::new(),
            has_connected: false,
            outage: Outage::default(),
            eviction_problem: None,
            log,
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        matches!(self.state, State::Connected { .. })
    }

    /// Returns whether the initial attempt to connect is over: either the client has connected at least once, or it has failed more often
    /// than there are hosts. It stays false if every host has rejected the configuration.
    pub(crate) fn has_tried(&self) -> bool {
        let Outage { failures, misconfigurations, .. } = self.outage;
        self.has_connected || (failures > self.url.hosts.len() && misconfigurations < self.url.hosts.len())
    }

    /// Returns why the client is not connected.
    pub(crate) fn problem(&self) -> Problem {
        self.outage.problem.clone().unwrap_or_else(|| "the store is not connected yet".into())
    }

    /// Checks that the server would not evict a new task. A change of its settings is noticed within `PING_INTERVAL`.
    pub(crate) fn check_eviction(&self) -> Result<(), &str> {
        self.eviction_problem.as_deref().map_or(Ok(()), Err)
    }

    /// Returns the total size of the unanswered commands. The client does not limit this size, so the caller must.
    pub(crate) fn pending_bytes(&self) -> usize {
        let held = self.migration.as_ref().map_or(0, |migration| migration.held_bytes);
        held + self.sockets.get(&Link::Commands).map_or(0, Socket::pending_bytes)
    }

    pub(crate) fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Sends a command. The command fails if the client is not connected.
    pub(crate) fn send(&mut self, command: &[impl AsRef<[u8]>], cx: &mut impl Context) {
        let words = command.iter().map(AsRef::as_ref);
        if !self.is_connected() {
            self.events.push_back(Event::Failed);
        } else if let Some(migration) = &mut self.migration {
            migration.held_bytes += words.clone().map(<[u8]>::len).sum::<usize>();
            migration.held.push_back(words.map(<[u8]>::to_vec).collect());
            self.ask_source(cx);
        } else {
            self.socket(Link::Commands).send(Request::Command, &words.collect::<Vec<_>>(), cx);
        }
    }

    /// Runs the script that has this index in the list given to [`new`](Self::new).
    pub(crate) fn eval(
        &mut self,
        script: usize,
        keys: &[impl AsRef<[u8]>],
        args: &[impl AsRef<[u8]>],
        cx: &mut impl Context,
    ) {
        // The digest is missing only while the client is disconnected.
        let digest = self.digests.get(script).cloned().unwrap_or_default();
        let key_count = keys.len().to_string();
        let mut command = vec![b"EVALSHA", digest.as_bytes(), key_count.as_bytes()];
        command.extend(keys.iter().map(AsRef::as_ref).chain(args.iter().map(AsRef::as_ref)));
        self.send(&command, cx);
    }

    pub(crate) fn owns(&self, conn: ConnId) -> bool {
        self.link(conn).is_some()
    }

    pub(crate) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let bytes = input.bytes();
        input.consume(bytes.len());
        let Some(link) = self.link(conn) else { return };
        let handled = match self.socket(link).receive(bytes, cx.now()) {
            Ok(replies) => replies.into_iter().try_for_each(|reply| self.on_reply(link, reply, cx)),
            Err(fault) => {
                Err(Failure::Misconfigured(format!("does not use the Redis protocol: {fault}").into()))
            }
        };
        if let Err(failure) = handled {
            self.on_failure(link, failure, cx);
        }
    }

    pub(crate) fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.on_close(conn, DisconnectReason::Closed, cx);
    }

    pub(crate) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        let Some(link) = self.link(conn) else { return };
        self.on_disconnect(link, reason, cx);
    }

    fn on_disconnect(&mut self, link: Link, reason: DisconnectReason, cx: &mut impl Context) {
        let failure = match reason {
            DisconnectReason::TimedOut if !self.has_connected && self.url.is_tls() => {
                Failure::Transient("does not respond; if it does not use TLS, use redis://".into())
            }
            DisconnectReason::Closed | DisconnectReason::Reset
                if !self.has_connected && !self.url.is_tls() =>
            {
                Failure::Transient("closed the connection; if it requires TLS, use rediss://".into())
            }
            _ => Failure::disconnected(reason),
        };
        self.on_failure(link, failure, cx);
    }

    /// Handles timeouts, reconnects and pings. Returns when to call this again. If events are waiting, that is the current time.
    pub(crate) fn poll(&mut self, cx: &mut impl Context) -> Option<Instant> {
        let now = cx.now();
        let silent = self.sockets.iter().find(|(_, socket)| socket.deadline().is_some_and(|at| at <= now));
        if let Some((&link, _)) = silent {
            self.on_disconnect(link, DisconnectReason::TimedOut, cx);
        }
        if self.next_step_at().is_some_and(|at| at <= now) {
            match core::mem::replace(&mut self.state, State::Connecting) {
                State::Waiting { target, .. } => self.connect(target, cx),
                State::Connecting | State::Connected { .. } => self.ping(cx),
            }
        }
        let events = (!self.events.is_empty()).then_some(now);
        self.sockets.values().filter_map(Socket::deadline).chain(self.next_step_at()).chain(events).min()
    }

    fn next_step_at(&self) -> Option<Instant> {
        match self.state {
            State::Waiting { until: at, .. } | State::Connected { ping_at: at } => Some(at),
            State::Connecting => None,
        }
    }

    /// Pings the idle sockets of an established session. If the connection to the Sentinel was lost, dials the next Sentinel.
    fn ping(&mut self, cx: &mut impl Context) {
        self.state = State::Connected { ping_at: cx.now() + PING_INTERVAL };
        self.socket(Link::Commands).send(Request::MemoryInfo, &[b"INFO", b"memory"], cx);
        for socket in self.sockets.values_mut().filter(|socket| socket.pending() == 0) {
            socket.send(Request::Optional, &[b"PING"], cx);
        }
        if !self.sockets.contains_key(&Link::Sentinel) {
            self.dial_sentinel(cx);
        }
    }

    fn link(&self, conn: ConnId) -> Option<Link> {
        self.sockets.iter().find_map(|(link, socket)| (socket.conn == conn).then_some(*link))
    }

    fn socket(&mut self, link: Link) -> &mut Socket<Request> {
        self.sockets.get_mut(&link).expect("the socket is open")
    }

    fn on_reply(&mut self, link: Link, mut reply: Value, cx: &mut impl Context) -> Result<(), Failure> {
        if link != Link::Commands
            && let Value::Array(items) = &mut reply
            && let [kind, _channel, Value::Bytes(payload)] = &mut items[..]
            && kind.as_str() == "message"
        {
            if link == Link::Sentinel {
                return self.on_switch_master(&String::from_utf8_lossy(payload), cx);
            }
            self.events.push_back(Event::Message(core::mem::take(payload)));
            return Ok(());
        }
        // The socket is missing if an earlier reply of the same read has ended a migration.
        let Some(socket) = self.sockets.get_mut(&link) else { return Ok(()) };
        if let Value::Error(error) = &reply {
            if let Some((redirection, target)) = Redirection::parse(error, &socket.address) {
                if let Some(Request::TrialWrite) = socket.next_request() {
                    socket.pop_request();
                    return self.on_redirection(link, redirection, target, cx);
                }
                // Later commands are already on their way, so start over. Unless the slot's owner is known, the handshake with the same
                // node finds out where to go.
                let owner = target.filter(|_| !redirection.is_ask);
                return Err(Failure::Moved(owner.unwrap_or_else(|| socket.address.clone())));
            }
            if link == Link::Commands && diagnosis::is_unavailable(error) {
                return Err(Failure::from_error(error));
            }
        }
        match socket.pop_request() {
            Some(Request::Command) => self.events.push_back(Event::Reply(reply)),
            Some(request) => self.on_handshake_reply(link, request, &reply, cx)?,
            None => return Err(Failure::Transient("sent a reply without a request".into())),
        }
        Ok(())
    }

    fn on_failure(&mut self, link: Link, failure: Failure, cx: &mut impl Context) {
        let is_misconfigured = matches!(failure, Failure::Misconfigured(_));
        let (reason, target) = match failure {
            Failure::Transient(reason) | Failure::Misconfigured(reason) => (reason, None),
            Failure::Moved(target) if target == self.socket(link).address => {
                (Condition::MovingSlot.problem("is moving the hash slot, or has moved it"), Some(target))
            }
            Failure::Moved(target) => (format!("reports that the master is {target}").into(), Some(target)),
        };
        // If only the Sentinel socket failed, keep the session, because the master is still usable. The next ping dials a Sentinel.
        if let (Link::Sentinel, None, State::Connected { ping_at }) = (link, &target, &mut self.state) {
            *ping_at = cx.now() + RETRY_PAUSE_MAX;
            return self.close(link, cx);
        }
        let server = if link == Link::Sentinel { "Sentinel" } else { "store" };
        let sentence = format!("the {server} at {} {}", self.socket(link).address, reason.sentence);
        let problem = Problem { sentence, ..reason };
        if self.is_connected() {
            self.events.push_back(Event::Disconnected);
        }
        for link in [Link::Commands, Link::Subscriptions, Link::Sentinel, Link::Source] {
            self.close(link, cx);
        }
        let held = self.migration.take().into_iter().flat_map(|migration| migration.held);
        self.events.extend(held.map(|_| Event::Failed));
        let rounds = u32::try_from(self.outage.failures / self.hosts.len() + 1).unwrap_or(u32::MAX);
        // A redirection is followed quickly even in a long outage, so that the reported problem is usually that of the master.
        let pause = if target.is_some() { RETRY_STEP } else { (RETRY_STEP * rounds).min(RETRY_PAUSE_MAX) };
        self.state = State::Waiting { until: cx.now() + pause, target };
        self.report(problem, is_misconfigured, cx);
    }

    fn close(&mut self, link: Link, cx: &mut impl Context) {
        let Some(mut socket) = self.sockets.remove(&link) else { return };
        cx.abort(socket.conn);
        while let Some(request) = socket.pop_request() {
            if let Request::Command = request {
                self.events.push_back(Event::Failed);
            }
        }
    }

    /// Logs a failure. If the client has never connected and every host has rejected its configuration, ends the
    /// program instead.
    fn report(&mut self, problem: Problem, is_misconfigured: bool, cx: &mut impl Context) {
        self.outage.failures += 1;
        self.outage.misconfigurations = if is_misconfigured { self.outage.misconfigurations + 1 } else { 0 };
        if self.has_connected || self.outage.misconfigurations < self.url.hosts.len() {
            self.log_once(format!("{}; retrying", problem.sentence), cx);
        } else if cx.core() == CoreId(0) {
            cx.fail(&problem.sentence);
        }
        self.outage.problem = Some(problem);
    }

    fn log_once(&mut self, line: String, cx: &impl Context) {
        let logged = &mut self.outage.logged;
        if cx.core() == CoreId(0) && logged.len() < LOGGED_MAX && !logged.contains(&line) {
            (self.log)(&line);
            logged.insert(line);
        }
    }
}
