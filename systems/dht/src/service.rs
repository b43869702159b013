//! The service of one core. This file receives the events and routes them.

mod access;
mod acknowledgements;
mod acl_commands;
mod blocking;
mod broadcasts;
mod cluster_commands;
mod deliveries;
mod dial_queue;
mod dispatch;
mod encrypted_pipes;
mod exports;
mod following;
mod framed;
mod health;
mod invalidations;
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
mod tracking;
mod transactions;
pub(crate) mod with_settings;

use crate::acl::failed_logins::LoginSource;
use crate::acl::log::AclLog;
use crate::broadcast::Broadcaster;
use crate::clients::{Clients, Port};
use crate::cluster::node_connections::NodeConnections;
use crate::commands::server_command::Query;
use crate::config::Config;
use crate::config::access_control::AccessControl;
use crate::config::encoding_parameters::EncodingParameters;
use crate::config::replication::Replication;
use crate::config::settings::Settings;
use crate::config::tls::TlsSetup;
use crate::execution::Engine;
use crate::execution::checks::CHECK_WORK;
use crate::execution::outbox::Shipments;
use crate::keyspace::export::ExportId;
use crate::log::SEQUENCER;
use crate::membership::discovery::Announcer;
use crate::message::{DhtContext, FromSequencer, LogState, Message, QueryResult, unarchive};
use crate::stats::metrics;
use crate::stats::metrics_server::{self, MetricsServer, PageRoute};
use crate::stats::runtime_stats::RuntimeStats;
use crate::timer::Timer;
use access::Access;
use acl_commands::ACL_FILE_WORK;
use encrypted_pipes::{OpeningPipes, UPGRADE};
use exports::Exports;
use invalidations::InvalidationDelivery;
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
use std::net::SocketAddr;
use web::HttpEvent;

/// One core's share of the hash table and of its clients.
#[derive(Debug)]
pub struct Dht {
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
}

/// The listeners other than the main RESP listener.
#[derive(Debug, Default)]
struct Listeners {
    framed_text: Option<ListenerId>,
    core: Option<ListenerId>,
    cluster_clients: Option<ListenerId>,
    sentinel: Option<ListenerId>,
    metrics: Option<ListenerId>,
    links: Option<ListenerId>,
}

// The wrapper in `with_settings.rs` forwards each of these methods. A method that is added here must also be added there.
impl Service for Dht {
    type Config = Config;
    type Message = Message;

    /// The order of the log and the order of a pipeline's writes both depend on causal delivery.
    const CAUSAL_DELIVERY: bool = true;
    const COALESCE_WAKEUPS: bool = true;

    fn start(config: &Config, cx: &mut impl Context<Message = Message>) -> Self {
        let shard = cx.shard();
        let mut config = config.clone();
        if !config.nodes.is_empty() {
            config.limits.databases = 1;
        }
        let acl = AccessControl::new(&config.users);
        let mut engine = Engine::new(&config, shard, cx.seed());
        engine.configure_users(acl.users.clone(), false);
        Self {
            shard,
            settings: Settings::default(),
            node_settings: NodeSettings::new(&config),
            replication: None,
            access: Access::default(),
            slot_changes: SlotChanges::default(),
            opening_pipes: OpeningPipes::default(),
            acl,
            acl_log: AclLog::default(),
            failed_logins: web::FailedLogins::default(),
            tls: TlsSetup::default(),
            announcer: Announcer::default(),
            tls_announcer: Announcer::default(),
            started_at: Instant::ZERO,
            listeners: Listeners::default(),
            unix_socket: Box::default(),
            encoding: EncodingParameters::default(),
            clients: Clients::new(shard, &config),
            engine,
            nodes: NodeConnections::new(&config),
            queries: Slab::new(),
            scripts: ScriptBatch::default(),
            broadcaster: Broadcaster::default(),
            invalidations: InvalidationDelivery::default(),
            snapshots: SnapshotRequests::default(),
            exports: Exports::default(),
            metrics_server: metrics_server::new(&config.host_names),
            shutdown: Shutdown::Running { saves: true },
            config,
        }
    }

    fn appends_records(&self) -> bool {
        self.shard.core == SEQUENCER
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.engine.recover(stored);
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        self.started_at = cx.now();
        self.snapshots.info.last_second = cx.wall_time().millis() / 1000;
        self.engine.start(&self.config, self.replication.as_ref(), cx);
        self.apply_limits(cx);
        self.refresh_users(cx);
        self.warn_of_overridden_users();
        let mut listen = |at| cx.listen(Address::Ip(at));
        if let Some(at) = self.config.resp {
            listen(at);
        }
        self.listeners = Listeners {
            framed_text: self.config.frame.map(&mut listen),
            core: self.config.core_ports.get(self.shard.core.index()).copied().map(&mut listen),
            cluster_clients: self
                .replication
                .as_ref()
                .and_then(|config| config.cluster_client_port)
                .map(&mut listen),
            sentinel: self.sentinel_port().map(&mut listen),
            metrics: self.config.metrics.map(&mut listen),
            links: self
                .replication
                .as_ref()
                .filter(|_| self.shard.core == SEQUENCER)
                .map(|replication| listen(replication.links)),
        };
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, cx: &mut impl Context<Message = Message>) {
        match event {
            Listening::Bound(Address::Unix(path)) => self.unix_socket = path,
            Listening::Bound(Address::Ip(_) | Address::Name(..)) => {}
            Listening::Failed(why) => cx.fail(&why),
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = Message>) {
        let (listener, from) = match opened {
            Opened::Accepted { listener, from, .. } => (Some(listener), from),
            // This core dialled the connection, and queued the first bytes to send at that time, so nothing remains to be done.
            Opened::Dialled => return,
            Opened::Pipe(..) => unreachable!("this service starts no processes"),
        };
        if listener == self.listeners.metrics {
            return self.metrics_server.on_open_from(conn, &from, cx);
        }
        if let Some(replica) = self.engine.replica.as_mut().filter(|_| listener == self.listeners.links) {
            return replica.accept(conn, from, cx);
        }
        if listener == Some(ListenerId::MOVED) {
            return self.encrypt_pipe(conn, from, cx);
        }
        let (port, at) = if listener == self.listeners.framed_text {
            (Port::FramedText, self.config.frame)
        } else if listener == self.listeners.core {
            (Port::Core, self.config.core_ports.get(self.shard.core.index()).copied())
        } else if listener == self.listeners.cluster_clients {
            (Port::ClusterClient, self.replication.as_ref().and_then(|config| config.cluster_client_port))
        } else if listener == self.listeners.sentinel {
            (Port::Sentinel, self.sentinel_port())
        } else {
            (Port::Resp, self.config.resp)
        };
        self.open_session(conn, from, port, at, cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        let before = input.bytes().len();
        let Some(mut session) = self.clients.begin_reading(conn, before, cx) else {
            return self.on_other_bytes(conn, input, cx);
        };
        self.engine.advance_time(cx.wall_time());
        self.refresh_settings(cx);
        self.check_access(&mut session, cx.now());
        let is_framed = session.is_framed();
        self.engine.stats.slow_request.begin(conn, input.bytes(), is_framed);
        if is_framed {
            self.read_framed_text(&mut session, input, cx);
        } else {
            self.read_resp(&mut session, input, cx);
            self.submit_scripts_before(&mut session, None);
        }
        let unread = input.bytes().len();
        self.engine.stats.counters.bytes_in += (before - unread) as u64;
        self.clients.end_reading(session, before, unread, cx);
        self.deliver_own_shipments(cx);
    }

    fn prefetch(&self, coming: &[&[u8]]) {
        self.prefetch_single_requests(coming);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.clients.retry_request(session, cx);
        }
        let is_node = !self.clients.on_writable(conn, cx)
            && !self.metrics_server.on_writable(conn, cx)
            && self.nodes.on_writable(conn);
        if is_node {
            self.clients.is_forwarding_blocked = self.nodes.is_full();
            self.clients.resume_all(cx);
        }
        self.resume_export(conn, cx);
        self.engine.replica.iter_mut().for_each(|replica| replica.on_writable(conn));
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        if self.metrics_server.owns(conn) {
            self.metrics_server.on_read_closed(conn, cx);
        } else if let Some(receiver) = self.engine.receiver_of(conn) {
            receiver.on_close(DisconnectReason::Closed, cx);
        } else if !self.clients.on_read_closed(conn, cx) {
            self.on_other_closed(conn, cx);
        }
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = Message>) {
        if self.metrics_server.owns(conn) {
            self.metrics_server.on_close(conn, reason, cx);
        } else if let Some(receiver) = self.engine.receiver_of(conn) {
            receiver.on_close(reason, cx);
        } else if !self.clients.on_close(conn) {
            self.on_other_closed(conn, cx);
        } else if reason == DisconnectReason::BufferLimit {
            self.engine.stats.counters.overfull_closed += 1;
        }
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let Peer::Core(from) = from else { unreachable!("static nodes use framed text") };
        self.engine.advance_time(cx.wall_time());
        match unarchive(message) {
            Message::Query { id, query } => self.answer_core(from, id, &query, cx),
            Message::QueryDone { id, result } => self.on_query_result(id, result, cx),
            Message::Repeat(query) => _ = self.answer(&query, cx),
            Message::MemoryUse(memory) => self.engine.on_memory_use(from, memory),
            Message::ToSequencer(message) => self.engine.on_sequencer_request(from, message, cx),
            Message::ToReplica(message) => {
                self.engine.replica.iter_mut().for_each(|replica| replica.on_message(message))
            }
            Message::ChangeShards { id, request } => {
                if let Some(replica) = &mut self.engine.replica {
                    replica.on_shard_request(from, id, request, cx);
                }
            }
            Message::FromSequencer(message) => self.on_sequencer_message(message, cx),
            Message::Export { number, request } => {
                self.engine.on_export_request(ExportId { home: from, number }, request, cx)
            }
        }
        self.deliver_own_shipments(cx);
    }

    fn on_parcel(&mut self, from: CoreId, parcel: Parcel, cx: &mut impl Context<Message = Message>) {
        self.engine.advance_time(cx.wall_time());
        for shipment in parcel.open::<Shipments>().expect("cores send only shipments") {
            self.on_shipment(from, shipment, cx);
        }
        self.deliver_own_shipments(cx);
    }

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Context<Message = Message>) {
        self.engine.advance_time(cx.wall_time());
        match ticket {
            ACL_FILE_WORK => self.on_acl_file_work_done(result, cx),
            CHECK_WORK => self.engine.on_check_work_done(result),
            _ => self.engine.on_long_script_done(result, cx),
        }
        self.deliver_own_shipments(cx);
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = Message>) {
        self.handle_shard_events(cx);
        self.continue_following(cx);
        self.engine.limit_tracked_keys();
        self.end_abandoned_tracking();
        self.deliver_own_shipments(cx);
        self.end_abandoned_watches(cx);
        self.push_postponed_invalidations(cx);
        self.remove_ended_waiters(cx);
        while let Some(store) = self.engine.store_mut()
            && let Some(copy) = self.clients.take_unused_copy()
        {
            store.discard(copy);
        }
        self.engine.continue_migration(cx);
        self.deliver_own_shipments(cx);
        self.flush_broadcasts(cx);
        self.announce_topics();
        self.engine.end_turn(cx);
        self.refresh_users(cx);
        self.refresh_settings(cx);
        self.end_access_turn(cx);
        self.publish_client_load(cx);
        self.continue_shutdown(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = Message>) {
        if !self.metrics_server.on_metrics(ticket, cores, cx) {
            self.on_query_result(ticket.0, QueryResult::Runtime(Box::new(RuntimeStats::read(cores))), cx);
        }
    }

    fn on_event_timed(&mut self, timing: EventTiming, cx: &mut impl Context<Message = Message>) {
        let memory = self.engine.store().map_or(0, |store| store.bytes());
        let client = |conn| self.clients.address_and_name(conn);
        self.engine.stats.event_timed(timing, cx.clocks(), cx.sent_bytes(), memory, client);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        self.engine.advance_time(cx.wall_time());
        match Timer::of(timer) {
            Some(Timer::Maintenance) => self.engine.on_maintenance_timer(),
            Some(Timer::Survey) => self.engine.on_survey_timer(cx),
            Some(Timer::Nodes) => {
                self.nodes.on_timer(cx).into_iter().for_each(|lost| self.on_node_lost(lost, cx))
            }
            Some(Timer::IdleClients) => {
                self.engine.stats.counters.idle_closed += self.clients.close_idle(cx) as u64;
                self.engine.stats.counters.overfull_closed += self.clients.close_stuck(cx) as u64;
            }
            Some(Timer::NextTurn) => self.clients.begin_turn(cx),
            Some(Timer::Log) => self.engine.sequencer().on_log_timer(cx),
            Some(Timer::Resume) => self.engine.on_resume_timer(),
            Some(Timer::SnapshotStep) => self.engine.on_snapshot_timer(),
            Some(Timer::SnapshotCredit) => self.engine.on_snapshot_credit_timer(cx),
            Some(Timer::LastSnapshot) => self.on_shutdown_deadline(cx),
            Some(Timer::ExportStep) => self.engine.on_export_timer(cx),
            Some(Timer::ExportCheck) => self.check_exports(cx),
            Some(Timer::PrimaryLink | Timer::PrimaryBatch) => {}
            Some(Timer::Pause) => self.set_pause(None, cx),
            Some(Timer::Waits) => self.clients.on_wait_timer(cx),
            Some(Timer::LongScript) => self.engine.on_long_script_timer(cx),
            Some(Timer::CheckStep) => self.engine.on_check_timer(),
            Some(Timer::JobReview) => self.engine.on_job_review_timer(),
            // The work of these timers is done at the end of the turn.
            Some(Timer::Migration | Timer::SlotDrain) => {}
            Some(Timer::Replica) => self.engine.replica.iter_mut().for_each(|replica| replica.on_timer(cx)),
            Some(Timer::Broadcast) => self.broadcaster.has_work = true,
            Some(Timer::Access) => self.retry_waiting(cx),
            Some(Timer::OpeningPipes) => self.opening_pipes.evict(cx),
            Some(Timer::OutdatedPipes) => self.end_outdated_links(cx),
            None => assert!(self.metrics_server.on_timer(timer, cx), "no other timer is set"),
        }
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = Message>) {
        self.engine.on_storage(event, cx);
    }

    fn on_reload(&mut self, config: &Config, cx: &mut impl Context<Message = Message>) {
        self.node_settings.configured.limits = config.limits;
        self.node_settings.changes.clear();
        self.apply_limits(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = Message>) {
        self.begin_shutdown(by, cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        metrics::write(&self.engine.stats.since_start(self.core_stats()), into);
        self.engine.replica.iter().for_each(|replica| replica.write_metrics(into));
        self.engine.replicaof_status().iter().for_each(|status| status.write_metrics(into));
        self.write_shard_metrics(into);
        self.metrics_server.metrics(into);
    }
}

impl Dht {
    fn open_session(
        &mut self,
        conn: ConnId,
        from: Address,
        port: Port,
        at: Option<SocketAddr>,
        cx: &mut impl DhtContext,
    ) {
        // A wildcard listener has several addresses, so use the one that the client connected to.
        let at = cx.local_address(conn).or(at);
        if self.clients.on_open(conn, from, port, at, cx) {
            self.engine.stats.counters.accepted += 1;
        } else {
            self.engine.stats.counters.rejected += 1;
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
            FromSequencer::SnapshotBegan => _ = self.snapshots.began_at.get_or_insert(cx.now()),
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
                .replicated
                .iter_mut()
                .for_each(|state| state.on_lease(Instant::from_nanos(until), cx.now())),
            FromSequencer::Stopped => self.shutdown = Shutdown::Stopped,
        }
    }

    /// Handles the end of a connection to another node.
    fn on_other_closed(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.on_link_closed(session, conn, cx);
        }
        if self.opening_pipes.sources.remove(&conn).is_some() {
            return cx.abort(conn);
        }
        match self.engine.replica.as_mut().filter(|replica| replica.owns(conn)) {
            Some(replica) => replica.close_link(conn, cx),
            None => self.on_node_closed(conn, cx),
        }
    }

    /// Handles the bytes of a connection that is not a client's.
    fn on_other_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl DhtContext) {
        if let Some(session) = self.clients.take_by_link(conn) {
            return self.on_link_bytes(session, conn, input, cx);
        }
        if let Some(replica) = self.engine.replica.as_mut().filter(|replica| replica.owns(conn)) {
            if input.bytes() == UPGRADE
                && let Some(from) = replica.release(conn)
            {
                input.consume(UPGRADE.len());
                return self.assign_pipe(conn, from, cx);
            }
            return replica.on_bytes(conn, input, cx);
        }
        if let Some(receiver) = self.engine.receiver_of(conn) {
            receiver.on_bytes(input.bytes(), cx);
            return input.consume(input.bytes().len());
        }
        if self.opening_pipes.sources.contains_key(&conn) {
            if self.admit_pipe(conn, input, cx) && !input.bytes().is_empty() {
                self.on_bytes(conn, input, cx);
            }
            return;
        }
        while let Some(HttpEvent::Request(request)) = self.metrics_server.on_bytes(conn, input, cx) {
            self.engine.advance_time(cx.wall_time());
            match request.to {
                PageRoute::Keys => self.query_for_page(Query::KeySurvey, request.id, cx),
                PageRoute::Replication => self.query_for_page(Query::ClusterStatus, request.id, cx),
                PageRoute::Shards => self.respond_shards(request.id, cx),
                PageRoute::Health(probe) => self.respond_health(request.id, probe, cx),
            }
        }
        self.read_node_replies(conn, input, cx);
    }
}
