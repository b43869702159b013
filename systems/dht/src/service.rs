//! The service of one core. This file receives the events and routes them.

mod access;
mod acknowledgements;
mod acl_commands;
mod blocking;
mod broadcasts;
mod cluster_commands;
mod connections;
mod deliveries;
mod dial_queue;
mod dispatch;
mod encrypted_pipes;
mod events;
mod exports;
mod following;
mod framed;
mod health;
mod inspection;
mod invalidations;
mod key_transfers;
mod pause;
mod permissions;
mod pipes;
mod placement;
mod preamble;
mod pubsub;
mod queries;
mod reading;
mod routing;
mod scripts;
mod sentinel;
mod sentinel_port;
mod server_commands;
mod settings;
mod shard_pipes;
mod shard_requests;
mod shards;
mod shutdown;
mod slot_changes;
mod snapshots;
mod spreading;
mod startup;
mod tracking;
mod transactions;
mod transfers;

use crate::broadcast::Broadcaster;
use crate::clients::Clients;
use crate::cluster::node_connections::NodeConnections;
use crate::execution::Engine;
use crate::execution::checks::CHECK_WORK;
use crate::execution::outbox::Shipments;
use crate::failed_logins::LoginSource;
use crate::log::SEQUENCER;
use crate::membership::discovery::Announcer;
use crate::message::{DhtContext, FromSequencer, LogState, Message, QueryResult, unarchive};
use crate::node_config::FullConfig;
use crate::node_config::Host;
use crate::node_config::replication::Replication;
use crate::stats::metrics;
use crate::stats::metrics_server::MetricsServer;
use crate::stats::runtime_stats::RuntimeStats;
use crate::timer::Timer;
use access::Access;
use acl_commands::ACL_FILE_WORK;
use connections::Listeners;
use core::marker::PhantomData;
use dht_data::acl::log::AclLog;
use dht_data::config::access_control::AccessControl;
use dht_data::config::encoding_parameters::EncodingParameters;
use dht_data::config::settings::Settings;
use dht_data::config::tls::TlsSetup;
use dht_data::config::{Config, Durability};
use dht_data::keyspace::export::ExportId;
use dht_data::keyspace::waiters::Waiter;
use encrypted_pipes::OpeningPipes;
use exports::Exports;
use invalidations::InvalidationDelivery;
use key_transfers::KeyTransfers;
use machine::{
    Address, Archived, ConnId, Context, CoreId, DisconnectReason, EventTiming, Input, Instant, ListenerId,
    Listening, Metrics, Opened, Parcel, Peer, Recovered, Service, ShardInfo, Slab, StorageEvent, Ticket,
    TimerId,
};
use queries::PendingQuery;
use scripts::ScriptBatch;
use settings::NodeSettings;
use shutdown::Shutdown;
use slot_changes::SlotChanges;
use snapshots::SnapshotRequests;
use spreading::Spreading;
use std::sync::Arc;
use transfers::Transfers;

/// One core's share of the hash table and of its clients.
pub type Dht = DhtService<Config>;

/// The service [`Dht`] with a configuration of type `C`.
#[doc(hidden)]
#[derive(Debug)]
pub struct DhtService<C> {
    core: DhtCore,
    config_type: PhantomData<fn(C)>,
}

/// A [`Dht`] whose configuration also has [`Settings`]. A plain `Dht` starts with the default settings.
pub type DhtWithSettings = DhtService<FullConfig>;

/// The state of a [`Dht`]. It has no type parameter, so that its methods are compiled only once for all types of configuration.
#[derive(Debug)]
struct DhtCore {
    shard: ShardInfo,
    config: Config,
    settings: Settings,
    node_settings: NodeSettings,
    replication: Option<Replication>,
    access: Access,
    slot_changes: SlotChanges,
    opening_pipes: OpeningPipes,
    acl: AccessControl,
    acl_log: AclLog,
    failed_logins: web::FailedLogins<LoginSource>,
    tls: TlsSetup,
    /// The announcers produce Sentinel events such as `+switch-master`. Plain clients and TLS clients are given different addresses, so
    /// each group has its own announcer.
    announcer: Announcer,
    tls_announcer: Announcer,
    started_at: Instant,
    listeners: Listeners,
    /// The path of the Unix socket that the runtime has added to the RESP listener; empty for none.
    unix_socket: Box<str>,
    encoding: EncodingParameters,
    clients: Clients,
    engine: Engine,
    nodes: NodeConnections,
    queries: Slab<PendingQuery>,
    scripts: ScriptBatch,
    broadcaster: Broadcaster,
    invalidations: InvalidationDelivery,
    snapshots: SnapshotRequests,
    exports: Exports,
    metrics_server: MetricsServer,
    shutdown: Shutdown,
    spreading: Spreading,
    transfers: Transfers,
    key_transfers: KeyTransfers,
    /// The blocked commands of this core's clients that are retried at intervals.
    polled_waiters: Vec<Arc<Waiter>>,
    host: Arc<Host>,
    checks_invariants: bool,
}

impl<C: Clone + Into<FullConfig> + 'static> Service for DhtService<C> {
    type Config = C;
    type Message = Message;

    /// The order of the log and the order of a pipeline's writes both depend on causal delivery.
    const CAUSAL_DELIVERY: bool = true;
    const COALESCE_WAKEUPS: bool = true;
    const PACED_RECOVERY: bool = true;

    fn start(config: &C, cx: &mut impl Context<Message = Message>) -> Self {
        let config: FullConfig = config.clone().into();
        let mut core = DhtCore::new(&config.base, cx.shard(), cx.seed());
        core.configure(config, cx.seed());
        Self { core, config_type: PhantomData }
    }

    fn appends_records(&self) -> bool {
        self.core.shard.core == SEQUENCER
    }

    fn acknowledges_early(&self) -> bool {
        self.core.config.has_data && self.core.config.durability != Durability::Sync
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.core.engine.recover(stored);
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, DhtCore::on_ready);
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| match event {
            Listening::Bound(Address::Unix(path)) => core.unix_socket = path,
            Listening::Bound(Address::Ip(_) | Address::Name(..)) => {}
            Listening::Failed(why) => cx.fail(&why),
        });
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| match opened {
            Opened::Accepted { listener, from, .. } => core.on_accepted(conn, listener, from, cx),
            // This core dialled the connection, and queued the first bytes to send at that time, so nothing remains to be done.
            Opened::Dialled => {}
            Opened::Pipe(..) => unreachable!("this service starts no processes"),
        });
    }

    fn on_transfer(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| core.on_transfer(conn, state, cx));
    }

    #[inline]
    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| core.on_bytes(conn, input, cx));
    }

    #[inline]
    fn prefetch(&self, coming: &[&[u8]]) {
        self.core.prefetch_single_requests(coming);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| core.on_writable(conn, cx));
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| core.on_read_closed(conn, cx));
    }

    fn on_reset(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| core.clients.on_reset(conn, cx));
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| core.on_close(conn, reason, cx));
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let Peer::Core(from) = from else { unreachable!("static nodes use framed text") };
        self.core.on_event(cx, |core, cx| core.on_message(from, unarchive(message), cx));
    }

    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| {
            for shipment in parcel.open::<Shipments>().expect("cores send only shipments") {
                core.on_shipment(from, shipment, cx);
            }
        });
    }

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| match ticket {
            ACL_FILE_WORK => core.on_acl_file_work_done(result, cx),
            CHECK_WORK => core.engine.on_check_work_done(result),
            _ => core.engine.on_long_script_done(result, cx),
        });
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = Message>) {
        self.core.end_turn(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| {
            if !core.metrics_server.on_metrics(ticket, cores, cx) {
                core.on_query_result(
                    ticket.0,
                    QueryResult::Runtime(Box::new(RuntimeStats::read(cores))),
                    None,
                    cx,
                );
            }
        });
    }

    fn on_event_timed(&mut self, timing: EventTiming, cx: &mut impl Context<Message = Message>) {
        let core = &mut self.core;
        core.engine.stores.measure();
        let client = |conn| core.clients.address_and_name(conn);
        core.engine.stats.event_timed(timing, cx.clocks(), cx.sent_bytes(), client);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| match Timer::of(timer) {
            Some(timer) => core.on_timer(timer, cx),
            None => assert!(core.metrics_server.on_timer(timer, cx), "no other timer is set"),
        });
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| core.engine.on_storage(event, cx));
    }

    fn on_reload(&mut self, config: &C, cx: &mut impl Context<Message = Message>) {
        let config: FullConfig = config.clone().into();
        self.core.on_event(cx, |core, cx| {
            core.node_settings.configured.settings = config.settings;
            core.node_settings.configured.limits = config.base.limits;
            core.node_settings.changes.clear();
            core.apply_limits(cx);
        });
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = Message>) {
        self.core.on_event(cx, |core, cx| core.begin_shutdown(by, cx));
    }

    fn metrics(&self, into: &mut Metrics) {
        let core = &self.core;
        metrics::write(&core.engine.stats.since_start(core.core_stats()), into);
        core.engine.role.replica().into_iter().for_each(|replica| replica.write_metrics(into));
        core.engine.replicaof_status().iter().for_each(|status| status.write_metrics(into));
        core.write_shard_metrics(into);
        core.metrics_server.metrics(into);
    }
}

impl DhtCore {
    fn on_timer(&mut self, timer: Timer, cx: &mut impl DhtContext) {
        match timer {
            Timer::Maintenance => self.engine.on_maintenance_timer(),
            Timer::Survey => self.engine.on_survey_timer(cx),
            Timer::Nodes => self.nodes.on_timer(cx).into_iter().for_each(|lost| self.on_node_lost(lost, cx)),
            Timer::IdleClients => {
                self.engine.stats.counters.idle_closed += self.clients.close_idle(cx) as u64;
                self.engine.stats.counters.overfull_closed += self.clients.close_stuck(cx) as u64;
            }
            Timer::NextTurn => self.clients.begin_turn(cx),
            Timer::Log => self.engine.role.sequencer().on_log_timer(cx),
            Timer::Resume => self.engine.on_resume_timer(),
            Timer::SnapshotStep => self.engine.on_snapshot_timer(),
            Timer::SnapshotCredit => self.engine.on_snapshot_credit_timer(cx),
            Timer::LastSnapshot => self.on_shutdown_deadline(cx),
            Timer::ExportStep => self.engine.on_export_timer(cx),
            Timer::ExportCheck => self.check_exports(cx),
            Timer::PrimaryLink | Timer::PrimaryBatch => {}
            Timer::Pause => self.set_pause(None, cx),
            Timer::KeyTransfers => self.end_due_key_transfers(cx),
            Timer::Polls => self.poll_waiters(cx),
            Timer::Waits => self.clients.on_wait_timer(cx),
            Timer::LongScript => self.engine.on_long_script_timer(cx),
            Timer::CheckStep => self.engine.on_check_timer(),
            Timer::JobReview => self.engine.on_job_review_timer(),
            // The work of these timers is done at the end of the turn.
            Timer::Migration | Timer::SlotDrain | Timer::LoadWindow => {}
            Timer::Replica => {
                self.engine.role.replica_mut().into_iter().for_each(|replica| replica.on_timer(cx))
            }
            Timer::Broadcast => self.broadcaster.has_work = true,
            Timer::Access => self.retry_waiting(cx),
            Timer::OpeningPipes => self.opening_pipes.evict(cx),
            Timer::OutdatedPipes => self.end_outdated_links(cx),
        }
    }

    fn on_message(&mut self, from: CoreId, message: Message, cx: &mut impl DhtContext) {
        match message {
            Message::Query { id, query } => self.answer_core(from, id, &query, cx),
            Message::QueryDone { id, result, stamp } => self.on_query_result(id, result, stamp, cx),
            Message::Repeat(query) => _ = self.answer(&query, cx),
            Message::MemoryUse(memory) => self.engine.on_memory_use(from, memory),
            Message::ToSequencer(message) => self.engine.on_sequencer_request(from, message, cx),
            Message::ToReplica(message) => {
                self.engine.role.replica_mut().into_iter().for_each(|replica| replica.on_message(message))
            }
            Message::ChangeShards { id, request } => {
                if let Some(replica) = self.engine.role.replica_mut() {
                    replica.on_shard_request(from, id, request, cx);
                }
            }
            Message::FromSequencer(message) => self.on_sequencer_message(message, cx),
            Message::Export { number, request } => {
                self.engine.on_export_request(ExportId { home: from, number }, request, cx)
            }
        }
    }

    fn on_sequencer_message(&mut self, message: FromSequencer, cx: &mut impl DhtContext) {
        match message {
            FromSequencer::Durable(batch) => {
                self.engine.on_durable(batch);
                self.clients.on_durable(batch, cx);
            }
            FromSequencer::State(state) => {
                self.engine.on_log_state(state);
                if self.replication.is_some() && matches!(state, LogState::Refusing(_)) {
                    self.close_undecided_clients(cx);
                }
                self.clients.set_log_congested(state == LogState::Congested, cx);
            }
            FromSequencer::SnapshotRequested { waiter, outcome } => {
                self.on_snapshot_requested(waiter, outcome, cx)
            }
            FromSequencer::BeginSnapshot { number, is_urgent } => {
                self.engine.begin_snapshot(number, is_urgent)
            }
            FromSequencer::SnapshotCredit(number) => self.engine.on_snapshot_credit(number),
            FromSequencer::SnapshotEnded { number, error, took_ms } => {
                self.engine.on_snapshot_ended(number, error.is_none(), cx);
                self.on_snapshot_ended(error, took_ms, cx);
            }
            FromSequencer::SnapshotBegan => {
                self.snapshots.began_at.get_or_insert(cx.now());
                self.engine.on_snapshot_began();
            }
            FromSequencer::BeginCheck(cutoff) => {
                self.engine.submit_check(machine::WallTime::from_micros(cutoff))
            }
            FromSequencer::View(view) => {
                self.announce_view(&view, cx);
                self.on_view(*view, cx);
            }
            FromSequencer::Progress(progress) => self.on_progress(&progress, cx),
            FromSequencer::Lease { until } => self
                .engine
                .role
                .replicated_mut()
                .into_iter()
                .for_each(|state| state.on_lease(Instant::from_nanos(until), cx.now())),
            FromSequencer::Stopped => self.shutdown = Shutdown::Stopped,
        }
    }
}
