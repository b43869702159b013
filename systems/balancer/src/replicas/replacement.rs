//! Handles the end of a replica's run, which is the lifetime of one process or container, and restarts the replica under the same name.

use super::replica::{Replica, ReplicaState};
use super::{Action, ReplicaRegistry};
use crate::config::Role;
use crate::docker::StopMode;
use crate::message::{LeavingStep, ReplicaChange};
use crate::replica_id::ReplicaInstance;
use machine::{ChildEvent, ChildId, Instant, Signal};
use std::time::Duration;

/// A replica that dies after serving is replaced immediately, but replacements are rate-limited. This is the minimum
/// average time between two replacements of the same replica.
const REPLACEMENT_INTERVAL: Duration = Duration::from_millis(500);

/// How far replacements may run ahead of a schedule of one per `REPLACEMENT_INTERVAL`. Ten seconds are twenty intervals, so this allows a
/// burst of twenty immediate replacements, after which replacements are delayed. An operator who kills replicas as a test stays within this
/// allowance, but an application that crashes on its first request exceeds it.
const REPLACEMENTS_AHEAD: Duration = Duration::from_secs(10);

/// The delay after a failed start. It doubles with each consecutive failure, up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_millis(100);

const RETRY_MAX: Duration = Duration::from_secs(10);

impl ReplicaRegistry {
    pub(crate) fn on_child(&mut self, child: ChildId, event: &ChildEvent, now: Instant) {
        let why = match event {
            ChildEvent::Started { .. } => return,
            ChildEvent::Unstarted(why) => format!("could not be started: {why}"),
            ChildEvent::Stopped(cause) => format!("was stopped: {cause}"),
            ChildEvent::Exited(status) => format!("exited with status {status}"),
            ChildEvent::Killed(signal) => format!("was ended by signal {signal}"),
        };
        match self.replicas.iter().position(|replica| replica.child == Some(child)) {
            Some(index) => self.on_ended(index, &why, !matches!(event, ChildEvent::Unstarted(_)), now),
            None => self.on_exported_ended(child, now),
        }
    }

    pub(crate) fn on_container_died(&mut self, id: &str, how: &str, now: Instant) {
        let found = self.replicas.iter().position(|replica| replica.container.as_deref() == Some(id));
        let Some(index) = found else { return };
        match self.replicas[index].state {
            ReplicaState::Starting { .. } => {
                self.on_start_failed(index, &format!("{how} before it answered"), now);
            }
            _ => self.mark_dead(index, how, StopMode::Kill, now),
        }
        self.tick(now);
    }

    pub(crate) fn on_container_removed(&mut self, instance: ReplicaInstance, now: Instant) {
        if let Some(index) = self.find(instance) {
            self.on_ended(index, "lost its container", true, now);
        }
    }

    /// Handles the end of a run, whether or not the balancer caused it. `has_run` is false if the replica could not be started at all.
    pub(super) fn on_ended(&mut self, index: usize, why: &str, has_run: bool, now: Instant) {
        let replica = &mut self.replicas[index];
        replica.child = None;
        replica.container = None;
        match replica.state {
            ReplicaState::Starting { .. } if !has_run || self.config.role != Role::Replicas => {
                self.on_start_failed(index, why, now)
            }
            ReplicaState::Starting { .. } => {
                self.on_start_failed(index, &format!("{why} before it answered"), now);
            }
            ReplicaState::Killed | ReplicaState::Stopping { .. } => self.schedule_restart(index, now),
            ReplicaState::Ready
            | ReplicaState::Healthy
            | ReplicaState::Suspect
            | ReplicaState::Ejected { .. }
            | ReplicaState::Unhealthy { .. }
            | ReplicaState::Draining { .. }
            | ReplicaState::Waiting { .. }
            | ReplicaState::CheckingPort { .. }
            | ReplicaState::Dead => self.mark_dead(index, why, StopMode::Kill, now),
        }
        self.tick(now);
    }

    /// Replaces a replica that has died after passing a health check. Its requests in flight are not drained first. `mode`
    /// applies only to containers. If the replica is a process that is still running, it gets the configured stop signal.
    pub(super) fn mark_dead(&mut self, index: usize, why: &str, mode: StopMode, now: Instant) {
        let replica = &mut self.replicas[index];
        replica.last_error = Some(why.to_owned());
        if let Some(addition) = replica.addition {
            return self.cancel_addition(addition, index, why, now);
        }
        replica.replacements_due = replica.replacements_due.max(now) + REPLACEMENT_INTERVAL;
        if replica.state.has_joined() && !replica.is_leaving {
            self.report_death(index, why);
        }
        self.end_run(index, mode, now);
    }

    /// Handles a failed start by retrying it, or, if the replica belongs to an unfinished `/add` request, by rolling back that request.
    pub(super) fn on_start_failed(&mut self, index: usize, why: &str, now: Instant) {
        let replica = &mut self.replicas[index];
        replica.last_error = Some(why.to_owned());
        replica.failed_starts += 1;
        if let Some(addition) = replica.addition {
            return self.cancel_addition(addition, index, why, now);
        }
        self.report_failed_start(index, why, now);
        self.stop(index, now);
    }

    /// Schedules the replica's next run, unless it is being removed.
    fn schedule_restart(&mut self, index: usize, now: Instant) {
        let is_static = self.is_static();
        let replica = &mut self.replicas[index];
        replica.is_initial = false;
        self.actions.push(Action::CancelProbes(replica.instance));
        if replica.is_leaving {
            return replica.enter(ReplicaState::Dead, now);
        }
        if is_static {
            replica.enter(ReplicaState::Dead, now);
            replica.checks.schedule(now + self.config.health.interval);
        } else {
            replica.address = None;
            let at = now + restart_delay(replica, now);
            replica.enter(ReplicaState::Waiting { at }, now);
        }
    }

    /// Sends a replica its stop signal, and SIGKILL after the stop timeout. [`Self::schedule_restart`] runs once the replica has stopped.
    pub(super) fn stop(&mut self, index: usize, now: Instant) {
        let replica = &self.replicas[index];
        if replica.state.has_joined() {
            self.actions.push(Action::SendLeaving(replica.instance, LeavingStep::Stopping));
            if self.serves_requests && !self.is_static() && self.awaits_predecessor() {
                self.actions.push(Action::Warn(format!(
                    "stopping {}, which interrupts any requests that the process from before the hot upgrade still has to it",
                    replica.name
                )));
            }
        }
        self.end_run(index, StopMode::Graceful, now);
    }

    fn end_run(&mut self, index: usize, mode: StopMode, now: Instant) {
        let until = now + self.config.timeouts.stop;
        let replica = &mut self.replicas[index];
        if replica.state.is_stopping() {
            return;
        }
        if replica.state.has_joined() {
            self.actions.push(Action::SendChange(replica.instance, ReplicaChange::Leave));
        }
        if let Some(child) = replica.child {
            self.actions.push(Action::Signal(child, self.config.replicas.stop_signal));
            replica.enter(ReplicaState::Stopping { until }, now);
        } else if replica.container.is_some() {
            self.remove_container(index, mode, now);
        } else {
            self.schedule_restart(index, now);
        }
        self.skip_in_order(index, now);
    }

    pub(super) fn kill_process(&mut self, index: usize, now: Instant) {
        let replica = &mut self.replicas[index];
        if let Some(child) = replica.child {
            self.actions.push(Action::Signal(child, Signal::Kill));
            self.actions.push(Action::ReportKill(replica.name.clone()));
        }
        replica.enter(ReplicaState::Killed, now);
    }

    pub(super) fn remove_container(&mut self, index: usize, mode: StopMode, now: Instant) {
        let replica = &mut self.replicas[index];
        let id = replica.container.take().unwrap_or_default();
        self.actions.push(Action::RemoveContainer(replica.instance, id, mode));
        replica.enter(ReplicaState::Killed, now);
    }
}

/// Returns the delay before the next start: either the backoff after failed starts or the delay that the replacement
/// rate limit requires, whichever is longer.
fn restart_delay(replica: &Replica, now: Instant) -> Duration {
    let after_failures = match replica.failed_starts {
        0 => Duration::ZERO,
        failures => RETRY_MAX.min(RETRY_FIRST * (1 << failures.min(10).saturating_sub(1))),
    };
    after_failures.max(replica.replacements_due.since(now).saturating_sub(REPLACEMENTS_AHEAD))
}
