//! The balancer's configuration, including all limits and timeouts.

mod handling;
mod host;
mod inspector;
mod lifecycle;
mod trust;
mod versions;

pub use crate::routing::Route;
#[doc(hidden)]
pub use handling::{FastCgi, Files, FixedResponse, Handling, InnerRoute, Rewrite};
pub use host::{Host, Output, OutputLine, OutputQuery, Run};
#[doc(hidden)]
pub use inspector::Inspector;
pub(crate) use lifecycle::Role;
#[doc(hidden)]
pub use lifecycle::{LAST_DRAIN, Lifecycle, Words};
#[doc(hidden)]
pub use trust::ReplicaTrust;
pub use versions::{Application, History};
pub(crate) use versions::{Canary, PendingRelease, Scale, Version, WHOLE_SHARE};

use crate::access_log::{AccessLogConfig, LogSelection, LogSink};
use crate::balancing::key_owners::Algorithm;
use crate::https::Https;
use crate::rules::Rules;
use machine::{Address, Signal};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;
pub use web::Network;
use web::Tokens;
use web::files::FileStore;
use wire::http;

/// The default value of [`Settings::restart_after`] is never shorter than this.
const RESTART_AFTER_MIN: Duration = Duration::from_secs(60);

/// Returns the parser limits for responses from replicas. The limits allow the largest response heads (status line and headers) that the
/// parser supports.
pub(crate) fn response_limits() -> http::Limits {
    http::Limits {
        head_max: http::HEAD_CEILING,
        fields_max: http::FIELDS_CEILING,
        trailers_max: http::HEAD_CEILING,
        ..http::Limits::default()
    }
}

/// The source of a request's key. Requests with the same key go to the same replica.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum KeyFrom {
    /// A random number for each request.
    #[default]
    RequestId,
    /// The path without its query.
    Path,
    /// The value of a header. A request without that header gets a random key.
    Header(Box<str>),
    /// The client's address.
    ClientIp,
}

impl KeyFrom {
    /// Whether the key identifies a client. A client's session might exist on only one replica.
    #[must_use]
    pub const fn identifies_client(&self) -> bool {
        matches!(self, Self::Header(_) | Self::ClientIp)
    }
}

/// How replicas are run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Driver {
    /// The balancer runs them as child processes.
    Process {
        /// The program and its arguments. The placeholders `{port}`, `{host}` and `{id}` are substituted.
        command: Vec<Box<str>>,
        /// The inclusive range of ports that may be assigned to replicas.
        ports: (u16, u16),
    },
    /// The replicas are managed externally. Each IP address is one replica. A host name that resolves to several
    /// addresses therefore stands for several replicas.
    Static(Vec<Address>),
    /// A Docker Engine runs them as containers.
    Docker(Docker),
}

impl Driver {
    /// Whether the replicas are processes that listen on Unix sockets.
    #[must_use]
    pub fn has_sockets(&self) -> bool {
        matches!(self, Self::Process { command, .. } if command.iter().any(|word| word.contains("{socket}")))
    }

    /// Whether `written` is one of the configured addresses of static replicas. Host names are compared without resolving them.
    pub(crate) fn has_address(&self, written: &Address) -> bool {
        matches!(self, Self::Static(addresses) if addresses.contains(written))
    }
}

/// The settings of the Docker driver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Docker {
    /// The engine's unix socket.
    pub socket: Box<str>,
    /// The image of a replica.
    pub image: Box<str>,
    /// The replicas' network. It is created if it does not exist.
    pub network: Box<str>,
    /// The port on which a replica listens in its container.
    pub port: u16,
    /// The name of the label that marks the balancer's containers, so that the balancer can find them after a restart.
    /// The label's value is the network's name.
    pub label: Box<str>,
    /// The seccomp profile that replaces the engine's default. The value is either the text of a profile or
    /// `unconfined`. From Docker 25 on, the default profile forbids io_uring.
    pub seccomp: Option<Box<str>>,
}

/// Selects the headers that the balancer adds to describe the client and the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForwardedHeaders {
    /// `X-Forwarded-For`, `-Proto` and `-Host`.
    pub x_forwarded: bool,
    /// `Forwarded` (RFC 7239).
    pub forwarded: bool,
    /// `Via` (RFC 9110 section 7.6.3), in requests and responses.
    pub via: bool,
}

/// The balancer's timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The maximum time from the first to the last byte of a request head. A slower request gets status 408.
    pub head: Duration,
    /// The longest pause within a request body.
    pub body: Duration,
    /// The timeout for connecting to a replica.
    pub connect: Duration,
    /// The maximum time from the last byte of the request to the first byte of the response. It also limits pauses within the response.
    pub response: Duration,
    /// How long a client or replica connection may stay idle between requests.
    pub idle: Duration,
    /// How long a request may stay queued for a replica.
    pub queue: Duration,
    /// The maximum time from the start of a replica until it passes its first health check.
    pub start: Duration,
    /// The time between the stop signal and SIGKILL.
    pub stop: Duration,
    /// How long in-flight requests are given to finish when their replica is removed or restarted.
    pub drain: Duration,
    /// The time over which a new replica ramps up to its full share.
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

/// The test that a replica must pass to count as healthy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthCheck {
    /// The replica accepts a connection. This works with any application.
    #[default]
    Connect,
    /// The replica answers `GET path` with one of the accepted statuses.
    Http {
        /// The path with its query.
        path: Box<str>,
        /// The `Host` header. The default is the replica's address as configured.
        host: Option<Box<str>>,
        /// The accepted statuses, as inclusive ranges.
        statuses: Vec<(u16, u16)>,
    },
}

impl HealthCheck {
    /// Returns the check for the built-in demo replica.
    #[must_use]
    pub fn heartbeat() -> Self {
        Self::Http { path: "/heartbeat".into(), host: None, statuses: vec![(200, 200)] }
    }
}

/// Health checks of replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthConfig {
    /// The check to perform.
    pub check: HealthCheck,
    /// The time between two checks.
    pub interval: Duration,
    /// After this many consecutive failed checks, a replica gets no new requests.
    pub max_fail: u32,
    /// A replica is ejected after this many consecutive failed connections, which each core counts alone by default. An ejected
    /// replica gets no requests for a while. The value 0 disables this rule.
    pub eject_after: u32,
    /// A replica is ejected after this many consecutive 5xx responses, counted in the same way. The value 0 disables this rule.
    pub eject_after_5xx: u32,
    /// The duration of the first ejection. The second ejection lasts twice as long, the third three times as long, and so on up
    /// to 30 times as long.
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
    /// The listen address for clients.
    pub traffic: Address,
    /// The listen address of the admin port.
    pub admin: Address,
    /// Whether `/rep`, `/add` and `/rm`, which list, add and remove replicas, are served at the `traffic` address as well as on the admin
    /// port.
    pub control_on_traffic_port: bool,
    /// Bearer tokens that authorize clients on other machines to add and remove replicas.
    pub tokens: Vec<Box<str>>,
    /// Proxies whose forwarding headers (client address, protocol and host) are trusted.
    pub trusted_proxies: Vec<Network>,
    /// Additional host names under which browsers may reach the balancer's own pages.
    pub host_names: Vec<Box<str>>,
    /// The source of a request's key.
    pub key: KeyFrom,
    /// The algorithm that assigns keys to replicas.
    pub algorithm: Algorithm,
    /// A replica's maximum load, in thousandths of the mean load. For example, 1250 allows 1.25 times the mean. The
    /// value 0 disables the bound.
    pub load_factor: u32,
    /// The initial number of replicas.
    pub replicas: usize,
    /// The limit on requests in flight to one replica, over all cores. Must be at least the number of cores, unless they share their counts.
    pub replica_max: u32,
    /// The maximum number of replicas that start or stop concurrently.
    pub start_batch: usize,
    /// How replicas are run.
    pub driver: Driver,
    /// The environment variables of replica processes, in addition to `PORT` and `HOST`.
    pub replica_env: Vec<(Box<str>, Box<str>)>,
    /// Whether replica processes write their output to the balancer's standard error. If false, the output is discarded.
    pub shows_output: bool,
    /// How often the names of static replicas are looked up again.
    pub resolve_interval: Duration,
    /// The signal that stops a replica's process.
    pub stop_signal: Signal,
    /// Health checks.
    pub health: HealthConfig,
    /// Timeouts.
    pub timeouts: Timeouts,
    /// The forwarding headers that the balancer adds.
    pub forwarded_headers: ForwardedHeaders,
    /// Limits of request heads and bodies.
    pub limits: http::Limits,
    /// The access log, if it is enabled.
    pub access_log: Option<AccessLogConfig>,
    /// Logs a warning for the operator.
    pub warn: Option<fn(&str)>,
    /// Logs an informational message, such as a recovery.
    pub inform: Option<fn(&str)>,
    /// One message for each reloaded setting that takes effect only after a restart.
    pub needs_restart: Vec<Box<str>>,
}

impl Config {
    /// Creates a configuration with defaults for all other settings.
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

/// A [`Config`] with further settings. `Balancer<Settings>` takes this type in place of a `Config`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The basic configuration.
    pub config: Config,
    /// The timeout of one health check. The default is the interval between checks.
    pub health_timeout: Duration,
    /// How long a process or container may stay unhealthy before it is drained and restarted. `None` disables these restarts.
    ///
    /// A replica that serves one request at a time cannot answer checks while it works. The default is therefore the
    /// response timeout or one minute, whichever is longer.
    pub restart_after: Option<Duration>,
    /// How long requests may continue during a shutdown. After this time, the remaining clients are disconnected and
    /// the replicas are stopped. By default, requests may run until the shutdown deadline, and the replicas are stopped
    /// in the last second before that deadline.
    pub shutdown_drain: Option<Duration>,
    /// Receives the lines that containers print. By default, container output is not read.
    pub container_output: Option<LogSink>,
    /// If this is set, it is used instead of [`Config::tokens`]. It can also hold read-only tokens and a limit on failed
    /// logins.
    pub tokens: Option<Tokens>,
    /// Whether requests and health checks use TLS to reach replicas. A reload does not change this setting.
    pub replica_tls: bool,
    /// The settings with which the certificates of replicas are verified.
    #[doc(hidden)]
    pub replica_trust: ReplicaTrust,
    /// Whether requests and HTTP health checks use HTTP/2 to reach replicas. This requires [`Http2`](crate::Http2).
    /// A reload does not change this setting.
    pub replica_http2: bool,
    /// Whether [`HealthCheck::Connect`] also waits for the replica's HTTP/2 preface.
    pub(crate) checks_http2_preface: bool,
    /// Whether HTTP health checks have the header `X-Forwarded-Proto: https`.
    pub(crate) checks_as_https: bool,
    /// The certificates of all applications. This field is ignored in the settings of an individual application.
    pub https: Https,
    /// Whether plain requests are redirected to HTTPS.
    pub redirects_to_https: bool,
    /// Whether the operator has chosen to serve plain HTTP, so that a host needs no certificate.
    #[doc(hidden)]
    pub allows_plain_hosts: bool,
    /// Whether the runtime refuses plain connections to the admin port. A reload does not change this setting.
    pub admin_requires_tls: bool,
    /// The working directory of replica processes. By default, they inherit the balancer's.
    pub replica_directory: Option<Box<str>>,
    /// Environment variables for processes and containers. They override [`Config::replica_env`].
    pub replica_variables: Vec<(Box<str>, Box<str>)>,
    /// The directory for the Unix sockets of processes whose command contains `{socket}`. A socket is named `ID.sock`.
    pub socket_directory: Option<Box<str>>,
    /// Whether `/bin/bash` exists. Bash is used to start a process that has an environment variable with a name such as
    /// `server.port`, because `/bin/sh` may drop that variable.
    pub has_bash: bool,
    /// How long WebSockets to an application's old version may stay open after that version has been replaced. The default is
    /// [`Timeouts::drain`]. Ordinary requests to that version may run for this timeout or the drain timeout, whichever is
    /// longer.
    pub websocket_drain: Option<Duration>,
    /// Replaces [`Timeouts::drain`] when a replica is restarted for being unhealthy.
    #[doc(hidden)]
    pub unhealthy_drain: Option<Duration>,
    /// How long requests may continue in the old process after a hot upgrade. By default, they may run until that process exits.
    #[doc(hidden)]
    pub upgrade_drain: Option<Duration>,
    /// Replaces [`Timeouts::stop`] for workers.
    #[doc(hidden)]
    pub worker_stop: Option<Duration>,
    /// The applications, each with its own route and replicas. With `None`, all requests go to the replicas that these settings describe.
    /// Once the value is `Some`, a reload must not change it to `None`.
    pub applications: Option<Arc<[Application]>>,
    /// Stores the versions and the output of applications. It is required if `applications` is set.
    pub host: Option<Arc<dyn Host>>,
    /// Whether [`Http2`](crate::Http2) accepts HTTP/2 on plain connections. The default is true.
    pub http2: bool,
    /// Cookie affinity, redirects, header rules, the rate limit, the maintenance mode and error pages.
    pub rules: Rules,
    /// The bytes that [`Http2`](crate::Http2) may buffer for all connections of all cores together. Transfers slow down once a
    /// quarter of this is in use, and clients are reset if it is exceeded. The default is 192 MiB. This field is ignored in the
    /// settings of an individual application.
    pub buffer_memory: usize,
    /// The number of stalled uploads and downloads of each replica, over all cores, that do not count towards
    /// [`Config::replica_max`]. With the default of 0, that limit is strict, and open streams count too.
    #[doc(hidden)]
    pub stalled_max: u32,
    /// Whether the cores share their counts, queues and idle connections. Otherwise each core counts alone, with a portion of each limit.
    /// The default is false, because a service that wraps the balancer may not forward `on_parcel` and `on_transfer`. A reload must not
    /// change this field. It is ignored in the settings of an individual application.
    #[doc(hidden)]
    pub shares_counts: bool,
    /// Routes, files, compression, access rules and buffering.
    #[doc(hidden)]
    pub handling: Handling,
    /// The user, the release command and the workers.
    #[doc(hidden)]
    pub lifecycle: Lifecycle,
    /// The fields and the requests in the access log. This field is ignored in the settings of an individual application.
    #[doc(hidden)]
    pub log_selection: LogSelection,
    /// The bytes that buffered bodies may take on disk, over all cores. This field is ignored in the settings of an individual application.
    #[doc(hidden)]
    pub buffer_disk: u64,
    /// The bytes that requests take now. All cores keep the counter of the settings with which they have started.
    pub(crate) request_disk_used: Arc<AtomicU64>,
    /// The same for responses.
    pub(crate) response_disk_used: Arc<AtomicU64>,
    /// The same for the memory of responses.
    pub(crate) response_memory_used: Arc<AtomicUsize>,
    /// The capacity of the cache of static files, over all cores. This field is ignored in the settings of an individual application.
    #[doc(hidden)]
    pub file_cache_bytes: usize,
    /// All cores keep the store of the settings with which they have started.
    pub(crate) file_store: FileStore,
    /// Finds problems with directories and files. This field is ignored in the settings of an individual application.
    #[doc(hidden)]
    pub inspector: Option<Arc<dyn Inspector>>,
    pub(crate) role: Role,
    /// The replicas are stopped on purpose and will be back, so requests wait for them.
    pub(crate) is_held: bool,
    /// Whether the version cannot start, because of a problem with its configuration or its release command.
    pub(crate) is_incomplete: bool,
}

impl Settings {
    /// Whether the application with this route can serve without replicas.
    pub(crate) fn lacks_replicas(&self, route: &Route) -> bool {
        self.handling.lacks_replicas || self.rules.redirect_all_of(route)
    }

    pub(crate) fn effective_tokens(&self) -> Tokens {
        self.tokens.clone().unwrap_or_else(|| Tokens::new(self.config.tokens.clone()))
    }
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        Self {
            health_timeout: config.health.interval,
            restart_after: Some(config.timeouts.response.max(RESTART_AFTER_MIN)),
            shutdown_drain: None,
            container_output: None,
            tokens: None,
            replica_tls: false,
            replica_trust: ReplicaTrust::default(),
            replica_http2: false,
            checks_http2_preface: false,
            checks_as_https: false,
            https: Https::default(),
            redirects_to_https: false,
            allows_plain_hosts: false,
            admin_requires_tls: false,
            replica_directory: None,
            replica_variables: Vec::new(),
            socket_directory: None,
            has_bash: false,
            websocket_drain: None,
            unhealthy_drain: None,
            upgrade_drain: None,
            worker_stop: None,
            applications: None,
            host: None,
            http2: true,
            rules: Rules::default(),
            buffer_memory: 192 << 20,
            stalled_max: 0,
            shares_counts: false,
            handling: Handling::default(),
            lifecycle: Lifecycle::default(),
            log_selection: LogSelection::default(),
            file_cache_bytes: 0,
            file_store: FileStore::default(),
            buffer_disk: 0,
            request_disk_used: Arc::default(),
            response_disk_used: Arc::default(),
            response_memory_used: Arc::default(),
            inspector: None,
            role: Role::default(),
            is_held: false,
            is_incomplete: false,
            config,
        }
    }
}
