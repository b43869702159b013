//! The Raft role and the lease of a replicated node, as one core sees them.

use crate::cluster::Cluster;
use crate::config::replication::Replication;
use crate::execution::directives::Directives;
use crate::log::SEQUENCER;
use crate::membership::view::View;
use crate::message::{DhtContext, LogState, Message, ToReplica};
use crate::replication::directive::{Directive, STALENESS_MAX};
use crate::shard_map::topology::Topology;
use dht_data::keyspace::common::{Common, Source};
use dht_data::keyspace::events::ShardRole;
use dht_data::protocol::errors::StorageError;
use dht_data::sharding::ShardId;
use machine::Instant;
use std::sync::Arc;

/// The state of one core of a replicated node.
#[derive(Debug, Default)]
pub(crate) struct Replicated {
    pub(crate) view: View,
    /// `None` until the node knows its shard.
    topology: Option<Arc<Topology>>,
    role: RaftRole,
    /// Set if this node's shard was added after the cluster's first shard, or might have been. An added shard gets its ACL users from the
    /// coordinator shard.
    is_added_shard: bool,
    /// Whether the stores have received the coordinator's users.
    has_shared_users: bool,
    /// Whether the latest change to the users came from the leader's log. If so, clients may have logged in against a stale user table.
    were_users_outdated: bool,
    lease: Lease,
    /// The state of the log, as the replica has reported it. It applies only while this core leads.
    pub(super) reported_log_state: LogState,
    pub(super) directives: Directives,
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

impl RaftRole {
    pub(super) fn term(self) -> u64 {
        match self {
            Self::Following => 0,
            Self::Leading { term } | Self::Pausing { term, .. } => term,
        }
    }
}

#[derive(Debug, Default)]
struct Lease {
    until: Instant,
    /// Using the lease after this time triggers its renewal.
    renew_at: Instant,
    renewal: Renewal,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Renewal {
    #[default]
    Unneeded,
    Needed,
    Requested,
}

impl Replicated {
    pub(super) fn new(config: &Replication) -> Self {
        Self { is_added_shard: config.shard.is_some() && !config.join.is_empty(), ..Self::default() }
    }

    #[inline]
    pub(super) fn topology(&self) -> Option<&Arc<Topology>> {
        self.topology.as_ref()
    }

    /// Returns the part that this shard now plays in broadcasts.
    pub(super) fn set_topology(&mut self, topology: Arc<Topology>) -> ShardRole {
        self.is_added_shard = topology.own != ShardId::FIRST && topology.has_several_shards();
        let role = match &*topology.map {
            _ if !topology.has_several_shards() => ShardRole::Alone,
            map if map.coordinator == topology.own && map.successor.is_none() => ShardRole::Coordinator,
            _ => ShardRole::Member,
        };
        self.topology = Some(topology);
        self.has_changed = true;
        role
    }

    #[inline]
    pub(crate) fn lacks_users(&self) -> bool {
        self.is_added_shard && !self.has_shared_users
    }

    pub(super) fn on_common_changed(&mut self, old: &Common, new: &Common, source: Source) {
        // A transaction that applies an entry returns the stores like any other, without naming the leader as the source.
        let is_from_leader = source == Source::Leader || self.role == RaftRole::Following;
        let were_outdated = is_from_leader || (new.has_shared_users && self.lacks_users());
        self.has_shared_users |= new.has_shared_users;
        self.were_users_outdated |= were_outdated && !Arc::ptr_eq(&old.users, &new.users);
    }

    pub(crate) fn take_were_users_outdated(&mut self) -> bool {
        core::mem::take(&mut self.were_users_outdated)
    }

    pub(super) fn role(&self) -> RaftRole {
        self.role
    }

    /// The state of the log for the writes of this core.
    pub(super) fn log_state(&self) -> LogState {
        match self.role {
            RaftRole::Following => LogState::Refusing(StorageError::NotLeader),
            _ => self.reported_log_state,
        }
    }

    /// Returns whether this node has stopped being the leader.
    pub(super) fn set_view(&mut self, view: View) -> bool {
        let is_deposed = self.view.is_leader() && !(view.is_leader() && view.term == self.view.term);
        (self.view, self.has_changed) = (view, true);
        if is_deposed {
            self.set_role(RaftRole::Following);
        }
        is_deposed
    }

    /// Carries out a directive about the role or the lease, and returns whether it has set the role.
    pub(super) fn on_directive(&mut self, directive: &Directive, cx: &mut impl DhtContext) -> bool {
        match *directive {
            Directive::Fresh { until, .. } if self.role == RaftRole::Following => {
                self.on_lease(until, cx.now());
                false
            }
            Directive::Lead { term, round } if self.view.is_leader() && self.view.term == term => {
                self.set_role(RaftRole::Leading { term });
                cx.send_to_core(SEQUENCER, Message::ToReplica(ToReplica::Settled { round }));
                true
            }
            Directive::Pause { round } if self.role != RaftRole::Following => {
                self.set_role(RaftRole::Pausing { term: self.term(), round: Some(round) });
                true
            }
            // The role has changed since the replica gave this directive.
            _ => false,
        }
    }

    /// At the end of a turn, asks the replica to renew the lease if a request has needed that.
    pub(super) fn renew_lease(&mut self, cluster: &Cluster, cx: &mut impl DhtContext) {
        if self.lease.renewal == Renewal::Needed {
            self.lease.renewal = Renewal::Requested;
            let cores = cluster.arrangement().active_cores.max(cluster.own_core().0 + 1);
            cx.send_to_core(SEQUENCER, Message::ToReplica(ToReplica::RequestLease { cores }));
        }
    }

    /// The term in which this core executes writes, or 0 on a follower.
    pub(crate) fn term(&self) -> u64 {
        self.role.term()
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
    pub(crate) fn leads_under_lease(&self, now: Instant) -> bool {
        self.is_leading() && now < self.lease.until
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

    fn set_role(&mut self, role: RaftRole) {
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
