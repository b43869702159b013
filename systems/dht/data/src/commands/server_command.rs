//! The parsed form of commands about the connection or the server.

use crate::commands::args::Args;
use crate::commands::tracking::TrackingCommand;
use crate::config::parameters::ConfigChange;
use crate::config::replica_of::Primary;
use crate::keyspace::directory::TopicKind;
use crate::sharding::request::ShardRequest;
use crate::sharding::slot_ranges::SlotRanges;
use rkyv::{Archive, Deserialize, Serialize};
use wire::resp::{Version, Writer};

/// A subcommand of SENTINEL that only reads.
#[derive(Clone, Copy, Debug)]
pub enum SentinelQuery {
    Address,
    Master,
    Masters,
    Replicas,
    Sentinels,
    Quorum,
    MyId,
}

/// A command that the client's own core carries out.
#[derive(Debug)]
pub enum ServerCommand<'r> {
    /// A command that replies OK and changes nothing.
    Ok,
    NoReply,
    Fixed(FixedReply),
    /// The subcommand HELP of the command with this name.
    Help(&'static str),
    Ping(Option<&'r [u8]>),
    Echo(&'r [u8]),
    Hello(Hello<'r>),
    Auth(Credentials<'r>),
    Select(u8),
    Quit,
    Reset,
    Client(ClientCommand<'r>),
    SetReplyMode(ReplyMode),
    Tracking(TrackingCommand),
    FunctionStats,
    Acl(AclCommand<'r>),
    Multi,
    Exec,
    Discard,
    Watch(&'r [&'r [u8]]),
    Unwatch,
    Subscribe(TopicKind, &'r [&'r [u8]]),
    /// If the list of topics is empty, all subscriptions of this kind end.
    Unsubscribe(TopicKind, &'r [&'r [u8]]),
    Monitor,
    /// COMMAND and its subcommands.
    Describe(Args<'r>),
    Cluster(ClusterQuery<'r>),
    ConfigGet(Args<'r>),
    ConfigSet(Args<'r>),
    ChangeRole(RoleChange),
    Sentinel(SentinelCommand<'r>),
    Failover {
        /// The host and the port of the node that should become the leader.
        to: Option<(&'r [u8], i64)>,
    },
    Time,
    Lolwut,
    LastSave,
    Snapshot(SnapshotRequest),
    /// REPLCONF.
    ConfigureSync(Box<SyncOptions>),
    /// REPLCONF ACK.
    Acknowledge(Acknowledged),
    Sync,
    /// PSYNC, with the replication ID and the offset of the first byte that the replica lacks.
    Psync(&'r [u8], i64),
    Shutdown {
        /// `Some(true)` for SAVE and `Some(false)` for NOSAVE. With `None`, the durability mode determines whether a snapshot is written.
        saves: Option<bool>,
    },
    Query(Query),
    /// SHARDING STATUS.
    ShardStatus,
    ChangeShards(ShardRequest),
    /// CLIENT PAUSE.
    Pause {
        timeout_ms: u64,
        is_all: bool,
    },
    Wait(Acknowledgements),
    /// SCRIPT KILL or FUNCTION KILL.
    KillScript {
        is_function: bool,
    },
}

/// A command that makes this node start or stop replicating from a Redis server.
#[derive(Debug)]
pub enum RoleChange {
    Follow(Primary),
    /// REPLICAOF NO ONE.
    Promote,
    /// REPLICATION PROMOTE, which stops replicating even if the copy of the Redis server's data is incomplete.
    ForcePromotion,
    /// The Redis server makes this node the primary, as the last step of its FAILOVER. That server has sent the replication stream with
    /// this ID up to `next_offset`.
    TakeOver {
        id: Box<[u8]>,
        next_offset: u64,
    },
}

/// A subcommand of ACL that does not run on the stores.
#[derive(Debug)]
pub enum AclCommand<'r> {
    WhoAmI,
    /// ACL CAT, with its optional category.
    Categories(Option<&'r [u8]>),
    DryRun(Args<'r>),
    GeneratePassword {
        digits: usize,
    },
    Load,
    Save,
}

/// A change of a replicated cluster that the operator requests.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterChange {
    /// Makes the member with the given number the leader. With `None`, the voter with the longest log becomes the leader.
    Transfer(Option<u16>),
    Remove(u16),
    /// Starts a new cluster with this node as its only member, after the old cluster has lost its majority.
    Recover,
}

#[derive(Clone, Copy, Debug)]
pub enum SentinelCommand<'r> {
    Ask {
        query: SentinelQuery,
        /// The name of the cluster, if the subcommand takes one.
        name: Option<&'r [u8]>,
    },
    Failover(&'r [u8]),
}

/// The arguments of WAIT or WAITAOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgements {
    /// Whether the client's writes must be durable on this node. It is `None` for WAIT.
    pub local: Option<bool>,
    pub(crate) replicas: u64,
    /// 0 means no timeout.
    pub timeout_ms: u64,
}

impl Acknowledgements {
    pub fn is_satisfied(self, is_durable: bool, replicas: u64) -> bool {
        replicas >= self.replicas && (is_durable || self.local != Some(true))
    }

    pub fn write_reply(self, is_durable: bool, replicas: u64, writer: &mut Writer<'_>) {
        if self.local.is_some() {
            writer.array(2);
            writer.integer(i64::from(is_durable));
        }
        writer.integer(replicas as i64);
    }
}

/// A reply that does not depend on the state of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FixedReply {
    Integer(i64),
    Text(&'static str),
    EmptyArray,
}

/// The options of HELLO. Anything that is not given stays as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hello<'r> {
    pub version: Option<Version>,
    pub credentials: Option<Credentials<'r>>,
    pub name: Option<&'r [u8]>,
    /// A word that is not an option. As in Redis, credentials are checked before the unknown word is reported.
    pub unknown: Option<&'r [u8]>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Credentials<'r> {
    /// `None` if the client has given only a password, which then applies to the default user.
    pub user: Option<&'r [u8]>,
    pub secret: &'r [u8],
}

impl core::fmt::Debug for Credentials<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("credentials")
    }
}

/// A CLIENT subcommand about the client's own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientCommand<'r> {
    Id,
    Info,
    GetName,
    SetName(&'r [u8]),
    SetLibrary(&'r [u8]),
    SetLibraryVersion(&'r [u8]),
}

/// Whether a client gets replies (CLIENT REPLY).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    #[default]
    On,
    Off,
    /// The next request gets no reply.
    SkipNext,
    /// The current request gets no reply.
    Skip,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterQuery<'r> {
    Info,
    MyId,
    MyShardId,
    /// Ranges of slots, each with its owner.
    Slots,
    /// Owners, each with its ranges of slots.
    Shards,
    /// The owners and their slots, as lines of text.
    Nodes,
    /// The replicas of the node with this id.
    Replicas(&'r [u8]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotRequest {
    /// SAVE replies when the snapshot is complete.
    Save,
    /// BGSAVE replies when the snapshot has begun.
    BgSave {
        /// SCHEDULE: if a snapshot is in progress, another one follows it.
        is_scheduled: bool,
    },
    /// BGREWRITEAOF does the same as BGSAVE, but has a different reply.
    BgRewriteAof,
    /// SHUTDOWN SAVE ends the process when the snapshot is complete.
    Shutdown,
}

/// The options of REPLCONF that affect SYNC and PSYNC.
#[derive(Clone, Debug, Default)]
pub struct SyncOptions {
    /// `capa eof`: the client can read a file whose length is not announced.
    pub accepts_end_mark: bool,
    /// `capa one-shard`: the client knows that the file has only the keys of one shard.
    pub accepts_one_shard: bool,
    /// `rdb-only`: the client wants only the file, and not the stream of later writes that a replica would receive.
    pub is_file_only: Option<bool>,
    /// `rdb-filter-only`: the client wants only the function libraries, and no keys.
    pub omits_keys: bool,
    /// `ip-address` and `listening-port`: the address at which a replica serves its clients.
    pub host: Option<String>,
    pub port: Option<u16>,
    /// `version`: the major and the minor version of a Valkey. Redis does not send this option.
    pub valkey_version: Option<(u32, u32)>,
    /// `capa rdb-channel-repl`, which Redis sends from version 8 on.
    pub is_redis_8: bool,
    /// `capa dht-ID`: the replica is a dht. The number is the ID of its cluster, or 0.
    pub dht_cluster: Option<u64>,
}

impl SyncOptions {
    /// Applies the options of a later REPLCONF.
    pub fn update(&mut self, later: Self) {
        self.accepts_end_mark |= later.accepts_end_mark;
        self.is_file_only = later.is_file_only.or(self.is_file_only);
        self.accepts_one_shard |= later.accepts_one_shard;
        self.omits_keys |= later.omits_keys;
        self.host = later.host.or(self.host.take());
        self.port = later.port.or(self.port);
        self.valkey_version = later.valkey_version.or(self.valkey_version);
        self.is_redis_8 |= later.is_redis_8;
        self.dht_cluster = later.dht_cluster.or(self.dht_cluster);
    }
}

/// The offsets of the replication stream that a replica has applied, and that it has synced to its disk.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Acknowledged {
    pub applied: u64,
    pub synced: u64,
}

/// A command that is sent to every core. Each core replies with its own part of the result.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum Query {
    Info(InfoSections),
    MemoryStats,
    ResetStats,
    ListClients(ClientFilter),
    KillClients {
        filter: ClientFilter,
        /// Whether the request has the old form `CLIENT KILL address`, which replies with OK or an error instead of a count.
        is_old_form: bool,
    },
    /// Finds the client with this ID for CLIENT TRACKING REDIRECT, and keeps it on its core from then on.
    FindClient(u64),
    /// CLIENT UNBLOCK.
    Unblock {
        id: u64,
        is_error: bool,
    },
    Configure(Vec<ConfigChange>),
    /// CLIENT PAUSE, or CLIENT UNPAUSE with `None`.
    Pause(Option<Pause>),
    /// A later step of CLIENT PAUSE. A core answers once the requests that it has begun so far have been executed.
    Drain {
        is_last: bool,
    },
    /// The newest entries of the SLOWLOG, at most this many.
    Slowlog(u32),
    SlowlogLen,
    ResetSlowlog,
    Latency(LatencyQuery),
    /// Requests the latest statistics about the keys, such as the largest and the most used keys, for the status page.
    KeySurvey,
    /// REPLICATION STATUS, which only core 0 answers.
    ClusterStatus,
    /// Core 0 begins the change, or answers with the reason why it cannot.
    ChangeCluster(ClusterChange),
    /// The number of keys in these slots, for the plan of SHARDING REBALANCE or SHARDING DRAIN.
    CountKeys(SlotRanges),
    /// Like `CountKeys`, for the memory that counts towards `maxmemory`.
    CountBytes(SlotRanges),
    Role,
    /// The newest entries of the ACL LOG, at most this many.
    AclLog(u64),
    ResetAclLog,
    /// LATENCY HISTOGRAM for the commands with these names, or for all commands if the list is empty.
    Histograms(Vec<String>),
}

impl Query {
    /// Whether the query changes state that must be the same on all cores. The client's next request waits until all cores have applied the
    /// change.
    pub fn changes_all_cores(&self) -> bool {
        matches!(self, Self::Configure(_) | Self::Pause(_))
    }

    /// Whether this is a monitoring command that changes nothing.
    pub fn is_monitoring(&self) -> bool {
        match self {
            Self::Latency(query) => !matches!(query, LatencyQuery::Reset(_)),
            Self::Info(_)
            | Self::MemoryStats
            | Self::ListClients(_)
            | Self::Slowlog(_)
            | Self::SlowlogLen
            | Self::ClusterStatus
            | Self::Role
            | Self::AclLog(_)
            | Self::Histograms(_) => true,
            Self::ResetStats
            | Self::KillClients { .. }
            | Self::FindClient(_)
            | Self::Unblock { .. }
            | Self::Configure(_)
            | Self::Pause(_)
            | Self::Drain { .. }
            | Self::ResetSlowlog
            | Self::KeySurvey
            | Self::ChangeCluster(_)
            | Self::CountKeys(_)
            | Self::CountBytes(_)
            | Self::ResetAclLog => false,
        }
    }

    /// Whether the result is wrong if a store or a session moves between the answers of two cores.
    pub fn depends_on_placement(&self) -> bool {
        matches!(
            self,
            Self::Info(_)
                | Self::MemoryStats
                | Self::ListClients(_)
                | Self::KillClients { .. }
                | Self::FindClient(_)
                | Self::CountKeys(_)
                | Self::CountBytes(_)
        )
    }
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    /// The end of the pause on the node's monotonic clock, in nanoseconds.
    pub until_ns: u64,
    /// If false, only commands that may write are delayed.
    pub is_all: bool,
}

/// The sections of INFO that a client asks for.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum InfoSections {
    /// All sections except `commandstats` and `latencystats`.
    Default,
    All,
    /// The names are in lower case.
    Named(Vec<String>),
}

impl InfoSections {
    /// Whether a section was requested. `is_default` is true for sections that INFO shows when it has no arguments.
    pub fn has(&self, section: &str, is_default: bool) -> bool {
        match self {
            Self::Default => is_default,
            Self::All => true,
            Self::Named(names) => {
                names.iter().any(|name| name == section || (is_default && name == "default"))
            }
        }
    }

    pub fn need_command_times(&self) -> bool {
        ["commandstats", "latencystats"].iter().any(|section| self.has(section, false))
    }

    /// Whether any requested section needs the runtime's counters.
    pub fn need_runtime(&self) -> bool {
        ["memory", "persistence", "stats", "cpu", "cores"].iter().any(|section| self.has(section, true))
    }
}

/// The types of CLIENT LIST and CLIENT KILL. No client of this server is a `Master`.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    Normal,
    Subscriber,
    Replica,
    Master,
}

/// Selects the clients that meet all the given conditions.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFilter {
    pub kind: Option<ClientKind>,
    pub ids: Option<Vec<u64>>,
    pub address: Option<String>,
    pub listener: Option<String>,
    pub user: Option<String>,
    /// The minimum age of the connection, in seconds.
    pub age_min_s: u64,
    /// The filter excludes the client that sent the command.
    pub skip_self: bool,
    /// The ID of a client that has already been dealt with.
    pub except: Option<u64>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum LatencyQuery {
    Latest,
    History(String),
    Graph(String),
    Doctor {
        threshold_ms: u64,
    },
    /// Removes the samples of these events, or of all events if the list is empty.
    Reset(Vec<String>),
}
