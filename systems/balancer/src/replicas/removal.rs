//! `/rm`, `/kill`, and stopping all replicas at shutdown.

use super::replica::{Replica, ReplicaState};
use super::{Action, ReplicaRegistry};
use crate::control::{self, ControlError, ReplicaSelection, Requester};
use crate::docker::StopMode;
use crate::message::{Drain, LeavingStep, ReplicaChange};
use crate::replica_id::ReplicaInstance;
use machine::{Address, CoreId, Instant, Signal};
use std::time::Duration;

impl ReplicaRegistry {
    pub(super) fn remove(
        &mut self,
        requester: Requester,
        mut selection: ReplicaSelection,
        now: Instant,
    ) -> Result<(), ControlError> {
        // The request may identify a static replica (an external server) by the address with which it was configured or added. If that
        // address is a host name, the replicas at all of its IP addresses are removed.
        let mut addresses: Vec<Address> = Vec::new();
        for named in &mut selection.hostnames {
            let is_written = |replica: &&Replica| {
                replica.written.as_ref().is_some_and(|written| written.to_string() == *named)
            };
            if let Some(replica) = self.listed().find(is_written) {
                addresses.extend(replica.written.clone());
                *named = replica.name.to_string();
            }
        }
        let listed: Vec<&str> = self
            .replicas
            .iter()
            .filter(|replica| replica.is_listed())
            .map(|replica| &*replica.name)
            .collect();
        let mut removed: Vec<Address> = Vec::new();
        for name in control::names_to_remove(selection, &listed, &mut self.names)? {
            if let Some(index) = self.find_listed(&name) {
                removed.extend(self.replicas[index].written.clone());
                self.drain(index, now);
            }
        }
        for index in 0..self.replicas.len() {
            let replica = &self.replicas[index];
            if replica.is_listed() && addresses.iter().any(|written| replica.is_at(written)) {
                self.drain(index, now);
            }
        }
        // Stop resolving a name whose last replica was removed. Otherwise a replica would be added again as soon as the
        // name resolved to a new address.
        removed.retain(|written| !self.replicas.iter().any(|replica| replica.is_at(written)));
        self.watched_names.retain(|name| !removed.contains(&name.written));
        self.respond_with_list(requester);
        self.tick(now);
        Ok(())
    }

    fn find_listed(&self, name: &str) -> Option<usize> {
        self.replicas.iter().position(|replica| replica.is_listed() && &*replica.name == name)
    }

    /// Removes a replica once its requests have finished or their timeouts have expired.
    pub(super) fn drain(&mut self, index: usize, now: Instant) {
        self.replicas[index].is_leaving = true;
        self.drain_and_stop(index, Some(self.config.timeouts.replica_drain()), now);
    }

    /// Makes the draining replicas wait only for finite requests, because new requests are queued. The stop has begun at `since`.
    pub(crate) fn hasten_drains(&mut self, since: Instant, now: Instant) {
        let step = LeavingStep::Draining(Drain { since, keeps_visitors_out: true });
        for replica in &mut self.replicas {
            if let ReplicaState::Draining { until: Some(until) } = &mut replica.state {
                *until = (*until).min(now + self.config.timeouts.drain);
                self.actions.push(Action::SendLeaving(replica.instance, step));
            }
        }
    }

    /// Stops a replica after its requests have finished, or after `timeout`. The replica is then started again,
    /// unless it is being removed.
    pub(super) fn drain_and_stop(&mut self, index: usize, timeout: Option<Duration>, now: Instant) {
        let until = timeout.map(|timeout| now + timeout);
        let replica = &mut self.replicas[index];
        if replica.state.has_joined() {
            self.actions.push(Action::CancelProbes(replica.instance));
            self.actions.push(Action::SendChange(replica.instance, ReplicaChange::Drain));
            let step = LeavingStep::Draining(Drain { since: now, keeps_visitors_out: false });
            self.actions.extend(until.map(|_| Action::SendLeaving(replica.instance, step)));
            replica.enter(ReplicaState::Draining { until }, now);
        } else {
            self.stop(index, now);
        }
    }

    /// Records that `core` has no more requests for which a draining or unhealthy replica must wait.
    pub(crate) fn on_idle(&mut self, instance: ReplicaInstance, core: CoreId, now: Instant) {
        let Some(index) = self.find(instance) else { return };
        let replica = &mut self.replicas[index];
        if matches!(replica.state, ReplicaState::Draining { .. } | ReplicaState::Unhealthy { .. }) {
            replica.idle_cores.insert(core);
            self.tick(now);
        }
    }

    /// Whether every core has reported that it has no requests in flight to the replica.
    pub(super) fn is_idle(&self, index: usize) -> bool {
        self.replicas[index].idle_cores.len() == usize::from(self.cores)
    }

    /// Whether the process from before a hot upgrade may have requests in flight, which this process's cores know nothing about.
    pub(crate) fn is_shared(&self) -> bool {
        // A hold follows a wind-down, which has already waited for that process.
        self.serves_requests
            && !self.is_held
            && (self.rollout.begins_at.is_some() || self.awaits_predecessor())
    }

    /// Stops the replicas that have finished draining, at most `start_batch` at a time.
    pub(super) fn stop_drained(&mut self, now: Instant) {
        for index in 0..self.replicas.len() {
            if let ReplicaState::Draining { until } = self.replicas[index].state
                && (until.is_some_and(|until| until <= now) || (self.is_idle(index) && !self.is_shared()))
                && self.room_to_stop() > 0
            {
                self.stop(index, now);
            }
        }
    }

    pub(super) fn room_to_stop(&self) -> usize {
        let stopping = self.replicas.iter().filter(|replica| replica.state.is_stopping()).count();
        self.config.replicas.start_batch.saturating_sub(stopping)
    }

    /// Reports that the Docker Engine had to kill a container, if it belongs to this registry.
    pub(crate) fn on_container_killed(&mut self, instance: ReplicaInstance) {
        if let Some(index) = self.find(instance) {
            self.actions.push(Action::ReportKill(self.replicas[index].name.clone()));
        }
    }

    /// Kills a replica, which is then replaced like any dead replica. Returns false if no replica has that name.
    pub(crate) fn kill(&mut self, name: &str, now: Instant) -> bool {
        let Some(index) = self.find_listed(name) else { return false };
        match self.replicas[index].child {
            Some(child) => self.actions.push(Action::Signal(child, Signal::Kill)),
            None => self.mark_dead(index, "was killed", StopMode::Kill, now),
        }
        self.tick(now);
        true
    }

    /// Stops all replicas at shutdown. [`Action::AllStopped`] is emitted when the last replica has stopped.
    pub(crate) fn stop_all(&mut self, now: Instant) {
        self.is_stopping = true;
        for index in 0..self.replicas.len() {
            self.replicas[index].is_leaving = true;
            self.stop(index, now);
        }
        self.tick(now);
    }
}
