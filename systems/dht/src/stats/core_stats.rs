//! The counters of one core, which are sent to the core that executes INFO.

use crate::membership::view::View;
use crate::stats::arrangement::ArrangementStats;
use crate::stats::histogram::Histogram;
use crate::stats::recent_traffic::RecentTraffic;
use crate::stats::replicaof::ReplicaOfStatus;
use crate::stats::replicas::ReplicasStatus;
use dht_data::commands::table::COMMANDS;
use dht_data::keyspace::store::Store;
use machine::CoreId;
use rkyv::{Archive, Deserialize, Serialize};

/// The number of buckets in `CoreStats::log_groups`. Each bucket covers twice the range of the previous one.
pub(crate) const LOG_GROUPS: usize = 16;

const ERROR_CODES_MAX: usize = 128;
const ERROR_CODE_BYTES_MAX: usize = 32;

/// Counters and sizes of one core.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct CoreStats {
    pub core: u16,
    pub slots: u64,
    pub keys: u64,
    pub stores: Vec<StoreKeys>,
    /// The memory used by keys and values, in bytes.
    pub bytes: u64,
    pub connections: u64,
    /// Clients whose command has blocked.
    pub(crate) blocked: u64,
    pub(crate) blocked_with_timeout: u64,
    /// The number of keys that clients are waiting for, and how many of those keys would end a wait if they were deleted.
    pub(crate) blocking_keys: u64,
    pub(crate) blocking_keys_on_deletion: u64,
    /// Clients that have subscribed to a channel or a pattern.
    pub subscribers: u64,
    /// The channels, patterns and shard channels that have subscribers on any core.
    pub(crate) topics: [u64; 3],
    /// The first of four counters for CLIENT TRACKING. `tracking_clients` counts the clients that use it, and `tracking_keys` the tracked
    /// keys. `tracking_items` counts each key once per client that tracks it. `tracking_prefixes` counts the node's broadcast prefixes.
    pub(crate) tracking_clients: u64,
    pub(crate) tracking_keys: u64,
    pub(crate) tracking_items: u64,
    pub(crate) tracking_prefixes: u64,
    /// The queues of blocked commands that are kept in memory.
    pub(crate) waiter_queues: u64,
    pub accepted: u64,
    /// Connections that were rejected because of `maxclients`.
    pub(crate) rejected: u64,
    /// Failed logins and forbidden requests, indexed by [`Reason`](dht_data::acl::denial::Reason).
    pub denied: [u64; 4],
    /// Logins that were refused because of `max-failed-logins`.
    pub(crate) limited_logins: u64,
    /// Requests with an unknown command.
    pub(crate) unknown_commands: u64,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub expired: u64,
    pub(crate) expired_actively: u64,
    pub(crate) expired_fields: u64,
    /// The keys that were removed by flushing a database.
    pub(crate) flushed: u64,
    /// The large collections and the tables that wait to be freed.
    pub(crate) garbage: u64,
    /// Requests forwarded to other cores, requests forwarded to other nodes, and failed requests to other nodes.
    pub(crate) forwarded_to_core: u64,
    pub forwarded: u64,
    pub(crate) forward_failures: u64,
    /// Bytes of requests read.
    pub(crate) bytes_in: u64,
    pub recent: RecentTraffic,
    /// The memory used by connections and their waiting replies, in bytes.
    pub(crate) client_bytes: u64,
    pub evicted: u64,
    pub(crate) evicted_scripts: u64,
    /// These fields concern the lists that `--job-queues` names. `requeued_jobs` counts the popped elements that a new leader pushed back,
    /// because the client may not have received them. `unprotected_jobs` counts the elements that were popped without keeping a copy, and
    /// so could not be pushed back. CONFIG RESETSTAT resets neither.
    pub(crate) requeued_jobs: u64,
    pub(crate) unprotected_jobs: u64,
    pub(crate) programs: ProgramStats,
    /// Clients closed because they were idle.
    pub(crate) idle_closed: u64,
    /// Clients closed because they did not read their replies.
    pub(crate) overfull_closed: u64,
    /// Records appended to the log.
    pub(crate) log_runs: u64,
    /// A histogram of the number of changes that became durable together, with logarithmic buckets.
    pub(crate) log_groups: Vec<u64>,
    /// Replies that wait until the log is durable.
    pub(crate) log_held: u64,
    /// Records and parts of snapshots read by the recovery.
    pub log_replayed: u64,
    /// Incomplete transactions that the recovery undid.
    pub(crate) log_undone: u64,
    /// Whether writes are being refused because the log cannot be written.
    pub(crate) is_log_refused: bool,
    /// Bytes of the log that a restart would read after the last snapshot.
    pub log_bytes: u64,
    /// The number of changes since the last snapshot.
    pub(crate) unsaved: u64,
    /// Whether a rewrite of Redis's append-only files is in progress, and whether the last one has failed.
    pub(crate) is_rewriting: bool,
    pub(crate) has_rewrite_failed: bool,
    /// Snapshots finished since the start, and the bytes of the last one.
    pub snapshots: u64,
    pub(crate) snapshot_bytes: u64,
    /// These three fields describe the running snapshot, or else the last one. They are the number of keys copied, the number of keys that
    /// were copied early because they were about to change, and the peak memory use.
    pub snapshot_keys: u64,
    pub(crate) snapshot_keys_ahead: u64,
    pub(crate) snapshot_memory: u64,
    /// Requests read, by command.
    pub(crate) by_command: Vec<u64>,
    /// Requests refused with an error before execution, by command.
    pub refused: Vec<u64>,
    /// Requests that were executed and returned an error, by command.
    pub failed: Vec<u64>,
    /// Time that requests took, by command, in nanoseconds.
    pub nanos: Vec<u64>,
    pub(crate) histograms: Vec<Histogram>,
    /// The peak memory used by keys and values, in bytes.
    pub(crate) bytes_peak: u64,
    /// Error replies, by their first word.
    pub errors: Vec<(String, u64)>,
    /// The current state of the cluster. Only core 0 of a replicated node reports it.
    pub view: Option<View>,
    /// The state of REPLICAOF. Only core 0 reports it.
    pub replicaof: Option<ReplicaOfStatus>,
    /// The replicas that follow this node. Only core 0 reports them.
    pub replicas: Option<ReplicasStatus>,
    /// Only core 0 reports the arrangement.
    pub arrangement: Option<ArrangementStats>,
}

/// The keys of one of the stores that a core holds.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreKeys {
    pub store: u16,
    /// For each database, the number of keys and the number of keys with an expiry.
    pub databases: Vec<(u64, u64)>,
}

/// The scripts and functions of a core. The three counts are the same on all cores that hold stores.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProgramStats {
    pub scripts: u64,
    pub libraries: u64,
    pub functions: u64,
    /// The memory of the two Lua states, in bytes.
    pub(crate) script_vm_bytes: u64,
    pub(crate) function_vm_bytes: u64,
}

/// The part of the statistics that is read from the stores of a core.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreStats {
    pub(super) stores: Vec<StoreKeys>,
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    pub(super) bytes_peak: u64,
    pub(super) garbage: u64,
    pub(super) tracking_keys: u64,
    pub(super) tracking_items: u64,
    pub(super) programs: ProgramStats,
}

impl StoreStats {
    pub(crate) fn of<'a>(stores: impl Iterator<Item = &'a Store>) -> Self {
        let mut stats = Self::default();
        stores.for_each(|store| stats.add(store));
        stats
    }

    fn add(&mut self, store: &Store) {
        let databases =
            store.databases.iter().map(|(_, table)| (table.len() as u64, table.expiring() as u64)).collect();
        self.stores.push(StoreKeys { store: store.id.0, databases });
        self.keys += store.databases.len() as u64;
        self.bytes += store.bytes() as u64;
        self.bytes_peak += store.bytes_peak.max(store.bytes() as u64);
        self.garbage += store.garbage_count() as u64;
        self.tracking_keys += store.tracked.len() as u64;
        self.tracking_items += store.tracked.items() as u64;
        let (script_vm_bytes, function_vm_bytes) = store.programs.interpreter.memory();
        self.programs = ProgramStats {
            scripts: store.programs.script_count() as u64,
            libraries: store.programs.libraries.iter().len() as u64,
            functions: store.programs.libraries.function_count() as u64,
            script_vm_bytes: self.programs.script_vm_bytes + script_vm_bytes as u64,
            function_vm_bytes: self.programs.function_vm_bytes + function_vm_bytes as u64,
        };
    }
}

impl CoreStats {
    /// Creates counters that are all zero, with an entry for each command.
    pub(crate) fn new(core: CoreId) -> Self {
        let zeros = vec![0; COMMANDS.len()];
        Self {
            core: core.0,
            by_command: zeros.clone(),
            failed: zeros.clone(),
            refused: zeros,
            ..Self::default()
        }
    }

    /// Counts error replies whose first word is `code`. Scripts can invent codes, so only the first `ERROR_CODES_MAX` distinct codes are
    /// counted.
    pub(crate) fn count_errors(&mut self, code: &str, count: u64) {
        let is_code = code.len() <= ERROR_CODE_BYTES_MAX
            && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let has_room = self.errors.len() < ERROR_CODES_MAX;
        let code = if is_code { code } else { "ERR" };
        match self.errors.iter_mut().find(|(known, _)| known == code) {
            Some((_, total)) => *total += count,
            None if has_room => self.errors.push((code.to_owned(), count)),
            None => {}
        }
    }

    /// Empties each list of counters by command that has only zeros, so that the report is cheap to copy and to sum.
    pub(crate) fn drop_unused_counters(&mut self) {
        for counters in [&mut self.by_command, &mut self.refused, &mut self.failed, &mut self.nanos] {
            if counters.iter().all(|count| *count == 0) {
                *counters = Vec::new();
            }
        }
    }

    /// Returns the total number of requests read.
    pub(crate) fn commands(&self) -> u64 {
        self.by_command.iter().sum::<u64>() + self.unknown_commands
    }
}
