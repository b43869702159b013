//! A transaction: commands that are executed together, with the route on which it collects their keys.
//!
//! It visits the owners of its keys in ascending order. At each stop it takes a lock and borrows the keys, or the whole store if a
//! command needs all keys. The last core executes the ordinary command functions, logs their effects, and sends each loan back in a
//! [`Release`]. So there is one mechanism for MGET, RENAME, FLUSHALL and EXEC, and a crash can never leave one of them partly applied.

use crate::cluster::Cluster;
use crate::commands::request::{self, Request};
use crate::commands::row::{DENYOOM, Flags, Handler, Reach, StoreOf, WRITE};
use crate::config::Limits;
use crate::execution::locks::Access;
use crate::keyspace::export::ExportId;
use crate::keyspace::loan::Loan;
use crate::keyspace::store::Store;
use crate::protocol::buffer::Buffer;
use crate::protocol::reply::ReplyTo;
use machine::id::Key;
use machine::{CoreId, Instant, ShardInfo, WallTime};
use state::Slot;

/// The keys that a client watches, each with its database.
pub(crate) type WatchedKeys = std::collections::BTreeSet<(u8, Box<[u8]>)>;

/// The commands that a client has queued.
#[derive(Debug, Default)]
pub(crate) struct Queued {
    /// `count` encoded [requests](crate::commands::request).
    pub(crate) requests: Buffer,
    pub(crate) count: usize,
    /// The union of the commands' flags.
    pub(crate) flags: Flags,
}

#[derive(Debug)]
pub(crate) struct Transaction {
    pub(super) purpose: Purpose,
    /// The core to which the client is connected.
    pub(super) home: CoreId,
    /// Encoded [requests](crate::commands::request).
    pub(super) requests: Buffer,
    pub(super) access: Access,
    pub(super) stops: Vec<Stop>,
    /// The index of the stop that the transaction is at or travelling to.
    pub(super) next_stop: usize,
    pub(crate) order: Order,
    /// An earlier request of the same client had no reply yet when the transaction began.
    pub(super) is_pipelined: bool,
    pub(super) writes: bool,
    pub(super) needs_memory: bool,
    /// The transaction contains connection or server commands, so its reply is assembled on the client's core.
    pub(super) has_server_commands: bool,
    /// A scan continues on later cores up to this number, exclusive.
    pub(super) scan_end: u16,
    /// The latest wall-clock time among the cores that the transaction has visited.
    pub(super) now: WallTime,
    /// The transaction has borrowed a key with a change that was not durable yet.
    pub(super) saw_pending_write: bool,
}

#[derive(Debug)]
pub(super) enum Purpose {
    Command(ReplyTo),
    Exec { reply_to: ReplyTo, count: usize, watched: WatchedKeys },
    BeginSnapshot(SnapshotStart),
    BeginExport(ExportId),
}

/// How a transaction avoids seeing a later write of a pipeline without an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// No check is needed, because the transaction only waits for the lock of one key, or begins a snapshot.
    Unchecked,
    /// At each stop but the first, the transaction checks for [pipelined writes](super::pipelined_writes). If it finds one, it releases
    /// its locks and starts again in strict order.
    Optimistic { began_at: Instant },
    /// The transaction first visits every core. From then until it ends, no core reads a client's request while an earlier one has no
    /// reply, so a second restart is never needed.
    Strict,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SnapshotStart {
    pub(super) number: u64,
    pub(super) is_urgent: bool,
}

/// One core on the route of a transaction.
#[derive(Debug)]
pub(super) struct Stop {
    pub(super) core: CoreId,
    /// The distinct keys of this core, sorted by slot.
    pub(super) loans: Vec<Loan>,
    pub(super) store: Option<Box<Store>>,
    pub(super) lock: Option<Key>,
    /// The bytes that lending these keys removed from the core's store.
    pub(super) lent_bytes: u64,
}

impl Stop {
    fn new(core: CoreId) -> Self {
        Self { core, loans: Vec::new(), store: None, lock: None, lent_bytes: 0 }
    }

    /// Returns a stop for the same keys that has not been visited.
    pub(super) fn unvisited(&self) -> Self {
        let loans = self.loans.iter().map(|loan| Loan::new(loan.slot, &loan.key)).collect();
        Self { loans, ..Self::new(self.core) }
    }
}

/// The message that a stop receives after the transaction has been executed. It returns the borrowed keys and releases the stop's lock.
#[derive(Debug)]
pub(crate) struct Release {
    pub(super) stop: Stop,
    pub(super) now: WallTime,
    /// The transaction has changed something.
    pub(super) has_changed: bool,
    pub(super) snapshot: Option<SnapshotStart>,
}

/// The information that is needed to compute a transaction's route.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Router<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) limits: &'a Limits,
    pub(crate) shard: ShardInfo,
    /// The client is connected to this core's own port.
    pub(crate) is_at_core_port: bool,
}

impl Transaction {
    fn new(purpose: Purpose, home: CoreId, access: Access) -> Box<Self> {
        Box::new(Self {
            purpose,
            home,
            requests: Buffer::default(),
            access,
            stops: Vec::new(),
            next_stop: 0,
            order: Order::Unchecked,
            is_pipelined: false,
            writes: false,
            needs_memory: false,
            has_server_commands: false,
            scan_end: 0,
            now: WallTime::default(),
            saw_pending_write: false,
        })
    }

    /// Returns the transaction for one data command of a client of core `home`.
    pub(crate) fn for_command(request: &Request<'_>, home: CoreId, router: Router<'_>) -> Box<Self> {
        let mut transaction = Self::new(Purpose::Command(request.reply_to), home, Access::Shared);
        request.encode(&mut transaction.requests);
        transaction.is_pipelined = request.is_pipelined;
        let mut loans = Vec::new();
        transaction.add(request, &mut loans);
        match request.command.handler {
            Handler::Stores(_, reach) if transaction.access == Access::Store => {
                transaction.route_to_stores(request, reach, router)
            }
            _ => transaction.route_to_keys(loans, router),
        }
        transaction
    }

    pub(crate) fn for_exec(
        reply_to: ReplyTo,
        Queued { requests, count, .. }: Queued,
        watched: WatchedKeys,
        is_pipelined: bool,
        router: Router<'_>,
    ) -> Box<Self> {
        let mut loans: Vec<Loan> = watched.iter().map(|(_, key)| Loan::new(Slot::of(key), key)).collect();
        // The watches are removed on the executing core, so they must travel there.
        let access = if watched.is_empty() { Access::Shared } else { Access::Exclusive };
        let mut transaction =
            Self::new(Purpose::Exec { reply_to, count, watched }, router.shard.core, access);
        request::for_each(&requests, |request| transaction.add(request, &mut loans));
        transaction.requests = requests;
        transaction.is_pipelined = is_pipelined;
        if transaction.access == Access::Store {
            transaction.stops = router.shard.all_cores().map(Stop::new).collect();
        } else {
            transaction.route_to_keys(loans, router);
        }
        transaction
    }

    pub(super) fn for_snapshot(start: SnapshotStart, shard: ShardInfo) -> Box<Self> {
        let mut transaction = Self::new(Purpose::BeginSnapshot(start), shard.core, Access::Store);
        transaction.stops = shard.all_cores().map(Stop::new).collect();
        transaction
    }

    pub(super) fn for_export(id: ExportId, cores: impl Iterator<Item = CoreId>) -> Box<Self> {
        let mut transaction = Self::new(Purpose::BeginExport(id), id.home, Access::Store);
        transaction.stops = cores.map(Stop::new).collect();
        transaction
    }

    /// Whether the client's further requests must wait until this transaction has been executed. They could overtake it at a later stop,
    /// or depend on one of its connection commands.
    pub(crate) fn blocks_client(&self) -> bool {
        self.stops.len() > 1 || self.has_server_commands
    }

    fn add(&mut self, request: &Request<'_>, loans: &mut Vec<Loan>) {
        let command = request.command;
        self.writes |= command.has(WRITE);
        self.needs_memory |= command.has(DENYOOM);
        let needs_stores = match command.handler {
            Handler::Keys(_) => false,
            Handler::Stores(_, Reach::NodeIf(needs_stores)) => needs_stores(request.words),
            Handler::Stores(..) => true,
            Handler::Server(_) | Handler::Container => {
                self.has_server_commands = true;
                return;
            }
        };
        if needs_stores {
            self.access = Access::Store;
        } else {
            self.access =
                self.access.max(if command.may_change_keys() { Access::Exclusive } else { Access::Shared });
            loans.extend(command.keys_of(request.words).map(|key| Loan::new(Slot::of(key), key)));
        }
    }

    fn route_to_keys(&mut self, mut loans: Vec<Loan>, router: Router<'_>) {
        let core_of = |loan: &Loan| router.cluster.core_of(loan.slot);
        loans.sort_unstable_by(|one, other| {
            (core_of(one), one.slot).cmp(&(core_of(other), other.slot)).then_with(|| one.key.cmp(&other.key))
        });
        loans.dedup_by(|one, other| one.key == other.key);
        for loan in loans {
            let core = core_of(&loan);
            match self.stops.last_mut().filter(|stop| stop.core == core) {
                Some(stop) => stop.loans.push(loan),
                None => self.stops.push(Stop { loans: vec![loan], ..Stop::new(core) }),
            }
        }
        if self.stops.is_empty() {
            self.stops.push(Stop::new(router.shard.core));
        }
    }

    fn route_to_stores(&mut self, request: &Request<'_>, reach: Reach, router: Router<'_>) {
        let own = router.shard.core;
        let only = match reach {
            Reach::Node | Reach::NodeIf(_) => None,
            _ if router.is_at_core_port => Some(own),
            Reach::Port => None,
            Reach::One(select) => Some(match select(&request.args(router.limits, None)) {
                Some(StoreOf::Slot(slot)) => router.cluster.core_of(slot),
                Some(StoreOf::Scan(core)) if core < router.shard.cores.into() => {
                    self.scan_end = router.shard.cores;
                    CoreId(core as u16)
                }
                // On this core, the command's function will report the invalid argument or find no keys.
                Some(StoreOf::Scan(_)) | None => own,
            }),
        };
        self.stops = router
            .shard
            .all_cores()
            .filter(|core| only.is_none_or(|only| only == *core))
            .map(Stop::new)
            .collect();
    }
}
