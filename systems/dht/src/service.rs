//! The service of one core. This file receives the events and routes them.
//!
//! [`Dht`] owns the subsystems, reads and dispatches requests, and puts the steps in order that involve several subsystems. No
//! subsystem knows `Dht`. Each keeps its state private, takes the [`Clients`], the [`Engine`] and the [`Node`] as arguments where it
//! needs them, and returns an outcome if its caller has more to do. A module whose only state is in the session has plain functions.

mod acknowledgements;
mod acl_commands;
mod answers;
mod blocking;
mod broadcasts;
mod cluster_commands;
mod config_commands;
mod connections;
mod deliveries;
mod dispatch;
mod dumps;
mod events;
mod exports;
mod following;
mod framed;
mod health;
mod idle_cores;
mod inspection;
mod key_transfers;
mod listeners;
mod node;
mod pause;
mod permissions;
mod prefetch;
mod pubsub;
mod queries;
mod rdb_transfer;
mod reading;
mod replicas;
mod routing;
mod runs;
mod scripts;
mod sentinel;
mod sentinel_port;
mod server_commands;
mod settings;
mod shutdown;
mod snapshots;
mod spreading;
mod startup;
mod submission;
mod tracking;
mod transactions;
mod transfers;

use crate::broadcast::Broadcaster;
use crate::clients::Clients;
use crate::clients::session::Session;
use crate::cluster::node_connections::NodeConnections;
use crate::config::Config;
use crate::execution::engine::Engine;
use crate::execution::outbox::Shipments;
use crate::log::{SEQUENCER, parallel_recovery};
use crate::message::{ArchivedFromSequencer, ArchivedMessage, DhtContext, LogState, Message, unarchive};
use crate::stats::metrics;
use crate::stats::metrics_server::MetricsServer;
use crate::timer::Timer;
use acl_commands::ACL_FILE_WORK;
use blocking::Polls;
use broadcasts::Broadcasts;
use dht_data::config::Durability;
use dht_data::keyspace::export::ExportId;
use dumps::{APPEND_WORK, DUMP_WORK, Dumps};
use exports::Exports;
use idle_cores::Activity;
use key_transfers::KeyTransfers;
use listeners::Listeners;
use machine::log_reader::LogReader;
use machine::{
    Address, Archived, ConnId, Context, CoreId, DisconnectReason, EventTiming, Input, Instant, ListenerId,
    Listening, Metrics, Opened, Parcel, Peer, Recovered, Service, StorageEvent, Ticket, TimerId,
};
use node::Node;
use pause::PauseDrains;
use permissions::{PermissionState, Permissions};
use prefetch::prefetch_single_requests;
use queries::{Answer, Queries};
use replicas::Replicas;
use routing::encrypted_pipes::OpeningPipes;
use routing::placement::Placement;
use routing::{Gateway, GatewayState};
use runs::RunBuilder;
use scripts::ScriptBatch;
use sentinel::Sentinel;
use settings::NodeSettings;
use shutdown::Shutdown;
use snapshots::SnapshotRequests;
use spreading::Spreading;
use tracking::{TrackerState, Trackers};
use transfers::Transfers;

/// One core's share of the hash table and of its clients.
#[derive(Debug)]
pub struct Dht {
    node: Node,
    clients: Clients,
    engine: Engine,
    node_settings: NodeSettings,
    listeners: Listeners,
    permissions: PermissionState,
    routing: GatewayState,
    opening_pipes: OpeningPipes,
    sentinel: Sentinel,
    nodes: NodeConnections,
    queries: Queries,
    pause_drains: PauseDrains,
    activity: Activity,
    run: RunBuilder,
    scripts: ScriptBatch,
    polls: Polls,
    key_transfers: KeyTransfers,
    broadcaster: Broadcaster,
    trackers: TrackerState,
    snapshots: SnapshotRequests,
    /// Present in Redis's place. Only core 0 has the scheduler.
    dumps: Option<Box<Dumps>>,
    dump_scheduler: Option<Box<dumps::Scheduler>>,
    exports: Exports,
    /// Only core 0 has replicas.
    replicas: Box<Replicas>,
    metrics_server: MetricsServer,
    shutdown: Shutdown,
    spreading: Spreading,
    transfers: Transfers,
}

impl Service for Dht {
    type Config = Config;
    type Message = Message;

    /// The order of the log and the order of a pipeline's writes both depend on causal delivery.
    const CAUSAL_DELIVERY: bool = true;
    const COALESCE_WAKEUPS: bool = true;

    fn start(config: &Config, cx: &mut impl Context<Message = Message>) -> Self {
        Self::new(config.clone(), cx.shard(), cx.seed())
    }

    fn appends_records(&self) -> bool {
        self.node.shard.core == SEQUENCER
    }

    fn acknowledges_early(&self) -> bool {
        self.node.config.has_data && self.node.config.durability != Durability::Sync
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.engine.recover(stored);
    }

    fn log_reader(config: &Config, cores: u16) -> Option<Box<dyn LogReader>> {
        let tail_bytes = config.replication.as_ref().map_or(0, |replication| replication.tail_bytes);
        Some(Box::new(parallel_recovery::Reader::new(cores, tail_bytes)))
    }

    fn on_recovery_task(&mut self, task: Parcel) -> Option<Parcel> {
        self.engine.on_recovery_task(task.open().expect("the reader of the log sends only tasks"))
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, Self::begin_serving);
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| match event {
            Listening::Bound(Address::Unix(path)) => core.node.unix_socket = path,
            Listening::Bound(Address::Ip(_) | Address::Name(..)) => {}
            Listening::Failed(why) => cx.fail(&why),
        });
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| match opened {
            Opened::Accepted { listener, from, .. } => core.on_accepted(conn, listener, from, cx),
            // This core dialled the connection, and queued the first bytes to send at that time, so nothing remains to be done.
            Opened::Dialled => {}
            Opened::Pipe(..) => unreachable!("this service starts no processes"),
        });
    }

    fn on_transfer(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| {
            core.transfers.on_transfer(conn, state, &mut core.clients, &core.engine.role, &core.node, cx)
        });
    }

    #[inline]
    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| core.handle_bytes(conn, input, cx));
    }

    #[inline]
    fn prefetch(&self, coming: &[&[u8]]) {
        prefetch_single_requests(coming, &self.engine);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| core.handle_writable(conn, cx));
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| core.handle_read_closed(conn, cx));
    }

    fn on_reset(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| core.clients.on_reset(conn, cx));
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| core.handle_close(conn, reason, cx));
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let Peer::Core(from) = from else { unreachable!("static nodes use framed text") };
        // `answer_core` decides whether a query counts as activity.
        if !matches!(message, ArchivedMessage::Query { .. }) {
            self.activity.begin_event(cx);
        }
        self.run_event(cx, |core, cx| core.route_message(from, message, cx));
    }

    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = Message>) {
        self.run_event(cx, |core, cx| {
            let mut shipments = parcel.open::<Shipments>().expect("cores send only shipments");
            while !shipments.is_empty() {
                let prefetched = core.engine.prefetch_shipments(&shipments);
                for shipment in shipments.drain(..prefetched) {
                    // A lazy shipment often arrives together with a query, and changes nothing that is read from an idle core's answers.
                    if !shipment.can_wait() {
                        core.activity.begin_event(cx);
                    }
                    core.on_shipment(from, shipment, cx);
                }
            }
        });
    }

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| match ticket {
            ACL_FILE_WORK => acl_commands::on_file_work_done(result, &mut core.clients, &mut core.engine, cx),
            APPEND_WORK => {
                let scheduler = core.dump_scheduler.as_mut().expect("only the scheduler appends");
                scheduler.on_appended(result, &mut core.engine, cx)
            }
            DUMP_WORK => core.dump_writer().expect("a dump ends after its work").on_work_done(result),
            _ => core.engine.on_work_done(ticket, result, cx),
        });
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = Message>) {
        self.end_turn(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| {
            if !core.metrics_server.on_metrics(ticket, cores, cx) {
                let runtime = core.queries.idle.complete_runtime(cores);
                for id in core.queries.next_collection(cx) {
                    core.on_query_result(id, Answer::Runtime(runtime.clone()), cx);
                }
            }
        });
    }

    fn on_event_timed(&mut self, timing: EventTiming, cx: &mut impl Context<Message = Message>) {
        self.engine.data.stores.measure();
        let client = |conn| self.clients.address_and_name(conn);
        self.engine.stats.event_timed(timing, cx.clocks(), cx.sent_bytes(), client);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| match Timer::of(timer) {
            Some(timer) => core.route_timer(timer, cx),
            None => assert!(core.metrics_server.on_timer(timer, cx), "no other timer is set"),
        });
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = Message>) {
        self.dump_writer().into_iter().for_each(|writer| writer.on_storage(event));
        self.on_event(cx, |core, cx| core.engine.on_storage(event, cx));
    }

    fn on_reload(&mut self, config: &Config, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| {
            core.node_settings.reload(config.settings.clone());
            core.node_settings.apply(&mut core.clients, &mut core.engine, &mut core.node, cx);
        });
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = Message>) {
        self.on_event(cx, |core, cx| core.begin_shutdown(by, cx));
    }

    fn metrics(&self, into: &mut Metrics) {
        metrics::write(&self.engine.stats.since_start(self.core_stats()), into);
        self.engine.borrower.write_metrics(into);
        self.engine.role.replica().into_iter().for_each(|replica| replica.write_metrics(into));
        self.engine.replicaof_status().iter().for_each(|status| status.write_metrics(into));
        if let Some(topology) = self.engine.role.topology().filter(|_| self.engine.role.replica().is_some()) {
            crate::stats::shards::write_metrics(topology, into);
            self.broadcaster.write_metrics(topology, into);
        }
        self.metrics_server.metrics(into);
    }
}

impl Dht {
    #[inline]
    fn gateway(&mut self) -> Gateway<'_> {
        let Self { routing: state, clients, engine, node, .. } = self;
        Gateway { state, clients, engine, node }
    }

    #[inline]
    fn permissions(&mut self) -> Permissions<'_> {
        let Self { permissions: state, clients, engine, node, .. } = self;
        Permissions { state, clients, outbox: &mut engine.outbox, stats: &mut engine.stats, node }
    }

    #[inline]
    fn trackers(&mut self) -> Trackers<'_> {
        let Self { trackers: state, clients, engine, node, .. } = self;
        Trackers { state, clients, engine, shard: node.shard }
    }

    fn broadcasts(&mut self) -> Broadcasts<'_> {
        Broadcasts { broadcaster: &mut self.broadcaster, engine: &mut self.engine }
    }

    #[inline]
    fn placement(&self) -> Placement<'_> {
        Placement { engine: &self.engine }
    }

    #[inline]
    fn dump_writer(&mut self) -> Option<&mut dumps::Writer> {
        self.dump_scheduler.as_mut()?.writer()
    }

    fn route_timer(&mut self, timer: Timer, cx: &mut impl DhtContext) {
        let Self { clients, engine, .. } = self;
        match timer {
            Timer::Maintenance
            | Timer::Survey
            | Timer::Resume
            | Timer::SnapshotStep
            | Timer::SnapshotCredit
            | Timer::ExportStep
            | Timer::LongScript
            | Timer::CheckStep
            | Timer::JobReview => engine.on_timer(timer, cx),
            Timer::Nodes => self.nodes.on_timer(cx).into_iter().for_each(|lost| self.on_node_lost(lost, cx)),
            Timer::IdleClients => {
                engine.stats.counters.idle_closed += clients.close_idle(cx) as u64;
                engine.stats.counters.overfull_closed += clients.close_stuck(cx) as u64;
            }
            Timer::NextTurn => clients.begin_turn(cx),
            Timer::Log => engine.role.sequencer().on_log_timer(cx),
            Timer::LastSnapshot => self.shutdown.on_deadline(cx),
            Timer::UnsavedChanges => self.dumps.iter_mut().for_each(|dumps| dumps.report(engine)),
            Timer::DumpDue => self.dump_scheduler.iter_mut().for_each(|each| each.begin_if_due(engine, cx)),
            Timer::DumpStall => {
                let holds_clients = self.dumps.as_ref().is_some_and(|dumps| dumps.holds_clients());
                self.dump_writer().into_iter().for_each(|writer| writer.on_stall_timer(holds_clients, cx));
            }
            Timer::LastDump => clients
                .close_matching(|session| !session.awaits_exit || session.has_requests_at_shutdown(), cx),
            Timer::ExportCheck => self.exports.on_timer(clients, cx),
            Timer::Append | Timer::PrimaryLink | Timer::PrimaryBatch => {}
            Timer::Replicas => self.replicas.on_timer(clients, engine, cx),
            Timer::Pause => self.set_pause(None, cx),
            Timer::KeyTransfers => self.end_due_key_transfers(cx),
            Timer::Polls => self.polls.on_timer(engine, cx),
            Timer::Waits => clients.on_wait_timer(cx),
            // The work of these timers is done at the end of the turn.
            Timer::Migration | Timer::Drain | Timer::LoadWindow | Timer::Feed => {}
            Timer::Replica => engine.role.replica_mut().into_iter().for_each(|replica| replica.on_timer(cx)),
            Timer::Broadcast => self.broadcaster.has_work = true,
            Timer::Access => self.gateway().retry_waiting(cx),
            Timer::OpeningPipes => self.opening_pipes.evict(cx),
            Timer::OutdatedPipes => self.gateway().pipes().end_outdated_links(cx),
        }
    }

    fn route_message(&mut self, from: CoreId, message: &Archived<Message>, cx: &mut impl DhtContext) {
        match message {
            ArchivedMessage::Query { id, query } => {
                self.answer_core(from, id.to_native(), &unarchive(query), cx)
            }
            ArchivedMessage::QueryDone { id, result, stamp } => {
                self.on_query_result(id.to_native(), Answer::Core(result, unarchive(stamp)), cx)
            }
            ArchivedMessage::IdleAnswer { id, result, stamp } => {
                self.on_query_result(id.to_native(), Answer::Idle(from, result, unarchive(stamp)), cx)
            }
            ArchivedMessage::AnswersOutdated => self.queries.idle.forget(from),
            ArchivedMessage::Repeat(query) => _ = self.answer(&unarchive(query), cx),
            ArchivedMessage::MemoryUse(memory) => {
                self.engine.memory.on_report(&self.engine.data, from, unarchive(memory))
            }
            ArchivedMessage::ToSequencer(body) => {
                self.engine.role.on_sequencer_request(from, unarchive(body), cx)
            }
            ArchivedMessage::ToReplica(body) => {
                if let Some(replica) = self.engine.role.replica_mut() {
                    replica.on_message(unarchive(body));
                }
            }
            ArchivedMessage::ReplicaProgress(progress) => acknowledgements::on_replica_progress(
                &unarchive(progress),
                &mut self.clients,
                &mut self.engine,
                cx,
            ),
            ArchivedMessage::ChangeShards { id, request } => {
                if let Some(replica) = self.engine.role.replica_mut() {
                    replica.shards.on_request(from, id.to_native(), unarchive(request), cx);
                }
            }
            ArchivedMessage::FromSequencer(body) => self.on_sequencer_message(body, cx),
            ArchivedMessage::Export { number, request } => {
                let id = ExportId { home: from, number: number.to_native() };
                self.engine.exports.on_request(id, unarchive(request), cx);
            }
        }
    }

    fn on_sequencer_message(&mut self, message: &ArchivedFromSequencer, cx: &mut impl DhtContext) {
        let Self { clients, engine, node, .. } = self;
        engine.on_sequencer_message(message, cx);
        match message {
            ArchivedFromSequencer::Durable(batch) => clients.on_durable(batch.into(), cx),
            ArchivedFromSequencer::State(state) => {
                self.queries.idle.may_be_outdated = true;
                let state = unarchive(state);
                if node.config.replication.is_some() && matches!(state, LogState::Refusing(_)) {
                    // It is unknown whether the writes of these clients will be committed.
                    clients.close_matching(Session::awaits_replies, cx);
                }
                clients.set_log_state(state, cx);
            }
            ArchivedFromSequencer::SnapshotRequested { waiter, outcome } => {
                self.snapshots.on_requested(waiter.into(), unarchive(outcome), clients, cx)
            }
            ArchivedFromSequencer::BeginSnapshot { .. }
            | ArchivedFromSequencer::SnapshotCredit(_)
            | ArchivedFromSequencer::Written(_)
            | ArchivedFromSequencer::HoldReplies
            | ArchivedFromSequencer::BeginCheck(_) => {}
            ArchivedFromSequencer::SnapshotEnded { number, error, took_ms } => {
                self.queries.idle.may_be_outdated = true;
                self.snapshots.on_ended(unarchive(error), took_ms.into(), clients, &node.config, cx);
                if let Some(writer) = self.dump_writer() {
                    writer.on_snapshot_ended(number.into(), error.is_some());
                }
            }
            ArchivedFromSequencer::SnapshotBegan => self.snapshots.status.on_began(cx.now()),
            ArchivedFromSequencer::View(view) => {
                self.queries.idle.may_be_outdated = true;
                let view = unarchive(view.get());
                self.sentinel.announce_view(&view, clients, engine, node, cx);
                self.gateway().on_view(view, cx);
                self.adopt_topology(cx);
            }
            ArchivedFromSequencer::Progress(progress) => acknowledgements::on_progress(progress, clients, cx),
            ArchivedFromSequencer::Lease { until } => {
                if let Some(state) = engine.role.replicated_mut() {
                    state.on_lease(Instant::from_nanos(until.into()), cx.now());
                }
            }
            ArchivedFromSequencer::Stopped => {
                self.shutdown = Shutdown::Stopped;
                self.dump_scheduler.iter_mut().for_each(|scheduler| scheduler.stop(engine, cx));
            }
        }
    }
}
