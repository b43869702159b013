//! Creates [transactions](super::transaction), and computes the cores that they visit.

use crate::cluster::Cluster;
use crate::execution::locks::Access;
use crate::execution::run::{Run, Span};
use crate::execution::transaction::{
    Admission, Attempt, Extent, Order, Purpose, Queued, Retry, ScriptUse, Stop, Transaction, UndeclaredKeys,
    WatchedKeys,
};
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::{Handler, IRREVERSIBLE, NO_TOUCH, READONLY, Reach, StoreOf};
use dht_data::config::Limits;
use dht_data::keyspace::export::ExportId;
use dht_data::keyspace::loan::{KeyName, Loan};
use dht_data::keyspace::store::StoreId;
use dht_data::keyspace::waiters::WaitToken;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::reply::ReplyTo;
use machine::{CoreId, Instant, Now};
use state::Slot;

/// The information that is needed to compute a transaction's route.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Router<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) limits: &'a Limits,
    pub(crate) undeclared: &'a UndeclaredKeys,
    /// All stores are on one core, and will still be there when the transaction runs.
    pub(crate) has_one_holder: bool,
    /// The store at whose port the client is connected, if any.
    pub(crate) port: Option<StoreId>,
}

/// A key of a transaction that has no stops yet. Keys are ordered as the transaction visits them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RoutedKey {
    core: CoreId,
    slot: Slot,
    name: KeyName,
    is_only_inspected: bool,
}

impl RoutedKey {
    fn new(name: &[u8], cluster: &Cluster) -> Self {
        let slot = Slot::of(name);
        Self { core: cluster.core_of(slot), slot, name: KeyName::from(name), is_only_inspected: false }
    }
}

impl Transaction {
    fn new(purpose: Purpose, access: Access, cluster: &Cluster) -> Box<Self> {
        Box::new(Self {
            purpose,
            home: cluster.own_core(),
            requests: Buffer::default(),
            position: Mark::default(),
            access,
            stops: Vec::new(),
            next_stop: 0,
            epoch: cluster.epoch(),
            extent: Extent::All,
            attempt: Attempt::Ordinary,
            order: Order::Any,
            began_at: Instant::default(),
            blocks_client: false,
            flags: 0,
            scripts: ScriptUse::None,
            has_server_commands: false,
            user: None,
            undeclared: None,
            admission: Admission::default(),
            scan_end: 0,
            is_from_cluster_client: false,
            now: Now::default(),
            saw_pending_write: false,
            generation: None,
            monitored: None,
        })
    }

    /// Returns the transaction for one data command of a client of core `home`.
    pub(crate) fn for_command(request: &Request<'_>, home: CoreId, router: Router<'_>) -> Box<Self> {
        let mut transaction = Self::new(Purpose::Commands, Access::Shared, router.cluster);
        transaction.home = home;
        transaction.requests.bytes.reserve_exact(request.encoded_bytes());
        request.encode(&mut transaction.requests);
        let mut keys = Vec::new();
        transaction.add(request, &mut keys, router);
        match request.command.handler {
            Handler::Stores(_, reach) if transaction.access == Access::Store => {
                transaction.route_by_reach(request, reach, router)
            }
            _ => transaction.route_to_keys(keys, router.cluster),
        }
        transaction
    }

    /// Returns the transaction that executes the next requests of a run.
    pub(super) fn for_run(run: Box<Run>, span: Span, router: Router<'_>) -> Box<Self> {
        let mut transaction = Self::new(Purpose::Commands, Access::Shared, router.cluster);
        transaction.route(run.copy(span), Vec::new(), router);
        transaction.home = run.home;
        transaction.began_at = run.began_at;
        transaction.now = run.now;
        transaction.generation.clone_from(&run.generation);
        transaction.purpose = Purpose::Run(run, span);
        transaction
    }

    /// Returns the transaction for the first attempt of a blocking command.
    pub(crate) fn for_wait(request: &Request<'_>, token: WaitToken, router: Router<'_>) -> Box<Self> {
        let mut transaction = Self::for_command(request, router.cluster.own_core(), router);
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
        cluster: &Cluster,
    ) -> Box<Self> {
        let mut transaction =
            Self::new(Purpose::Wake { database, key: key.into() }, Access::Exclusive, cluster);
        let keys = [key].into_iter().chain(destination).map(|key| RoutedKey::new(key, cluster));
        transaction.route_to_keys(keys.collect(), cluster);
        if transaction.stops[0].core != cluster.core_of(Slot::of(key)) {
            transaction.stops.reverse();
        }
        transaction
    }

    /// Returns the transaction for consecutive scripts of one client. If the first script has already been tried and was interrupted,
    /// `retry` is the reason.
    pub(crate) fn for_scripts(requests: Buffer, retry: Option<Retry>, router: Router<'_>) -> Box<Self> {
        let mut transaction = Self::new(Purpose::Commands, Access::Exclusive, router.cluster);
        transaction.route(requests, Vec::new(), router);
        if let Some(retry) = retry {
            transaction.escalate(retry, Mark::default(), router.cluster);
        }
        transaction
    }

    pub(crate) fn for_exec(
        reply_to: ReplyTo,
        Queued { requests, count, flags, monitored }: Queued,
        watched: WatchedKeys,
        router: Router<'_>,
    ) -> Box<Self> {
        let keys = watched.iter().map(|(_, key)| RoutedKey::new(key, router.cluster)).collect();
        // The core that executes the EXEC also removes the watches, so the watches must travel there with their keys. Only exclusive access
        // moves a key with its watches. Shared access copies just the value.
        let access = if watched.is_empty() { Access::Shared } else { Access::Exclusive };
        let mut transaction = Self::new(Purpose::Exec { reply_to, count, watched }, access, router.cluster);
        transaction.route(requests, keys, router);
        transaction.monitored = monitored;
        if transaction.has_scripts() && flags & IRREVERSIBLE != 0 {
            transaction.escalate(Retry::OnThread, Mark::default(), router.cluster);
        }
        transaction
    }

    /// Prepares a transaction that holds no locks for another attempt with all stores. `script` is the position of the interrupted script.
    pub(super) fn escalate(&mut self, retry: Retry, script: Mark, cluster: &Cluster) {
        if retry == Retry::UndeclaredKey {
            self.undeclared = request::with(&self.requests, script, UndeclaredKeys::digest);
        }
        let mut rest = Buffer::default();
        self.requests.copy(core::mem::take(&mut self.position), self.requests.end(), &mut rest);
        self.requests = rest;
        self.attempt = if retry == Retry::OnThread { Attempt::OnThread } else { Attempt::Ordinary };
        self.access = Access::Store;
        self.route_to_stores(Extent::All, cluster);
        self.next_stop = 0;
    }

    fn route(&mut self, requests: Buffer, mut keys: Vec<RoutedKey>, router: Router<'_>) {
        request::for_each(&requests, |request| self.add(request, &mut keys, router));
        self.requests = requests;
        if self.access == Access::Store {
            self.route_to_stores(Extent::All, router.cluster);
        } else {
            self.route_to_keys(keys, router.cluster);
        }
    }

    /// Returns a transaction without requests that collects all stores.
    pub(super) fn for_stores(purpose: Purpose, cluster: &Cluster) -> Box<Self> {
        let mut transaction = Self::new(purpose, Access::Store, cluster);
        transaction.route_to_stores(Extent::All, cluster);
        transaction
    }

    /// Returns the transaction that begins an export of the keys of all stores, or of `only` one. The export's first part reports the
    /// outcome.
    pub(crate) fn for_export(id: ExportId, only: Option<StoreId>, cluster: &Cluster) -> Box<Self> {
        let mut transaction = Self::for_stores(Purpose::BeginExport(id), cluster);
        transaction.route_to_stores(only.map_or(Extent::All, Extent::Only), cluster);
        transaction
    }

    /// Computes the stops again, because the stores have moved.
    #[cold]
    pub(super) fn reroute(&mut self, cluster: &Cluster) {
        assert_eq!(self.next_stop, 0, "no store moves while a transaction holds a lock");
        self.epoch = cluster.epoch();
        if self.access == Access::Store {
            self.route_to_stores(self.extent, cluster);
        } else {
            let loans = self.stops.drain(..).flat_map(|stop| stop.loans);
            let keys = loans
                .map(|Loan { key, is_only_inspected, .. }| RoutedKey {
                    is_only_inspected,
                    ..RoutedKey::new(&key, cluster)
                })
                .collect();
            self.route_to_keys(keys, cluster);
        }
    }

    fn add(&mut self, request: &Request<'_>, keys: &mut Vec<RoutedKey>, router: Router<'_>) {
        let command = request.command;
        self.flags |= command.flags;
        let needs_stores = match command.handler {
            Handler::Keys(_) | Handler::Blocking(_) | Handler::Stores(..) => {
                command.needs_stores(request.words)
            }
            Handler::Script(_) => {
                self.scripts = self.scripts.max(if command.has(READONLY) {
                    ScriptUse::ReadOnly
                } else {
                    ScriptUse::MayWrite
                });
                self.access = self.access.max(Access::Exclusive);
                router.has_one_holder || router.undeclared.contains(request)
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
            let is_only_inspected = command.has(NO_TOUCH);
            let routed = |key| RoutedKey { is_only_inspected, ..RoutedKey::new(key, router.cluster) };
            keys.extend(command.keys_of(request.words).map(routed));
        }
    }

    fn route_to_keys(&mut self, mut keys: Vec<RoutedKey>, cluster: &Cluster) {
        keys.sort_unstable();
        // If one command uses a key and another only inspects it, the use sorts first and is kept.
        keys.dedup_by(|one, other| one.name == other.name);
        self.stops.reserve(keys.len().min(cluster.arrangement().data_cores.into()) + 1);
        for keys in keys.chunk_by_mut(|one, other| one.core == other.core) {
            let loans = keys
                .iter_mut()
                .map(|key| Loan::new(key.slot, core::mem::take(&mut key.name), key.is_only_inspected))
                .collect();
            self.stops.push(Stop { loans, ..Stop::new(keys[0].core) });
        }
        if self.stops.is_empty() {
            self.stops.push(Stop::new(cluster.arrangement().holder(cluster.nearest_store())));
        }
    }

    fn route_by_reach(&mut self, request: &Request<'_>, reach: Reach, router: Router<'_>) {
        let Router { cluster, port, .. } = router;
        self.is_from_cluster_client = port.is_some();
        let stores = cluster.arrangement().cores;
        let extent = match (reach, port) {
            (Reach::Node | Reach::NodeIf(_), _) | (Reach::Port, None) => Extent::All,
            (_, Some(store)) => Extent::Only(store),
            (Reach::One(select), None) => match select(&request.args(router.limits, None)) {
                Some(StoreOf::All) => Extent::All,
                Some(StoreOf::Slot(slot)) => Extent::HolderOf(cluster.store_of(slot)),
                Some(StoreOf::Scan(store)) if store < stores.into() => {
                    self.scan_end = stores;
                    Extent::HolderOf(StoreId(store as u16))
                }
                // The argument is invalid, or refers to a store that does not exist. The command will report the error or find no keys.
                Some(StoreOf::Scan(_)) | None => Extent::HolderOf(cluster.nearest_store()),
            },
        };
        self.route_to_stores(extent, cluster);
    }

    pub(super) fn route_to_stores(&mut self, extent: Extent, cluster: &Cluster) {
        let arrangement = cluster.arrangement();
        self.extent = extent;
        self.stops = match extent {
            Extent::All => arrangement.holders().map(Stop::new).collect(),
            Extent::HolderOf(store) | Extent::Only(store) => vec![Stop::new(arrangement.holder(store))],
        };
    }
}
