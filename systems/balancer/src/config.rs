//! The configuration: every limit and timeout of the balancer, with how to choose it and what it costs.

use crate::access_log::{AccessLogConfig, LogSink};
use crate::balancing::Algorithm;
use machine::{Address, Signal};
use std::time::Duration;
pub use web::Network;
use wire::http;

/// The shortest default of [`Settings::restart_after`].
const RESTART_AFTER_MIN: Duration = Duration::from_secs(60);

/// The limits for responses of replicas: the largest heads that the parser supports.
pub(crate) fn response_limits() -> http::Limits {
    http::Limits { head_max: http::HEAD_CEILING, fields_max: http::FIELDS_CEILING, ..http::Limits::default() }
}

/// From what the key of a request is made: requests with the same key go to the same replica.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum KeyFrom {
    /// A random number for each request.
    #[default]
    RequestId,
    /// The path without its query.
    Path,
    /// A header's value; a request without it gets a random number.
    Header(Box<str>),
    /// The client's address.
    ClientIp,
}

impl KeyFrom {
    /// Whether the key identifies a client, whose session may exist on only one replica.
    #[must_use]
    pub const fn identifies_client(&self) -> bool {
        matches!(self, Self::Header(_) | Self::ClientIp)
    }
}

/// Who runs the replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Driver {
    /// The balancer, as child processes.
    Process {
        /// Program and arguments, in which `{port}`, `{host}` and `{id}` are filled in.
        command: Vec<Box<str>>,
        /// Ports that replicas may be given: the first and the last.
        ports: (u16, u16),
    },
    /// Somebody else. Each address is a replica, and so is each address that a name has.
    Static(Vec<Address>),
    /// A Docker Engine, as containers.
    Docker(Docker),
}

impl Driver {
    /// Whether this is the address of a static replica.
    pub(crate) fn has_address(&self, written: &Address) -> bool {
        matches!(self, Self::Static(addresses) if addresses.contains(written))
    }
}

/// How containers are made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Docker {
    /// The engine's unix socket.
    pub socket: Box<str>,
    /// The image of a replica.
    pub image: Box<str>,
    /// The replicas' network; made when it is not there.
    pub network: Box<str>,
    /// The port on which a replica listens in its container.
    pub port: u16,
    /// The label of the balancer's containers, with the network's name as its value: by it they are found at the next start.
    pub label: Box<str>,
    /// Which system calls a container may make, in place of the engine's default: a profile's text, or `unconfined`.
    /// The default of engines from 25 on forbids io_uring.
    pub seccomp: Option<Box<str>>,
}

/// Which headers are added about the client and the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardedHeaders {
    /// `X-Forwarded-For`, `-Proto` and `-Host`.
    pub x_forwarded: bool,
    /// `Forwarded` (RFC 7239).
    pub forwarded: bool,
    /// `Via` (RFC 9110 section 7.6.3), in requests and responses.
    pub via: bool,
}

/// How long things may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// From the first byte of a request's head to its last; a slower one is answered with 408.
    pub head: Duration,
    /// Between two pieces of a request's body.
    pub body: Duration,
    /// Until a replica accepts a connection.
    pub connect: Duration,
    /// From the request's last byte to the response's first, and between two pieces of the response.
    pub response: Duration,
    /// Between requests on a connection, of a client or to a replica.
    pub idle: Duration,
    /// In the queue, while all replicas have as many requests as they may.
    pub queue: Duration,
    /// From the start of a replica until it passes its first health check.
    pub start: Duration,
    /// From the stop signal to SIGKILL.
    pub stop: Duration,
    /// The time that requests in flight get to finish when their replica is removed or restarted.
    pub drain: Duration,
    /// How long a new replica takes less than its share.
    pub slow_start: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        let seconds = Duration::from_secs;
        Self {
            head: seconds(10),
            body: seconds(60),
            connect: seconds(2),
            response: seconds(60),
            idle: seconds(60),
            queue: seconds(30),
            start: seconds(10),
            stop: seconds(5),
            drain: seconds(30),
            slow_start: seconds(1),
        }
    }
}

/// What a replica must do to count as healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum HealthCheck {
    /// It accepts a connection: all that can be asked of a program that knows nothing of the balancer.
    #[default]
    Connect,
    /// It answers `GET path` with one of these statuses.
    Http {
        /// The path with its query.
        path: Box<str>,
        /// The value of `Host`; the replica's address as it was given when none.
        host: Option<Box<str>>,
        /// The statuses that will do: ranges, each by its first and its last.
        statuses: Vec<(u16, u16)>,
    },
}

impl HealthCheck {
    /// What the balancer's own replica answers.
    #[must_use]
    pub fn heartbeat() -> Self {
        Self::Http { path: "/heartbeat".into(), host: None, statuses: vec![(200, 200)] }
    }
}

/// Health checks of replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthConfig {
    /// What is checked.
    pub check: HealthCheck,
    /// The time between two checks.
    pub interval: Duration,
    /// After this many consecutive failed checks, a replica gets no new requests.
    pub max_fail: u32,
    /// After so many failed connections in a row on one core a replica is ejected. 0: never.
    pub eject_after: u32,
    /// After so many responses of 500 and more in a row on one core a replica is ejected. 0: never.
    pub eject_after_5xx: u32,
    /// For how long it is ejected the first time; the nth time n times as long.
    pub eject_for: Duration,
}

impl Default for HealthConfig {
    fn default() -> Self {
        let interval = Duration::from_secs(1);
        let eject_for = Duration::from_secs(10);
        let check = HealthCheck::default();
        Self { check, interval, max_fail: 2, eject_after: 5, eject_after_5xx: 0, eject_for }
    }
}

/// The whole configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where clients connect.
    pub traffic: Address,
    /// Where operators connect.
    pub admin: Address,
    /// Whether `/rep`, `/add` and `/rm` are served on the traffic port too.
    pub control_on_traffic_port: bool,
    /// Bearer tokens with which other machines may add and remove replicas.
    pub tokens: Vec<Box<str>>,
    /// Proxies that are believed when they say for whom, by which protocol and for which host they ask.
    pub trusted_proxies: Vec<Network>,
    /// Further names of this host, by which browsers may reach the balancer's own pages.
    pub host_names: Vec<Box<str>>,
    /// From what a request's key is made.
    pub key: KeyFrom,
    /// By what algorithm keys are assigned to replicas.
    pub algorithm: Algorithm,
    /// How much more than the mean load a replica may have, in thousandths; 0: no bound.
    pub load_factor: u32,
    /// How many replicas are started at first.
    pub replicas: usize,
    /// Requests in flight to one replica, over all cores. At least the number of cores.
    pub replica_max: u32,
    /// Replicas that start or stop at once.
    pub start_batch: usize,
    /// Who runs the replicas.
    pub driver: Driver,
    /// The environment of replicas that are processes, besides `PORT` and `HOST`.
    pub replica_env: Vec<(Box<str>, Box<str>)>,
    /// Whether replica processes write their output to the program's standard error. Otherwise the output is discarded.
    pub shows_output: bool,
    /// How often the names of static replicas are looked up again.
    pub resolve_interval: Duration,
    /// The signal that stops a replica's process.
    pub stop_signal: Signal,
    /// Health checks.
    pub health: HealthConfig,
    /// Timeouts.
    pub timeouts: Timeouts,
    /// Headers about the client and the proxy.
    pub forwarded_headers: ForwardedHeaders,
    /// Limits of request heads and bodies.
    pub limits: http::Limits,
    /// Where each request gets a line, if anywhere.
    pub access_log: Option<AccessLogConfig>,
    /// Tells the operator what somebody should look at, in a sentence.
    pub warn: Option<fn(&str)>,
    /// Tells the operator that something is well again.
    pub inform: Option<fn(&str)>,
    /// What a reload found changed and only a restart can apply: a sentence each.
    pub needs_restart: Vec<Box<str>>,
}

impl Config {
    /// The defaults, with what has none.
    #[must_use]
    pub fn new(traffic: Address, admin: Address, driver: Driver) -> Self {
        Self {
            traffic,
            admin,
            control_on_traffic_port: true,
            tokens: Vec::new(),
            trusted_proxies: Vec::new(),
            host_names: Vec::new(),
            key: KeyFrom::default(),
            algorithm: Algorithm::default(),
            load_factor: 1250,
            replicas: 3,
            replica_max: 256,
            start_batch: 10,
            driver,
            replica_env: Vec::new(),
            shows_output: false,
            resolve_interval: Duration::from_secs(5),
            stop_signal: Signal::Interrupt,
            health: HealthConfig::default(),
            timeouts: Timeouts::default(),
            forwarded_headers: ForwardedHeaders { x_forwarded: true, forwarded: false, via: true },
            limits: http::Limits::default(),
            access_log: None,
            warn: None,
            inform: None,
            needs_restart: Vec::new(),
        }
    }
}

/// A [`Config`] with further settings. `Balancer<Settings>` takes it in place of a `Config`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The basic configuration.
    pub config: Config,
    /// The timeout of one health check. The default is the interval between checks.
    pub health_timeout: Duration,
    /// How long a process or container may stay unhealthy before it is drained and restarted; `None` for never.
    ///
    /// A replica that serves one request at a time cannot answer checks while it works. The default is therefore the response
    /// timeout, and at least a minute.
    pub restart_after: Option<Duration>,
    /// The time that requests get in a shutdown, before their clients are disconnected and the replicas are stopped. By default
    /// they get the whole shutdown, and the replicas are stopped in its last second.
    pub shutdown_drain: Option<Duration>,
    /// Receives the lines that containers print. By default they are not read.
    pub container_output: Option<LogSink>,
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        Self {
            health_timeout: config.health.interval,
            restart_after: Some(config.timeouts.response.max(RESTART_AFTER_MIN)),
            shutdown_drain: None,
            container_output: None,
            config,
        }
    }
}
