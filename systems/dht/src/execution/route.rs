//! Creates [transactions](super::transaction), and computes the cores that they visit.

use crate::cluster::Cluster;
use crate::commands::request::{self, Request};
use crate::commands::row::{
    CHANGES_USERS, DENYOOM, Handler, IRREVERSIBLE, PUBSUB, READONLY, Reach, StoreOf, WRITE,
};
use crate::config::Limits;
use crate::execution::locks::Access;
use crate::execution::transaction::{
    Admission, Order, Purpose, Queued, Retry, SnapshotStart, Stop, Transaction, UndeclaredKeys, WatchedKeys,
};
use crate::keyspace::export::ExportId;
use crate::keyspace::loan::Loan;
use crate::keyspace::waiters::WaitToken;
use crate::protocol::buffer::{Buffer, Mark};
use crate::protocol::reply::ReplyTo;
use crate::replicaof::batch::Batch;
use machine::{CoreId, ShardInfo, WallTime};
use state::Slot;

/// The information that is needed to compute a transaction's route.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Router<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) limits: &'a Limits,
    pub(crate) shard: ShardInfo,
    pub(crate) undeclared: &'a UndeclaredKeys,
    /// Whether the client is connected to this core's own port instead of the port that all cores share.
    pub(crate) is_at_core_port: bool,
}

impl Transaction {
    fn new(purpose: Purpose, home: CoreId, access: Access) -> Box<Self> {
        Box::new(Self {
            purpose,
            home,
            requests: Buffer::default(),
            position: Mark::default(),
            access,
            stops: Vec::new(),
            next_stop: 0,
            has_turned_back: false,
            order: Order::Unchecked,
            is_pipelined: false,
            writes: false,
            needs_memory: false,
            has_server_commands: false,
            has_scripts: false,
            user: None,
            changes_users: false,
            publishes: false,
            scripts_may_write: false,
            needs_thread: false,
            undeclared: None,
            admission: Admission::default(),
            scan_end: 0,
            is_at_core_port: false,
            is_from_cluster_client: false,
            now: WallTime::default(),
            saw_pending_write: false,
            generation: None,
        })
    }

    /// Returns the transaction for one data command of a client of core `home`.
    pub(crate) fn for_command(request: &Request<'_>, home: CoreId, router: Router<'_>) -> Box<Self> {
        let mut transaction = Self::new(Purpose::Commands, home, Access::Shared);
        request.encode(&mut transaction.requests);
        transaction.is_pipelined = request.is_pipelined;
        let mut loans = Vec::new();
        transaction.add(request, &mut loans, router);
        match request.command.handler {
            Handler::Stores(_, reach) if transaction.access == Access::Store => {
                transaction.route_to_stores(request, reach, router)
            }
            _ => transaction.route_to_keys(loans, router),
        }
        transaction
    }

    /// Returns the transaction for the first attempt of a blocking command.
    pub(crate) fn for_wait(request: &Request<'_>, token: WaitToken, router: Router<'_>) -> Box<Self> {
        let mut transaction = Self::for_command(request, router.shard.core, router);
        transaction.purpose = Purpose::Wait(token);
        // The waiter must be added to the queues of the keys themselves, so the transaction borrows the keys instead of copying them.
        transaction.access = Access::Exclusive;
        transaction
    }

    /// Returns the transaction that serves the waiters of `key`. `destination` is another key that the first waiter needs.
    ///
    /// The transaction visits the owner of `key` first, so that no other command takes the new elements. As a result, it may visit the
    /// cores in descending order. Waiting for a lock in that order could deadlock. If the lock on the lower-numbered core is not free, the
    /// transaction starts again in ascending order instead of waiting.
    pub(super) fn for_wake(
        database: u8,
        key: &[u8],
        destination: Option<&[u8]>,
        router: Router<'_>,
    ) -> Box<Self> {
        let mut transaction =
            Self::new(Purpose::Wake { database, key: key.into() }, router.shard.core, Access::Exclusive);
        transaction.route_to_keys(
            [key].into_iter().chain(destination).map(|key| Loan::new(Slot::of(key), key)).collect(),
            router,
        );
        if transaction.stops[0].core != router.cluster.core_of(Slot::of(key)) {
            transaction.stops.reverse();
        }
        transaction
    }

    /// Returns the transaction for consecutive scripts of one client. If the first script has already been tried and was interrupted,
    /// `retry` is the reason.
    pub(crate) fn for_scripts(
        requests: Buffer,
        is_pipelined: bool,
        retry: Option<Retry>,
        router: Router<'_>,
    ) -> Box<Self> {
        let mut transaction = Self::new(Purpose::Commands, router.shard.core, Access::Exclusive);
        transaction.route(requests, Vec::new(), is_pipelined, router);
        if let Some(retry) = retry {
            transaction.escalate(retry, Mark::default(), router.shard);
        }
        transaction
    }

    pub(crate) fn for_exec(
        reply_to: ReplyTo,
        Queued { requests, count, flags }: Queued,
        watched: WatchedKeys,
        is_pipelined: bool,
        router: Router<'_>,
    ) -> Box<Self> {
        let loans: Vec<Loan> = watched.iter().map(|(_, key)| Loan::new(Slot::of(key), key)).collect();
        // The core that executes the EXEC also removes the watches, so the watches must travel there with their keys. Only exclusive access
        // moves a key with its watches. Shared access copies just the value.
        let access = if watched.is_empty() { Access::Shared } else { Access::Exclusive };
        let mut transaction =
            Self::new(Purpose::Exec { reply_to, count, watched }, router.shard.core, access);
        transaction.route(requests, loans, is_pipelined, router);
        if transaction.has_scripts && flags & IRREVERSIBLE != 0 {
            transaction.escalate(Retry::OnThread, Mark::default(), router.shard);
        }
        transaction
    }

    /// Prepares a transaction that holds no locks for another attempt with all stores. `script` is the position of the interrupted script.
    pub(super) fn escalate(&mut self, retry: Retry, script: Mark, shard: ShardInfo) {
        if retry == Retry::UndeclaredKey {
            self.undeclared = request::with(&self.requests, script, UndeclaredKeys::digest);
        }
        let mut rest = Buffer::default();
        self.requests.copy(core::mem::take(&mut self.position), self.requests.end(), &mut rest);
        self.requests = rest;
        self.needs_thread = retry == Retry::OnThread;
        self.access = Access::Store;
        self.stops = shard.all_cores().map(Stop::new).collect();
        self.next_stop = 0;
    }

    fn route(&mut self, requests: Buffer, mut loans: Vec<Loan>, is_pipelined: bool, router: Router<'_>) {
        request::for_each(&requests, |request| self.add(request, &mut loans, router));
        self.requests = requests;
        self.is_pipelined = is_pipelined;
        if self.access == Access::Store {
            self.stops = router.shard.all_cores().map(Stop::new).collect();
        } else {
            self.route_to_keys(loans, router);
        }
    }

    pub(super) fn for_snapshot(start: SnapshotStart, shard: ShardInfo) -> Box<Self> {
        let mut transaction = Self::new(Purpose::BeginSnapshot(start), shard.core, Access::Store);
        transaction.stops = shard.all_cores().map(Stop::new).collect();
        transaction
    }

    pub(super) fn for_primary_batch(batch: Box<Batch>, shard: ShardInfo) -> Box<Self> {
        let mut transaction = Self::new(Purpose::PrimaryBatch(batch), shard.core, Access::Store);
        transaction.stops = shard.all_cores().map(Stop::new).collect();
        transaction
    }

    pub(super) fn for_check(cutoff: WallTime, shard: ShardInfo) -> Box<Self> {
        let mut transaction = Self::new(Purpose::BeginCheck(cutoff), shard.core, Access::Store);
        transaction.stops = shard.all_cores().map(Stop::new).collect();
        transaction
    }

    pub(super) fn for_migration(shard: ShardInfo) -> Box<Self> {
        let mut transaction = Self::new(Purpose::Migration, shard.core, Access::Store);
        transaction.stops = shard.all_cores().map(Stop::new).collect();
        transaction
    }

    pub(super) fn for_export(id: ExportId, cores: impl Iterator<Item = CoreId>) -> Box<Self> {
        let mut transaction = Self::new(Purpose::BeginExport(id), id.home, Access::Store);
        transaction.stops = cores.map(Stop::new).collect();
        transaction
    }

    fn add(&mut self, request: &Request<'_>, loans: &mut Vec<Loan>, router: Router<'_>) {
        let command = request.command;
        self.writes |= command.has(WRITE);
        self.changes_users |= command.has(CHANGES_USERS);
        self.publishes |= command.has(PUBSUB);
        self.needs_memory |= command.has(DENYOOM);
        let needs_stores = match command.handler {
            Handler::Keys(_) | Handler::Blocking(_) | Handler::Stores(..) => {
                command.needs_stores(request.words)
            }
            Handler::Script(_) => {
                self.has_scripts = true;
                self.scripts_may_write |= !command.has(READONLY);
                self.access = self.access.max(Access::Exclusive);
                router.shard.cores == 1 || router.undeclared.contains(request)
            }
            Handler::Server(_) | Handler::Container => {
                self.has_server_commands = true;
                return;
            }
        };
        if needs_stores {
            self.access = Access::Store;
        } else {
            // A read with CLIENT TRACKING registers the client with the key. That needs exclusive access, because shared access copies only
            // the value and not the key's tracking clients.
            let is_exclusive = command.may_change_keys() || request.tracking.tracks_reads;
            self.access = self.access.max(if is_exclusive { Access::Exclusive } else { Access::Shared });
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
        self.is_at_core_port = router.is_at_core_port;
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
                // The argument is invalid, or refers to a core that does not exist. Execute the command on this core, where it will report
                // the error or find no keys.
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
