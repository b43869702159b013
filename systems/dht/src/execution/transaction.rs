//! A transaction consists of commands that are executed together, and of the route along which it collects their keys.
//!
//! The transaction visits the cores that own its keys, in ascending order of core number. Each of these cores is a *stop*. At each stop,
//! the transaction takes a lock and borrows the keys, or all the core's stores if a command needs all keys. The last core executes the ordinary
//! command functions, logs their effects, and sends the borrowed keys back to each owner in a [`Release`]. MGET, RENAME, FLUSHALL and EXEC
//! all use this mechanism. Because one core logs all effects together, a crash can never leave such a command partly applied. There is one
//! exception to the ascending order: a route over two cores may be descending. To avoid a deadlock, the transaction then never waits for a
//! lock at its second stop.
//!
//! A transaction with many stops first tries to [claim](super::claims) all of them at once, instead of travelling.

use crate::arrangement::Arrangement;
use crate::cluster::Cluster;
use crate::execution::generations::Generation;
use crate::execution::locks::{Access, SlotList};
use crate::execution::monitoring::Monitored;
use crate::execution::run::{Run, Span};
use crate::replicaof::batch::Batch;
use crate::replication::directive::Directive;
use dht_data::acl::user::User;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::{CHANGES_USERS, DENYOOM, Flags, INTERNAL, PUBSUB, WRITE};
use dht_data::keyspace::export::ExportId;
use dht_data::keyspace::loan::Loan;
use dht_data::keyspace::store::StoreId;
use dht_data::keyspace::stores::Stores;
use dht_data::keyspace::waiters::WaitToken;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::ReplyTo;
use machine::id::Key;
use machine::{CoreId, Instant, Now, WallTime};
use state::Slot;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The keys that a client watches, each with its database.
pub(crate) type WatchedKeys = BTreeSet<(u8, Box<[u8]>)>;

/// The commands that a client has queued.
#[derive(Debug, Default)]
pub(crate) struct Queued {
    /// `count` encoded [requests](dht_data::commands::request).
    pub(crate) requests: Buffer,
    pub(crate) count: usize,
    /// The union of the commands' flags.
    pub(crate) flags: Flags,
    pub(crate) monitored: Option<Box<Monitored>>,
}

#[derive(Debug)]
pub(crate) struct Transaction {
    pub(super) purpose: Purpose,
    /// The core to which the client is connected.
    pub(super) home: CoreId,
    /// Encoded [requests](dht_data::commands::request).
    pub(super) requests: Buffer,
    /// The start of the requests that have not been executed yet.
    pub(super) position: Mark,
    pub(super) access: Access,
    /// The stores that the transaction needs if its `access` is `Store`.
    pub(super) extent: Extent,
    pub(super) stops: Vec<Stop>,
    /// The epoch of the arrangement for which the stops were computed.
    pub(super) epoch: u32,
    /// The index of the stop that the transaction is at or travelling to.
    pub(super) next_stop: usize,
    pub(super) attempt: Attempt,
    pub(super) order: Order,
    /// When the client's request was read. It is the priority of the transaction's [claims](super::claims).
    pub(crate) began_at: Instant,
    /// No further request of the client is read until the transaction has been executed.
    pub(super) blocks_client: bool,
    /// The union of the commands' flags. Commands that scripts call are not considered.
    pub(super) flags: Flags,
    pub(super) scripts: ScriptUse,
    /// The transaction contains connection or server commands, so its reply is assembled on the client's core.
    pub(super) has_server_commands: bool,
    /// The user whose rules restrict the commands of scripts, if any. This field is always set for a blocking command.
    pub(crate) user: Option<Arc<User>>,
    /// The digest of a script that has used an undeclared key. The digest is recorded on every core of the route.
    pub(super) undeclared: Option<u64>,
    pub(super) admission: Admission,
    /// A scan continues in the next store only if that store's number is below this value.
    pub(super) scan_end: u16,
    pub(crate) is_from_cluster_client: bool,
    pub(crate) monitored: Option<Box<Monitored>>,
    /// The most recent reading of the clocks among the cores that the transaction has visited.
    pub(super) now: Now,
    /// The transaction has borrowed a key with a change that was not durable yet.
    pub(super) saw_pending_write: bool,
    /// The [generation](super::generations) of the core on which the transaction began.
    pub(super) generation: Option<Generation>,
}

#[derive(Debug)]
pub(super) enum Purpose {
    /// One command, or consecutive scripts of one client. Each request is atomic by itself, and has its own reply.
    Commands,
    /// The next requests of a run, which continues afterwards. The transaction may leave some of them to the run.
    Run(Box<Run>, Span),
    /// The first attempt of a blocking command.
    Wait(WaitToken),
    /// Serves the waiters of a key.
    Wake {
        database: u8,
        key: Box<[u8]>,
    },
    Exec {
        reply_to: ReplyTo,
        count: usize,
        watched: WatchedKeys,
    },
    BeginSnapshot(SnapshotStart),
    BeginExport(ExportId),
    /// Applies changes from a Redis primary.
    PrimaryBatch(Box<Batch>),
    /// Begins a checksum of the data, for comparison with other nodes. The checksum must be complete by this time.
    BeginCheck(WallTime),
    /// Carries out a directive that needs all stores, such as an entry that moves a value between cores. `is_early` is set if a core has
    /// yet to carry out an earlier directive, in which case the entry returns to core 0.
    Apply {
        entry: Box<Directive>,
        is_early: bool,
    },
    /// Lends all stores to a step of the [migration](super::migration).
    Migration,
    /// Collects the stores for a [change of the arrangement](super::rearrangement).
    Rearrange(Plan),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) to: Arrangement,
    /// The snapshot that the old holders have not finished copying.
    pub(super) snapshot: Option<SnapshotStart>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    All,
    /// The command selects this store by its arguments, and may see the other stores of the same core.
    HolderOf(StoreId),
    /// The client is connected to the port of this store, and must see no other store.
    Only(StoreId),
}

impl Extent {
    pub(super) fn only(self) -> Option<StoreId> {
        if let Self::Only(store) = self { Some(store) } else { None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Attempt {
    Ordinary,
    /// The transaction has got its locks by claims, so it may share its slots with the writers of other keys.
    Claimed,
    /// The transaction has found its keys locked at the second stop of a descending route, and has started again in ascending order.
    TurnedBack,
    /// The next request is executed on a pool thread.
    OnThread,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ScriptUse {
    None,
    ReadOnly,
    MayWrite,
}

/// How a transaction is ordered with the log entries that a follower applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// The node is not a follower, or the transaction has only one stop.
    Any,
    /// The transaction first visits every core. From then until the transaction ends, the follower applies no further entries, so the
    /// transaction cannot find an entry applied on one core but not on another.
    Strict,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SnapshotStart {
    pub(super) number: u64,
    pub(super) is_urgent: bool,
}

/// One core on the route of a transaction.
#[derive(Debug)]
pub(crate) struct Stop {
    pub(super) core: CoreId,
    /// The transaction's keys that this core owns, without duplicates and sorted by slot.
    pub(super) loans: Vec<Loan>,
    pub(super) stores: Option<Box<Stores>>,
    pub(super) lock: Option<Key>,
    /// By how many bytes the core's stores shrank when it lent these keys.
    pub(super) lent_bytes: u64,
}

impl Stop {
    pub(super) fn new(core: CoreId) -> Self {
        Self { core, loans: Vec::new(), stores: None, lock: None, lent_bytes: 0 }
    }

    /// Returns the distinct slots of the keys, in ascending order.
    pub(super) fn slots(&self) -> SlotList {
        self.loans.chunk_by(|one, other| one.slot == other.slot).map(|loans| loans[0].slot).collect()
    }

    /// Returns a new, unvisited stop with the same core and keys.
    pub(super) fn unvisited(&self) -> Self {
        let loans = self
            .loans
            .iter()
            .map(|loan| Loan::new(loan.slot, loan.key.clone(), loan.is_only_inspected))
            .collect();
        Self { loans, ..Self::new(self.core) }
    }
}

/// A transaction at its last stop, with the stores that it uses. This core's stores come last, and hold the borrowed keys.
#[derive(Debug)]
pub(crate) struct Collected {
    pub(super) transaction: Box<Transaction>,
    pub(super) stores: Stores,
    /// The journal's change counter before the execution.
    pub(super) changes: u64,
}

/// The message that a stop receives after the transaction has been executed. It returns the borrowed keys and releases the stop's lock.
#[derive(Debug)]
pub(crate) struct Release {
    pub(super) stop: Stop,
    pub(super) access: Access,
    pub(super) now: Now,
    /// The transaction has changed something.
    pub(super) has_changed: bool,
    pub(super) follow_up: Option<Box<FollowUp>>,
}

/// The work that a core begins when it gets a [`Release`]. Few transactions leave any.
#[derive(Debug)]
pub(super) struct FollowUp {
    pub(super) snapshot: Option<SnapshotStart>,
    /// The transactions that serve the waiters of the returned keys. They get the locks on those keys before any other waiting request.
    #[allow(clippy::vec_box, reason = "a transaction keeps its box wherever it goes")]
    pub(super) wakes: Vec<Box<Transaction>>,
}

/// The errors that the writes of a transaction get, as determined when its execution begins.
#[derive(Debug, Default)]
pub(super) struct Admission {
    pub(super) log: Option<Error>,
    /// Only writes that need memory get this error.
    pub(super) memory: Option<Error>,
}

impl Admission {
    pub(super) fn check(&self, needs_memory: bool) -> Result {
        self.log.as_ref().or(self.memory.as_ref().filter(|_| needs_memory)).cloned().map_or(Ok(()), Err)
    }
}

/// The reason why a script is rolled back and run again with the stores of all cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retry {
    /// The script must first be added to all stores.
    NewScript,
    UndeclaredKey,
    /// The script has not begun, because the previous script has woken waiters, which must be served first.
    AfterWaiters,
    /// The script has exceeded its budget of Lua instructions, or needs a command that cannot be rolled back. Its last attempt runs on a
    /// pool thread.
    OnThread,
}

/// The scripts that have used keys which they did not declare. Later calls of these scripts get all stores from the start, which saves a
/// retry.
///
/// A script is identified by a digest of its request's first argument, which is the script's source, its SHA-1 or a function name. A wrong
/// or missing entry costs only time.
#[derive(Debug, Default)]
pub(crate) struct UndeclaredKeys(BTreeSet<u64>);

impl UndeclaredKeys {
    /// The set is cleared when it has reached this size.
    const COUNT_MAX: usize = 4096;

    pub(super) fn digest(request: &Request<'_>) -> u64 {
        twox_hash::XxHash3_64::oneshot(request.words[1])
    }

    pub(super) fn contains(&self, request: &Request<'_>) -> bool {
        !self.0.is_empty() && self.0.contains(&Self::digest(request))
    }

    #[inline]
    pub(super) fn learn_from(&mut self, transaction: &Transaction) {
        let Some(digest) = transaction.undeclared else { return };
        if self.0.len() >= Self::COUNT_MAX {
            self.0.clear();
        }
        self.0.insert(digest);
    }
}

impl Transaction {
    /// Whether the client's further requests must wait for this transaction even if pipelines run in parallel. They could overtake the
    /// transaction at a later stop or in a script's second attempt. They could also overtake the messages that the transaction publishes.
    /// Finally, the further requests may depend on a connection command in the transaction, such as SELECT, or on a user that the
    /// transaction changes.
    pub(super) fn could_be_overtaken(&self) -> bool {
        self.stops.len() > 1 || self.has_server_commands || self.may_publish() || self.has(CHANGES_USERS)
    }

    /// Whether the transaction may send messages to subscribers or monitors.
    pub(super) fn may_publish(&self) -> bool {
        self.has(PUBSUB) || self.has_scripts() || self.monitored.is_some()
    }

    /// Whether a command has any of these flags.
    pub(super) fn has(&self, flags: Flags) -> bool {
        self.flags & flags != 0
    }

    pub(super) fn has_scripts(&self) -> bool {
        self.scripts != ScriptUse::None
    }

    /// Returns the reply address of the transaction's client. The transaction must have a client.
    pub(super) fn client(&self) -> ReplyTo {
        match self.purpose {
            Purpose::Exec { reply_to, .. } => reply_to,
            _ => request::first_reply_to(&self.requests).expect("there is a request"),
        }
    }

    pub(super) fn may_write(&self) -> bool {
        self.has(WRITE) || self.scripts == ScriptUse::MayWrite
    }

    /// Fails if the transaction's commands must be refused. Commands that scripts call are checked separately.
    pub(super) fn check_admission(&self) -> Result {
        if self.has(WRITE) { self.admission.check(self.has(DENYOOM)) } else { Ok(()) }
    }

    pub(super) fn has_all_stores(&self) -> bool {
        self.access == Access::Store && self.extent == Extent::All
    }

    /// Whether the transaction may change `key` while it executes at its last stop. Among that core's own keys, it may change any key in
    /// the slots that it has locked alone. From other cores, it has only the keys that it has borrowed.
    pub(super) fn holds(&self, key: &[u8], cluster: &Cluster) -> bool {
        let slot = Slot::of(key);
        let stop = self.stops.iter().find(|stop| stop.core == cluster.core_of(slot));
        stop.filter(|_| cluster.is_on_this_node(slot)).is_some_and(|stop| match self.access {
            Access::Shared => false,
            Access::Exclusive if cluster.is_own(slot) && self.attempt != Attempt::Claimed => {
                stop.loans.binary_search_by_key(&slot, |loan| loan.slot).is_ok()
            }
            Access::Exclusive => {
                stop.loans.binary_search_by(|loan| (loan.slot, &loan.key[..]).cmp(&(slot, key))).is_ok()
            }
            Access::Store => true,
        })
    }

    /// Whether the transaction can be ended by sending an error to its client, without any clean-up on other cores.
    pub(super) fn can_be_refused(&self) -> bool {
        matches!(self.purpose, Purpose::Commands | Purpose::Run(..) | Purpose::Wait(_))
            && self.next_stop == 0
            && self.order != Order::Strict
            && request::with(&self.requests, Mark::default(), |request| !request.command.has(INTERNAL))
                == Some(true)
    }
}
