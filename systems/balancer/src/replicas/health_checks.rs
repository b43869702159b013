//! Applies the results of health checks and failed requests to the registry of replicas. The rules are in [`crate::health`].
//!
//! The kernel reports the exit of a process at once, so health checks are needed only to find replicas that hang. A check
//! cannot tell a replica that hangs from one that is busy with a slow request, so failed checks only stop new requests. The
//! replica is restarted only if it stays unhealthy for much longer (`--restart-after`).

use super::replica::{Presence, Replica, ReplicaState};
use super::{Action, ReplicaRegistry};
use crate::config::HealthCheck;
use crate::docker::StopMode;
use crate::health::{CheckFailure, can_eject, ejection_time, start_interval};
use crate::message::ReplicaChange;
use crate::replica_id::ReplicaInstance;
use crate::shortage::RETRY_INTERVAL;
use machine::{Address, Instant, Tls};

impl ReplicaRegistry {
    /// Starts a health check that is due, or fails one that has timed out.
    pub(super) fn check_health(&mut self, index: usize, now: Instant) {
        let replica = &mut self.replicas[index];
        if !replica.state.is_checked() {
            return;
        }
        let config = &self.config.health;
        let Some(address) = replica.reached_at() else {
            // The replica is checked as soon as it has an address.
            return replica.checks.schedule(now + config.interval);
        };
        if replica.checks.is_overdue(now) {
            let failure = CheckFailure::no_response(&config.check, &address);
            self.actions.push(Action::CancelProbes(replica.instance));
            self.on_check_failed(index, failure, now);
        } else if replica.checks.is_due(now) {
            let deadline = now + self.config.health.timeout;
            // The connect deadline is later than the check's deadline, so a timeout is always detected by this function
            // before the connection attempt itself times out.
            self.actions.push(Action::CheckHealth(replica.instance, address, deadline + config.interval));
            replica.checks.begin(now, deadline);
        }
    }

    /// Returns the health check for a replica. `Host` defaults to the address as configured, because an application may
    /// accept only its own host name.
    pub(crate) fn health_check_of(&self, instance: ReplicaInstance) -> HealthCheck {
        let mut check = self.config.health.check.clone();
        if let HealthCheck::Http { host, .. } = &mut check
            && host.is_none()
        {
            let replica = self.find(instance).map(|index| &self.replicas[index]);
            *host = replica.and_then(|replica| match replica.address {
                Some(Address::Unix(_)) => Some("localhost".into()),
                _ => replica.written.as_ref().map(|written| written.to_string().into()),
            });
        }
        check
    }

    /// Returns the TLS settings for a replica, or `None` for plain HTTP. The name that the certificate must contain depends on the kind of
    /// replica: the configured host for a static replica (an external server), `localhost` for a process, and the IP address for a
    /// container.
    pub(crate) fn tls_of(&self, instance: ReplicaInstance) -> Option<Tls> {
        self.has_tls.then(|| {
            let replica = self.find(instance).map(|index| &self.replicas[index]);
            let host = replica.and_then(|replica| {
                replica.written.as_ref().or(replica.address.as_ref().filter(|_| !replica.is_at_localhost()))
            });
            let server_name = match host {
                Some(Address::Name(name, _)) => name.clone(),
                Some(Address::Ip(at)) => at.ip().to_string().into(),
                Some(Address::Unix(_)) | None => "localhost".into(),
            };
            Tls::new(server_name)
        })
    }

    pub(crate) fn on_checked(
        &mut self,
        instance: ReplicaInstance,
        outcome: Result<(), CheckFailure>,
        now: Instant,
    ) {
        let Some(index) = self.find(instance) else { return };
        if !self.replicas[index].state.is_checked() {
            return;
        }
        match outcome {
            Ok(()) => self.on_check_passed(index, now),
            Err(failure) => self.on_check_failed(index, failure, now),
        }
        self.tick(now);
    }

    /// Repeats a probe for which the balancer has lacked a descriptor, a port or memory. The lost time does not count against the replica.
    pub(crate) fn postpone_check(&mut self, instance: ReplicaInstance, now: Instant) {
        let Some(index) = self.find(instance) else { return };
        let replica = &mut self.replicas[index];
        let lost = replica.checks.elapsed(now) + RETRY_INTERVAL;
        replica.checks.schedule(now + RETRY_INTERVAL);
        match &mut replica.state {
            ReplicaState::Starting { until } => *until += lost,
            ReplicaState::Unhealthy { .. } => replica.since += lost,
            ReplicaState::CheckingPort { .. } => {
                // Nothing has run, so the next start is no restart.
                replica.instance.id = 0;
                replica.enter(ReplicaState::Waiting { at: now + RETRY_INTERVAL }, now);
            }
            _ => {}
        }
    }

    /// Handles a lookup after which a replica still has its address.
    pub(super) fn on_address_kept(&mut self, index: usize, now: Instant) {
        let replica = &mut self.replicas[index];
        if replica.presence == Presence::Returned {
            replica.presence = Presence::Unbroken;
            self.actions.push(Action::CancelProbes(replica.instance));
            self.on_check_passed(index, now);
        }
    }

    /// Records whether a failed check shows that the server has gone. A timeout of a serving replica may only mean that it is busy.
    fn note_absence(&mut self, index: usize, failure: &CheckFailure, now: Instant) {
        let replica = &mut self.replicas[index];
        let is_silent = matches!(failure, CheckFailure::DidNot(_));
        let may_be_busy = replica.state.is_available() && replica.checks.is_overdue(now);
        if (is_silent && !may_be_busy) || replica.presence == Presence::Returned {
            replica.presence = Presence::Away;
        }
        if replica.state.is_available() {
            self.look_up_name_of(index, now);
        }
    }

    fn on_check_passed(&mut self, index: usize, now: Instant) {
        let needs_lookup =
            self.replicas[index].presence != Presence::Unbroken && self.look_up_name_of(index, now);
        let replica = &mut self.replicas[index];
        replica.checks.misses = 0;
        replica.checks.schedule(now + self.config.health.interval);
        match replica.state {
            _ if needs_lookup => replica.presence = Presence::Returned,
            ReplicaState::Starting { .. } => self.on_started(index, now),
            ReplicaState::Suspect => replica.enter(ReplicaState::Healthy, now),
            ReplicaState::Unhealthy { .. } => {
                replica.enter(ReplicaState::Healthy, now);
                self.actions.push(Action::SendChange(replica.instance, ReplicaChange::Readmit));
                self.actions.push(Action::Inform(format!("{} is healthy again", replica.name)));
            }
            ReplicaState::Dead => {
                replica.instance.id = self.ids.take();
                self.on_started(index, now);
            }
            ReplicaState::Waiting { .. }
            | ReplicaState::CheckingPort { .. }
            | ReplicaState::Ready
            | ReplicaState::Healthy
            | ReplicaState::Ejected { .. }
            | ReplicaState::Draining { .. }
            | ReplicaState::Stopping { .. }
            | ReplicaState::Killed => {}
        }
    }

    fn on_check_failed(&mut self, index: usize, failure: CheckFailure, now: Instant) {
        self.note_absence(index, &failure, now);
        let is_static = self.is_static();
        let config = &self.config.health;
        let replica = &mut self.replicas[index];
        let has_timed_out = replica.checks.is_overdue(now);
        let Some(failure) = retry_on_ipv6_loopback(replica, failure, now) else { return };
        match replica.state {
            // A static replica might never come up, so its first failed check counts as a failed start. The exception is a replica
            // from `/add`, which is checked until the start timeout expires.
            ReplicaState::Starting { .. } if is_static && replica.addition.is_none() => {
                self.on_start_failed(index, &failure.to_string(), now);
            }
            ReplicaState::Starting { .. } => {
                replica.checks.schedule(now + start_interval(now.since(replica.since)));
                replica.check_failure = Some(failure);
            }
            ReplicaState::Dead => replica.checks.schedule(now + config.interval),
            ReplicaState::Ready
            | ReplicaState::Healthy
            | ReplicaState::Suspect
            | ReplicaState::Ejected { .. }
            | ReplicaState::Unhealthy { .. } => {
                if replica.checks.fail(now, config) || matches!(replica.state, ReplicaState::Unhealthy { .. })
                {
                    self.mark_unhealthy(index, &failure, has_timed_out, now);
                } else if replica.state == ReplicaState::Healthy {
                    replica.enter(ReplicaState::Suspect, now);
                }
            }
            ReplicaState::Waiting { .. }
            | ReplicaState::CheckingPort { .. }
            | ReplicaState::Draining { .. }
            | ReplicaState::Stopping { .. }
            | ReplicaState::Killed => {}
        }
    }

    /// Stops new requests to a replica that has failed too many checks.
    fn mark_unhealthy(&mut self, index: usize, failure: &CheckFailure, has_timed_out: bool, now: Instant) {
        let mut why = failure.to_string();
        if has_timed_out {
            why = format!("{why} within {} s (--health-timeout)", self.config.health.timeout.as_secs_f64());
        }
        let state = ReplicaState::Unhealthy { is_busy: has_timed_out && !self.is_idle(index) };
        let replica = &mut self.replicas[index];
        match replica.state {
            ReplicaState::Ready => return self.mark_dead(index, &why, StopMode::Graceful, now),
            // `since` is not updated, because the restart delay is measured from it.
            ReplicaState::Unhealthy { .. } => replica.state = state,
            _ => {
                replica.enter(state, now);
                self.actions.push(Action::SendChange(replica.instance, ReplicaChange::Drain));
                self.report_death(index, &why);
            }
        }
        self.replicas[index].last_error = Some(why);
    }

    /// Returns when an unhealthy replica is due to be restarted, or `None` if it will not be restarted.
    pub(super) fn restart_due(&self, replica: &Replica) -> Option<Instant> {
        self.config.health.restart_after.filter(|_| !self.is_static()).map(|after| replica.since + after)
    }

    /// Restarts a replica that has been unhealthy for too long. A static replica cannot be restarted, so instead the cores
    /// remove it from their replica tables once its requests have finished.
    pub(super) fn check_unhealthy(&mut self, index: usize, now: Instant) {
        let replica = &self.replicas[index];
        if self.restart_due(replica).is_some_and(|due| due <= now) {
            let seconds = self.config.health.restart_after.unwrap_or_default().as_secs_f64();
            let name = &replica.name;
            let message =
                format!("restarting {name}, which has been unhealthy for {seconds} s (--restart-after)");
            self.actions.push(Action::Warn(message));
            self.drain_and_stop(index, Some(self.config.timeouts.unhealthy_drain), now);
        } else if self.is_static()
            && replica.state == (ReplicaState::Unhealthy { is_busy: false })
            && self.is_idle(index)
        {
            self.stop(index, now);
        }
    }

    /// Handles a replica that has reached the limit of consecutive failures. The replica is ejected, so it gets no requests for
    /// a while, unless too many replicas are ejected already.
    pub(crate) fn on_failing(&mut self, instance: ReplicaInstance, now: Instant) {
        let Some(index) = self.find(instance) else { return };
        let joined = self.replicas.iter().filter(|replica| replica.state.is_available()).count();
        let is_ejected = |state| matches!(state, ReplicaState::Ejected { .. });
        let ejected = self.replicas.iter().filter(|replica| is_ejected(replica.state)).count();
        let replica = &mut self.replicas[index];
        if !replica.state.is_serving() || !can_eject(ejected, joined) {
            return;
        }
        let until = now + ejection_time(&mut replica.ejections, &self.config.health);
        replica.last_error = Some("failed several requests in a row".to_owned());
        replica.enter(ReplicaState::Ejected { until }, now);
        self.actions.push(Action::SendChange(instance, ReplicaChange::Eject));
    }
}

/// Retries a failed check at `::1` if the replica is at `localhost`, because many applications listen on only one of
/// the two loopback addresses.
///
/// Returns `None` while the second check is pending. If both checks fail, returns one of the two failures: the failure
/// at `::1` if a server responded there, and otherwise the failure at `127.0.0.1`.
fn retry_on_ipv6_loopback(
    replica: &mut Replica,
    failure: CheckFailure,
    now: Instant,
) -> Option<CheckFailure> {
    let is_down = matches!(replica.state, ReplicaState::Starting { .. } | ReplicaState::Dead);
    if !is_down || !replica.is_at_localhost() {
        return Some(failure);
    }
    let is_silent = matches!(failure, CheckFailure::DidNot(_));
    if core::mem::take(&mut replica.is_at_ipv6_localhost) {
        return replica.check_failure.take().filter(|_| is_silent).or(Some(failure));
    }
    if !is_silent {
        return Some(failure);
    }
    replica.is_at_ipv6_localhost = true;
    replica.check_failure = Some(failure);
    replica.checks.schedule(now);
    None
}
