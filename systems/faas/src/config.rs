//! The configuration of the service.

pub(crate) mod redis_url;

use core::time::Duration;
use machine::Address;
pub use redis_url::RedisUrl;
pub use state::queue::RetryPolicy;
pub use web::Tokens;

/// The configuration, the same on every core.
#[derive(Clone, Debug)]
pub struct Config {
    /// Which connections the service accepts. Any role other than [`Role::Both`] needs a shared store.
    pub role: Role,
    /// Where clients connect.
    pub http: Address,
    /// The access rules.
    pub access: Access,
    /// The status codes and formats of responses.
    pub compatibility: ApiCompatibility,

    /// Where workers connect, and whether the service starts them.
    pub workers: Workers,
    /// How tasks are dispatched to workers.
    pub mode: Mode,
    /// How long a termination signal delays the shutdown for remote workers that are stopping too, or `None` for no delay.
    pub stopping_workers_timeout: Option<Duration>,

    /// Where functions, tasks and results are kept.
    pub storage: Storage,
    /// The limits on sizes, counts and times. With a shared store, those for each core apply to the whole store instead.
    pub limits: Limits,

    /// Returns whether this machine has a live process with this ID.
    pub is_process_alive: fn(u32) -> bool,
    /// Writes a line to the operator's log.
    pub log_line: fn(&str),
    /// Writes a warning to the operator's log.
    pub log_warning: fn(&str),
}

impl Config {
    /// Returns this configuration with the reloadable settings taken from `new`.
    pub(crate) fn reloaded(&self, new: &Self) -> Self {
        let access = Access { tokens: new.access.tokens.clone(), ..self.access.clone() };
        Self { limits: new.limits, compatibility: new.compatibility, access, ..self.clone() }
    }

    /// Whether the service writes its own log.
    pub(crate) fn is_durable(&self) -> bool {
        matches!(self.storage, Storage::Log)
    }
}

/// The access rules of the service. The default admits only the service's own user, without a token.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Clients and workers must present one of these tokens. If there are none, no token is required.
    pub tokens: Tokens,
    /// Whether the service accepts connections from other users of this machine when no tokens are configured.
    pub allows_other_users: bool,
    /// The service's host names, in addition to `localhost` and IP addresses. Requests for any other host are rejected.
    pub host_names: Vec<Box<str>>,
}

/// Where functions, tasks and results are kept.
#[derive(Clone, Debug)]
pub enum Storage {
    /// They are only in memory, so a restart loses them.
    Memory,
    /// They are also written to the service's own log, so they survive a restart.
    Log,
    /// They are in a store that this service shares with others.
    Shared(Box<SharedStore>),
}

/// A Redis, Valkey or `dht` server that holds the functions, tasks and results of several services.
#[derive(Clone, Debug)]
pub struct SharedStore {
    /// The location of the store.
    pub url: RedisUrl,
    /// How long a service that gives tasks to workers may be out of contact with the store before other services take over those tasks.
    pub lease: Duration,
    /// Each core calls this once: when it first connects to the store, or when it has found every host of the store unreachable.
    pub on_first_attempt: fn(),
    /// Each core calls this before it connects to the store. If it returns a password, that password replaces the previous one.
    pub reread_password: fn() -> Option<String>,
}

/// Which connections a service accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The service accepts clients and workers.
    Both,
    /// The service accepts only clients, and does not listen at [`Config::workers`].
    Api,
    /// The service accepts only workers, and does not listen at [`Config::http`].
    Dispatcher,
    /// The service accepts workers, and serves only metrics and health checks at [`Config::http`].
    MonitoredDispatcher,
}

impl Role {
    pub(crate) fn has_api(self) -> bool {
        matches!(self, Self::Both | Self::Api)
    }

    pub(crate) fn has_http(self) -> bool {
        self != Self::Dispatcher
    }

    pub(crate) fn has_dispatcher(self) -> bool {
        self != Self::Api
    }
}

/// Where workers connect, and whether the service starts them.
#[derive(Clone, Debug)]
pub enum Workers {
    /// Workers are started separately. All cores listen for them at this address.
    External(Address),
    /// The service starts one worker per core. Each core listens on its own socket.
    Local(LocalWorkers),
}

/// Workers that the service starts.
#[derive(Clone, Debug)]
pub struct LocalWorkers {
    /// The prefix of the socket paths. Each core appends a hyphen and its number.
    pub socket_path: Box<str>,
    /// The worker executable.
    pub program: Box<str>,
    /// The first command-line arguments of a worker. The service appends the number of slots and the address.
    pub args: Vec<Box<str>>,
    /// The total number of slots across all workers. A slot runs one task at a time.
    pub slots: u16,
    /// The complete environment of a worker.
    pub env: Vec<(Box<str>, Box<str>)>,
}

/// How tasks are dispatched to workers. Clients see no difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The service sends tasks to the workers that it started.
    Local,
    /// Workers request tasks when they have capacity.
    Pull,
    /// The service sends each task to the least loaded worker.
    Push,
}

impl Mode {
    /// Returns the mode's name in options and responses.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Pull => "pull",
            Self::Push => "push",
        }
    }
}

/// Response details that can be adjusted for clients written for similar services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiCompatibility {
    /// The HTTP status of a response that creates a function or task: 201, or 200 in [`LAX`](Self::LAX).
    pub created_status: u16,
    /// The HTTP status for an unknown function or task. Both presets use 404.
    pub unknown_status: u16,
    /// The HTTP status that a client gets if it asks for a result before the task has ended. Both presets use 200.
    pub pending_status: u16,
    /// Whether registration rejects a payload that cannot be a pickled function.
    pub checks_functions: bool,
    /// The status name of a task that succeeded.
    pub completed_word: &'static str,
    /// The format of a failed task's result.
    pub failure_format: FailureFormat,
}

/// The format of a failed task's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureFormat {
    /// The exception, pickled.
    Exception,
    /// The exception's message, as a pickled string.
    Text,
}

impl ApiCompatibility {
    /// The documented behaviour.
    pub const STRICT: Self = Self {
        created_status: 201,
        unknown_status: 404,
        pending_status: 200,
        checks_functions: true,
        completed_word: "COMPLETED",
        failure_format: FailureFormat::Exception,
    };

    /// Like `STRICT`, but creation returns 200 and any payload can be registered.
    pub const LAX: Self = Self { created_status: 200, checks_functions: false, ..Self::STRICT };
}

/// The limits of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of a request body, in bytes. A larger request gets 413.
    pub body_max: usize,
    /// The maximum number of unfinished tasks per core. Further calls get 429.
    pub tasks_max: usize,
    /// The maximum bytes of queued and running tasks per core. Further calls get 429.
    ///
    /// Results have a separate budget of the same size. When it is exceeded, the oldest results are evicted, starting
    /// with those that a client has fetched. The inputs of unfinished tasks have such a budget too, and so do functions.
    pub bytes_max: usize,
    /// The maximum size of one large argument or result, in bytes. The effective limit is at most half of
    /// `data_bytes_max`. A larger upload gets 413.
    pub data_max: usize,
    /// The maximum bytes of large arguments and results across all cores. Unreferenced data is evicted first.
    pub data_bytes_max: usize,
    /// A durable service keeps at most this many bytes of large arguments and results in memory. The rest is only in files.
    pub data_memory_max: usize,
    /// The maximum number of functions. The least recently used are evicted. If all are in use, registration gets 429.
    pub functions_max: usize,
    /// The maximum number of tasks in a batch. A larger batch gets 422.
    pub batch_max: usize,
    /// How long a result is kept.
    pub result_ttl: Duration,
    /// The maximum number of results per core. The oldest are evicted, starting with those that a client has fetched.
    pub results_max: usize,
    /// The timeout of a task whose request does not set one. Zero means no timeout.
    pub task_timeout: Duration,
    /// A task that has run for this long is logged and counted as slow. Zero turns this off.
    pub slow_task_time: Duration,
    /// The number of attempts, and the backoff between them, when a task's worker or process is lost.
    pub retries: RetryPolicy,
    /// How long a worker that has tasks may be silent or disconnected before it counts as lost.
    pub heartbeat_timeout: Duration,
    /// How long a client may wait for a result in one request.
    pub wait_max: Duration,
}

impl Limits {
    /// Returns the effective size limit of one large argument or result. The service always keeps space free for one
    /// more upload of this size, so the limit is at most half of `data_bytes_max`.
    pub(crate) fn data_length_max(&self) -> usize {
        self.data_max.min(self.data_bytes_max / 2)
    }
}

impl Default for Limits {
    /// Returns these limits:
    ///
    /// | Limit | Default |
    /// |---|---|
    /// | request body | 64 MiB |
    /// | tasks per core | one million, and 2 GiB |
    /// | large data | 256 MiB each, 4 GiB in total |
    /// | functions | 10,000 |
    /// | tasks per batch | 10,000 |
    /// | results per core | one million, kept for a day |
    /// | task timeout | none, and a task is slow after 60 s |
    /// | attempts | 3, with a backoff of 50 ms to 5 s |
    /// | heartbeat timeout | 30 s |
    /// | wait per request | one hour |
    fn default() -> Self {
        Self {
            body_max: 64 * 1024 * 1024,
            tasks_max: 1_000_000,
            bytes_max: 2 * 1024 * 1024 * 1024,
            data_max: 256 * 1024 * 1024,
            data_bytes_max: 4 * 1024 * 1024 * 1024,
            data_memory_max: 128 * 1024 * 1024,
            functions_max: 10_000,
            batch_max: 10_000,
            result_ttl: Duration::from_secs(24 * 3600),
            results_max: 1_000_000,
            task_timeout: Duration::ZERO,
            slow_task_time: Duration::from_secs(60),
            retries: RetryPolicy {
                attempts_max: 3,
                pause: Duration::from_millis(50),
                pause_max: Duration::from_secs(5),
            },
            heartbeat_timeout: Duration::from_secs(30),
            wait_max: Duration::from_secs(3600),
        }
    }
}
