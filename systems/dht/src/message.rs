//! The control messages between cores. Requests, replies, values and effects travel as parcels instead
//! ([`Shipment`](crate::execution::outbox::Shipment)), because they are moved and not copied.

use crate::membership::view::View;
use crate::stats::core_stats::CoreStats;
use crate::stats::key_survey::KeyReport;
use crate::stats::latency::LatencySeries;
use crate::stats::slowlog::SlowEvent;
use dht_data::acl::log::AclLogEntry;
use dht_data::commands::server_command::{Acknowledged, Query};
use dht_data::keyspace::eviction::Ranks;
use dht_data::protocol::errors::StorageError;
use dht_data::sharding::request::ShardRequest;
use machine::Context;
use rkyv::rancor::{Failure, Strategy};
use rkyv::{Archive, Deserialize, Serialize};

/// A message from one core to another.
#[derive(Archive, Serialize, Deserialize, Debug)]
pub enum Message {
    Query {
        id: u64,
        query: Query,
    },
    QueryDone {
        id: u64,
        result: QueryResult,
        /// The sender's stamp at the time of its answer, if all cores were asked.
        stamp: Option<Stamp>,
    },
    /// Like `QueryDone`, from an idle core. Core 0 may reuse the result until it receives `AnswersOutdated`.
    IdleAnswer {
        id: u64,
        result: QueryResult,
        stamp: Stamp,
    },
    AnswersOutdated,
    /// When core 0 receives a CONFIG SET or CLIENT PAUSE from another core, it broadcasts the query again. After concurrent changes, all
    /// cores thus end up with the same values.
    Repeat(Query),
    MemoryUse(MemoryUse),
    ToSequencer(ToSequencer),
    FromSequencer(FromSequencer),
    ToReplica(ToReplica),
    ReplicaProgress(ReplicaProgress),
    /// A request to the coordinator that manages the shard map. Core 0 answers the request with `QueryDone`.
    ChangeShards {
        id: u64,
        request: ShardRequest,
    },
    /// A request about the sender's export with this number. An export sends the keys of all cores to a client as an RDB file.
    Export {
        number: u64,
        request: ExportRequest,
    },
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportRequest {
    /// Asks the receiving core to send the next part of its export.
    Pull,
    /// Asks the receiving core to free the snapshot that it keeps for the export.
    End,
}

/// One core's answer to a [`Query`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum QueryResult {
    Count(u64),
    Text(String),
    /// The error reply to the whole query.
    Error(String),
    Stats(Box<CoreStats>),
    Slowlog(Vec<SlowEvent>),
    Latency(Vec<LatencySeries>),
    /// `None` if the core has not yet finished the scan that collects key statistics for the status page.
    KeySurvey(Option<KeyReport>),
    AclLog(Vec<AclLogEntry>),
    /// The core and the connection of a client.
    Client(u16, u64),
}

/// Reveals whether the answers to a query are *torn*: a store or a session has moved meanwhile, so that it is missing or counted twice.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The epoch of the arrangement.
    pub epoch: u32,
    /// The XOR of the hashed IDs of all sessions that have left or reached the core. Over all cores, each finished move cancels itself.
    pub moves: u64,
}

/// The client load of the sending core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientLoad {
    pub(crate) clients: u32,
    /// The bytes of replies that these clients have not read yet.
    pub(crate) waiting: u64,
}

/// The memory that the sending core's keys use.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUse {
    pub bytes: u64,
    /// The number of keys that the policy may evict.
    pub(crate) evictable: u64,
    pub(crate) ranks: Ranks,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToSequencer {
    /// A client asks for a snapshot.
    RequestSnapshot {
        /// Identifies the waiting client on the sending core.
        waiter: u64,
        /// The client waits until the snapshot is complete, so the cores copy their keys without pausing between steps.
        is_urgent: bool,
        /// Decides what happens if a snapshot is already in progress. If true, a new snapshot is scheduled after it. If false, the request
        /// is refused.
        is_scheduled: bool,
    },
    /// A client has asked for a snapshot although there is no data directory. INFO then reports a failed snapshot on all cores.
    NoDataDirectory,
    /// The process is ending, and the sender's clients have no more requests.
    Drained {
        /// False after SHUTDOWN NOSAVE.
        saves: bool,
    },
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum FromSequencer {
    /// The receiver's batches of effects up to this number are durable.
    Durable(u64),
    /// With `write` durability, the receiver's batches up to this number are in the page cache, so their replies may be sent.
    Written(u64),
    /// `write` durability is in effect: the sequencer sends `Written` for all further batches.
    HoldReplies,
    State(LogState),
    SnapshotRequested {
        waiter: u64,
        outcome: RequestOutcome,
    },
    /// Asks the receiving core to begin a snapshot on all cores.
    BeginSnapshot {
        number: u64,
        is_urgent: bool,
    },
    SnapshotBegan,
    /// The receiver may send one more chunk of the snapshot with this number.
    SnapshotCredit(u64),
    SnapshotEnded {
        number: u64,
        error: Option<StorageError>,
        took_ms: u64,
    },
    /// All cores have drained, and all data that the durability level requires has been handed to the runtime.
    Stopped,
    /// Asks the receiving core to make all cores compute a checksum of their keys, for comparison with other nodes. The number is the
    /// cutoff, a wall-clock time in microseconds. Keys that expire before that time are left out of the checksum.
    BeginCheck(u64),
    /// The state of the cluster has changed.
    View(Box<View>),
    Progress(Progress),
    /// The receiver may serve as the leader until this time of the monotonic clock, in nanoseconds.
    Lease {
        until: u64,
    },
}

/// The log indexes of a leader and its followers.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    pub committed: u64,
    /// For each follower, the last entry that it has on disk.
    pub followers: Vec<u64>,
}

impl Progress {
    /// Returns a number that changes when a follower makes progress.
    pub(crate) fn sum(&self) -> u64 {
        self.followers.iter().sum()
    }
}

impl ArchivedProgress {
    pub(crate) fn sum(&self) -> u64 {
        self.followers.iter().map(u64::from).sum()
    }
}

/// The offsets of the replicas that follow this node with PSYNC.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The writes before the receiver's waits up to this number are all before `offset`.
    pub last_wait: u64,
    pub offset: u64,
    pub replicas: Vec<Acknowledged>,
}

/// A message to the [replica](crate::replication) on core 0.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToReplica {
    /// The sender needs a new lease.
    RequestLease {
        /// The lease goes to this many of the first cores.
        cores: u16,
    },
    /// The checksum of the sender's keys. `check` is the cutoff from `BeginCheck`, and identifies the check.
    Checksum { check: u64, sum: u64 },
    /// Asks the replica to send a [`Progress`] report to `core` as soon as `Progress::sum` differs from `known`.
    RequestProgress { core: u16, known: Option<u64> },
    /// The sending core has carried out the replica's directive (see `replication::directive`) with this round number.
    Settled { round: u64 },
}

/// Whether the log accepts writes.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogState {
    #[default]
    Open,
    /// Acknowledged writes have been waiting for the disk for seconds. Further writes wait, and reads go on.
    Behind,
    /// So much data is waiting for the disk that no core reads further requests.
    Congested,
    /// Writes get this error, and reads go on.
    Refusing(StorageError),
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestOutcome {
    Started,
    /// A snapshot will follow the one in progress.
    Scheduled,
    /// A snapshot is in progress, and nothing was done.
    Busy,
}

/// Shorthand for a runtime `Context` whose message type is `Message`.
pub(crate) trait DhtContext: Context<Message = Message> {}

impl<C: Context<Message = Message>> DhtContext for C {}

pub(crate) fn unarchive<T>(archived: &impl Deserialize<T, Strategy<(), Failure>>) -> T {
    // Deserialization can fail only for shared pointers and for layouts larger than isize::MAX. No message contains either.
    archived.deserialize(Strategy::<(), Failure>::wrap(&mut ())).expect("a message has only plain values")
}
