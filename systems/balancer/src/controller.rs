//! The control plane on core 0. It owns the applications and their pools, and passes each event to the right pool. A *pool*
//! holds the replicas of one version of one application.
//!
//! An event marks its pool as changed, and [`Controller::execute_actions`] visits only the changed pools. Connections,
//! child processes and deadlines are each mapped to their pool, so the cost of a request or a health check does not depend on the number of
//! applications.

mod applications;
mod candidates;
mod conditions;
mod confirmations;
mod deploys;
mod host_calls;
mod hot_upgrade;
mod inspections;
mod jobs;
mod limit_counters;
mod operation;
mod pool;
mod problem_list;
mod processes;
mod reloads;
mod wind_down;
mod workers;

pub(crate) use applications::{App, Refusal};
pub(crate) use inspections::Waiter;
pub(crate) use operation::Order;
pub(crate) use pool::Pool;

use crate::config::{Config, Role};
use crate::control::after_upgrade::Forwarding;
use crate::control::{ControlRequest, Requester, error_body};
use crate::docker::{ContainerEvent, Engine, StopMode};
use crate::message::{ArchivedMessage, Context, SurveyResult, owned};
use crate::problems::{Kind, Problem};
use crate::replica_id::{PoolId, ReplicaInstance, RunIds};
use crate::replicas::{Replica, ReplicaRegistry};
use crate::shortage::with_priority;
use confirmations::Confirmations;
use host_calls::HostCalls;
use inspections::Inspections;
use limit_counters::LimitCounters;
use machine::{
    ChildId, ConnId, CoreId, DisconnectReason, Input, Instant, LookupError, RuntimeRequests, Ticket,
};
use operation::Stage;
use problem_list::ProblemList;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use wind_down::WindDown;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// A hot upgrade has begun, and the new process waits for this process to export its state.
    Upgrading,
    /// The state has been exported to the new process, but that process may still fail to start.
    Exported,
    /// A new process has taken over, and answers the control requests `/rep`, `/add` and `/rm`.
    Replaced,
    ShuttingDown,
}

/// A replica's process.
#[derive(Clone, Copy, Debug)]
struct Process {
    pool: PoolId,
    replica: ReplicaInstance,
    /// The assigned port, or 0 if the process listens on a Unix socket.
    port: u16,
    /// Whether the state directory has files for the process, such as the FIFO for its output.
    has_files: bool,
}

/// Owns all pools. Each pool has a registry, which tracks the pool's replicas and decides what to do with them. The controller
/// performs the resulting I/O.
#[derive(Debug)]
pub(crate) struct Controller {
    pub(crate) config: Config,
    pub(crate) apps: BTreeMap<Box<str>, App>,
    pub(crate) pools: BTreeMap<PoolId, Box<Pool>>,
    pub(crate) problems: ProblemList,
    inspections: Inspections,
    limit_counters: LimitCounters,
    /// Whether a hot upgrade may have kept the supervisor of a release that ignores `Command::stops_group`.
    has_old_supervisor: bool,
    last_pool: PoolId,
    free_pools: Vec<PoolId>,
    /// The pools that may have pending actions or a new deadline.
    changed: BTreeSet<PoolId>,
    deadlines: BTreeSet<(Instant, PoolId)>,
    probe_owners: BTreeMap<ConnId, PoolId>,
    /// The DNS lookups in progress, by the ticket that was given to the runtime. Each value holds the pool that requested the
    /// lookup and the ticket that the pool's registry uses for it.
    lookups: BTreeMap<u64, (PoolId, Ticket)>,
    last_lookup: u64,
    /// When a health check that lacked a descriptor, a port or memory was last reported.
    starved_check_at: Option<Instant>,
    run_ids: RunIds,
    children: BTreeMap<ChildId, Process>,
    /// The ports of all processes, including those that do not listen yet.
    ports: BTreeSet<u16>,
    engine: Option<Engine>,
    /// After a hot upgrade, the containers of the previous process. `engine` must not mistake them for leftovers of an earlier
    /// run and remove them.
    inherited_containers: Vec<Box<str>>,
    host_calls: HostCalls,
    confirmations: Confirmations,
    reloads: reloads::ReloadQueue,
    /// Control requests that were forwarded to the new process after a hot upgrade.
    forwarding: Forwarding,
    /// The state that the previous process exported in a hot upgrade. It is kept here until [`Controller::begin`] uses it.
    imported: Vec<u8>,
    phase: Phase,
    /// The first part of a shutdown, in which the ports are still open.
    wind_down: Option<WindDown>,
    /// The number of cores that have no clients left during shutdown.
    cores_done: u16,
    is_stopping: bool,
}

impl Controller {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            config: config.clone(),
            apps: BTreeMap::new(),
            pools: BTreeMap::new(),
            problems: ProblemList::new(config),
            inspections: Inspections::default(),
            limit_counters: LimitCounters::default(),
            has_old_supervisor: false,
            last_pool: PoolId::DEFAULT,
            free_pools: Vec::new(),
            changed: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            probe_owners: BTreeMap::new(),
            lookups: BTreeMap::new(),
            last_lookup: 0,
            starved_check_at: None,
            run_ids: RunIds::default(),
            children: BTreeMap::new(),
            ports: BTreeSet::new(),
            engine: None,
            inherited_containers: Vec::new(),
            host_calls: HostCalls::default(),
            confirmations: Confirmations::default(),
            reloads: reloads::ReloadQueue::default(),
            forwarding: Forwarding::new(config.admin.requires_tls),
            imported: Vec::new(),
            phase: Phase::Running,
            wind_down: None,
            cores_done: 0,
            is_stopping: false,
        }
    }

    /// Starts the first replicas, or takes over the previous process's replicas.
    pub(crate) fn begin(&mut self, cx: &mut impl Context) {
        if let Err(why) = self.take_over(cx) {
            // The previous process may kill this one before it has printed its failure.
            log(self.config.logs.warn, "", why);
            return cx.fail(why);
        }
        self.update_applications(true, cx);
        self.inspect_if_due(cx);
    }

    pub(crate) fn on_termination_signal(&mut self, now: Instant) {
        let drain = self.config.longest(|timeouts| timeouts.drain);
        self.wind_down.get_or_insert_with(|| WindDown::new(None, drain, self.config.logs.inform, now));
    }

    /// Stops the workers after a termination signal, and closes the ports once the wind-down is over. An exported state belongs to the
    /// new process unless that process fails, so the outcome of the upgrade is awaited first.
    fn continue_shutdown(&mut self, cx: &mut impl Context) {
        if self.wind_down.is_none() || self.phase == Phase::Exported {
            return;
        }
        if self.phase != Phase::ShuttingDown {
            self.abort_upgrade(cx);
            self.phase = Phase::ShuttingDown;
            self.changed.extend(self.pools.keys());
            let workers = self.pools.iter().filter(|(_, pool)| matches!(pool.config.role, Role::Worker(_)));
            let workers: Vec<PoolId> = workers.map(|(id, _)| *id).collect();
            workers.into_iter().for_each(|id| self.retire(id, cx.now()));
        }
        let pools = self.pools.values().map(|pool| &**pool);
        if self.wind_down.take_if(|wind_down| wind_down.advance(pools, cx)).is_some() {
            cx.runtime_requests().begin_shutdown();
        }
    }

    pub(crate) fn on_survey_result(&mut self, result: &SurveyResult) {
        let Some(name) = &result.survey.app else {
            return self.wind_down.iter_mut().for_each(|wind_down| wind_down.on_result(result));
        };
        if let Some(app) = self.apps.get_mut(name)
            && let Some(operation) = &mut app.operation
            && let Stage::WindingDown { wind_down, .. } = &mut operation.stage
        {
            wind_down.on_result(result);
            self.changed.insert(app.active);
        }
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.phase == Phase::ShuttingDown
    }

    /// Handles the closing of the ports. If the shutdown follows a hot upgrade, this process leaves two jobs to the new process from here
    /// on: answering control requests and logging the output of containers.
    pub(crate) fn shut_down(&mut self, cx: &mut impl Context) {
        self.wind_down = None;
        self.phase = if self.phase == Phase::Exported { Phase::Replaced } else { Phase::ShuttingDown };
        self.changed.extend(self.pools.keys());
        if let Some(engine) = self.engine.as_mut().filter(|_| self.phase == Phase::Replaced) {
            engine.stop_following_output(cx);
        }
    }

    pub(crate) fn stop_all(&mut self, now: Instant) {
        self.is_stopping = true;
        self.registries_mut().for_each(|registry| registry.stop_all(now));
    }

    /// Whether the program is shutting down and all replicas have stopped. All `cores` must have finished too, because each reports its
    /// interrupted requests to this core.
    pub(crate) fn has_stopped(&self, cores: u16) -> bool {
        self.cores_done == cores
            && self.host_calls.is_idle()
            && self.pools.values().all(|pool| pool.has_stopped)
    }

    /// Returns a pool and marks it as changed.
    pub(crate) fn pool_mut(&mut self, id: PoolId) -> Option<&mut Pool> {
        let pool = self.pools.get_mut(&id)?;
        self.changed.insert(id);
        Some(pool)
    }

    fn registries_mut(&mut self) -> impl Iterator<Item = &mut ReplicaRegistry> {
        self.changed.extend(self.pools.keys());
        self.pools.values_mut().map(|pool| &mut pool.registry)
    }

    pub(crate) fn on_open(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.on_probe_event(conn, cx.now(), |probes| probes.on_open(conn, cx));
    }

    /// Handles bytes from a replica that is answering a health check, from the Docker Engine, or from the new balancer process after a hot
    /// upgrade.
    pub(crate) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if self.forwarding.has(conn) {
            self.forwarding.on_bytes(conn, input, cx);
        } else if let Some(engine) = self.engine.as_mut().filter(|engine| engine.has(conn)) {
            with_priority(cx, |cx| engine.on_bytes(conn, input, cx));
            self.on_container_events(cx);
        } else {
            with_priority(cx, |cx| {
                self.on_probe_event(conn, cx.now(), |probes| probes.on_bytes(conn, input, cx))
            });
        }
    }

    /// Handles a connection that was closed, was half-closed or could not be established.
    pub(crate) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        if self.forwarding.has(conn) {
            self.forwarding.on_close(conn, cx);
        } else if let Some(engine) = self.engine.as_mut().filter(|engine| engine.has(conn)) {
            match reason {
                DisconnectReason::Exhausted => engine.on_exhausted(conn, cx),
                _ => with_priority(cx, |cx| engine.on_close(conn, cx)),
            }
            self.on_container_events(cx);
        } else if reason == DisconnectReason::Exhausted {
            self.on_probe_exhausted(conn, cx);
        } else if reason == DisconnectReason::Untrusted {
            self.on_probe_event(conn, cx.now(), |probes| probes.on_tls_failed(conn));
        } else {
            self.on_probe_event(conn, cx.now(), |probes| probes.on_close(conn, cx));
        }
    }

    pub(crate) fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, LookupError>,
        now: Instant,
    ) {
        if let Some((id, ticket)) = self.lookups.remove(&ticket.0)
            && let Some(pool) = self.pool_mut(id)
            && let Some((host, new)) = pool.registry.on_resolved(ticket, found, now)
        {
            for (id, pool) in &mut self.pools {
                if pool.registry.contest(&host, &new, now) {
                    self.changed.insert(*id);
                }
            }
        }
    }

    pub(crate) fn on_message(&mut self, core: CoreId, message: &ArchivedMessage, cx: &mut impl Context) {
        match message {
            ArchivedMessage::ReplicaIdle { pool, index, id } => {
                if let Some(pool) = self.pool_mut(PoolId(pool.to_native())) {
                    pool.registry.on_idle(
                        ReplicaInstance::new(index.to_native(), id.to_native()),
                        core,
                        cx.now(),
                    );
                }
            }
            ArchivedMessage::ReplicaFailing { pool, index, id } => {
                if let Some(pool) = self.pool_mut(PoolId(pool.to_native())) {
                    pool.registry
                        .on_failing(ReplicaInstance::new(index.to_native(), id.to_native()), cx.now());
                }
            }
            ArchivedMessage::ControlRequest { conn, app, action, is_json, body, authorization } => {
                let requester = Requester { core, conn: ConnId::from_bits(conn.to_native()) };
                if matches!(self.phase, Phase::Upgrading | Phase::Exported | Phase::Replaced) {
                    self.forwarding.keep_authorization(requester, authorization.as_deref());
                }
                let request = ControlRequest {
                    requester,
                    action: owned(action),
                    is_json: *is_json,
                    body: body.to_vec(),
                };
                match self.active_pool(app.as_deref()) {
                    Ok((_, pool)) => pool.registry.on_control_request(request, cx.clocks()),
                    Err((status, message)) => requester.respond(status, error_body(&message), cx),
                }
            }
            ArchivedMessage::RequestFailed { app, effect, message, file } => {
                let file = file.as_ref().map(|name| (name.0.to_vec(), name.1.to_vec()));
                let kind = if file.is_some() { Kind::File } else { Kind::Request };
                self.problems.add_failure(Problem::new(app, kind, effect, message), file, cx.now());
                self.inspections.hasten();
            }
            ArchivedMessage::ChangesConfirmed { ticket } => {
                self.confirmations.on_confirmed(ticket.into(), cx)
            }
            ArchivedMessage::ClientsGone => {
                self.cores_done += 1;
                if self.cores_done == cx.shard().cores {
                    self.stop_all(cx.now());
                }
            }
            ArchivedMessage::ReplicaChanged { .. }
            | ArchivedMessage::ReplicaLeaving { .. }
            | ArchivedMessage::PoolChanged { .. }
            | ArchivedMessage::Directories { .. }
            | ArchivedMessage::ConfirmChanges { .. }
            | ArchivedMessage::ControlResponse { .. } => unreachable!("core 0 sends these"),
            ArchivedMessage::Place { .. }
            | ArchivedMessage::TokenRequest { .. }
            | ArchivedMessage::TokenResponse { .. } => {
                unreachable!("the proxy handles these")
            }
        }
    }

    fn on_container_events(&mut self, cx: &mut impl Context) {
        for instance in
            self.engine.as_mut().map(|engine| core::mem::take(&mut engine.killed)).unwrap_or_default()
        {
            self.registries_mut().for_each(|registry| registry.on_container_killed(instance));
        }
        for event in self.engine.as_mut().map(Engine::take_events).unwrap_or_default() {
            let is_affected = |replica: &Replica| match &event {
                ContainerEvent::Started(instance, _) | ContainerEvent::Removed(instance) => {
                    replica.instance == *instance
                }
                ContainerEvent::Died(id, _) => replica.container.as_ref() == Some(id),
            };
            // There is no map from containers to pools, because searching all pools is cheap compared with starting or stopping a
            // container.
            let owner = self.pools.iter().find(|(_, pool)| pool.registry.replicas().iter().any(is_affected));
            let owner = owner.map(|(id, _)| *id);
            match (event, owner.and_then(|id| self.pool_mut(id))) {
                (ContainerEvent::Started(replica, started), Some(pool)) => {
                    pool.registry.on_container_started(replica, started, cx.now());
                }
                (ContainerEvent::Died(id, how), Some(pool)) => {
                    pool.registry.on_container_died(&id, &how, cx.now())
                }
                (ContainerEvent::Removed(replica), Some(pool)) => {
                    pool.registry.on_container_removed(replica, cx.now())
                }
                (ContainerEvent::Started(replica, Ok((id, _))), None) => {
                    if let Some(engine) = &mut self.engine {
                        engine.remove(replica, &id, StopMode::Graceful, cx);
                    }
                }
                (_, None) => {}
            }
        }
    }

    pub(crate) fn tick(&mut self, cx: &mut impl Context) {
        self.inspect_if_due(cx);
        if let Some(engine) = &mut self.engine {
            with_priority(cx, |cx| engine.tick(cx));
            self.on_container_events(cx);
        }
        while let Some(&(at, id)) = self.deadlines.first()
            && at <= cx.now()
        {
            self.deadlines.pop_first();
            if let Some(pool) = self.pool_mut(id) {
                pool.registry.tick(cx.now());
            }
        }
    }

    /// Returns when [`Controller::tick`] must be called next.
    pub(crate) fn next_tick(&self) -> Option<Instant> {
        let engine = self.engine.as_ref().and_then(Engine::next_tick);
        self.deadlines
            .first()
            .map(|(at, _)| *at)
            .into_iter()
            .chain(engine)
            .chain(self.inspections.next_tick())
            .chain(self.wind_down.as_ref().filter(|_| self.is_shutting_down()).and_then(WindDown::next_tick))
            .min()
    }

    /// Executes the actions of all changed pools, including any further actions that result from them.
    pub(crate) fn execute_actions(&mut self, cx: &mut impl Context) {
        self.continue_shutdown(cx);
        while let Some(id) = self.changed.pop_first() {
            with_priority(cx, |cx| self.settle(id, cx));
        }
    }
}

/// Logs a message. `subject` identifies an application or a version, and is put in front of the message unless it is empty.
fn log(logger: Option<fn(&str)>, subject: &str, message: &str) {
    match logger {
        Some(logger) if subject.is_empty() => logger(message),
        Some(logger) => logger(&format!("{subject}: {message}")),
        None => {}
    }
}
