//! The Raft role and the lease of a replicated node, as one core sees them.

use crate::execution::transaction::Transaction;
use crate::log::SEQUENCER;
use crate::membership::view::View;
use crate::message::{DhtContext, LogState, Message, ToReplica};
use crate::replication::directive::{Directive, STALENESS_MAX};
use crate::shard_map::topology::Topology;
use machine::{Instant, WallTime};
use std::collections::VecDeque;
use std::sync::Arc;

/// The state of one core of a replicated node.
#[derive(Debug, Default)]
pub(crate) struct Replicated {
    pub(crate) view: View,
    /// `None` until the node knows its shard.
    pub(super) topology: Option<Arc<Topology>>,
    pub(super) role: RaftRole,
    /// Set if this node's shard was added after the cluster's first shard, or might have been. An added shard gets its ACL users from the
    /// coordinator shard.
    pub(super) is_added_shard: bool,
    /// Whether the stores have received the coordinator's users.
    pub(super) has_shared_users: bool,
    pub(super) lease: Lease,
    /// The state of the log, as the replica has reported it. It applies only while this core leads.
    pub(super) log_state: LogState,
    /// The directives that wait until no transaction uses this core's stores.
    pub(super) directives: VecDeque<Directive>,
    /// On core 0, the transactions that may begin strict order only after the pending directives have been sent. Directives are not sent
    /// during strict order, so a steady flow of reads could otherwise delay the directives forever.
    #[allow(clippy::vec_box, reason = "a transaction keeps its box wherever it goes")]
    pub(super) deferred: Vec<Box<Transaction>>,
    /// On core 0, the time of the latest log entry that was sent to only some of the cores. `distribute` later sends this time to all
    /// cores.
    pub(super) unsent_time: Option<WallTime>,
    /// The role or the lease has changed, so clients that are waiting for a role or a lease should try again.
    pub(super) has_changed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RaftRole {
    #[default]
    Following,
    Leading {
        term: u64,
    },
    /// The leader is handing over. `round` is cleared once this core has sent `Settled` to the replica.
    Pausing {
        term: u64,
        round: Option<u64>,
    },
}

#[derive(Debug, Default)]
pub(super) struct Lease {
    pub(super) until: Instant,
    /// Using the lease after this time triggers its renewal.
    pub(super) renew_at: Instant,
    pub(super) renewal: Renewal,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Renewal {
    #[default]
    Unneeded,
    Needed,
    Requested,
}

impl Replicated {
    #[inline]
    pub(crate) fn lacks_users(&self) -> bool {
        self.is_added_shard && !self.has_shared_users
    }

    pub(super) fn has_directives(&self) -> bool {
        !self.directives.is_empty()
    }

    /// The term in which this core executes writes, or 0 on a follower.
    pub(crate) fn term(&self) -> u64 {
        match self.role {
            RaftRole::Following => 0,
            RaftRole::Leading { term } | RaftRole::Pausing { term, .. } => term,
        }
    }

    /// Whether this core leads, and is not handing over.
    pub(super) fn is_leading(&self) -> bool {
        matches!(self.role, RaftRole::Leading { .. })
    }

    /// Whether this core leads and has a valid lease at `now`. It may then execute all kinds of requests that have arrived by that time.
    #[inline]
    pub(crate) fn may_lead(&mut self, now: Instant) -> bool {
        self.is_leading() && self.use_lease(now)
    }

    /// Like [`may_lead`](Self::may_lead), but never renews the lease.
    pub(super) fn leads_under_lease(&self, now: Instant) -> bool {
        matches!(self.role, RaftRole::Leading { .. }) && now < self.lease.until
    }

    /// Whether this core is a follower whose data are recent enough for a READONLY request that has arrived by `now`.
    pub(crate) fn may_read_stale(&mut self, now: Instant) -> bool {
        self.role == RaftRole::Following && self.use_lease(now)
    }

    /// Whether this follower has applied every write that was acknowledged before `moment`. If that is unknown, it returns false and
    /// requests a renewal of the lease.
    pub(crate) fn has_writes_until(&mut self, moment: Instant) -> bool {
        let is_current = self.lease.until >= moment + STALENESS_MAX;
        if !is_current && self.lease.renewal == Renewal::Unneeded {
            self.lease.renewal = Renewal::Needed;
        }
        is_current
    }

    #[inline]
    fn use_lease(&mut self, now: Instant) -> bool {
        if now >= self.lease.renew_at && self.lease.renewal == Renewal::Unneeded {
            self.lease.renewal = Renewal::Needed;
        }
        now < self.lease.until
    }

    pub(crate) fn on_lease(&mut self, until: Instant, now: Instant) {
        self.lease = Lease { until, renew_at: now + until.since(now) / 2, renewal: Renewal::Unneeded };
        self.has_changed = true;
    }

    pub(super) fn set_role(&mut self, role: RaftRole) {
        (self.role, self.lease, self.has_changed) = (role, Lease::default(), true);
    }

    pub(crate) fn take_has_changed(&mut self) -> bool {
        core::mem::take(&mut self.has_changed)
    }

    /// Whether a leadership handover is waiting for this core to call `settle`, which it does once its clients have received their replies.
    pub(crate) fn must_settle(&self) -> bool {
        matches!(self.role, RaftRole::Pausing { round: Some(_), .. })
    }

    /// During a handover, reports to the replica that this core's clients have received their replies. The caller must already have sent
    /// the effects of this turn to the log.
    pub(crate) fn settle(&mut self, cx: &mut impl DhtContext) {
        if let RaftRole::Pausing { round, .. } = &mut self.role
            && let Some(round) = round.take()
        {
            cx.send_to_core(SEQUENCER, Message::ToReplica(ToReplica::Settled { round }));
        }
    }
}
