//! Carries out the additions, removals and replacements of nodes that the member list records as plans. Only the leader does this.
//!
//! At each tick, the leader compares the list with the Raft group and takes the next step that is needed. The steps depend only on
//! replicated state, so a new leader continues where its predecessor stopped. A leaving node first finishes its jobs, then leaves the Raft
//! group, and is then dropped from the list, which makes it exit.

use super::Node;
use crate::config::Founding;
use crate::members::{ListedNode, MemberList, Plan};
use crate::state_machine::Operation;
use consensus::Admission;
use core::time::Duration;
use machine::{Instant, NodeId};
use serde_json::Value;

/// A step that has had no effect is repeated after this interval. The leader accepts no proposals during a leadership transfer, so the
/// interval is long enough for a failing transfer to time out first.
const REPEAT_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Reconfiguration {
    /// The index of the last log entry at the time when the member list last changed. Entries up to this index may assign jobs to a leaving
    /// node, so the leader takes no step until it has applied them.
    changed_at: u64,
    next_step_at: Instant,
    busy_until: Instant,
}

impl Reconfiguration {
    /// Whether the list has just changed. The node then ticks at its full rate, because further steps are likely.
    pub(super) fn is_recent(&self, now: Instant) -> bool {
        now < self.busy_until
    }
}

impl Node {
    pub(super) fn on_members_changed(&mut self, previous: &MemberList, now: Instant) {
        // The current leader must wait for its unapplied entries, which may assign jobs to a leaving node. A node that
        // becomes the leader later need not wait, because it applies all earlier entries before it acts.
        let changed_at = if self.is_leader() { self.raft.last_index() } else { self.store.applied() };
        self.reconfiguration =
            Reconfiguration { changed_at, next_step_at: now, busy_until: now + REPEAT_AFTER };
        if previous.joined().count() == 1
            && self.member_list().joined().count() > 1
            && self.could_found_again(self.member_list())
        {
            self.log(
                "Would create a second cluster after the loss of its disk: restart this node with --rejoin",
            );
        }
        if self.is_leader() {
            let list = self.member_list().clone();
            for (one, other, verb) in [(&list, previous, "Added"), (previous, &list, "Removed")] {
                for node in one.nodes.iter().filter(|node| other.get(node.id).is_none()) {
                    self.log(&format!("{verb} {} at {}", node.name, node.location.http.0));
                }
            }
        }
    }

    /// Whether this node stays in `list`, and would create a cluster of its own after the loss of its disk.
    pub(crate) fn could_found_again(&self, list: &MemberList) -> bool {
        self.config.cluster.founding == Founding::Alone
            && list.get(self.me.node.0).is_some_and(|me| me.plan == Plan::Stay)
    }

    pub(super) fn update_roster(&mut self) {
        // Setting a roster (the Raft group's list of admitted nodes) tells the group that the cluster already exists. While the member list
        // is still the configured one (version 0), the cluster may not have been founded yet, so no roster is set unless this node
        // must not found it.
        if self.member_list().version == 0 && self.config.cluster.founding != Founding::Never {
            return;
        }
        let admission = |node: &ListedNode| match node.plan {
            Plan::Leave => Admission::Leaving,
            _ if !node.has_joined && self.lacks_files(NodeId(node.id)) => Admission::Learner,
            Plan::Stay | Plan::ReplaceWith(_) => Admission::Voter,
        };
        let roster: Vec<_> =
            self.member_list().nodes.iter().map(|node| (NodeId(node.id), admission(node))).collect();
        self.raft.set_roster(roster);
    }

    /// Returns a copy of the member list for the caller to modify and propose. The copy has the next version number and the members'
    /// current addresses.
    pub(crate) fn next_member_list(&self) -> MemberList {
        let mut list = self.member_list().clone();
        list.version += 1;
        for node in &mut list.nodes {
            node.location = self.location_of(node);
        }
        list
    }

    pub(super) fn reconfigure(&mut self, now: Instant) {
        // If this node lost the leadership after it recorded `changed_at`, its uncommitted entries may have been discarded. The log can
        // therefore end before `changed_at`.
        let is_applied = self.raft.applied() >= self.reconfiguration.changed_at.min(self.raft.last_index());
        let is_due = is_applied && now >= self.reconfiguration.next_step_at;
        if !is_due || !self.is_leader() || !self.is_active() || self.member_list().version == 0 {
            return;
        }
        self.update_roster();
        let mut next = self.next_member_list();
        for node in &mut next.nodes {
            node.has_joined |= self.is_voter(NodeId(node.id));
            if matches!(node.plan, Plan::ReplaceWith(successor) if self.is_up(successor, now)) {
                node.plan = Plan::Leave;
            }
        }
        let leaving = self.member_list().nodes.iter().filter(|node| node.plan == Plan::Leave);
        let ready = leaving.map(|node| NodeId(node.id)).find(|node| self.removal_delay(*node, now).is_none());
        match ready {
            Some(node) if node == self.me.node => self.hand_over(now),
            Some(node) if self.raft.remove_node(now, node) => next.nodes.retain(|it| it.id != node.0),
            Some(_) | None => {}
        }
        if next.nodes != self.member_list().nodes {
            self.reconfiguration.next_step_at = now + REPEAT_AFTER;
            self.propose_operation(now, &Operation::Members { list: next, reply: Value::Null });
        }
    }

    /// Transfers the leadership to the node with the longest log among the reachable voters that can run jobs and are not leaving.
    fn hand_over(&mut self, now: Instant) {
        let is_eligible =
            |node: &ListedNode| !node.is_log && node.plan != Plan::Leave && self.is_up(node.id, now);
        let others = self.raft.progress().into_iter();
        let eligible = others.filter(|(node, _)| self.member_list().get(node.0).is_some_and(is_eligible));
        if let Some((successor, _)) = eligible.max_by_key(|(_, index)| *index) {
            self.reconfiguration.next_step_at = now + REPEAT_AFTER;
            self.raft.transfer_leadership(now, Some(successor));
        }
    }

    /// Whether a member currently counts towards a majority.
    pub(crate) fn is_up(&self, id: u16, now: Instant) -> bool {
        self.is_reachable(NodeId(id), now) && self.is_voter(NodeId(id))
    }

    /// Returns why a leaving node cannot be removed yet.
    fn removal_delay(&self, node: NodeId, now: Instant) -> Option<String> {
        let mut voters = self.raft.members().voters;
        let was_voter = voters.extract_if(.., |voter| *voter == node).count() > 0;
        let risk = self.member_list().removal_risk(node.0, |id| self.is_up(id, now));
        if let Some(risk) = risk.filter(|_| was_voter) {
            return Some(format!("cannot leave yet, because {risk}"));
        }
        // A majority of the remaining voters must be alive. Other leaving nodes still count as voters here, so a dead leaving node may have
        // to be removed before a live one can be.
        if 2 * voters.iter().filter(|voter| self.is_up(voter.0, now)).count() <= voters.len() {
            return Some("waits until a majority of the other voters is alive".into());
        }
        match self.store.with_workers().filter(|job| job.worker == Some(node.0)).count() {
            0 => self.needs_more_copies().then(|| "waits until other nodes have copied its files".into()),
            1 => Some("waits for 1 running job".into()),
            jobs => Some(format!("waits for {jobs} running jobs")),
        }
    }

    /// Explains what the addition or removal of a member is waiting for. Returns `None` if neither is in progress.
    pub(crate) fn member_progress(&self, node: NodeId, now: Instant) -> Option<String> {
        let listed = self.member_list().get(node.0)?;
        match listed.plan {
            Plan::Leave => self.removal_delay(node, now).or_else(|| Some("is leaving".into())),
            Plan::ReplaceWith(id) => Some(format!("leaves when {} has joined", self.members.name(id))),
            Plan::Stay if listed.has_joined => None,
            Plan::Stay if self.is_reachable(node, now) => Some("is copying the jobs and files".into()),
            Plan::Stay => Some("has not been started with --join, or its link port is unreachable".into()),
        }
    }
}
