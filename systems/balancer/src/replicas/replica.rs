//! One replica in the registry: where it is in its life.

use crate::health::{CheckFailure, CheckSchedule};
use crate::replica_id::{ReplicaIndex, ReplicaInstance};
use machine::{Address, ChildId, CoreId, Instant};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Where a replica is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaState {
    /// It is to be started, not before this.
    Waiting { at: Instant },
    /// It gets a port: this one is checked, after so many others.
    CheckingPort { port: u16, tried: u16 },
    /// It was started, and fails if it is not healthy by then.
    Starting { until: Instant },
    /// It is healthy, and joins together with others that have not.
    Ready,
    /// It serves.
    Healthy,
    /// It serves, but its last health check failed.
    Suspect,
    /// Requests to it failed: it gets none until then.
    Ejected { until: Instant },
    /// It failed too many checks. It finishes its requests and gets no new ones until it passes a check.
    ///
    /// It is busy if its last check timed out while it had requests in flight.
    Unhealthy { is_busy: bool },
    /// It is being removed or restarted. It is stopped when no core has requests in flight to it, or at the deadline.
    Draining { until: Instant },
    /// It was asked to end, and is killed then.
    Stopping { until: Instant },
    /// It was killed, and its end was not reported yet.
    Killed,
    /// It is not healthy, and the balancer cannot start it: it is checked again and again.
    Dead,
}

impl ReplicaState {
    /// Whether cores may send it requests.
    pub(crate) const fn is_serving(&self) -> bool {
        matches!(self, Self::Healthy | Self::Suspect)
    }

    /// Whether requests may reach it: one that is ejected gets them where no other is left.
    pub(crate) const fn is_available(&self) -> bool {
        matches!(self, Self::Healthy | Self::Suspect | Self::Ejected { .. })
    }

    /// Whether it is in the tables of the cores.
    pub(crate) const fn has_joined(&self) -> bool {
        self.is_available() || matches!(self, Self::Unhealthy { .. } | Self::Draining { .. })
    }

    /// Whether it is being started or stopped: there is a limit for how many are.
    pub(crate) const fn is_changing(&self) -> bool {
        self.is_stopping() || matches!(self, Self::CheckingPort { .. } | Self::Starting { .. })
    }

    /// Whether the balancer is waiting for its process or container to end.
    pub(crate) const fn is_stopping(&self) -> bool {
        matches!(self, Self::Stopping { .. } | Self::Killed)
    }

    /// When it has been in this state for too long.
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Starting { until }
            | Self::Ejected { until }
            | Self::Draining { until }
            | Self::Stopping { until } => Some(*until),
            _ => None,
        }
    }

    /// Whether its health is checked.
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

/// One replica.
#[derive(Clone, Debug)]
pub struct Replica {
    /// Its name, which it keeps when it is replaced.
    pub name: Box<str>,
    pub(crate) state: ReplicaState,
    pub(crate) instance: ReplicaInstance,
    /// Since when it has been in its state.
    pub(crate) since: Instant,
    /// Where it is, once that is known.
    pub(crate) address: Option<Address>,
    /// It listens at `::1` and not at `127.0.0.1`, which is its address here: `localhost` is both.
    pub(super) is_at_ipv6_localhost: bool,
    /// Where somebody else runs it: its address as it was configured or added, which may be a name.
    pub(super) written: Option<Address>,
    pub(crate) child: Option<ChildId>,
    pub(crate) container: Option<Box<str>>,
    /// The fingerprint of the settings with which the current run was started.
    pub(super) started_with: Option<u64>,
    /// The cores that have finished their requests to it since it stopped getting new ones.
    pub(super) idle_cores: BTreeSet<CoreId>,
    pub(crate) checks: CheckSchedule,
    /// Why the last check since its start failed, until it is healthy.
    pub(super) check_failure: Option<CheckFailure>,
    /// Starts that failed in a row.
    pub(crate) failed_starts: u32,
    /// When the operator was last told of one.
    pub(super) reported_at: Instant,
    /// When all of its replacements would have been due, had they been evenly spaced.
    pub(super) replacements_due: Instant,
    pub(super) ejections: u32,
    /// The addition that it is part of, until that is answered.
    pub(super) addition: Option<u32>,
    /// It is one of the first, and joins only after those before it: the ring of 512 slots gives shares by the order of joining,
    /// and `Server-1` is to have the first.
    pub(super) joins_in_order: bool,
    /// It was removed, or its addition failed.
    pub(super) is_leaving: bool,
    /// Its address is gone from the configuration or from its name: it leaves once another serves.
    pub(super) is_obsolete: bool,
    pub(crate) last_error: Option<String>,
}

impl Replica {
    /// To be started at once.
    pub(super) fn new(name: &str, index: ReplicaIndex, addition: Option<u32>, now: Instant) -> Self {
        Self {
            name: name.into(),
            instance: ReplicaInstance { index, id: 0 },
            state: ReplicaState::Waiting { at: now },
            since: now,
            address: None,
            is_at_ipv6_localhost: false,
            written: None,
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
            is_leaving: false,
            is_obsolete: false,
            last_error: None,
        }
    }

    /// Where it is reached.
    pub(crate) fn reached_at(&self) -> Option<Address> {
        match &self.address {
            Some(Address::Ip(at)) if self.is_at_ipv6_localhost => {
                Some(Address::Ip((Ipv6Addr::LOCALHOST, at.port()).into()))
            }
            address => address.clone(),
        }
    }

    /// Whether nobody has said which address of `localhost` is meant.
    pub(super) fn is_at_localhost(&self) -> bool {
        let is_number = matches!(self.written, Some(Address::Ip(_)));
        !is_number && matches!(&self.address, Some(Address::Ip(at)) if at.ip() == Ipv4Addr::LOCALHOST)
    }

    /// Its state, as the admin port names it.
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

    /// The reason for its last failure, or else the reason why it has not passed its first check yet.
    pub(crate) fn problem(&self) -> Option<String> {
        let is_starting = matches!(self.state, ReplicaState::Starting { .. });
        let pending = self.check_failure.as_ref().filter(|_| is_starting);
        self.last_error.clone().or_else(|| pending.map(ToString::to_string))
    }

    /// Whether a request should wait for it: it serves, is busy, or is being started or restarted and has not failed to start.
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

    /// Whether it stays, and is one of this address or name.
    pub(super) fn is_at(&self, written: &Address) -> bool {
        !self.is_leaving && self.written.as_ref() == Some(written)
    }

    /// Whether `/rep` lists it.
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
