//! The balancer's configuration, including all limits and timeouts.

mod balancing;
mod handling;
mod health;
mod host;
mod inspector;
mod lifecycle;
mod ports;
mod replicas;
mod timeouts;
mod versions;

pub use balancing::{BalancingConfig, KeyFrom};
pub use handling::{FastCgi, Files, FixedResponse, Handling, InnerRoute, RequestBuffering, Rewrite};
pub use health::{HealthCheck, HealthConfig};
pub use host::{Host, Output, OutputLine, OutputQuery, Run};
pub use inspector::Inspector;
pub use lifecycle::Lifecycle;
pub(crate) use lifecycle::{Role, Words};
pub use ports::{AdminConfig, ClientIpFrom, ForwardedHeaders, TrafficConfig};
pub use replicas::{Docker, Driver, ReplicaConfig, parse_address};
pub use timeouts::Timeouts;
pub use versions::{Application, History};
pub(crate) use versions::{Canary, PendingRelease, Scale, Version, WHOLE_SHARE};

use crate::access_log::{AccessLogConfig, LogSink};
use crate::https::Https;
use crate::routing::Route;
use crate::rules::Rules;
use crate::unfinished_bodies::UnfinishedBodies;
use machine::Address;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;
use web::files::FileStore;
use wire::http;

/// The error for a reload or a hot upgrade that lacks [`Config::allows_no_sites`].
pub const REMOVES_ALL_SITES: &str = "the new configuration would remove every site, so the current one stays in effect; if that is \
    intended, set allow-no-sites = true";

/// The configuration of the balancer, of one of its applications, or of a route.
///
/// A field that is marked as *server-wide* is read only from the top-level configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The port for clients.
    pub traffic: TrafficConfig,
    /// The admin port. Server-wide.
    pub admin: AdminConfig,
    /// The certificates of all applications. Server-wide.
    pub https: Https,
    /// Memory and disk space for bodies and files. Server-wide.
    pub buffers: BufferConfig,
    /// The destinations of messages, requests and output. Server-wide.
    pub logs: LogConfig,
    /// One message for each reloaded setting that takes effect only after a restart. Server-wide.
    pub needs_restart: Vec<Box<str>>,
    /// Finds problems with directories and files. Server-wide.
    pub inspector: Option<Arc<dyn Inspector>>,
    /// Stores the versions and the output of applications. It is required if `applications` is set. Server-wide.
    pub host: Option<Arc<dyn Host>>,
    /// The applications, each with its own route and replicas. With `None`, all requests go to the replicas that this configuration
    /// describes. Once the value is `Some`, a reload must not change it to `None`. Server-wide.
    pub applications: Option<Arc<[Application]>>,
    /// Whether there is anything to serve, other than the demo replicas. Server-wide.
    pub has_sites: bool,
    /// Whether a configuration without sites may replace one with sites. Server-wide.
    pub allows_no_sites: bool,

    /// Cookie affinity, redirects, header rules, the rate limit, the maintenance mode and error pages.
    pub rules: Rules,
    /// Routes, files, compression, access rules and buffering.
    pub handling: Handling,
    /// The choice of a replica.
    pub balancing: BalancingConfig,
    /// How replicas are started and reached.
    pub replicas: ReplicaConfig,
    /// The user, the release command and the workers.
    pub lifecycle: Lifecycle,
    /// Health checks.
    pub health: HealthConfig,
    /// Timeouts.
    pub timeouts: Timeouts,

    /// The purpose of a pool's processes. The controller sets this field and the next two in each pool's copy.
    pub(crate) role: Role,
    /// Whether the replicas are stopped on purpose and will be back, so that requests wait for them.
    pub(crate) is_held: bool,
    /// Whether the version cannot start, because of a problem with its configuration or its release command.
    pub(crate) is_incomplete: bool,
}

impl Config {
    /// Creates a configuration with these listen addresses and this driver, and with defaults for all other settings.
    #[must_use]
    pub fn new(traffic: Address, admin: Address, driver: Driver) -> Self {
        Self {
            traffic: TrafficConfig::new(traffic),
            admin: AdminConfig::new(admin),
            https: Https::default(),
            buffers: BufferConfig::default(),
            logs: LogConfig::default(),
            needs_restart: Vec::new(),
            inspector: None,
            host: None,
            applications: None,
            has_sites: true,
            allows_no_sites: false,
            rules: Rules::default(),
            handling: Handling::default(),
            balancing: BalancingConfig::default(),
            replicas: ReplicaConfig::new(driver),
            lifecycle: Lifecycle::default(),
            health: HealthConfig::default(),
            timeouts: Timeouts::default(),
            role: Role::default(),
            is_held: false,
            is_incomplete: false,
        }
    }

    /// Returns the longest value of a timeout, among this configuration and its applications.
    #[must_use]
    pub fn longest(&self, timeout: fn(&Timeouts) -> Duration) -> Duration {
        let apps = self.applications.as_deref().unwrap_or_default();
        apps.iter().map(|app| timeout(&app.config.timeouts)).fold(timeout(&self.timeouts), Duration::max)
    }

    /// Whether the application with this route can serve without replicas.
    pub(crate) fn lacks_replicas(&self, route: &Route) -> bool {
        self.handling.lacks_replicas || self.rules.redirect_all_of(route)
    }
}

/// The space for bodies and files, in bytes and over all cores.
///
/// The cores share the counters and the store through the configuration with which they start, and keep them after a reload.
#[derive(Clone, Debug)]
pub struct BufferConfig {
    /// The memory for the buffers of all connections. Transfers slow down once a quarter of it is in use, and clients are reset if it
    /// is exceeded.
    pub memory: usize,
    /// The disk space for buffered bodies.
    pub disk: u64,
    /// The capacity of the cache of static files.
    pub file_cache: usize,
    pub(crate) request_disk_used: Arc<AtomicU64>,
    pub(crate) unfinished_bodies: Arc<UnfinishedBodies>,
    pub(crate) response_disk_used: Arc<AtomicU64>,
    pub(crate) response_memory_used: Arc<AtomicUsize>,
    pub(crate) file_store: FileStore,
}

impl Default for BufferConfig {
    fn default() -> Self {
        Self {
            memory: 192 << 20,
            disk: 0,
            file_cache: 0,
            request_disk_used: Arc::default(),
            unfinished_bodies: Arc::default(),
            response_disk_used: Arc::default(),
            response_memory_used: Arc::default(),
            file_store: FileStore::default(),
        }
    }
}

/// The balancer's logs. `None` disables a log.
#[derive(Clone, Debug, Default)]
pub struct LogConfig {
    /// Logs a warning for the operator.
    pub warn: Option<fn(&str)>,
    /// Logs an informational message, such as a recovery.
    pub inform: Option<fn(&str)>,
    /// The access log.
    pub access: Option<AccessLogConfig>,
    /// Receives the lines that containers print.
    pub container_output: Option<LogSink>,
}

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
