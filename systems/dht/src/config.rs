//! The configuration, the same on every core. `systems/serve` reads it from the command line and the environment.

pub mod auth;
pub(crate) mod encoding_parameters;
pub(crate) mod eviction_policy;
pub(crate) mod memory_amount;
pub mod nodes;
pub(crate) mod output_limits;
pub(crate) mod parameters;

use auth::Users;
use eviction_policy::EvictionPolicy;
use memory_amount::MemoryShare;
use nodes::Node;
use output_limits::OutputLimits;
use std::net::{IpAddr, SocketAddr};

/// The version of Redis whose replies and edge cases are followed. Clients decide by it what they may use.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// The number of databases, as in Redis.
pub(crate) const DATABASES: u8 = 16;

/// What a core is configured with.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// Where every core listens for RESP.
    pub resp: Option<SocketAddr>,
    /// Where every core listens for framed text.
    pub frame: Option<SocketAddr>,
    /// Where each core alone listens for RESP, by core; empty for none.
    pub core_ports: Vec<SocketAddr>,
    /// Where every core serves the page, metrics and health over HTTP.
    pub metrics: Option<SocketAddr>,
    /// Names of this host besides its addresses: HTTP requests for another host are refused.
    pub host_names: Vec<Box<str>>,
    /// Static nodes that share the keys by the ring, this one among them; empty when this node has all keys.
    pub nodes: Vec<Node>,
    /// Which address cluster clients get for a slot.
    pub announce: Announce,
    /// The address that cluster clients get, where it is not the one of the listener.
    pub announce_ip: Option<IpAddr>,
    /// Who may use the service: every client, when there are no users.
    pub users: Users,
    /// The limits.
    pub limits: Limits,
    /// What an acknowledged write survives. All but `Memory` needs a runtime that keeps logs, and gives every core the
    /// logs of all cores at the start.
    pub durability: Durability,
    /// The runtime has a directory for logs and snapshots.
    pub has_data: bool,
    /// The process id, as INFO shows it; 0 where there is no process.
    pub pid: u32,
    /// Begins the shutdown of the process, and returns at once. None where clients may not ask for it.
    pub terminate: Option<fn()>,
    /// Tells the operator something, in a sentence.
    pub warn: Option<fn(&str)>,
}

/// What an acknowledged write survives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Nothing: all keys are gone with the process.
    #[default]
    Memory,
    /// The end of the process and a power cut, but for what was written in the last 10 ms.
    Batch,
    /// The end of the process and a power cut: it was on the disk before it was acknowledged.
    Sync,
}

impl Durability {
    /// The word for it on the command line and in INFO.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Batch => "batch",
            Self::Sync => "sync",
        }
    }
}

/// Whom CLUSTER SLOTS and its like name as the owner of a slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Announce {
    /// The owning core, by its own port.
    #[default]
    Cores,
    /// The node, by the port that all cores share.
    Node,
}

/// Each limit, and what happens when it is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Clients of the whole node (`maxclients`). One more gets `-ERR max number of clients reached` and is closed.
    /// Cores send each other their number whenever it changed by a 64th of a core's share, so for a moment there may be
    /// more or fewer by as much a core.
    pub clients_max: u32,
    /// Bytes of a key. A longer one gets an error.
    pub key_max: usize,
    /// Bytes of a value. A longer argument is a protocol error, as in Redis; a value that would grow over it (APPEND)
    /// gets an error and stays.
    pub value_max: usize,
    /// Bytes of one request, less than what the runtime buffers as input. More costs memory that an unfinished request
    /// can hold.
    pub request_max: usize,
    /// Requests of one connection that wait for a reply, or behind one that does. At this many no more are read until
    /// half of them have replies. More hides more latency between cores; each costs 32 bytes.
    pub pending_max: usize,
    /// Bytes of replies of one connection that wait behind an earlier request. Over it no more requests are read.
    pub buffered_max: usize,
    /// Bytes of a reply that can be much longer than the data (MGET, HMGET, HRANDFIELD, KEYS); more is an error.
    /// Less than the runtime's `output_max`.
    pub reply_max: usize,
    /// Bytes that keys and values may cost on this node (`maxmemory`); 0 for no limit. A write that would exceed the limit
    /// evicts keys first. If the policy allows none to be evicted, it gets
    /// `-OOM command not allowed when used memory > 'maxmemory'.`
    pub memory_max: u64,
    /// Bytes of replies that may wait for one client (`client-output-buffer-limit`).
    pub output: OutputLimits,
    /// The same for all clients of this node together (`maxmemory-clients`). At this many, those for which most wait are
    /// read no further until they have read replies. Cores send each other their number, as for `clients_max`.
    pub clients_memory: MemoryShare,
    /// Which keys are evicted (`maxmemory-policy`).
    pub policy: EvictionPolicy,
    /// Microseconds from which on an event enters the SLOWLOG; 0 for all events, a negative number for none.
    pub slow_us: i64,
    /// Entries of each core's SLOWLOG, and of all together that are shown; the oldest are removed.
    pub slow_max: u32,
    /// Milliseconds from which on LATENCY samples an event; 0 for never.
    pub latency_ms: u64,
    /// Databases that clients can select. Nodes that share their keys have only database 0.
    pub databases: u8,
    /// Clients that ask are told of a cluster (`cluster-enabled`); else the server answers as a standalone Redis does.
    pub cluster_enabled: bool,
    /// Seconds after which an idle client is closed (`timeout`); 0 for never.
    pub idle_max_s: u32,
    /// Bytes by which the log grows after a snapshot, and no less than that snapshot's, until the next one begins;
    /// 0 for never. Fewer make a start shorter, and write all keys more often.
    pub snapshot_after: u64,
}

impl Default for Limits {
    /// 10,000 clients, 64 KiB a key, 16 MiB a value, 48 MiB a request, 1,024 pending requests, 1 MiB of buffered
    /// replies, 40 MiB a reply, 256 MiB of replies that wait for clients, no limit on memory or idleness; 10 ms are slow;
    /// a snapshot after 256 MiB of log.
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
    /// Takes over those limits that can change while the service runs.
    pub(crate) fn reload(&mut self, new: &Self) {
        let Self { key_max, value_max, request_max, pending_max, buffered_max, reply_max, .. } = *self;
        let Self { databases, cluster_enabled, .. } = *self;
        *self = Self { key_max, value_max, request_max, pending_max, buffered_max, reply_max, ..*new };
        (self.databases, self.cluster_enabled) = (databases, cluster_enabled);
    }
}
