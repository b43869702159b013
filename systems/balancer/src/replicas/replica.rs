//! Core 0's record of one replica. A replica is a process or container that the balancer starts, or an external server, which is called a
//! *static* replica. The *rotation* is the set of replicas that get requests.

use crate::health::{CheckFailure, CheckSchedule};
use crate::replica_id::{ReplicaIndex, ReplicaInstance};
use machine::{Address, ChildId, CoreId, Instant};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The lifecycle state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaState {
    /// The replica will be started at `at` or later.
    Waiting { at: Instant },
    /// The balancer is checking whether `port` is free, after rejecting `tried` other ports.
    CheckingPort { port: u16, tried: u16 },
    /// The replica was started and must pass a health check before `until`.
    Starting { until: Instant },
    /// The replica is healthy, but has not joined the rotation yet. It is waiting for the other replicas of its `/add`, or
    /// for the initial replicas that must join before it.
    Ready,
    /// The replica is serving.
    Healthy,
    /// The replica is serving, but its last health check failed.
    Suspect,
    /// Requests to the replica failed, so it gets no requests before `until`.
    Ejected { until: Instant },
    /// The replica failed too many checks. It finishes its requests and gets no new ones until it passes a check.
    ///
    /// `is_busy` is true if the replica's last check timed out while it had requests in flight.
    Unhealthy { is_busy: bool },
    /// The replica is being removed or restarted. It is stopped when no core has requests in flight to it, or at the deadline.
    /// An address that its host name has lost has no deadline.
    Draining { until: Option<Instant> },
    /// The replica has received its stop signal and is killed at `until`.
    Stopping { until: Instant },
    /// The replica was killed, but its exit has not been reported yet.
    Killed,
    /// The replica is down and the balancer will not start it. A static replica is checked until it recovers.
    Dead,
}

impl ReplicaState {
    /// Whether cores may send requests to the replica.
    pub(crate) const fn is_serving(&self) -> bool {
        matches!(self, Self::Healthy | Self::Suspect)
    }

    /// Whether requests may reach the replica. An ejected replica gets requests if no other replica is left.
    pub(crate) const fn is_available(&self) -> bool {
        matches!(self, Self::Healthy | Self::Suspect | Self::Ejected { .. })
    }

    /// Whether the replica has joined the rotation and has not left yet, so every core has an entry for it.
    pub(crate) const fn has_joined(&self) -> bool {
        self.is_available() || matches!(self, Self::Unhealthy { .. } | Self::Draining { .. })
    }

    /// Whether the replica is starting or stopping, and so counts against `start_batch`, the limit on simultaneous starts and stops.
    pub(crate) const fn is_changing(&self) -> bool {
        self.is_stopping() || matches!(self, Self::CheckingPort { .. } | Self::Starting { .. })
    }

    /// Whether the balancer is waiting for the replica's process or container to exit.
    pub(crate) const fn is_stopping(&self) -> bool {
        matches!(self, Self::Stopping { .. } | Self::Killed)
    }

    /// Returns the deadline of this state, if it has one.
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Starting { until } | Self::Ejected { until } | Self::Stopping { until } => Some(*until),
            Self::Draining { until } => *until,
            _ => None,
        }
    }

    /// Whether the replica gets health checks in this state.
    pub(crate) const fn is_checked(&self) -> bool {
        matches!(
            self,
            Self::Starting { .. }
                | Self::Ready
                | Self::Healthy
                | Self::Suspect
                | Self::Ejected { .. }
                | Self::Unhealthy { .. }
                | Self::Dead
        )
    }
}

/// Whether the server at an address has stopped answering at some point. If so, another server may be there now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Unbroken,
    Away,
    /// A health check has passed again. It counts once a lookup has kept the address.
    Returned,
}

/// One replica.
#[derive(Clone, Debug)]
pub struct Replica {
    /// The replica's name, which stays the same when the replica is replaced.
    pub name: Box<str>,
    pub(crate) state: ReplicaState,
    pub(crate) instance: ReplicaInstance,
    /// When the replica entered its current state.
    pub(crate) since: Instant,
    /// The replica's address, once it is known.
    pub(crate) address: Option<Address>,
    /// The replica listens on `::1`, although `address` holds `127.0.0.1`.
    pub(super) is_at_ipv6_localhost: bool,
    /// The address of a static replica as it was configured or added. It may be a host name.
    pub(super) written: Option<Address>,
    pub(super) presence: Presence,
    pub(crate) child: Option<ChildId>,
    pub(crate) container: Option<Box<str>>,
    /// The fingerprint of the settings with which the current run was started.
    pub(super) started_with: Option<u64>,
    /// The cores that have reported no requests in flight since the replica stopped getting new requests.
    pub(super) idle_cores: BTreeSet<CoreId>,
    pub(crate) checks: CheckSchedule,
    /// Why the latest check failed while the replica was starting.
    pub(super) check_failure: Option<CheckFailure>,
    /// The number of consecutive failed starts.
    pub(crate) failed_starts: u32,
    /// When a failed start was last logged.
    pub(super) reported_at: Instant,
    /// The state of the replacement rate limit. It is the time at which the next replacement would be due if all
    /// earlier replacements had been evenly spaced.
    pub(super) replacements_due: Instant,
    pub(super) ejections: u32,
    /// The number of the `/add` request that created the replica. The field is cleared when the request is answered.
    pub(super) addition: Option<u32>,
    /// Whether this initial replica must wait for the earlier initial replicas before it joins. A replica's share of the
    /// `Algorithm::Slots512` hash ring depends on the order of joining, so `Server-1` must join first.
    pub(super) joins_in_order: bool,
    /// The replica was created at startup and has not been restarted. It gets its full share of the requests at once, without slow start.
    pub(super) is_initial: bool,
    /// Whether the replica is being removed for good, for example by `/rm` or because its addition failed. It is not restarted.
    pub(super) is_leaving: bool,
    /// The replica is removed once another replica serves, because its address has left the configuration or it has a successor.
    pub(super) is_obsolete: bool,
    pub(crate) last_error: Option<String>,
}

impl Replica {
    /// Creates a replica that is due to start immediately.
    pub(super) fn new(name: &str, index: ReplicaIndex, addition: Option<u32>, now: Instant) -> Self {
        Self {
            name: name.into(),
            instance: ReplicaInstance { index, id: 0 },
            state: ReplicaState::Waiting { at: now },
            since: now,
            address: None,
            is_at_ipv6_localhost: false,
            written: None,
            presence: Presence::Unbroken,
            child: None,
            container: None,
            started_with: None,
            idle_cores: BTreeSet::new(),
            checks: CheckSchedule::new(now),
            check_failure: None,
            failed_starts: 0,
            reported_at: now,
            replacements_due: now,
            ejections: 0,
            addition,
            joins_in_order: false,
            is_initial: false,
            is_leaving: false,
            is_obsolete: false,
            last_error: None,
        }
    }

    pub(super) fn ip(&self) -> Option<IpAddr> {
        if let Some(Address::Ip(at)) = &self.address { Some(at.ip()) } else { None }
    }

    /// Returns the address to connect to.
    pub(crate) fn reached_at(&self) -> Option<Address> {
        match &self.address {
            Some(Address::Ip(at)) if self.is_at_ipv6_localhost => {
                Some(Address::Ip((Ipv6Addr::LOCALHOST, at.port()).into()))
            }
            address => address.clone(),
        }
    }

    /// Whether the balancer must try both `127.0.0.1` and `::1` to reach the replica. This applies to a local replica
    /// unless its address was given as an IP address.
    pub(super) fn is_at_localhost(&self) -> bool {
        let is_number = matches!(self.written, Some(Address::Ip(_)));
        !is_number && matches!(&self.address, Some(Address::Ip(at)) if at.ip() == Ipv4Addr::LOCALHOST)
    }

    /// Returns the name of the replica's state, as shown on the admin port.
    #[must_use]
    pub const fn status(&self) -> &'static str {
        match self.state {
            ReplicaState::Waiting { .. }
            | ReplicaState::CheckingPort { .. }
            | ReplicaState::Starting { .. }
            | ReplicaState::Ready => "starting",
            ReplicaState::Healthy => "healthy",
            ReplicaState::Suspect => "suspect",
            ReplicaState::Ejected { .. } => "ejected",
            ReplicaState::Unhealthy { .. } => "unhealthy",
            ReplicaState::Draining { .. } | ReplicaState::Stopping { .. } => "draining",
            ReplicaState::Killed | ReplicaState::Dead => "dead",
        }
    }

    /// Returns the reason for the replica's last failure. If there is none and the replica is starting, returns why it has
    /// not passed its first check yet.
    pub(crate) fn problem(&self) -> Option<String> {
        let is_starting = matches!(self.state, ReplicaState::Starting { .. });
        let pending = self.check_failure.as_ref().filter(|_| is_starting);
        self.last_error.clone().or_else(|| pending.map(ToString::to_string))
    }

    /// Whether a request should wait for the replica. This is true if the replica is serving, or if it is unhealthy but may
    /// only be busy with slow requests. It is also true while the replica is starting or restarting, unless a start has
    /// failed.
    pub(super) fn is_expected(&self) -> bool {
        !self.is_leaving
            && match self.state {
                ReplicaState::Ready
                | ReplicaState::Healthy
                | ReplicaState::Suspect
                | ReplicaState::Ejected { .. }
                | ReplicaState::Draining { .. } => true,
                ReplicaState::Unhealthy { is_busy } => is_busy,
                ReplicaState::Waiting { .. }
                | ReplicaState::CheckingPort { .. }
                | ReplicaState::Starting { .. }
                | ReplicaState::Stopping { .. }
                | ReplicaState::Killed => self.failed_starts == 0,
                ReplicaState::Dead => false,
            }
    }

    /// Whether the replica was configured or added with the address or host name `written`, and is not being removed.
    pub(super) fn is_at(&self, written: &Address) -> bool {
        !self.is_leaving && self.written.as_ref() == Some(written)
    }

    /// Whether `/rep` lists the replica.
    pub(super) fn is_listed(&self) -> bool {
        self.addition.is_none() && !self.is_leaving
    }

    pub(super) fn enter(&mut self, state: ReplicaState, now: Instant) {
        if !matches!(state, ReplicaState::Draining { .. }) {
            self.idle_cores.clear();
        }
        self.state = state;
        self.since = now;
    }
}
