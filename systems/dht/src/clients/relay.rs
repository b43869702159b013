//! The record of the requests that a node has forwarded to the leaders of shards for one client.
//!
//! The node opens one connection, called a *pipe*, to each shard that the client uses. Each request has a reserved place among the client's
//! replies, and is kept until it is answered. A request that is known not to have been executed is *returned*: the node puts it in
//! `Relay::returned`, and sends it again later.
//!
//! Three rules keep the requests on one slot in order while the slot moves:
//!
//! - A leader *declines* a request if its shard does not serve the slot. It then also declines the pipe's later requests for that slot,
//!   until the forwarding node sends `Control::Resume`.
//! - Once a request has been returned or the routes have changed, nothing is read from the client until all its requests are answered.
//! - Returned requests are sent again in their original order, and only when no request is left in any pipe.

use crate::clients::pipe::Link;
use crate::cluster::gathering::Gathering;
use dht_data::protocol::reply::ReplyTo;
use dht_data::protocol::reply_counter::Farewell;
use dht_data::sharding::ShardId;
use machine::{Blob, ConnId, Instant};
use state::Slot;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use wire::resp::Version;

/// The part of a session that concerns shards.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// The client follows MOVED, so its requests on keys are not forwarded.
    pub(crate) is_cluster_client: bool,
    /// The previous request was CLUSTER NODES. `redis-cli --cluster` sends DBSIZE and SYNC right after that command, and expects them to
    /// cover only this node's shard.
    pub(crate) follows_cluster_nodes: bool,
    /// The version that the routing table had when the client's last request was read.
    pub(crate) version: u64,
    /// If this is set, every request of the client must go through `service::routing::placement`, because even a request on one of this
    /// shard's slots may have to run elsewhere.
    pub(crate) needs_placement: bool,
    pub(crate) watch: WatchState,
    pub(crate) relay: Option<Box<Relay>>,
    /// If the session is the leader's end of a [`ShardPipe`], the disk ID of the node at the other end. A *disk ID* is a random number that
    /// identifies a node by its data directory.
    pub(crate) entry_node: Option<u64>,
    /// The slots for which this leader has declined a request since the last `Control::Resume` on this pipe.
    pub(crate) declined: BTreeSet<Slot>,
}

impl Routing {
    /// Returns the shard to which the connection `link` leads. Returns `None` if `link` belongs to the ordinary pipe from a follower to its
    /// own leader.
    pub(crate) fn shard_of_link(&self, link: ConnId) -> Option<ShardId> {
        self.relay.as_ref()?.shard_of(link)
    }

    pub(crate) fn has_forwarded_requests(&self) -> bool {
        self.relay.as_ref().is_some_and(|relay| relay.kept_bytes > 0)
    }

    /// Whether a forwarded command may be blocked.
    pub(crate) fn may_block(&self) -> bool {
        self.relay.as_ref().is_some_and(|relay| relay.may_block)
    }
}

/// The state of the watches that another node holds for a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum WatchState {
    #[default]
    None,
    /// The node at the other end of `link` holds the watches.
    Remote { slot: Slot, link: ConnId },
    /// A watch was lost, so EXEC must fail.
    Broken,
}

#[derive(Debug, Default)]
pub(crate) struct Relay {
    pub(crate) pipes: BTreeMap<ShardId, ShardPipe>,
    pub(crate) returned: Vec<Forwarded>,
    /// The total length of the unanswered requests, in bytes.
    pub(crate) kept_bytes: usize,
    /// The only unanswered request is a blocking command or a WAIT.
    pub(crate) may_block: bool,
    /// The shards to which the client may have written. WAIT must wait for the replicas of each of these shards.
    pub(crate) written: BTreeSet<ShardId>,
    pub(crate) gathering: Option<Gathering>,
    /// A reply can never be completed, so the client must be disconnected.
    pub(crate) has_failed: bool,
}

/// A pipe to the leader of a shard.
#[derive(Debug)]
pub(crate) struct ShardPipe {
    pub(crate) link: Link,
    /// The disk ID of the node that was dialled.
    pub(crate) node: u64,
    /// The unanswered requests. They are sent once the link is open.
    pub(crate) requests: VecDeque<Forwarded>,
    /// The client's settings as they were last sent to the leader in a preamble (see `service::routing::preamble`). `None` means that the
    /// preamble must be sent again.
    pub(crate) settings: Option<Settings>,
    /// The leader has declined a request, so `Control::Resume` must be sent before that request's slot is used on this pipe again.
    pub(crate) must_resume: bool,
    /// How many complete replies have arrived for the first entry of `requests`. A forwarded transaction has several replies.
    pub(crate) replies: usize,
    /// The bytes of those replies, if they cannot be passed to the client unchanged.
    pub(crate) collected: Vec<u8>,
    /// The time at which the pipe last received bytes or became busy.
    pub(crate) active_at: Instant,
    /// If the routing table has stopped listing `node` as the shard's leader, the time at which this was first noticed.
    pub(crate) doubted_since: Option<Instant>,
}

/// The settings of a client that affect the execution of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) database: u8,
    pub(crate) version: Version,
}

/// One request, or a whole transaction.
#[derive(Debug)]
pub(crate) struct Forwarded {
    pub(crate) reply_to: ReplyTo,
    pub(crate) database: u8,
    pub(crate) target: Target,
    pub(crate) purpose: Purpose,
    pub(crate) bytes: Blob,
    /// The number of replies that `bytes` cause. The client receives only the last one.
    pub(crate) replies: usize,
    /// Executing the request twice is harmless.
    pub(crate) is_read: bool,
    /// The request is an XREAD whose `$` or `+` no leader has resolved yet.
    pub(crate) reads_from_end: bool,
    /// The slot's owner according to the leader that declined the request. That leader may have newer information than this node's routing
    /// table.
    pub(crate) hint: Option<ShardId>,
    /// The time since which the request has waited for a leader that accepts it.
    pub(crate) since: Instant,
    pub(crate) attempts: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    Slot(Slot),
    Shard(ShardId),
    Coordinator,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Command,
    Watch(Slot),
    /// A transaction that depends on WATCH. The watches were set on this connection, so the transaction must not be sent on any other.
    WatchedExec(ConnId),
    /// One shard's part of a [`Gathering`], which is a command that several shards execute.
    Part,
}

impl Forwarded {
    pub(crate) fn new(reply_to: ReplyTo, database: u8, target: Target, bytes: Blob, now: Instant) -> Self {
        Self {
            reply_to,
            database,
            target,
            purpose: Purpose::Command,
            bytes,
            replies: 1,
            is_read: false,
            reads_from_end: false,
            hint: None,
            since: now,
            attempts: 0,
        }
    }

    pub(crate) fn settings(&self) -> Settings {
        Settings { database: self.database, version: self.reply_to.format.version() }
    }
}

impl ShardPipe {
    pub(crate) fn new(link: Link, node: u64, settings: Settings, now: Instant) -> Self {
        Self {
            link,
            node,
            requests: VecDeque::new(),
            settings: Some(settings),
            must_resume: false,
            replies: 0,
            collected: Vec::new(),
            active_at: now,
            doubted_since: None,
        }
    }
}

impl Relay {
    /// Returns the shard to which a link leads.
    pub(crate) fn shard_of(&self, link: ConnId) -> Option<ShardId> {
        self.pipes.iter().find(|(_, pipe)| pipe.link.conn == link).map(|(shard, _)| *shard)
    }

    /// Replaces the first request in the pipe to `shard` with the request that continues its wait, unless `continuation` is empty.
    pub(crate) fn continue_with(&mut self, shard: ShardId, continuation: &[u8]) {
        let first = self.pipes.get_mut(&shard).and_then(|pipe| pipe.requests.front_mut());
        if let Some(request) = first.filter(|_| !continuation.is_empty()) {
            self.kept_bytes = self.kept_bytes - request.bytes.len() + continuation.len();
            (request.bytes, request.reads_from_end) = (continuation.to_vec().into(), false);
        }
    }

    /// Like [`Pipe::adopt_continuation`](super::pipe::Pipe::adopt_continuation), for the pipe to `shard`.
    pub(crate) fn adopt_continuation(&mut self, shard: ShardId, bytes: &[u8]) -> bool {
        let first = self.pipes.get(&shard).and_then(|pipe| pipe.requests.front());
        if !first.is_some_and(|request| request.reads_from_end) {
            return true;
        }
        let Some(continuation) = Farewell::continuation(bytes) else { return false };
        self.continue_with(shard, continuation);
        true
    }

    pub(crate) fn has_requests_in_pipes(&self) -> bool {
        self.pipes.values().any(|pipe| !pipe.requests.is_empty())
    }

    /// Makes each pipe send the client's login and settings again before its next request.
    pub(crate) fn forget_settings(&mut self) {
        self.pipes.values_mut().for_each(|pipe| pipe.settings = None);
    }
}
