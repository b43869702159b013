//! The balancer service on each core. It routes each event to the component that handles it.
//!
//! Every core has a [`Proxy`] for its clients, and core 0 also has the [`Controller`]. A shutdown first lets the
//! clients on all cores finish, then stops the replicas, and then ends the program.

use crate::admin::AdminPort;
use crate::balancing::{CoreView, Rotation};
use crate::config::{Config, Settings};
use crate::control::JSON;
use crate::controller::Controller;
use crate::message::{ArchivedMessage, ArchivedReplicaChange, Context, Message, parse_join_address};
use crate::proxy::{ClientPort, OwnRequest, Proxy, ReceivedRequest};
use crate::replica_id::ReplicaInstance;
use crate::replicas::ReplicaRegistry;
use machine::{
    ChildEvent, ChildId, ConnId, CoreId, DisconnectReason, Input, Instant, ListenerId, Listening, Metrics,
    Opened, Peer, Service, Ticket, TimerId,
};
use std::marker::PhantomData;
use std::net::IpAddr;
use std::time::Duration;

const CONTROL_CORE: CoreId = CoreId(0);

// The service's timers. Connection timers have ids of at least 2^32.
const CONTROLLER: TimerId = TimerId(1);
const CLEANUP: TimerId = TimerId(2);
const SLOW_START: TimerId = TimerId(3);
const DRAIN_OVER: TimerId = TimerId(4);
const UNPLACED: TimerId = TimerId(5);
const ACCESS_LOG: TimerId = TimerId(6);

/// The interval between scans for idle replica connections.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between weight increases during slow start.
const SLOW_START_INTERVAL: Duration = Duration::from_millis(20);
/// The interval between attempts to place requests that have no replica.
const UNPLACED_INTERVAL: Duration = Duration::from_millis(20);
/// The longest time that an access log line stays buffered.
const ACCESS_LOG_INTERVAL: Duration = Duration::from_millis(200);
/// The time reserved at the end of a shutdown for stopping replicas. When only this much time is left, the remaining
/// clients are disconnected even if the drain timeout has not expired.
const STOP_TIME: Duration = Duration::from_secs(1);

/// One core's share of the load balancer. `C` is the type of its configuration: [`Config`] or [`Settings`].
#[derive(Debug)]
pub struct Balancer<C = Config> {
    proxy: Proxy,
    controller: Option<Controller>,
    admin: AdminPort,
    traffic: Option<ListenerId>,
    /// When [`CONTROLLER`] is due.
    next_tick: Option<Instant>,
    /// Whether [`UNPLACED`] is set.
    is_placing: bool,
    /// Whether [`ACCESS_LOG`] is set.
    is_logging: bool,
    /// This core's state has been exported to a new process.
    has_exported: bool,
    is_shutting_down: bool,
    /// This core has sent `ClientsGone` to core 0.
    has_reported: bool,
    is_complete: bool,
    shutdown_drain: Option<Duration>,
    config_type: PhantomData<fn(C)>,
}

impl<C: Clone + Into<Settings> + 'static> Service for Balancer<C> {
    type Config = C;
    type Message = Message;

    fn start(config: &C, cx: &mut impl Context) -> Self {
        let settings: Settings = config.clone().into();
        let (shard, seed) = (cx.shard(), cx.seed());
        Self {
            proxy: Proxy::new(shard, &settings, &seed),
            controller: (shard.core == CONTROL_CORE).then(|| Controller::new(shard, &settings, &seed)),
            admin: AdminPort::new(&seed),
            traffic: None,
            next_tick: None,
            is_placing: false,
            is_logging: false,
            has_exported: false,
            is_shutting_down: false,
            has_reported: false,
            is_complete: false,
            shutdown_drain: settings.shutdown_drain,
            config_type: PhantomData,
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context) {
        self.traffic = Some(cx.listen(self.proxy.config.traffic.clone()));
        cx.set_timer(CLEANUP, CLEANUP_INTERVAL);
        if let Some(controller) = &mut self.controller {
            cx.listen(self.proxy.config.admin.clone());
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
            Opened::Dialled if self.proxy.is_upstream(conn) => self.proxy.on_upstream_open(conn, cx),
            Opened::Dialled => {
                if let Some(controller) = &mut self.controller {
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
        } else if let Some(controller) = &mut self.controller {
            controller.on_bytes(conn, input, cx);
        }
        self.after_event(cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.proxy.on_writable(conn, cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.proxy.is_client(conn) {
            self.proxy.on_client_read_closed(conn, cx);
        } else if self.proxy.is_upstream(conn) {
            self.proxy.on_upstream_read_closed(conn, cx);
        } else if let Some(controller) = &mut self.controller {
            controller.on_close(conn, DisconnectReason::Closed, cx);
        }
        self.after_event(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        if self.proxy.is_client(conn) {
            self.proxy.on_client_close(conn, cx);
        } else if self.proxy.is_upstream(conn) {
            self.proxy.on_upstream_close(conn, reason, cx);
        } else if let Some(controller) = &mut self.controller {
            controller.on_close(conn, reason, cx);
        }
        self.after_event(cx);
    }

    fn on_message(&mut self, from: Peer, message: &ArchivedMessage, cx: &mut impl Context) {
        let Peer::Core(core) = from else { unreachable!("a balancer has one node") };
        match message {
            ArchivedMessage::ReplicaChanged { number, index, id, change } => {
                self.proxy.view.count_change(number.to_native());
                self.apply_change(ReplicaInstance::new(index.to_native(), id.to_native()), change, cx);
            }
            ArchivedMessage::ReplicasExpected { is_expected } => {
                self.proxy.view.set_expecting(*is_expected);
                self.proxy.place_unplaced(cx);
            }
            ArchivedMessage::ControlResponse { conn, status, body } => {
                let conn = ConnId::from_bits(conn.to_native());
                self.proxy.respond(conn, status.to_native(), JSON, body.as_bytes(), cx);
            }
            ArchivedMessage::ReplicaIdle { .. }
            | ArchivedMessage::ReplicaFailing { .. }
            | ArchivedMessage::ControlRequest { .. }
            | ArchivedMessage::ClientsGone => {
                let Some(controller) = &mut self.controller else { unreachable!("core 0 gets these") };
                controller.on_message(core, message, cx);
            }
        }
        self.after_event(cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context) {
        match timer {
            CONTROLLER => {
                self.next_tick = None;
                if let Some(controller) = &mut self.controller {
                    controller.tick(cx);
                }
            }
            CLEANUP => {
                self.proxy.close_idle_upstreams(cx);
                self.proxy.metrics.rotate();
                cx.set_timer(CLEANUP, CLEANUP_INTERVAL);
            }
            SLOW_START => {
                self.proxy.view.advance_slow_starts(cx.now());
                self.continue_slow_starts(cx);
            }
            UNPLACED => {
                self.is_placing = false;
                self.proxy.place_unplaced(cx);
            }
            ACCESS_LOG => {
                self.is_logging = false;
                self.proxy.access_log.flush();
            }
            DRAIN_OVER => {
                if self.drain_timeout().is_some() {
                    self.proxy.disconnect_clients(cx);
                }
                if let Some(controller) = &mut self.controller {
                    controller.registry.stop_all(cx.now());
                }
            }
            connection_timer => self.proxy.on_timer(connection_timer, cx),
        }
        self.after_event(cx);
    }

    fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &mut impl Context) {
        if let Some(controller) = &mut self.controller {
            controller.registry.on_child(child, &event, cx.now());
        }
        self.after_event(cx);
    }

    fn on_resolved(&mut self, ticket: Ticket, found: Result<Vec<IpAddr>, Box<str>>, cx: &mut impl Context) {
        if let Some(controller) = &mut self.controller {
            controller.registry.on_resolved(ticket, found, cx.now());
        }
        self.after_event(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context) {
        if let Some(controller) = &self.controller {
            self.admin.on_metrics(ticket, cores, &controller.registry, &mut self.proxy, cx);
        }
        self.after_event(cx);
    }

    fn on_reload(&mut self, config: &C, cx: &mut impl Context) {
        let settings: Settings = config.clone().into();
        self.shutdown_drain = settings.shutdown_drain;
        self.proxy.reload(&settings, cx.shard());
        if let Some(controller) = &mut self.controller {
            controller.reload(&settings, cx.now());
            self.admin.on_reload(Ok(controller.registry.held_back()), &mut self.proxy, cx);
        }
        self.after_event(cx);
    }

    fn on_reload_failed(&mut self, why: &str, cx: &mut impl Context) {
        self.admin.on_reload(Err(why), &mut self.proxy, cx);
        self.after_event(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context) {
        self.is_shutting_down = true;
        self.proxy.shut_down(self.has_exported, cx);
        if let Some(controller) = &mut self.controller {
            controller.shut_down(cx);
        }
        let span = by.since(cx.now());
        let latest = span.saturating_sub(STOP_TIME.min(span / 2));
        cx.set_timer(DRAIN_OVER, self.drain_timeout().map_or(latest, |drain| drain.min(latest)));
        self.after_event(cx);
    }

    fn on_upgrade(&mut self, cx: &mut impl Context) {
        match &mut self.controller {
            Some(controller) => controller.registry.begin_upgrade(),
            None => {
                self.has_exported = true;
                cx.export_state(&[]);
            }
        }
        self.after_event(cx);
    }

    fn on_upgrade_aborted(&mut self, cx: &mut impl Context) {
        self.has_exported = false;
        if let Some(controller) = &mut self.controller {
            controller.registry.abort_upgrade(cx.clocks());
        }
        self.after_event(cx);
    }

    fn on_import_state(&mut self, _: CoreId, state: &[u8]) {
        if let Some(controller) = &mut self.controller {
            controller.registry.import_state(state);
        }
    }

    fn metrics(&self, into: &mut Metrics) {
        let replicas = self.registry().map(|registry| {
            let healthy = registry.listed().filter(|replica| replica.state.is_serving());
            (healthy.count(), registry.listed().count())
        });
        self.proxy.write_metrics(replicas, into);
    }
}

impl<C> Balancer<C> {
    /// Performs the work that the components queued while handling an event.
    fn after_event(&mut self, cx: &mut impl Context) {
        self.proxy.send_queued(cx);
        if self.proxy.has_unplaced() && !self.is_placing {
            self.is_placing = true;
            cx.set_timer(UNPLACED, UNPLACED_INTERVAL);
        }
        if self.proxy.access_log.has_buffered_lines() && !self.is_logging {
            self.is_logging = true;
            cx.set_timer(ACCESS_LOG, ACCESS_LOG_INTERVAL);
        }
        for request in core::mem::take(&mut self.proxy.received) {
            self.on_own_request(request, cx);
        }
        for ReplicaInstance { index, id } in core::mem::take(&mut self.proxy.idle) {
            cx.send_to_core(CONTROL_CORE, Message::ReplicaIdle { index: index.0, id });
        }
        for ReplicaInstance { index, id } in core::mem::take(&mut self.proxy.failing) {
            cx.send_to_core(CONTROL_CORE, Message::ReplicaFailing { index: index.0, id });
        }
        if self.is_shutting_down && !self.has_reported && !self.proxy.has_clients() {
            self.has_reported = true;
            cx.send_to_core(CONTROL_CORE, Message::ClientsGone);
        }
        if let Some(controller) = &mut self.controller {
            if let Some(state) = controller.registry.export_state() {
                self.has_exported = true;
                cx.export_state(state.as_bytes());
            }
            controller.execute_actions(cx);
            let next = controller.next_tick();
            if next != self.next_tick {
                self.next_tick = next;
                cx.set_timer_at(CONTROLLER, next);
            }
        }
        let have_replicas_stopped = self.controller.as_ref().is_none_or(|controller| controller.has_stopped);
        if self.has_reported && have_replicas_stopped && !self.is_complete {
            self.is_complete = true;
            self.proxy.access_log.flush();
            cx.shutdown_complete();
        }
    }

    fn on_own_request(&mut self, received: ReceivedRequest, cx: &mut impl Context) {
        let ReceivedRequest { conn, request, body } = received;
        match request {
            OwnRequest::Control { action, is_json } => {
                let conn = conn.to_bits();
                cx.send_to_core(CONTROL_CORE, Message::ControlRequest { conn, action, is_json, body });
            }
            OwnRequest::Admin { method, target } => {
                let Some(controller) = &mut self.controller else {
                    unreachable!("only core 0 has the admin port")
                };
                let (registry, proxy) = (&mut controller.registry, &mut self.proxy);
                self.admin.on_request(conn, &method, &target, registry, proxy, cx);
            }
        }
    }

    fn apply_change(
        &mut self,
        instance: ReplicaInstance,
        change: &ArchivedReplicaChange,
        cx: &mut impl Context,
    ) {
        let index = instance.index;
        match change {
            ArchivedReplicaChange::Join { name, address, is_warm } => {
                self.proxy.metrics.add_replica(index, name);
                self.proxy.view.join(instance, name, parse_join_address(address), *is_warm, cx.now());
                if self.proxy.view.has_slow_starts() {
                    self.continue_slow_starts(cx);
                }
            }
            ArchivedReplicaChange::Eject => self.proxy.view.set_rotation(index, Rotation::Ejected),
            ArchivedReplicaChange::Readmit => self.proxy.view.set_rotation(index, Rotation::In),
            ArchivedReplicaChange::Drain => self.proxy.drain_replica(index, cx),
            ArchivedReplicaChange::Leave => self.proxy.remove_replica(index, cx),
        }
        self.proxy.place_unplaced(cx);
    }

    /// Returns how long clients may take to finish during this shutdown. After a hot upgrade, clients keep their
    /// connections until the process exits.
    fn drain_timeout(&self) -> Option<Duration> {
        self.shutdown_drain.filter(|_| !self.has_exported)
    }

    fn continue_slow_starts(&self, cx: &mut impl Context) {
        let next = self.proxy.view.has_slow_starts().then(|| cx.now() + SLOW_START_INTERVAL);
        cx.set_timer_at(SLOW_START, next);
    }

    /// The registry of replicas, on core 0.
    #[must_use]
    pub fn registry(&self) -> Option<&ReplicaRegistry> {
        self.controller.as_ref().map(|controller| &controller.registry)
    }

    /// The replicas as this core sees them.
    #[must_use]
    pub fn view(&self) -> &CoreView {
        &self.proxy.view
    }
}
