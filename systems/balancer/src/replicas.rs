//! The registry of replicas, kept by core 0.
//!
//! The registry receives events, such as a process exit, a failed health check or an `/add` request, and produces
//! [`Action`]s that must be executed in order.
//!
//! Operations overlap: a replica can die while it drains, be removed while it starts, or be added while another replica of
//! the same name is stopping. Each replica is therefore a state machine ([`ReplicaState`]), and once a replica has been
//! restarted, late events from its earlier run are dropped. [`ReplicaRegistry::tick`] checks the deadlines of all replicas
//! in one pass.

mod addition;
mod health_checks;
mod health_reports;
mod host_name;
mod hot_upgrade;
mod removal;
mod replacement;
mod replica;
mod rollout;
mod scaling;
mod start;
mod static_addresses;
mod watched_names;

pub(crate) use replica::Replica;
pub(crate) use replica::ReplicaState;

use crate::balancing::{Algorithm, hash_ring};
use crate::config::{Config, Driver, Role};
use crate::control::{self, ControlError, ControlRequest, Requester, replica_names};
use crate::docker::StopMode;
use crate::message::{ControlAction, LeavingStep, ReplicaChange};
use crate::replica_id::{ReplicaIndex, ReplicaInstance, RunIds};
use health_reports::Reported;
use hot_upgrade::UpgradePhase;
use machine::{Address, ChildId, Instant, Now, Rng, Seed, Signal, Ticket};
use rollout::Rollout;
use std::collections::BTreeMap;
use watched_names::WatchedName;

/// An action for the [`Controller`](crate::controller::Controller) to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Check whether a port is free, and pass the result to [`ReplicaRegistry::on_port_checked`].
    CheckPort(ReplicaInstance, u16),
    /// Start a process on this port. The port is 0 if the process listens on a Unix socket.
    Spawn(ReplicaInstance, u16),
    /// Create and start a container with this name, and pass the result to [`ReplicaRegistry::on_container_started`].
    StartContainer(ReplicaInstance, Box<str>),
    /// Stop and remove a container, and then call [`ReplicaRegistry::on_container_removed`].
    RemoveContainer(ReplicaInstance, Box<str>, StopMode),
    /// Check the replica at this address before the deadline, and pass the result to [`ReplicaRegistry::on_checked`].
    CheckHealth(ReplicaInstance, Address, Instant),
    CancelProbes(ReplicaInstance),
    Signal(ChildId, Signal),
    /// Take over a replica process that the previous balancer process started before a hot upgrade.
    Adopt(ChildId),
    /// Resolve a host name, and pass the result to [`ReplicaRegistry::on_resolved`].
    LookUp(Ticket, Box<str>),
    SendChange(ReplicaInstance, ReplicaChange),
    SendLeaving(ReplicaInstance, LeavingStep),
    /// Report that the replica with this name has outlasted its stop timeout.
    ReportKill(Box<str>),
    /// Notify every core whether any replica is serving or expected to serve soon.
    SendExpected(bool),
    /// Log a warning.
    Warn(String),
    /// Log an informational message.
    Inform(String),
    Respond(Requester, u16, String),
    AllStopped,
}

/// The state of the replicas of one version of an application.
#[derive(Debug)]
pub struct ReplicaRegistry {
    config: Config,
    /// This is false for workers, and for an application that only redirects or serves files.
    serves_requests: bool,
    /// Whether the application has no processes for now, so that its requests wait.
    pub(crate) is_held: bool,
    has_tls: bool,
    pub(crate) has_http2: bool,
    rollout: Rollout,
    cores: u16,
    /// All replicas, in the order in which they were added.
    replicas: Vec<Replica>,
    /// The requester of each `/add` in progress, keyed by the number that its new replicas have in `Replica::addition`.
    additions: BTreeMap<u32, Requester>,
    ids: RunIds,
    /// The number of restarts that the controller has not counted yet.
    pub(crate) restarts: u64,
    socket_directory: Option<Box<str>>,
    next_addition: u32,
    next_port: u16,
    names: Rng,
    /// Host names that are resolved periodically. Each of their addresses is a replica.
    watched_names: Vec<WatchedName>,
    last_ticket: u64,
    reported: Reported,
    actions: Vec<Action>,
    is_stopping: bool,
    /// This version of the application is not needed any more, so all of its replicas are being removed.
    is_retiring: bool,
    upgrade: UpgradePhase,
    /// Replicas that were exported to the new process in a hot upgrade.
    exported: Vec<Replica>,
    /// Control requests that wait for the end of an upgrade.
    deferred: Vec<ControlRequest>,
    /// Whether replicas were imported from the previous balancer process in a hot upgrade. If so, `begin` starts no initial replicas.
    has_imported: bool,
}

impl ReplicaRegistry {
    pub(crate) fn new(config: &Config, cores: u16, seed: &Seed) -> Self {
        let mut ports = seed.stream("ports");
        let next_port = match &config.replicas.driver {
            Driver::Process { ports: (first, last), .. } => {
                ports.between(u64::from(*first), u64::from(*last)) as u16
            }
            Driver::Static(_) | Driver::Docker(_) => 0,
        };
        Self {
            config: config.clone(),
            serves_requests: config.role == Role::Replicas
                && !config.handling.lacks_replicas
                && (config.replicas.count > 0 || config.rules.all_redirects().is_empty()),
            is_held: config.is_held,
            has_tls: config.replicas.has_tls,
            has_http2: config.replicas.has_http2,
            rollout: Rollout::new(config),
            cores,
            replicas: Vec::new(),
            additions: BTreeMap::new(),
            ids: RunIds::default(),
            restarts: 0,
            socket_directory: config
                .replicas
                .socket_directory
                .clone()
                .filter(|_| config.replicas.driver.has_sockets()),
            next_addition: 0,
            next_port,
            names: seed.stream("names"),
            watched_names: Vec::new(),
            last_ticket: 0,
            reported: Reported::NOTHING,
            actions: Vec::new(),
            is_stopping: false,
            is_retiring: false,
            upgrade: UpgradePhase::default(),
            exported: Vec::new(),
            deferred: Vec::new(),
            has_imported: false,
        }
    }

    pub(crate) fn with_ids(self, ids: RunIds) -> Self {
        Self { ids, ..self }
    }

    /// Returns the pending actions. The caller must execute all of them in order.
    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        core::mem::take(&mut self.actions)
    }

    /// Returns all replicas in the order in which they were added, including those that are being removed.
    #[must_use]
    pub fn replicas(&self) -> &[Replica] {
        &self.replicas
    }

    /// The replicas that `/rep` lists.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| replica.is_listed())
    }

    /// Returns the names of the replicas that `/rep` lists.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.listed().map(|replica| &*replica.name)
    }

    /// Starts the initial replicas (`Server-1`, `Server-2` and so on), or, after a hot upgrade, takes over the replicas of
    /// the previous balancer process.
    pub(crate) fn begin(&mut self, now: Instant) {
        if self.has_imported {
            self.take_over(now);
            self.report_held_back();
            return self.tick(now);
        }
        if let Driver::Static(addresses) = self.config.replicas.driver.clone() {
            self.add_new_addresses(&[], &addresses, now);
        } else {
            for number in 1..=self.config.replicas.count {
                let name = match self.config.role {
                    Role::Replicas => replica_names::initial(number),
                    Role::Worker(index) => format!("worker-{}", index + 1),
                    Role::Release => "release".to_owned(),
                };
                self.insert(&name, None, now);
            }
        }
        let is_ordered = matches!(self.config.balancing.algorithm, Algorithm::Slots512(_));
        for replica in &mut self.replicas {
            replica.joins_in_order = is_ordered;
            replica.is_initial = true;
        }
        self.tick(now);
    }

    pub(crate) fn reload(&mut self, config: &Config, now: Instant) {
        self.is_held = config.is_held;
        // If the reload shortened an interval, apply the new interval now, without waiting for the old one to elapse.
        for replica in &mut self.replicas {
            replica.checks.schedule_by(now + config.health.interval);
        }
        for name in &mut self.watched_names {
            name.look_up_by(now + config.replicas.resolve_interval);
        }
        let old = core::mem::replace(&mut self.config, config.clone());
        if self.has_exported() {
            // The new process owns the replicas and applies its own configuration to them.
            self.config.replicas.driver = old.replicas.driver;
        } else if let (Driver::Static(before), Driver::Static(after)) =
            (&old.replicas.driver, &config.replicas.driver)
        {
            self.drop_old_addresses(before, after);
            self.add_new_addresses(before, after, now);
        }
        self.report_held_back();
        self.tick(now);
    }

    fn insert(&mut self, name: &str, addition: Option<u32>, now: Instant) -> &mut Replica {
        let mut is_taken = vec![false; self.replicas.len() + 1];
        for replica in &self.replicas {
            if let Some(is_taken) = is_taken.get_mut(usize::from(replica.instance.index.0)) {
                *is_taken = true;
            }
        }
        let index = is_taken.iter().take_while(|is_taken| **is_taken).count();
        let index = u16::try_from(index).expect("there are more indices than replicas");
        self.replicas.push(Replica::new(name, ReplicaIndex(index), addition, now));
        self.replicas.last_mut().expect("a replica was just added")
    }

    pub(crate) fn on_control_request(&mut self, request: ControlRequest, now: Now) {
        let is_deferred = match self.upgrade {
            UpgradePhase::None => false,
            UpgradePhase::Requested => request.action != ControlAction::List,
            UpgradePhase::Exported => true,
        };
        if is_deferred {
            return self.deferred.push(request);
        }
        let ControlRequest { requester, action, is_json, body } = request;
        let outcome = match action {
            ControlAction::List => {
                self.respond_with_list(requester);
                Ok(())
            }
            ControlAction::Add => control::parse_selection(is_json, &body)
                .and_then(|selection| self.add(requester, selection, now)),
            ControlAction::Remove => control::parse_selection(is_json, &body)
                .and_then(|selection| self.remove(requester, selection, now.at)),
        };
        if let Err(ControlError(message)) = outcome {
            self.actions.push(Action::Respond(requester, 400, control::error_body(&message)));
        }
    }

    fn respond_with_list(&mut self, requester: Requester) {
        let text = control::list_body(&self.names().collect::<Vec<_>>());
        self.actions.push(Action::Respond(requester, 200, text));
    }

    /// Returns how many more replicas fit in the fixed-size hash ring of `Algorithm::Slots512`, or `None` for other algorithms.
    fn slots_left(&self) -> Option<usize> {
        let has_slots = matches!(self.config.balancing.algorithm, Algorithm::Slots512(_));
        has_slots.then(|| hash_ring::RING_REPLICAS_MAX.saturating_sub(taken_names(&self.replicas).len()))
    }

    fn find(&self, instance: ReplicaInstance) -> Option<usize> {
        self.replicas.iter().position(|replica| replica.instance == instance)
    }

    /// Handles expired deadlines, starts the health checks that are due, and starts the replicas that are waiting to be started.
    pub(crate) fn tick(&mut self, now: Instant) {
        for index in 0..self.replicas.len() {
            self.check_deadline(index, now);
            self.check_health(index, now);
        }
        self.join_in_order(now);
        self.drain_obsolete(now);
        self.restart_next_outdated(now);
        self.stop_drained(now);
        self.replicas.retain(|replica| !(replica.is_leaving && matches!(replica.state, ReplicaState::Dead)));
        let mut room = self.room();
        for index in 0..self.replicas.len() {
            let is_due = matches!(self.replicas[index].state, ReplicaState::Waiting { at } if at <= now);
            if is_due && room > 0 {
                room -= 1;
                self.start(index, now);
            }
        }
        self.look_up_names(now);
        self.report_health();
        if self.is_stopping && self.replicas.is_empty() {
            self.is_stopping = false;
            self.actions.push(Action::AllStopped);
        }
    }

    fn check_deadline(&mut self, index: usize, now: Instant) {
        let replica = &mut self.replicas[index];
        let is_late = replica.state.deadline().is_some_and(|until| until <= now);
        match replica.state {
            ReplicaState::Starting { .. } if is_late => {
                let why = self.start_timeout_reason(index, now);
                self.on_start_failed(index, &why, now);
            }
            ReplicaState::Ejected { .. } if is_late => {
                replica.enter(ReplicaState::Healthy, now);
                self.actions.push(Action::SendChange(replica.instance, ReplicaChange::Readmit));
            }
            ReplicaState::Unhealthy { .. } => self.check_unhealthy(index, now),
            ReplicaState::Stopping { .. } if is_late => self.kill_process(index, now),
            _ => {}
        }
    }

    /// Returns when [`ReplicaRegistry::tick`] must be called next.
    pub(crate) fn next_tick(&self) -> Option<Instant> {
        // `start_batch` limits how many replicas may start or stop at once. A replica that waits because of this limit
        // needs no timer. It can only proceed once another replica has started or stopped, and that event causes a tick
        // anyway.
        let (can_start, can_stop) = (self.room() > 0, self.room_to_stop() > 0);
        let of_replicas = self.replicas.iter().filter_map(|replica| {
            let check = replica.state.is_checked().then_some(replica.checks.next_tick);
            let deadline = match replica.state {
                ReplicaState::Waiting { at } => can_start.then_some(at),
                ReplicaState::Draining { until } => until.filter(|_| can_stop),
                ReplicaState::Unhealthy { .. } => self.restart_due(replica),
                ReplicaState::Ready if replica.joins_in_order => Some(addition::order_deadline(replica)),
                state => state.deadline(),
            };
            check.into_iter().chain(deadline).min()
        });
        of_replicas.chain(self.next_lookup()).chain(self.rollout.begins_at).min()
    }

    /// Returns how many more replicas may start now. There is no limit for static replicas, which are external servers and use no local
    /// resources.
    fn room(&self) -> usize {
        if self.is_static() {
            return usize::MAX;
        }
        let changing = self.replicas.iter().filter(|replica| replica.state.is_changing()).count();
        self.config.replicas.start_batch.saturating_sub(changing)
    }
}

/// Returns the names of all replicas that are not being removed, including those that are being added.
fn taken_names(replicas: &[Replica]) -> Vec<&str> {
    replicas.iter().filter(|replica| !replica.is_leaving).map(|replica| &*replica.name).collect()
}
