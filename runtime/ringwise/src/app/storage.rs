//! Stores the entries of all tables, either on one node or in a cluster. This layer knows only keys and bytes.
//!
//! Every read and write is a closure that runs on the core that owns its keys, and sees them through a [`Draft`]. A closure runs alone and
//! to its end, so transactions are serializable without locks. Its result is held back until everything that it has read or written is
//! durable.

#[cfg(feature = "raft")]
mod cluster;
mod draft;
mod local;
mod watchers;

#[cfg(feature = "raft")]
pub(super) use cluster::entries_of_survivor;
#[cfg(feature = "raft")]
pub use cluster::{ArchivedNodeMessage, NodeMessage};
pub(super) use draft::{
    Draft, ENTRY_BYTES_MAX, MIGRATED_BYTES_MAX, PREPARATION_BYTES_MAX, STEP_BYTES, TABLE_BYTES_MAX,
    TRANSACTION_BYTES_MAX,
};

use super::error::HttpError;
use machine::id::Key;
use machine::{
    Archived, Context, CoreId, LinkEvent, Metrics, NodeId, Peer, Recovered, StorageEvent, TimerId,
};
use std::any::Any;

/// The type-erased result of a user's closure. The future that awaits the result downcasts it to its real type.
pub(super) type AnyValue = Box<dyn Any + Send>;
pub(super) type Outcome = Result<AnyValue, HttpError>;
pub(super) type Body = Box<dyn FnOnce(Draft<'_>) -> Outcome + Send>;

/// Identifies the future that awaits an [`Outcome`].
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub(super) core: CoreId,
    pub(super) call: Key,
    /// Whether a result without changes may wait for the disk. The access fails otherwise.
    pub(super) may_wait: bool,
}

pub(super) enum Access {
    Read(Scope, Body),
    Write(Scope, Body),
    /// Completes when a key with this prefix changes. The number is unique on the caller's core.
    Watch(Vec<u8>, u64),
    /// Completes the matching `Watch`, if it is still waiting.
    Unwatch(Vec<u8>, u64),
    /// Returns a `bool`: whether this core refuses writes because the disk is full.
    CheckDisk,
}

/// The keys that a closure may read.
pub(super) enum Scope {
    Key(Vec<u8>),
    Prefix(Vec<u8>),
}

#[cfg_attr(not(feature = "raft"), expect(dead_code, reason = "only a cluster has settings"))]
pub(super) struct StorageSettings {
    /// All nodes of the cluster. The list is empty unless the app is replicated.
    pub(super) nodes: Vec<NodeId>,
    pub(super) is_simulated: bool,
}

/// The type of the messages between the nodes of an [`AppService`](super::AppService), which selects how its tables are stored. It is `()`
/// on a single node. Only the library implements this trait.
#[expect(private_bounds, reason = "the trait is sealed")]
pub trait Mode: Sealed {}

impl Mode for () {}
#[cfg(feature = "raft")]
impl Mode for NodeMessage {}

pub(super) trait Sealed: machine::Message + Sized + 'static {
    type Storage: Storage<Message = Self>;
    const IS_REPLICATED: bool;
}

/// One core's entries. The `on_` methods receive the service's events of the same name.
pub(super) trait Storage: Sized {
    type Message: machine::Message;

    /// Returns `None` if this core stores nothing.
    fn new(settings: &StorageSettings, cx: &impl Context) -> Option<Self>;
    fn start(&mut self, caller: Caller, access: Access, cx: &mut impl Context);
    /// Takes the result of an access that has completed.
    fn finished(&mut self) -> Option<(Caller, Outcome)>;
    fn metrics(&self, into: &mut Metrics);
    fn on_recover(&mut self, stored: Recovered<'_>);
    fn on_ready(&mut self, cx: &mut impl Context);
    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context);
    fn on_timer(&mut self, _: TimerId, _: &mut impl Context) {}
    fn on_link(&mut self, _: NodeId, _: LinkEvent, _: &mut impl Context) {}
    fn on_message(&mut self, _: Peer, _: &Archived<Self::Message>, _: &mut impl Context) {}
    fn on_turn_end(&mut self, _: &mut impl Context<Message = Self::Message>) {}

    /// Replaces `on_ready` on a core that stores nothing.
    fn on_ready_without_entries(_: &mut impl Context) {}

    /// Returns the current term, if this node is the leader of a cluster.
    fn led_term(&self) -> Option<u64> {
        None
    }

    /// Passes the leadership to the node that has changed the data last.
    fn resign(&mut self, _: &mut impl Context) {}
}
