//! Operations on all replicas of one version of an application: scaling, waiting until they are healthy, and retiring them.

use super::replica::{Replica, ReplicaState};
use super::{Action, ReplicaRegistry};
use crate::control::replica_names;
use crate::message::ReplicaChange;
use machine::Instant;

impl ReplicaRegistry {
    /// Starts or drains processes or containers until there are `count`. Replicas that do not serve are removed first.
    pub(crate) fn scale(&mut self, count: usize, now: Instant) {
        self.rollout.initial_replicas = count;
        if self.is_static() || self.has_exported() {
            return;
        }
        let mut listed: Vec<usize> =
            (0..self.replicas.len()).filter(|index| self.replicas[*index].is_listed()).collect();
        listed.sort_by_key(|index| !self.replicas[*index].state.is_serving());
        for _ in listed.len()..count {
            self.insert(&self.free_name(1, replica_names::initial), None, now);
        }
        for index in listed.into_iter().skip(count) {
            self.drain(index, now);
        }
    }

    /// Returns the number of replicas that was configured at startup or last passed to `scale`. `/add` and `/rm` do not change it.
    pub(crate) fn wanted(&self) -> usize {
        self.rollout.initial_replicas
    }

    /// Returns the number of serving replicas, and the number of replicas that `/rep` lists.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.listed().filter(|replica| replica.state.is_serving()).count(), self.listed().count())
    }

    /// Whether every replica has passed its latest health check.
    pub(crate) fn is_healthy(&self) -> bool {
        self.listed().all(|replica| replica.state == ReplicaState::Healthy)
    }

    /// Describes the first replica that has failed and is not serving.
    pub(crate) fn failure(&self) -> Option<String> {
        let mut down = self.listed().filter(|replica| !replica.state.is_serving());
        down.find_map(|replica| Some(format!("{} {}", replica.name, replica.last_error.as_ref()?)))
    }

    /// Removes all replicas. Their requests and streams may finish first.
    pub(crate) fn retire(&mut self, now: Instant) {
        self.is_retiring = true;
        self.watched_names.clear();
        for index in 0..self.replicas.len() {
            if let Some(addition) = self.replicas[index].addition {
                self.cancel_addition(addition, index, "belongs to a version that was replaced", now);
            }
            let replica = &self.replicas[index];
            if !replica.is_leaving || replica.state == (ReplicaState::Draining { until: None }) {
                self.drain(index, now);
            }
        }
        self.tick(now);
    }

    /// Removes all replicas, whose processes have already ended.
    pub(crate) fn forget_all(&mut self) {
        for replica in self.replicas.drain(..).filter(|replica| replica.state.has_joined()) {
            self.actions.push(Action::SendChange(replica.instance, ReplicaChange::Leave));
        }
    }

    pub(crate) fn is_retiring(&self) -> bool {
        self.is_retiring
    }

    pub(crate) fn replica_of_run(&self, id: u32) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.instance.id == id)
    }
}
