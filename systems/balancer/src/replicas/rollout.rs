//! Rolls out changed settings to running replicas.
//!
//! A hot upgrade takes over the running replicas, although the new configuration may have a different command or image.
//! Each replica therefore carries a fingerprint of the settings with which it was started, and outdated replicas are
//! restarted one at a time. The rollout pauses while a restarted replica is not healthy, so a broken command takes down
//! only one replica. A lone replica keeps serving until its successor does, unless both need the same port.

use super::replica::{Replica, ReplicaState};
use super::{Action, ReplicaRegistry};
use crate::config::{Config, Docker, Driver};
use crate::control::replica_names;
use machine::Instant;
use serde_json::json;
use state::hash::hash64;

#[derive(Debug)]
pub(super) struct Rollout {
    /// The fingerprint of the settings with which this process starts replicas.
    pub(super) fingerprint: u64,
    /// No replica is restarted before this time, because an earlier balancer process may still have requests in
    /// flight to the replicas.
    pub(super) begins_at: Option<Instant>,
    /// Whether the previous process is still running. It does so for as long as its transfers advance.
    pub(super) has_predecessor: bool,
    /// Whether an even earlier process may have requests in flight too. Its exit goes unnoticed.
    pub(super) has_earlier_predecessor: bool,
    /// The value of the `replicas` setting when the balancer was first started, or the count that was last passed to
    /// `scale`. A hot upgrade preserves this value.
    pub(super) initial_replicas: usize,
}

impl Rollout {
    pub(super) fn new(config: &Config) -> Self {
        // A hot upgrade compares fingerprints from different versions of the balancer. Do not change the JSON that is
        // hashed here, or the upgrade will restart every replica.
        let settings = match &config.replicas.driver {
            Driver::Process { command, ports } => json!([command, ports]),
            Driver::Docker(Docker { socket, image, network, port, label, seccomp }) => {
                json!([socket, image, network, port, label, seccomp, config.replicas.stop_signal as u8])
            }
            Driver::Static(_) => json!(null),
        };
        let fingerprint = hash64(settings.to_string().as_bytes(), 0);
        Self {
            fingerprint,
            begins_at: None,
            has_predecessor: false,
            has_earlier_predecessor: false,
            initial_replicas: config.replicas.count,
        }
    }

    fn is_outdated(&self, replica: &Replica) -> bool {
        let is_running = replica.child.is_some() || replica.container.is_some();
        is_running && replica.is_listed() && replica.started_with.is_some_and(|old| old != self.fingerprint)
    }
}

impl ReplicaRegistry {
    /// Whether the previous balancer process is still running.
    pub(crate) fn awaits_predecessor(&self) -> bool {
        self.rollout.has_predecessor
    }

    pub(crate) fn on_predecessor_exited(&mut self, now: Instant) {
        if self.awaits_predecessor() {
            self.rollout.has_predecessor = false;
            self.rollout.begins_at.take_if(|_| !self.rollout.has_earlier_predecessor);
            self.tick(now);
        }
    }

    /// Restarts one outdated replica, unless the previous restart is unfinished or has failed.
    pub(super) fn restart_next_outdated(&mut self, now: Instant) {
        self.rollout.begins_at = self.rollout.begins_at.filter(|at| *at > now);
        let outdated =
            self.replicas.iter().enumerate().filter(|(_, replica)| self.rollout.is_outdated(replica));
        // Restart replicas that are not serving first, because restarting them does not reduce capacity.
        let Some((index, next)) = outdated.min_by_key(|(_, replica)| replica.state.is_available()) else {
            return;
        };
        let must_wait = |replica: &Replica| match replica.state {
            ReplicaState::Draining { .. } | ReplicaState::Stopping { .. } | ReplicaState::Killed => true,
            state => !state.is_available() && !self.rollout.is_outdated(replica),
        };
        if self.rollout.begins_at.is_some() || self.awaits_predecessor() || self.listed().any(must_wait) {
            return;
        }
        let driver = &self.config.replicas.driver;
        let has_one_port = matches!(driver, Driver::Process { ports: (first, last), .. } if first == last);
        let may_overlap = self.serves_requests && !self.config.lifecycle.stops_first && !has_one_port;
        if may_overlap && next.state.is_available() && self.listed().count() == 1 {
            self.actions
                .push(Action::Inform(format!("starting a successor of {} with the new settings", next.name)));
            self.replicas[index].is_obsolete = true;
            self.insert(&self.free_name(1, replica_names::initial), None, now);
        } else {
            self.actions.push(Action::Inform(format!("restarting {} with the new settings", next.name)));
            self.drain_and_stop(index, Some(self.config.timeouts.replica_drain()), now);
        }
    }

    /// Returns a message for each configured setting that is not in effect.
    pub(crate) fn held_back(&self) -> Vec<Box<str>> {
        let unapplied = self.unapplied_to_replicas().map(String::into_boxed_str);
        self.config.needs_restart.iter().cloned().chain(unapplied).collect()
    }

    pub(super) fn report_held_back(&mut self) {
        self.actions.extend(self.unapplied_to_replicas().map(Action::Warn));
    }

    fn unapplied_to_replicas(&self) -> impl Iterator<Item = String> + use<> {
        let (wanted, listed) = (self.config.replicas.count, self.listed().count());
        let has_other_count =
            !self.is_static() && wanted != self.rollout.initial_replicas && wanted != listed;
        let count = has_other_count.then(|| {
            if self.config.replicas.has_default_count {
                format!("{listed} replicas exist now, but the next start will run {wanted}; set replicas to choose the number")
            } else {
                format!("replicas = {wanted} applies only at startup, and {listed} exist now; use /add and /rm to change the number")
            }
        });
        let options = match self.config.replicas.driver {
            Driver::Docker(_) => "Docker options or stop-signal",
            Driver::Process { .. } | Driver::Static(_) => "replica-command or replica-ports",
        };
        let outdated = self.replicas.iter().filter(|replica| self.rollout.is_outdated(replica)).count();
        let rollout = (outdated > 0).then(|| {
            format!(
                "{outdated} of {listed} replicas still run with the previous {options}; they are restarted one at a time, \
                 each after the previous one is healthy"
            )
        });
        count.into_iter().chain(rollout)
    }
}
