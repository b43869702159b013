//! Leases, which let the cores answer reads without a message to another node.
//!
//! When a core needs a lease, the replica requests a Raft read index, and grants the lease once that request completes. Leaders and
//! followers both do this. On the leader, the lease is the time in which no other leader can be elected. On a follower, a read index shows
//! that the data include every write that was acknowledged before the read index was requested.

use super::Replica;
use crate::message::{DhtContext, FromSequencer, Message};
use crate::replication::directive::{Directive, STALENESS_MAX};
use machine::{CoreId, Instant};

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The number of cores that get the next lease, or 0 if no core is waiting. The later cores are asleep, and must not be woken.
    pub(super) wanted_by: u16,
    /// The time at which the pending read index request was made, and this node's term if it was the leader then.
    requested: Option<(Instant, Option<u64>)>,
    /// The end of the last lease that was granted.
    pub(super) granted_until: Instant,
}

impl Replica {
    pub(super) fn request_lease(&mut self, now: Instant) {
        if self.leases.wanted_by > 0 && self.leases.requested.is_none() && self.has_data() && self.may_grant()
        {
            self.leases.requested = Some((now, self.leading_term()));
            self.group.read_index(now);
        }
    }

    fn leading_term(&self) -> Option<u64> {
        self.leadership.as_ref().map(|leadership| leadership.term)
    }

    /// A new leader serves only when all its cores have applied the entries of its predecessors.
    fn may_grant(&self) -> bool {
        self.leadership.as_ref().is_none_or(|leadership| {
            leadership.handover.is_none() && leadership.is_settled(self.cores) && !self.is_forming()
        })
    }

    pub(super) fn grant_lease(&mut self, cx: &mut impl DhtContext) {
        let Some((at, term)) = self.leases.requested.take() else { return };
        if term != self.leading_term() || !self.has_data() || !self.may_grant() {
            return self.request_lease(cx.now());
        }
        let cores = core::mem::take(&mut self.leases.wanted_by);
        let until = at + if term.is_some() { self.lease_length() } else { STALENESS_MAX };
        self.leases.granted_until = self.leases.granted_until.max(until);
        match term {
            Some(_) => {
                let lease = Message::FromSequencer(FromSequencer::Lease { until: until.nanos() });
                (0..cores).for_each(|core| cx.send_to_core(CoreId(core), &lease));
            }
            None => self.directives.push(Directive::Fresh { until, cores }),
        }
    }
}
