//! The group's timer, and the events that make an election start sooner or later.

use crate::group::Group;
use machine::{Instant, NodeId};
use raft::{SnapshotStatus, StateRole};

/// The state of the group's logical clock.
pub(crate) struct Time {
    pub(crate) ticked: Instant,
    pub(crate) now: Instant,
    /// The number of election timeouts so far. Together with the term, it seeds the next random timeout.
    pub(crate) timeouts: u64,
    /// The factor by which heartbeat intervals and election timeouts are stretched.
    pub(crate) slowdown: u32,
}

impl Group {
    /// Stretches heartbeat intervals and election timeouts by the factor `times`, so that an idle group causes fewer wakeups.
    ///
    /// With the default timing and a factor below four, the nodes need not all change the factor at the same time. The heartbeats of a
    /// leader that has slowed down still arrive within the election timeout of a follower that still runs at normal speed.
    pub fn set_slowdown(&mut self, now: Instant, times: u32) {
        if times != self.time.slowdown {
            self.catch_up(now);
            self.time.slowdown = times.max(1);
        }
    }

    pub(crate) fn tick(&self) -> core::time::Duration {
        self.config.tick() * self.time.slowdown
    }

    /// Updates the backoff, and returns the ticks by which it lengthens the election timeout. A pre-vote needs no disk, so it is repeated
    /// at the normal rate.
    pub(crate) fn backoff_ticks(&mut self) -> usize {
        self.backoff.update(self.time.now, self.term(), self.leader().is_some(), self.config.election);
        let raft = &self.raft().raft;
        if raft.vote == raft::INVALID_ID || raft.state == StateRole::PreCandidate {
            return 0;
        }
        (self.backoff.delay().as_nanos() / self.tick().as_nanos().max(1)) as usize
    }

    /// Reports that the link to `node` is down and that messages in flight are lost.
    ///
    /// The kernel closes a dead process's connections immediately, so a failed link often means that `node` has
    /// crashed. If `node` was the leader, the local node therefore starts an election sooner, and starts granting votes
    /// to other nodes. With [leases](Self::enable_leases), it does neither before the leader's lease has ended.
    pub fn on_unreachable(&mut self, now: Instant, node: NodeId) {
        self.catch_up(now);
        if let Some(membership) = &mut self.membership {
            membership.forget_peer(node);
        }
        let Some(id) = self.member_of(node) else { return };
        let withheld = self.ticks_of_withheld_votes();
        let raft = &mut self.raft().raft;
        if raft.leader_id == id && !raft.promotable() {
            // This node is a learner, so it has no election timeout that would clear its leader. Clear the leader here,
            // or the learner would keep reporting the unreachable node.
            raft.leader_id = raft::INVALID_ID;
        } else if raft.leader_id == id {
            raft.election_elapsed =
                raft.election_elapsed.max(raft.election_timeout().saturating_sub(withheld));
        }
        if self.parts.give_up(id) {
            self.raft().report_snapshot(id, SnapshotStatus::Failure);
        }
        self.raft().report_unreachable(id);
    }

    /// Reports that `node` is running, but is too busy to send its messages. If `node` is the leader, the local node
    /// postpones its next election. If the local node is the leader, it counts `node` as active, so that it does not
    /// step down for lack of responses.
    pub fn on_busy(&mut self, now: Instant, node: NodeId) {
        self.catch_up(now);
        let Some(id) = self.member_of(node).filter(|id| *id != self.id) else { return };
        let raft = &mut self.raft().raft;
        if raft.leader_id == id {
            raft.election_elapsed = 0;
        } else if let Some(progress) = raft.mut_prs().get_mut(id) {
            progress.recent_active = true;
        }
    }

    /// Advances the group's clock. Call it at or after [`next_wake`](Self::next_wake).
    pub fn on_timer(&mut self, now: Instant) {
        self.catch_up(now);
    }

    /// Returns the time at which [`on_timer`](Self::on_timer) must be called if nothing else happens. Call `next_wake`
    /// after each call of `effects`.
    #[must_use]
    pub fn next_wake(&self) -> Instant {
        let never = Instant::from_nanos(u64::MAX);
        if self.running_node().is_none() || self.identity_error().is_some() {
            return never;
        }
        let tick = self.ticks_until_due().map(|ticks| self.time.ticked + self.tick() * ticks);
        let others = [tick, self.reads.next_wake(), self.parts.next_wake(), self.next_hello_at()];
        others.into_iter().flatten().min().unwrap_or(never)
    }

    /// Returns the number of ticks until a heartbeat, a quorum check or an election is due. Returns `None` if this node
    /// is not a voter and therefore needs no ticks.
    pub(crate) fn ticks_until_due(&self) -> Option<u32> {
        let raft = &self.running_node()?.raft;
        let left = if raft.state == StateRole::Leader {
            let heartbeat = raft.heartbeat_timeout().saturating_sub(raft.heartbeat_elapsed());
            heartbeat.min(raft.election_timeout().saturating_sub(raft.election_elapsed))
        } else if raft.promotable() {
            raft.randomized_election_timeout().saturating_sub(raft.election_elapsed)
        } else {
            return None;
        };
        u32::try_from(left.max(1)).ok()
    }
}
