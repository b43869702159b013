//! The balancer service on each core. It routes each event to the component that handles it.
//!
//! Every core has a [`Proxy`] for its clients, and core 0 also has the [`Controller`], which manages the replicas. A shutdown first keeps
//! serving while the open work finishes (`controller::wind_down`). It then closes the ports, lets the remaining clients on all cores finish,
//! stops the replicas, and ends the program.

use crate::admin::AdminPort;
use crate::balancing::{CoreView, Rotation, SharedPool, Waiter};
use crate::config::Config;
use crate::control::JSON;
use crate::controller::Controller;
use crate::message::{
    ArchivedMessage, ArchivedReplicaChange, Context, Drain, Message, Survey, SurveyResult, owned, share,
};
use crate::problems::Problem;
use crate::proxy::{
    BUFFER_WORK, ClientPort, OwnRequest, PROXY_WORK, Place, Proxy, ReceivedRequest, SharedLogins,
};
use crate::replica_id::{PoolId, ReplicaIndex, ReplicaInstance};
use crate::replicas::ReplicaRegistry;
use crate::rules::Bucket;
use crate::timer::Timer;
use machine::shortage::ReserveRequest;
use machine::{
    ChildEvent, ChildId, ConnId, CoreId, DisconnectReason, Input, Instant, ListenerId, Listening,
    LookupError, Metrics, Opened, Parcel, Peer, RuntimeRequests, Service, Ticket, TimerId,
};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const CONTROL_CORE: CoreId = CoreId(0);

/// The interval between scans for idle replica connections.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(5);
/// During slow start, a new replica's share of the requests grows gradually. This is the interval between the increases.
const SLOW_START_INTERVAL: Duration = Duration::from_millis(20);
/// The interval between attempts to find a replica for the requests that have none.
const UNPLACED_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time that an access log line stays buffered.
const ACCESS_LOG_INTERVAL: Duration = Duration::from_millis(200);
/// The interval at which a shutdown checks whether it must still wait for its clients.
const DRAIN_INTERVAL: Duration = Duration::from_millis(250);
/// This much time at the end of a shutdown is reserved for stopping the replicas. When only this much is left, the balancer
/// stops waiting for its clients, even if the drain timeout has not expired.
const STOP_TIME: Duration = Duration::from_secs(1);

/// One core's share of the load balancer.
#[derive(Debug)]
pub struct Balancer {
    proxy: Proxy,
    controller: Option<Controller>,
    admin: AdminPort,
    traffic: Option<ListenerId>,
    /// When [`Timer::Controller`] is due.
    next_tick: Option<Instant>,
    /// The controller has handled an event, so it may have pending actions or a new deadline.
    is_controller_changed: bool,
    /// The pools that have replicas in slow start. A pool holds the replicas of one version of an application.
    slow_pools: BTreeSet<PoolId>,
    /// This core's state has been exported to a new process.
    has_exported: bool,
    /// When SIGTERM or SIGINT arrived.
    terminated_at: Option<Instant>,
    /// When the shutdown stops waiting for clients at the latest. This is `None` until the ports have been closed.
    drain_ends_at: Option<Instant>,
    /// This core has sent `ClientsGone` to core 0.
    has_reported: bool,
    is_complete: bool,
}

impl Service for Balancer {
    type Config = Config;
    type Message = Message;

    fn start(config: &Config, cx: &mut impl Context) -> Self {
        let (shard, seed) = (cx.shard(), cx.seed());
        Self {
            proxy: Proxy::new(shard, config, &seed),
            controller: (shard.core == CONTROL_CORE).then(|| Controller::new(config)),
            admin: AdminPort::new(&seed),
            traffic: None,
            next_tick: None,
            is_controller_changed: false,
            slow_pools: BTreeSet::new(),
            has_exported: false,
            terminated_at: None,
            drain_ends_at: None,
            has_reported: false,
            is_complete: false,
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context) {
        cx.runtime_requests().descriptor_reserve(ReserveRequest::Keep(Timer::Shortage.id()));
        self.traffic = Some(cx.listen(self.proxy.config.traffic.address.clone()));
        cx.set_timer(Timer::Cleanup.id(), CLEANUP_INTERVAL);
        if self.controller.is_some() {
            share(&self.proxy.admin_access.logins, cx);
        }
        let admin = self.proxy.config.admin.address.clone();
        if let Some(controller) = self.controller_mut() {
            // An operator must get in while visitors wait for descriptors.
            cx.runtime_requests().listen_for_nodes(admin);
            controller.begin(cx);
        }
        self.after_event(cx);
    }

    fn on_listen(&mut self, _: ListenerId, _: Listening, _: &mut impl Context) {
        // There is nothing to do here, because the program that runs this service reports whether listening succeeded.
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context) {
        match opened {
            Opened::Accepted { listener, from, identity: _ } => {
                let is_traffic = self.traffic == Some(listener);
                let port = if is_traffic { ClientPort::Traffic } else { ClientPort::Admin };
                self.proxy.on_client_open(conn, port, &from, cx);
            }
            Opened::Dialled if self.proxy.is_upstream(conn) => {
                self.proxy.on_upstream_open(conn, cx);
                self.proxy.send_queued(cx);
            }
            Opened::Dialled if self.proxy.approvals.owns(conn) => self.proxy.approvals.on_open(conn, cx),
            Opened::Dialled => {
                if let Some(controller) = self.controller_mut() {
                    controller.on_open(conn, cx);
                    self.after_event(cx);
                }
            }
            Opened::Pipe(..) => unreachable!("replicas are started without pipes"),
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if self.proxy.is_client(conn) {
            self.proxy.on_client_bytes(conn, input, cx);
        } else if self.proxy.is_upstream(conn) {
            self.proxy.on_upstream_bytes(conn, input, cx);
        } else if self.proxy.approvals.owns(conn) {
            self.proxy.approvals.on_bytes(conn, input, cx);
        } else if let Some(controller) = self.controller_mut() {
            controller.on_bytes(conn, input, cx);
        }
        self.after_event(cx);
    }

    fn relay_target(&self, conn: ConnId, cx: &impl Context) -> Option<(ConnId, u64)> {
        self.proxy.relay_target(conn, cx)
    }

    fn on_relayed(&mut self, conn: ConnId, count: usize, cx: &mut impl Context) {
        self.proxy.on_relayed(conn, count as u64, cx);
        self.after_event(cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.proxy.on_writable(conn, cx);
        self.after_event(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.proxy.is_client(conn) {
            self.proxy.on_client_read_closed(conn, cx);
        } else if self.proxy.is_upstream(conn) {
            self.proxy.on_upstream_read_closed(conn, cx);
        } else if self.proxy.approvals.owns(conn) {
            self.proxy.approvals.on_read_closed(conn, cx);
        } else if let Some(controller) = self.controller_mut() {
            controller.on_close(conn, DisconnectReason::Closed, cx);
        }
        self.after_event(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        if self.proxy.is_client(conn) {
            self.proxy.on_client_close(conn, cx);
        } else if self.proxy.is_upstream(conn) {
            self.proxy.on_upstream_close(conn, reason, cx);
        } else if self.proxy.approvals.owns(conn) {
            self.proxy.approvals.on_close(conn, reason, cx);
        } else if self.proxy.has_private_upstreams(conn) {
            self.proxy.close_private_upstreams(conn, cx);
        } else if let Some(controller) = self.controller_mut() {
            controller.on_close(conn, reason, cx);
        }
        self.after_event(cx);
    }

    fn on_message(&mut self, from: Peer, message: &ArchivedMessage, cx: &mut impl Context) {
        let Peer::Core(core) = from else { unreachable!("a balancer has one node") };
        match message {
            ArchivedMessage::ReplicaChanged { pool, number, index, id, change } => {
                let pool = PoolId(pool.to_native());
                self.proxy.pools[pool].view.count_change(number.to_native());
                self.proxy.changes += 1;
                self.apply_change(pool, ReplicaInstance::new(index.to_native(), id.to_native()), change, cx);
            }
            ArchivedMessage::ReplicaLeaving { pool, index, step } => {
                self.proxy.on_leaving(PoolId(pool.into()), ReplicaIndex(index.into()), owned(step), cx);
            }
            ArchivedMessage::Directories { pool, serving, previous } => {
                let app = self.proxy.pools[PoolId(pool.to_native())].app;
                self.proxy.apps[app].releases.update(serving, previous);
            }
            ArchivedMessage::PoolChanged { pool, change } => {
                self.proxy.change_pool(PoolId(pool.to_native()), change, cx);
            }
            ArchivedMessage::ControlResponse { conn, status, body } => {
                let conn = ConnId::from_bits(conn.to_native());
                self.proxy.respond(conn, status.to_native(), JSON, body.as_bytes(), cx);
            }
            ArchivedMessage::Place { pool, index, core, ticket } => {
                let waiter = Waiter { core: CoreId(core.into()), ticket: ticket.into() };
                let place = Place { pool: PoolId(pool.into()), index: ReplicaIndex(index.into()), waiter };
                self.proxy.deliver_place(place, cx);
            }
            ArchivedMessage::TokenRequest { ticket, bucket, interval_ns, burst } => {
                let bucket =
                    Bucket { id: bucket.into(), interval_ns: interval_ns.into(), burst: burst.into() };
                self.proxy.rate_limiter.on_request(core, ticket.into(), bucket, cx);
            }
            ArchivedMessage::TokenResponse { ticket, wait_ns } => {
                self.proxy.on_token_response(ticket.into(), wait_ns.into(), cx);
            }
            ArchivedMessage::ConfirmChanges { ticket } => {
                cx.send_to_core(core, Message::ChangesConfirmed { ticket: ticket.into() });
            }
            ArchivedMessage::ReplicaIdle { .. }
            | ArchivedMessage::ChangesConfirmed { .. }
            | ArchivedMessage::ReplicaFailing { .. }
            | ArchivedMessage::ControlRequest { .. }
            | ArchivedMessage::RequestFailed { .. }
            | ArchivedMessage::ClientsGone => {
                let Some(controller) = self.controller_mut() else { unreachable!("core 0 gets these") };
                controller.on_message(core, message, cx);
            }
        }
        self.after_event(cx);
    }

    fn on_parcel(&mut self, _: CoreId, parcel: Parcel, cx: &mut impl Context) {
        let unknown = Err::<(), _>(parcel)
            .or_else(|parcel| parcel.open::<Survey>().map(|survey| self.on_survey(survey, cx)))
            .or_else(|parcel| parcel.open::<SurveyResult>().map(|result| self.on_survey_result(&result)))
            .or_else(|parcel| parcel.open::<Problem>().map(|problem| self.on_lost_work(problem, cx.now())))
            .or_else(|parcel| {
                parcel
                    .open::<(PoolId, Arc<SharedPool>)>()
                    .map(|(pool, shared)| self.proxy.pools[pool].view.shared = shared)
            });
        if let Err(parcel) = unknown {
            self.proxy.admin_access.logins =
                parcel.open::<SharedLogins>().expect("core 0 shares nothing else");
        }
        self.after_event(cx);
    }

    fn on_transfer(&mut self, conn: Option<ConnId>, state: Parcel, cx: &mut impl Context) {
        self.proxy.on_upstream_lent(conn, state, cx);
        self.after_event(cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) {
        match self.proxy.timers.expire(timer) {
            Some(Timer::Controller) => {
                self.next_tick = None;
                if let Some(controller) = self.controller_mut() {
                    controller.tick(cx);
                }
            }
            Some(Timer::Cleanup) => {
                self.proxy.close_idle_upstreams(self.proxy.config.timeouts.idle, cx);
                self.proxy.metrics.latencies.rotate();
                self.proxy.apps.rotate_metrics();
                self.proxy.cached_files.sweep(cx.now());
                cx.set_timer(Timer::Cleanup.id(), CLEANUP_INTERVAL);
            }
            Some(Timer::SlowStart) => self.continue_slow_starts(cx),
            Some(Timer::RequestCheck) => self.proxy.check_requests(cx),
            Some(Timer::Compression) => self.proxy.run_compression_steps(cx),
            Some(Timer::Unplaced) => self.proxy.place_unplaced(cx),
            Some(Timer::Shortage) => self.proxy.reclaim_descriptors(cx),
            Some(Timer::Starved) => self.proxy.retry_starved(cx),
            Some(Timer::AccessLog) => self.proxy.access_log.flush(),
            Some(Timer::Drain) => self.continue_drain(cx),
            None if self.proxy.approvals.on_timer(timer, cx) => {}
            None => self.proxy.on_timer(ConnId::from_bits(timer.0), cx),
        }
        self.after_event(cx);
    }

    fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &mut impl Context) {
        if let Some(controller) = self.controller_mut() {
            controller.on_child(child, &event, cx);
        }
        self.after_event(cx);
    }

    fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, LookupError>,
        cx: &mut impl Context,
    ) {
        if let Some(controller) = self.controller_mut() {
            controller.on_resolved(ticket, found, cx.now());
        }
        self.after_event(cx);
    }

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Context) {
        if ticket == PROXY_WORK {
            self.proxy.on_work_done(result, cx);
        } else if ticket == BUFFER_WORK {
            self.proxy.on_buffer_work_done(result, cx);
        } else if let Some(controller) = self.controller_mut() {
            controller.on_work_done(ticket, result, cx);
        }
        self.after_event(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context) {
        if let Some(controller) = &mut self.controller {
            controller.on_metrics(cores, cx.now());
            self.admin.on_metrics(ticket, cores, controller, &mut self.proxy, cx);
        }
        self.after_event(cx);
    }

    fn on_reload(&mut self, config: &Config, cx: &mut impl Context) {
        self.proxy.reload(config, cx.shard());
        self.proxy.place_unplaced(cx);
        if let Some(controller) = self.controller_mut() {
            controller.on_reload(config, cx);
        }
        self.after_event(cx);
    }

    fn on_reload_failed(&mut self, why: &str, cx: &mut impl Context) {
        if let Some(controller) = self.controller_mut() {
            controller.on_reload_failed(why, cx);
        }
        self.after_event(cx);
    }

    fn delays_shutdown(_: &Config) -> bool {
        true
    }

    fn on_termination_signal(&mut self, cx: &mut impl Context) {
        self.terminated_at = Some(cx.now());
        if let Some(latest) = self.drain_ends_at {
            self.limit_drain(latest, cx);
        } else if let Some(controller) = self.controller_mut() {
            controller.on_termination_signal(cx.now());
        }
        self.after_event(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context) {
        if let Some(certificates) = &self.proxy.config.https.source {
            certificates.stop();
        }
        let since = self.terminated_at.unwrap_or(cx.now());
        self.proxy.shut_down(Drain { since, keeps_visitors_out: !self.has_exported }, cx);
        if let Some(controller) = self.controller_mut() {
            controller.shut_down(cx);
        }
        let span = by.since(cx.now());
        self.limit_drain(cx.now() + span.saturating_sub(STOP_TIME.min(span / 2)), cx);
        self.after_event(cx);
    }

    fn on_upgrade(&mut self, cx: &mut impl Context) {
        match self.controller_mut() {
            Some(controller) => controller.begin_upgrade(),
            None => {
                self.has_exported = true;
                cx.export_state(&[]);
            }
        }
        self.after_event(cx);
    }

    fn on_upgrade_aborted(&mut self, cx: &mut impl Context) {
        self.has_exported = false;
        if let Some(controller) = self.controller_mut() {
            controller.abort_upgrade(cx);
        }
        self.after_event(cx);
    }

    fn on_import_state(&mut self, _: CoreId, state: &[u8]) {
        if let Some(controller) = self.controller_mut() {
            controller.import_state(state);
        }
    }

    fn metrics(&self, into: &mut Metrics) {
        if self.controller.is_some() {
            self.proxy.config.https.write_metrics(into);
        }
        self.proxy.write_metrics(self.controller.as_ref().map(Controller::replica_counts), into);
        if let Some(controller) = &self.controller {
            controller.write_metrics(into);
        }
    }
}

impl Balancer {
    /// Returns the controller for handling an event. It also sets `is_controller_changed`, so that `after_event` executes
    /// the controller's actions. Events that only the proxy handles leave that flag unset, and `after_event` then skips the
    /// controller.
    fn controller_mut(&mut self) -> Option<&mut Controller> {
        self.is_controller_changed = true;
        self.controller.as_mut()
    }

    /// Performs the work that the components queued while handling an event.
    fn after_event(&mut self, cx: &mut impl Context) {
        self.proxy.handle_approvals(cx);
        self.proxy.send_queued(cx);
        if self.proxy.has_unplaced() {
            self.proxy.timers.schedule(Timer::Unplaced, UNPLACED_INTERVAL, cx);
        }
        if self.proxy.access_log.has_buffered_lines() {
            self.proxy.timers.schedule(Timer::AccessLog, ACCESS_LOG_INTERVAL, cx);
        }
        for request in core::mem::take(&mut self.proxy.received) {
            self.on_own_request(request, cx);
        }
        for (PoolId(pool), ReplicaInstance { index, id }) in core::mem::take(&mut self.proxy.idle) {
            cx.send_to_core(CONTROL_CORE, Message::ReplicaIdle { pool, index: index.0, id });
        }
        for (PoolId(pool), ReplicaInstance { index, id }) in core::mem::take(&mut self.proxy.failing) {
            cx.send_to_core(CONTROL_CORE, Message::ReplicaFailing { pool, index: index.0, id });
        }
        if self.drain_ends_at.is_some() && !self.has_reported && !self.proxy.has_clients() {
            self.has_reported = true;
            cx.send_to_core(CONTROL_CORE, Message::ClientsGone);
        }
        if core::mem::take(&mut self.is_controller_changed)
            && let Some(controller) = &mut self.controller
        {
            controller.execute_actions(cx);
            if let Some(state) = controller.export_state() {
                self.has_exported = true;
                cx.export_state(state.as_bytes());
                controller.execute_actions(cx);
            }
            let next = controller.next_tick();
            if next != self.next_tick {
                self.next_tick = next;
                cx.set_timer_at(Timer::Controller.id(), next);
            }
        }
        if self.has_reported
            && !self.is_complete
            && self.controller.as_ref().is_none_or(|controller| controller.has_stopped(cx.shard().cores))
        {
            self.is_complete = true;
            self.proxy.approvals.close_idle(cx);
            self.proxy.access_log.flush();
            cx.shutdown_complete();
        }
    }

    fn on_own_request(&mut self, received: ReceivedRequest, cx: &mut impl Context) {
        let ReceivedRequest { conn, request, body } = received;
        match request {
            OwnRequest::Control { app, action, is_json, authorization } => {
                let conn = conn.to_bits();
                let request = Message::ControlRequest { conn, app, action, is_json, body, authorization };
                cx.send_to_core(CONTROL_CORE, request);
            }
            OwnRequest::Admin(request) => {
                self.is_controller_changed = true;
                let Some(controller) = &mut self.controller else {
                    unreachable!("only core 0 has the admin port")
                };
                self.admin.on_request(conn, *request, controller, &mut self.proxy, cx);
            }
        }
    }

    fn apply_change(
        &mut self,
        pool: PoolId,
        instance: ReplicaInstance,
        change: &ArchivedReplicaChange,
        cx: &mut impl Context,
    ) {
        let index = instance.index;
        match change {
            ArchivedReplicaChange::Join { name, endpoint, is_warm } => {
                self.proxy.pools[pool].responses.add_replica(index, name);
                self.proxy.pools[pool].view.join(
                    instance,
                    name,
                    owned(endpoint),
                    *is_warm,
                    cx.shard(),
                    cx.now(),
                );
                if self.proxy.pools[pool].view.has_slow_starts() {
                    self.slow_pools.insert(pool);
                    self.continue_slow_starts(cx);
                }
            }
            ArchivedReplicaChange::Eject => {
                self.proxy.pools[pool].view.set_rotation(index, Rotation::Ejected)
            }
            ArchivedReplicaChange::Readmit => self.proxy.pools[pool].view.set_rotation(index, Rotation::In),
            ArchivedReplicaChange::Drain => self.proxy.drain_replica(pool, index, cx),
            ArchivedReplicaChange::Leave => self.proxy.remove_replica(pool, index, cx),
        }
        self.proxy.place_unplaced(cx);
    }

    fn on_survey(&mut self, survey: Survey, cx: &mut impl Context) {
        let result = SurveyResult { has_requests: self.proxy.on_survey(&survey, cx), survey };
        cx.send_parcel(CONTROL_CORE, Parcel::new(result, size_of::<SurveyResult>()));
    }

    fn on_survey_result(&mut self, result: &SurveyResult) {
        self.controller_mut().expect("core 0 gets the results").on_survey_result(result);
    }

    fn on_lost_work(&mut self, problem: Problem, now: Instant) {
        self.controller_mut().expect("core 0 gets the problems").report_lost_work(problem, now);
    }

    /// Sets the latest end of the wait for clients. No request arrives any more, so one drain timeout is enough for all of them. After a
    /// hot upgrade, only a signal imposes that limit.
    fn limit_drain(&mut self, mut latest: Instant, cx: &mut impl Context) {
        if !self.has_exported || self.terminated_at.is_some() {
            latest = latest.min(cx.now() + self.proxy.config.longest(|timeouts| timeouts.drain));
        }
        self.drain_ends_at = Some(latest);
        self.continue_drain(cx);
    }

    fn continue_drain(&mut self, cx: &mut impl Context) {
        let Some(ends_at) = self.drain_ends_at else { return };
        let is_overdue = ends_at <= cx.now();
        self.proxy.continue_shutdown(is_overdue, cx);
        cx.set_timer_at(Timer::Drain.id(), (!is_overdue).then(|| ends_at.min(cx.now() + DRAIN_INTERVAL)));
        if is_overdue && let Some(controller) = self.controller_mut() {
            controller.stop_all(cx.now());
        }
    }

    fn continue_slow_starts(&mut self, cx: &mut impl Context) {
        self.slow_pools.retain(|pool| {
            let view = &mut self.proxy.pools[*pool].view;
            view.advance_slow_starts(cx.now());
            view.has_slow_starts()
        });
        let next = (!self.slow_pools.is_empty()).then(|| cx.now() + SLOW_START_INTERVAL);
        cx.set_timer_at(Timer::SlowStart.id(), next);
    }

    /// Returns the registry of replicas for a balancer without applications. Only core 0 has it, so other cores return `None`.
    #[must_use]
    pub fn registry(&self) -> Option<&ReplicaRegistry> {
        self.controller.as_ref()?.pools.get(&PoolId::DEFAULT).map(|pool| &pool.registry)
    }

    /// Returns this core's view of the replicas in the default pool, which is the only pool of a balancer without applications.
    #[must_use]
    pub fn view(&self) -> &CoreView {
        &self.proxy.pools[PoolId::DEFAULT].view
    }
}
