//! The counters of one core, as they are sent to the core that was asked for INFO.

use crate::commands::table::COMMANDS;
use crate::keyspace::store::{Counters, Store};
use crate::stats::recent_traffic::RecentTraffic;
use machine::CoreId;
use rkyv::{Archive, Deserialize, Serialize};

/// How many sizes of log groups are counted, each twice as large as the one before.
pub(crate) const LOG_GROUPS: usize = 16;

/// Counters and sizes of one core.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct CoreStats {
    pub core: u16,
    pub slots: u64,
    pub keys: u64,
    /// The keys of each database, and how many of them expire.
    pub databases: Vec<(u64, u64)>,
    /// Bytes that keys and values cost.
    pub bytes: u64,
    pub connections: u64,
    pub accepted: u64,
    /// Connections over the limit.
    pub rejected: u64,
    /// Requests read that name no command.
    pub unknown_commands: u64,
    pub hits: u64,
    pub misses: u64,
    pub expired: u64,
    pub expired_fields: u64,
    /// Requests to other cores, those to other nodes, and of the latter those that failed on the way.
    pub forwarded_to_core: u64,
    pub forwarded: u64,
    pub forward_failures: u64,
    /// Bytes of requests read.
    pub bytes_in: u64,
    pub recent: RecentTraffic,
    /// Bytes that connections cost, with the replies that wait there.
    pub client_bytes: u64,
    pub evicted: u64,
    /// Clients closed because they were idle.
    pub idle_closed: u64,
    /// Clients closed because they did not read their replies.
    pub overfull_closed: u64,
    /// Records appended to the log.
    pub log_runs: u64,
    /// Groups of changes that became durable together, by the logarithm of their size.
    pub log_groups: Vec<u64>,
    /// Replies that wait until the log is durable.
    pub log_held: u64,
    /// Records and parts of snapshots read by the recovery.
    pub log_replayed: u64,
    /// Incomplete transactions that the recovery undid.
    pub log_undone: u64,
    /// Writes are refused because of the disk.
    pub is_log_refused: bool,
    /// Bytes of the log that the next start would read after the last snapshot.
    pub log_bytes: u64,
    /// Changes since that snapshot.
    pub unsaved: u64,
    /// Snapshots finished since the start, and the bytes of the last one.
    pub snapshots: u64,
    pub snapshot_bytes: u64,
    /// Keys copied for the snapshot that is being taken or the last one; those of them that were about to change; and
    /// the most memory that it took.
    pub snapshot_keys: u64,
    pub snapshot_keys_ahead: u64,
    pub snapshot_memory: u64,
    /// Requests read, by command.
    pub by_command: Vec<u64>,
    /// Of those, refused with an error before they were carried out.
    pub refused: Vec<u64>,
    /// Of those, carried out with an error as their reply.
    pub failed: Vec<u64>,
    /// Time that requests took, by command, in nanoseconds.
    pub nanos: Vec<u64>,
    /// The most bytes that keys and values ever cost.
    pub bytes_peak: u64,
    /// Error replies, by their first word.
    pub errors: Vec<(String, u64)>,
}

/// The part of the statistics that a store keeps. Its counters are never reset.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreStats {
    pub(super) databases: Vec<(u64, u64)>,
    pub(crate) bytes: u64,
    pub(super) counters: Counters,
}

impl StoreStats {
    pub(crate) fn of(store: &Store) -> Self {
        let databases =
            store.databases.iter().map(|(_, table)| (table.len() as u64, table.expiring() as u64)).collect();
        Self { databases, bytes: store.bytes() as u64, counters: store.counters }
    }
}

impl CoreStats {
    /// Zeros, for each command too.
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

    /// Counts error replies whose first word is `code`.
    pub(crate) fn count_errors(&mut self, code: &str, count: u64) {
        match self.errors.iter_mut().find(|(known, _)| known == code) {
            Some((_, total)) => *total += count,
            None => self.errors.push((code.to_owned(), count)),
        }
    }

    /// Requests read.
    pub(crate) fn commands(&self) -> u64 {
        self.by_command.iter().sum::<u64>() + self.unknown_commands
    }
}
