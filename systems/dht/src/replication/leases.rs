//! Leases, which let the cores answer reads without a message to another node.
//!
//! When a core needs a lease, the replica requests a Raft read index, and grants the lease once that request completes. Leaders and
//! followers both do this. On the leader, the lease is the time in which no other leader can be elected. On a follower, a read index shows
//! that the data include every write that was acknowledged before the read index was requested.

use super::directive::STALENESS_MAX;
use super::{Directive, Directives, Raft, Status};
use crate::message::{DhtContext, FromSequencer, Message};
use core::time::Duration;
use machine::{CoreId, Instant};
use std::collections::BTreeMap;

/// Receiving a snapshot clears the data, but a read that began under a lease (the right to answer reads locally) might still be running.
/// The node therefore declines snapshots until this long after its last lease has ended.
const READ_TIME: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The number of cores that get the next lease, or 0 if no core is waiting. The later cores are asleep, and must not be woken.
    wanted_by: u16,
    /// The time at which the pending read index request was made, and this node's term if it was the leader then.
    requested: Option<(Instant, Option<u64>)>,
    /// The end of the last lease that was granted.
    granted_until: Instant,
    own_election_timeout: Duration,
    /// The last known election timeout of each member. An entry is kept after the member's link has closed, because the member may just
    /// have confirmed a lease, and the length of that lease depends on the member's timeout.
    election_timeouts: BTreeMap<u16, Duration>,
}

impl Leases {
    pub(super) fn new(own_election_timeout: Duration) -> Self {
        Self { own_election_timeout, ..Self::default() }
    }

    /// Records the election timeout of a node of this cluster.
    pub(super) fn on_status(&mut self, status: &Status) {
        if let Some(member) = status.member_list.member_with_disk(status.disk) {
            self.election_timeouts.insert(member.node, Duration::from_micros(status.election_timeout_us));
        }
    }

    pub(super) fn on_wanted(&mut self, cores: u16) {
        self.wanted_by = self.wanted_by.max(cores);
    }

    pub(super) fn may_be_in_use(&self, now: Instant) -> bool {
        now < self.granted_until + READ_TIME
    }

    /// Requests a read index if a core waits for a lease.
    pub(super) fn request(&mut self, may_serve: bool, raft: &mut Raft, now: Instant) {
        if self.wanted_by > 0 && self.requested.is_none() && may_serve {
            self.requested = Some((now, leading_term(raft)));
            raft.group.read_index(now);
        }
    }

    /// Grants the lease whose read index has arrived, unless this node's role has changed since the request.
    pub(super) fn grant(
        &mut self,
        may_serve: bool,
        raft: &mut Raft,
        directives: &mut Directives,
        cx: &mut impl DhtContext,
    ) {
        let (at, term) = self.requested.take().expect("each read index belongs to one request for a lease");
        if term != leading_term(raft) || !may_serve {
            return self.request(may_serve, raft, cx.now());
        }
        let cores = core::mem::take(&mut self.wanted_by);
        let until = at + if term.is_some() { self.length(raft) } else { STALENESS_MAX };
        self.granted_until = self.granted_until.max(until);
        match term {
            Some(_) => {
                // A successor is elected without waiting for the lease to end.
                assert!(!raft.group.is_transferring(), "a leader must not grant a lease during a transfer");
                assert!(
                    until <= at + self.own_election_timeout,
                    "a lease must not outlast an election timeout"
                );
                let lease = Message::FromSequencer(FromSequencer::Lease { until: until.nanos() });
                (0..cores).for_each(|core| cx.send_to_core(CoreId(core), &lease));
            }
            None => directives.push(Directive::Fresh { until, cores }),
        }
    }

    /// Returns the length of the leader's lease. The lease relies on each follower refusing to vote for about one election timeout after a
    /// message from the leader. A follower with a shorter timeout refuses for a shorter time, so the lease is scaled to the shortest
    /// timeout of any member.
    fn length(&self, raft: &Raft) -> Duration {
        let ours = self.own_election_timeout;
        let timeouts =
            raft.member_list().members.iter().filter_map(|member| self.election_timeouts.get(&member.node));
        let shortest = timeouts.copied().fold(ours, Duration::min);
        raft.group.lease().mul_f64(shortest.div_duration_f64(ours))
    }
}

fn leading_term(raft: &Raft) -> Option<u64> {
    raft.leadership().map(|leadership| leadership.term)
}
