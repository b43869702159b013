//! The configuration, which is the same on every core. The program reads it from the command line and the environment.

pub mod access_control;
pub mod auth;
pub mod encoding_parameters;
pub mod eviction_policy;
pub mod harmless_settings;
pub mod keyspace_events;
pub mod memory_amount;
pub mod message_window;
pub mod nodes;
pub mod output_limits;
pub mod parameters;
pub mod renamed_commands;
pub mod replica_of;
pub mod settings;
pub mod stored_settings;
pub mod tls;

use auth::Users;
use eviction_policy::EvictionPolicy;
use memory_amount::MemoryShare;
use nodes::Node;
use output_limits::OutputLimits;
use std::net::{IpAddr, SocketAddr};

pub use scripting::REDIS_VERSION;

/// The number of databases, as in Redis.
pub const DATABASES: u8 = 16;

/// The configuration of a core.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The address on which all cores listen for RESP.
    pub resp: Option<SocketAddr>,
    /// The address on which all cores listen for the framed text protocol.
    pub frame: Option<SocketAddr>,
    /// Each core's own RESP address, indexed by core. Empty if cores have no ports of their own.
    pub core_ports: Vec<SocketAddr>,
    /// The address on which all cores serve the status page, metrics and health checks over HTTP.
    pub metrics: Option<SocketAddr>,
    /// The host names that HTTP requests may use in addition to IP addresses. Requests for other hosts are refused.
    pub host_names: Vec<Box<str>>,
    /// The fixed list of nodes, including this one, among which the keys are divided by a hash ring. Empty if this node has all keys.
    pub nodes: Vec<Node>,
    /// Whether cluster clients are directed to the port of the core that owns a slot, or to the port that all cores share.
    pub announce: Announce,
    /// The IP address that is announced to cluster clients. With `None`, the listener's address is announced.
    pub announce_ip: Option<IpAddr>,
    /// The users that may connect. If there are none, no authentication is required.
    pub users: Users,
    /// The limits.
    pub limits: Limits,
    /// The failures that an acknowledged write survives. All levels except `Memory` need a runtime that stores logs. At startup, that
    /// runtime must pass every core's log to each core.
    pub durability: Durability,
    /// Whether the runtime has a directory for logs and snapshots.
    pub has_data: bool,
    /// The process id, as INFO shows it; 0 if there is no real process, as in a simulation.
    pub pid: u32,
    /// Starts the shutdown of the process and returns immediately. `None` if clients may not request a shutdown.
    pub terminate: Option<fn()>,
    /// Logs a warning for the operator.
    pub warn: Option<fn(&str)>,
}

/// The failures that an acknowledged write survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Writes are not logged, so a crash loses everything since the last snapshot.
    #[default]
    Memory,
    /// Writes survive a crash or a power failure, except for those of about the last 10 ms.
    Batch,
    /// Writes survive a crash or a power failure, because they are on disk before they are acknowledged.
    Sync,
}

impl Durability {
    /// Returns the name used on the command line and in INFO.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Batch => "batch",
            Self::Sync => "sync",
        }
    }
}

/// The owner that CLUSTER SLOTS and related commands report for a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Announce {
    /// The owning core, with its own port.
    #[default]
    Cores,
    /// The node, with the port that all cores share.
    Node,
}

/// Each limit, and what happens when it is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of clients of the whole node (`maxclients`). A further client gets `-ERR max number of clients reached` and is
    /// disconnected. The limit is approximate: a core sends its client count to the other cores only when the count has changed by 1/64 of
    /// the core's share of the limit, so each core's count can be off by that amount.
    pub clients_max: u32,
    /// The maximum key length in bytes. A longer key gets an error.
    pub key_max: usize,
    /// The maximum value length in bytes. A longer argument is a protocol error, as in Redis. A command such as APPEND
    /// that would exceed the limit gets an error and leaves the value unchanged.
    pub value_max: usize,
    /// The maximum request size in bytes. It must be below the runtime's input buffer limit. A higher value lets an
    /// unfinished request hold more memory.
    pub request_max: usize,
    /// The maximum number of outstanding requests per connection, including requests whose reply is ready but must wait for the reply to an
    /// earlier request. At the limit, reading pauses until half of them are answered. A higher value hides more latency between cores; each
    /// request costs 32 bytes.
    pub pending_max: usize,
    /// Replies are sent in order, so a finished reply is buffered while an earlier request is outstanding. When a connection has buffered
    /// this many bytes, the server pauses reading from it.
    pub buffered_max: usize,
    /// The maximum size of a reply, in bytes, for commands whose reply can be much longer than the stored data (MGET, HMGET, HRANDFIELD,
    /// KEYS). A larger reply is an error. The limit must be below the runtime's `output_max`.
    pub reply_max: usize,
    /// The maximum memory for keys and values on this node, in bytes (`maxmemory`); 0 for no limit. A write that would exceed the limit
    /// evicts keys first. If the policy allows no key to be evicted, the write gets
    /// `-OOM command not allowed when used memory > 'maxmemory'.`
    pub memory_max: u64,
    /// The limits on one client's unread replies (`client-output-buffer-limit`).
    pub output: OutputLimits,
    /// The limit on the unread replies of all clients of this node (`maxmemory-clients`). Near the limit, the clients with the most unread
    /// replies are paused until they read. As with `clients_max`, a core sends its total to the other cores only after a sizeable change,
    /// so the limit is approximate.
    pub clients_memory: MemoryShare,
    /// Which keys are evicted (`maxmemory-policy`).
    pub policy: EvictionPolicy,
    /// Events that take at least this many microseconds enter the SLOWLOG; 0 for all events, negative for none.
    pub slow_us: i64,
    /// The maximum length of each core's SLOWLOG, and of the merged log that clients see. The oldest entries are
    /// dropped.
    pub slow_max: u32,
    /// Events that take at least this many milliseconds are recorded for the LATENCY command; 0 for none.
    pub latency_ms: u64,
    /// The number of databases that clients can select. If the keys are divided among several nodes, only database 0 exists.
    pub databases: u8,
    /// Whether the server presents itself as a cluster (`cluster-enabled`) or as a standalone Redis.
    pub cluster_enabled: bool,
    /// Seconds after which an idle client is closed (`timeout`); 0 for never.
    pub idle_max_s: u32,
    /// A snapshot starts when the log written since the previous snapshot reaches both this many bytes and the size of the previous
    /// snapshot. 0 disables these automatic snapshots. A lower value shortens startup but rewrites all keys more often.
    pub snapshot_after: u64,
}

impl Default for Limits {
    /// Allows 10,000 clients, keys of 64 KiB, values of 16 MiB, requests of 48 MiB, 1,024 pending requests, 1 MiB of
    /// buffered replies, replies of 40 MiB, and 256 MiB of unread replies. Memory and idle time are unlimited. The
    /// SLOWLOG threshold is 10 ms, and a snapshot starts after 256 MiB of log.
    fn default() -> Self {
        Self {
            clients_max: 10_000,
            key_max: 64 * 1024,
            value_max: 16 * 1024 * 1024,
            request_max: 48 * 1024 * 1024,
            pending_max: 1024,
            buffered_max: 1024 * 1024,
            reply_max: 40 * 1024 * 1024,
            memory_max: 0,
            output: OutputLimits::default(),
            clients_memory: MemoryShare::Bytes(256 * 1024 * 1024),
            policy: EvictionPolicy::NoEviction,
            slow_us: 10_000,
            slow_max: 128,
            latency_ms: 0,
            databases: DATABASES,
            cluster_enabled: true,
            idle_max_s: 0,
            snapshot_after: 256 * 1024 * 1024,
        }
    }
}

impl Limits {
    /// Copies from `new` the limits that can change while the service runs.
    #[doc(hidden)]
    pub fn reload(&mut self, new: &Self) {
        let Self { key_max, value_max, request_max, pending_max, buffered_max, reply_max, .. } = *self;
        let Self { databases, cluster_enabled, .. } = *self;
        *self = Self { key_max, value_max, request_max, pending_max, buffered_max, reply_max, ..*new };
        (self.databases, self.cluster_enabled) = (databases, cluster_enabled);
    }
}
