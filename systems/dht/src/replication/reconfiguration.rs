//! The leader's changes to the member list and to the voters of the Raft group.
//!
//! The leader compares the member list with the nodes that it can reach, and the group with the member list. It then makes the one change
//! that is due next. No state is kept between steps, so a new leader continues where its predecessor stopped.

use super::health::HealthMonitor;
use super::{Links, Raft, Reporter, Status};
use crate::membership::member_list::{Member, MemberList};
use crate::message::DhtContext;
use consensus::{Change, Members};
use core::cmp::Reverse;
use machine::NodeId;

/// The maximum number of members. The leader sends every write to each of them.
const MEMBERS_MAX: usize = 9;

/// Returns an updated member list. The update refreshes the addresses, adds a node that wants to join if `may_grow` is set, and removes the
/// members that have left the group.
pub(super) fn next_member_list(
    group: &Members,
    may_grow: bool,
    raft: &Raft,
    links: &Links,
    reporter: &mut Reporter,
) -> MemberList {
    let mut member_list = raft.member_list().clone();
    member_list.members.retain(|member| !member.is_leaving || is_in(group, member.node));
    for member in &mut member_list.members {
        let endpoint = if member.node == raft.me() {
            Some(&links.endpoint)
        } else {
            links.status_of(member.node).map(|status| &status.endpoint)
        };
        if let Some(endpoint) = endpoint.filter(|endpoint| !endpoint.host.is_empty()) {
            member.endpoint = endpoint.clone();
        }
    }
    let newcomers =
        links.statuses().filter(|status| may_grow && status.is_joining && !status.endpoint.host.is_empty());
    for status in newcomers {
        let Status { disk, last_node_seen, .. } = *status;
        let endpoint = status.endpoint.clone();
        if member_list.member_with_disk(disk).is_some() {
            continue;
        }
        let is_full = member_list.members.iter().filter(|member| !member.is_leaving).count() >= MEMBERS_MAX;
        // A node with a new disk at the address of a member replaces that member.
        match member_list.members.iter_mut().find(|member| member.endpoint == endpoint && !member.is_leaving)
        {
            // The newcomer has not yet seen a member list that includes `old`, so its request may be stale. The request may come from a
            // process that ran at this address before `old` did, and whose link has not timed out yet. Ignoring the request is safe,
            // because a process that is still running repeats its request when it learns of `old`.
            Some(old) if old.node > last_node_seen => continue,
            Some(old) if old.node == raft.me() || links.to(old.node).is_some() => {
                let why = format!("node {} is still reachable there", old.node);
                reporter
                    .warn_once(format!("a new node cannot join with the address {endpoint}, because {why}"));
                continue;
            }
            Some(old) => old.is_leaving = true,
            None if is_full => {
                reporter.warn_once(format!(
                    "the node at {endpoint} cannot join, because a cluster has at most {MEMBERS_MAX} members"
                ));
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
pub(super) fn next_change(group: &Members, raft: &mut Raft, links: &Links) -> Option<Change> {
    let me = NodeId(raft.me());
    let (leaving, staying): (Vec<&Member>, Vec<&Member>) =
        raft.member_list().members.iter().partition(|member| member.is_leaving);
    if let Some(member) = leaving.iter().find(|member| member.node != me.0) {
        // While another voter still needs a snapshot, the cluster may need this member for its majority, so the removal waits.
        let is_needed = links.can_store(member.node)
            && raft.voters_needing_snapshots(&group.voters, links).iter().any(|node| node.0 != member.node);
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
        let others = group.voters.iter().copied().filter(|node| *node != me);
        return others.min_by_key(|node| (links.can_store(node.0), Reverse(node.0))).map(Change::Learner);
    }
    let needed = if voters % 2 == 1 && leaving.is_empty() { 2 } else { 1 };
    let ready = caught_up_learners(group, raft, links);
    (voters < wanted && ready.len() >= needed).then(|| Change::Voter(ready[0]))
}

/// Returns the learners that have caught up, which means that they have all entries that were committed at the previous call. The
/// current commit index is not used, because under constant load a learner might never reach it.
fn caught_up_learners(group: &Members, raft: &mut Raft, links: &Links) -> Vec<NodeId> {
    let committed = raft.group.committed();
    let Some(leadership) = raft.leadership_mut() else { return Vec::new() };
    let earlier = core::mem::replace(&mut leadership.earlier_commit, committed);
    let is_ready = |(node, index): &(NodeId, u64)| {
        group.learners.contains(node) && earlier > 0 && *index >= earlier && links.can_store(node.0)
    };
    raft.group.progress().into_iter().filter(is_ready).map(|(node, _)| node).collect()
}

/// Begins to remove a member at the operator's request. On failure, returns a message for the operator.
pub(super) fn remove(
    node: u16,
    raft: &mut Raft,
    links: &Links,
    health: &HealthMonitor,
    cx: &impl DhtContext,
) -> Result<(), String> {
    const BUSY: &str = "this node is not the leader, or another change is in progress: try again";
    if !raft.may_reconfigure() {
        return Err(BUSY.to_owned());
    }
    let mut member_list = raft.member_list().clone();
    let member = member_list.members.iter_mut().find(|member| member.node == node);
    member.ok_or_else(|| format!("the cluster has no node {node}"))?.is_leaving = true;
    let staying = member_list.members.iter().filter(|member| !member.is_leaving);
    let mut remaining: Vec<_> = staying.map(|member| NodeId(member.node)).collect();
    if remaining.is_empty() {
        return Err(format!("node {node} is the last member"));
    }
    // If the only voter leaves, a learner takes its place.
    let voters = raft.group.members().voters;
    if remaining.iter().any(|node| voters.contains(node)) {
        remaining.retain(|node| voters.contains(node));
    }
    if 2 * health.count_storing(&remaining, raft.me(), links) <= remaining.len() {
        return Err(format!(
            "without node {node}, no majority would be reachable: remove or restart the unreachable members first"
        ));
    }
    raft.propose_member_list(member_list, cx).then_some(()).ok_or_else(|| BUSY.to_owned())
}

fn is_in(group: &Members, node: u16) -> bool {
    group.voters.contains(&NodeId(node)) || group.learners.contains(&NodeId(node))
}
