//! Starts replicas as processes or containers, and begins the health checks of static replicas, which are external servers.
//!
//! A port cannot be reserved for a child process, so a port counts as free if nothing accepts connections on it just before
//! the child is started. Another program may still take the port first. If the child exits before its first successful
//! health check, its start counts as failed, even if another program answers on the port.

use super::replica::ReplicaState;
use super::{Action, ReplicaRegistry};
use crate::config::{Driver, Role};
use crate::docker::StopMode;
use crate::health::{CheckFailure, start_interval};
use crate::replica_id::ReplicaInstance;
use machine::{Address, ChildId, Instant};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

const PORTS_TRIED_MAX: u16 = 64;

/// When the start timeout expires, the error normally describes the last failed check. If the current check has been
/// unanswered for at least this long, the error describes the current check instead.
const UNANSWERED_MIN: Duration = Duration::from_millis(250);

impl ReplicaRegistry {
    /// Starts or restarts a replica. Each start begins a new *run*, which has its own id.
    pub(super) fn start(&mut self, index: usize, now: Instant) {
        let id = self.ids.take();
        let socket = self.socket_of(id);
        let until = now + self.config.timeouts.start;
        let replica = &mut self.replicas[index];
        self.restarts += u64::from(replica.instance.id != 0);
        replica.instance.id = id;
        replica.checks.misses = 0;
        replica.checks.schedule(now);
        replica.check_failure = None;
        replica.started_with = Some(self.rollout.fingerprint);
        match &self.config.replicas.driver {
            // Nothing connects to a worker, so its address is empty.
            Driver::Process { .. } if self.config.role != Role::Replicas => {
                self.spawn(index, Address::Unix("".into()), 0, now)
            }
            Driver::Process { .. } => match socket {
                Some(path) => self.spawn(index, Address::Unix(path), 0, now),
                None => self.check_next_port(index, 0, now),
            },
            Driver::Docker(_) => {
                replica.enter(ReplicaState::Starting { until }, now);
                replica.address = None;
                self.actions.push(Action::StartContainer(replica.instance, replica.name.clone()));
            }
            Driver::Static(_) => {
                replica.enter(ReplicaState::Starting { until }, now);
                self.check_health(index, now);
            }
        }
    }

    fn check_next_port(&mut self, index: usize, tried: u16, now: Instant) {
        let Driver::Process { ports: (first, last), .. } = self.config.replicas.driver else { return };
        if tried >= PORTS_TRIED_MAX {
            let why = format!("found no free port between {first} and {last} in {tried} tries");
            return self.on_start_failed(index, &why, now);
        }
        // A reload may have changed the range.
        let port = self.next_port.clamp(first, last);
        self.next_port = if port >= last { first } else { port + 1 };
        let replica = &mut self.replicas[index];
        replica.enter(ReplicaState::CheckingPort { port, tried }, now);
        self.actions.push(Action::CheckPort(replica.instance, port));
    }

    /// Handles the result of a port check.
    pub(crate) fn on_port_checked(&mut self, instance: ReplicaInstance, is_free: bool, now: Instant) {
        let Some(index) = self.find(instance) else { return };
        let ReplicaState::CheckingPort { port, tried } = self.replicas[index].state else { return };
        // A port that seems free may already be assigned to a starting replica that is not listening yet.
        let address = Address::Ip(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        if !is_free || self.replicas.iter().any(|replica| replica.address.as_ref() == Some(&address)) {
            return self.check_next_port(index, tried + 1, now);
        }
        self.spawn(index, address, port, now);
    }

    /// Returns the path of a run's Unix socket, or `None` if the replicas listen on ports.
    pub(crate) fn socket_of(&self, id: u32) -> Option<Box<str>> {
        self.socket_directory.as_ref().map(|directory| format!("{directory}/{id}.sock").into())
    }

    fn spawn(&mut self, index: usize, address: Address, port: u16, now: Instant) {
        let until = now + self.config.timeouts.start;
        let replica = &mut self.replicas[index];
        replica.address = Some(address);
        replica.enter(ReplicaState::Starting { until }, now);
        replica.checks.schedule(now + start_interval(Duration::ZERO));
        self.actions.push(Action::Spawn(replica.instance, port));
    }

    /// Describes why a replica did not become healthy within the start timeout.
    pub(super) fn start_timeout_reason(&self, index: usize, now: Instant) -> String {
        let limit = self.config.timeouts.start;
        let replica = &self.replicas[index];
        if matches!(self.config.replicas.driver, Driver::Docker(_)) && replica.container.is_none() {
            return CheckFailure::DidNot("get a running container from the engine".to_owned()).within(limit);
        }
        let unanswered = replica.reached_at().filter(|_| replica.checks.elapsed(now) >= UNANSWERED_MIN);
        let failure = unanswered
            .map(|at| CheckFailure::no_response(&self.config.health.check, &at))
            .or_else(|| replica.check_failure.clone())
            .unwrap_or_else(|| CheckFailure::DidNot("answer".to_owned()));
        let why = failure.within(limit);
        match (&self.config.replicas.driver, failure) {
            (Driver::Process { command, .. }, CheckFailure::DidNot(_))
                if self.socket_directory.is_none()
                    && !command.iter().any(|word| word.contains("{port}") || word.contains("PORT")) =>
            {
                format!("{why}; its command has no {{port}}, so it must listen on the port in $PORT")
            }
            _ => why,
        }
    }

    pub(crate) fn on_unprepared(&mut self, instance: ReplicaInstance, why: &str, now: Instant) {
        if let Some(index) = self.find(instance) {
            self.on_start_failed(index, why, now);
        }
    }

    pub(crate) fn on_spawned(&mut self, instance: ReplicaInstance, child: ChildId) {
        if let Some(index) = self.find(instance) {
            self.replicas[index].child = Some(child);
        }
    }

    /// Handles the result of a container start: the container's id and address, or an error message.
    pub(crate) fn on_container_started(
        &mut self,
        instance: ReplicaInstance,
        started: Result<(Box<str>, Address), String>,
        now: Instant,
    ) {
        let Some(index) = self.find(instance) else { return };
        let is_starting = matches!(self.replicas[index].state, ReplicaState::Starting { .. });
        match started {
            Ok((id, address)) => {
                let replica = &mut self.replicas[index];
                replica.container = Some(id);
                replica.address = Some(address);
                replica.checks.schedule(now);
                if is_starting {
                    self.check_health(index, now);
                } else {
                    self.remove_container(index, StopMode::Graceful, now);
                }
            }
            Err(why) => {
                if is_starting {
                    self.on_start_failed(index, &why, now);
                } else {
                    self.on_ended(index, &why, false, now);
                }
                self.tick(now);
            }
        }
    }
}
