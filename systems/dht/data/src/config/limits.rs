//! The limits on clients, requests and memory.

use crate::config::DATABASES;
use crate::config::eviction_policy::EvictionPolicy;
use crate::config::memory_amount::MemoryShare;
use crate::config::nodes::Md5Share;
use crate::config::output_limits::OutputLimits;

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
    /// Whether the requests of a pipeline go to their cores in parallel, so that only those on the same key keep their order.
    pub has_parallel_pipelines: bool,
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
    /// Present on a static node that accepts only the keys that `md5-mod` assigns to it.
    pub md5_share: Option<Md5Share>,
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
            has_parallel_pipelines: false,
            buffered_max: 1024 * 1024,
            reply_max: 40 * 1024 * 1024,
            memory_max: 0,
            output: OutputLimits::default(),
            clients_memory: MemoryShare::Bytes(256 * 1024 * 1024),
            policy: EvictionPolicy::NoEviction,
            slow_us: 10_000,
            slow_max: 128,
            latency_ms: 0,
            md5_share: None,
            databases: DATABASES,
            cluster_enabled: true,
            idle_max_s: 0,
            snapshot_after: 256 * 1024 * 1024,
        }
    }
}

impl Limits {
    /// Copies from `new` the limits that can change while the service runs.
    pub fn reload(&mut self, new: &Self) {
        let Self { key_max, value_max, request_max, pending_max, buffered_max, reply_max, .. } = *self;
        let Self { md5_share, databases, cluster_enabled, has_parallel_pipelines, .. } = *self;
        *self = Self { key_max, value_max, request_max, pending_max, buffered_max, reply_max, ..*new };
        (self.md5_share, self.databases, self.cluster_enabled) = (md5_share, databases, cluster_enabled);
        self.has_parallel_pipelines = has_parallel_pipelines;
    }
}
