//! The leader's changes to the member list and to the voters of the Raft group.
//!
//! The leader compares the member list with the nodes that it can reach, and the group with the member list. It then makes the one change
//! that is due next. No state is kept between steps, so a new leader continues where its predecessor stopped.

use super::Replica;
use crate::log::replicated;
use crate::membership::member_list::{Member, MemberList};
use crate::message::DhtContext;
use consensus::{Change, Members};
use core::cmp::Reverse;
use machine::NodeId;

/// The maximum number of members. The leader sends every write to each of them.
const MEMBERS_MAX: usize = 9;

impl Replica {
    /// Whether this node is the leader, and neither a handover nor an earlier change of the member list or the shard map is in progress.
    pub(super) fn may_reconfigure(&self) -> bool {
        let leadership = self.leadership.as_ref().filter(|_| !self.has_ended);
        leadership.is_some_and(|leadership| {
            leadership.handover.is_none() && leadership.configuration_index <= self.group.applied()
        })
    }

    pub(super) fn reconfigure(&mut self, cx: &mut impl DhtContext) {
        if !self.may_reconfigure() {
            return;
        }
        let members = self.group.members();
        let member_list = self.next_member_list(&members);
        if member_list != *self.member_list() {
            self.propose_member_list(member_list, cx);
        } else if member_list.member(self.me()).is_some_and(|me| me.is_leaving)
            && self.begin_handover(None, cx).is_ok()
        {
        } else if let Some(change) = self.next_change(&members) {
            // The group refuses a change while an earlier one is pending. The next tick then tries again.
            let _ = self.group.change_membership(cx.now(), change);
        }
    }

    pub(super) fn propose_member_list(&mut self, mut member_list: MemberList, cx: &impl DhtContext) -> bool {
        member_list.version += 1;
        self.propose_configuration(replicated::member_list_entry(cx.wall_time(), &member_list), cx)
    }

    /// Proposes a member list or a shard map. Returns false if the group has refused the entry.
    pub(super) fn propose_configuration(&mut self, entry: Vec<u8>, cx: &impl DhtContext) -> bool {
        let is_proposed = self.group.propose(cx.now(), entry).is_ok();
        self.leadership
            .iter_mut()
            .for_each(|leadership| leadership.configuration_index = self.group.last_index());
        is_proposed
    }

    /// Returns an updated member list. The update refreshes the addresses, adds a node that wants to join, and removes the members that
    /// have left the group.
    fn next_member_list(&mut self, group: &Members) -> MemberList {
        let mut member_list = self.member_list().clone();
        member_list.members.retain(|member| !member.is_leaving || is_in(group, member.node));
        for member in &mut member_list.members {
            let endpoint = if member.node == self.me() {
                Some(&self.links.endpoint)
            } else {
                self.links.status_of(member.node).map(|status| &status.endpoint)
            };
            if let Some(endpoint) = endpoint.filter(|endpoint| !endpoint.host.is_empty()) {
                member.endpoint = endpoint.clone();
            }
        }
        let newcomers =
            self.links.statuses().filter(|status| status.is_joining && !status.endpoint.host.is_empty());
        let newcomers: Vec<_> = newcomers
            .map(|status| {
                (status.disk, status.endpoint.clone(), status.last_node_seen, self.missing_feature(status))
            })
            .collect();
        for (disk, endpoint, last_node_seen, missing_feature) in newcomers {
            if member_list.member_with_disk(disk).is_some() {
                continue;
            }
            if let Some(feature) = missing_feature {
                self.warn_once(format!(
                    "the node at {endpoint} cannot join, because it runs a version without {feature}: upgrade it"
                ));
                continue;
            }
            let is_full =
                member_list.members.iter().filter(|member| !member.is_leaving).count() >= MEMBERS_MAX;
            // A node with a new disk at the address of a member replaces that member.
            match member_list
                .members
                .iter_mut()
                .find(|member| member.endpoint == endpoint && !member.is_leaving)
            {
                // The newcomer has not yet seen a member list that includes `old`, so its request may be stale. The request may come from a
                // process that ran at this address before `old` did, and whose link has not timed out yet. Ignoring the request is safe,
                // because a process that is still running repeats its request when it learns of `old`.
                Some(old) if old.node > last_node_seen => continue,
                Some(old) if old.node == self.me() || self.links.to(old.node).is_some() => {
                    let why = format!("node {} is still reachable there", old.node);
                    self.warn_once(format!(
                        "a new node cannot join with the address {endpoint}, because {why}"
                    ));
                    continue;
                }
                Some(old) => old.is_leaving = true,
                None if is_full => {
                    self.warn_once(format!("the node at {endpoint} cannot join, because a cluster has at most {MEMBERS_MAX} members"));
                    continue;
                }
                None => {}
            }
            let Some(node) = member_list.last_node.checked_add(1).filter(|node| *node < u16::MAX) else {
                break;
            };
            member_list.last_node = node;
            member_list.members.push(Member { node, disk, endpoint, is_leaving: false });
        }
        member_list
    }

    /// Returns the next change that makes the group match the member list. The number of voters is kept odd, because an even number of
    /// voters tolerates no more failures than the odd number below it.
    fn next_change(&mut self, group: &Members) -> Option<Change> {
        let me = NodeId(self.me());
        let (leaving, staying): (Vec<&Member>, Vec<&Member>) =
            self.member_list().members.iter().partition(|member| member.is_leaving);
        if let Some(member) = leaving.iter().find(|member| member.node != me.0) {
            // While another voter still needs a snapshot, the cluster may need this member for its majority, so the removal waits.
            let is_needed = self.can_store(member.node)
                && self.voters_needing_snapshots(&group.voters).iter().any(|node| node.0 != member.node);
            return (!is_needed).then_some(Change::Leaves(NodeId(member.node)));
        }
        if let Some(member) = staying.iter().find(|member| !is_in(group, member.node)) {
            return Some(Change::Learner(NodeId(member.node)));
        }
        // A leader that is leaving needs one more voter as its successor.
        let wanted = (staying.len().saturating_sub(1) | 1) + leaving.len();
        let voters = group.voters.len();
        if voters > wanted {
            // An operator who shrinks a cluster usually removes the newest members, so those lose their votes first.
            return group
                .voters
                .iter()
                .filter(|node| **node != me)
                .min_by_key(|node| (self.can_store(node.0), Reverse(node.0)))
                .copied()
                .map(Change::Learner);
        }
        let needed = if voters % 2 == 1 && leaving.is_empty() { 2 } else { 1 };
        let ready = self.caught_up_learners(group);
        (voters < wanted && ready.len() >= needed).then(|| Change::Voter(ready[0]))
    }

    /// Returns the learners that have caught up, which means that they have all entries that were committed at the previous call. The
    /// current commit index is not used, because under constant load a learner might never reach it.
    fn caught_up_learners(&mut self, group: &Members) -> Vec<NodeId> {
        let committed = self.group.committed();
        let Some(earlier) = self
            .leadership
            .as_mut()
            .map(|leadership| core::mem::replace(&mut leadership.earlier_commit, committed))
        else {
            return Vec::new();
        };
        let is_ready = |(node, index): &(NodeId, u64)| {
            group.learners.contains(node) && earlier > 0 && *index >= earlier && self.can_store(node.0)
        };
        self.group.progress().into_iter().filter(is_ready).map(|(node, _)| node).collect()
    }
}

fn is_in(group: &Members, node: u16) -> bool {
    group.voters.contains(&NodeId(node)) || group.learners.contains(&NodeId(node))
}
