//! Adds nodes to a group made by `Group::with_identity` or `Group::with_founders`, and removes nodes from it.
//!
//! The founding nodes identify the cluster for its whole life. The current set of nodes is called the roster. The
//! service decides on the roster, replicates that decision in its own log entries, and passes the roster to the group.
//! A new node then joins in the same way as a node that has lost its disk: see [`membership`](super::membership).

use crate::group::{Group, Role};
use crate::members::{ChangeKind, MemberChange};
use machine::{Instant, NodeId};

/// The role that the leader may give to a node of the [roster](Group::set_roster). A node is never demoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// The leader adds the node as a learner, and promotes it when it has caught up.
    Voter,
    /// The leader adds the node as a learner, but does not promote it.
    Learner,
    /// The leader neither adds nor promotes the node, so that it can be [removed](Group::remove_node).
    Leaving,
}

impl Group {
    /// Sets the roster, which is the set of nodes that belong to the cluster. Initially, the roster consists of the
    /// founders. All other nodes are [foreign](crate::Standing::Foreign). Setting a roster implies that the cluster
    /// exists, so this node will not found a new cluster afterwards. The group does not store the roster, so set it
    /// again after a restart. This method does nothing in a group made by [`new`](Self::new).
    pub fn set_roster(&mut self, roster: impl IntoIterator<Item = (NodeId, Admission)>) {
        if let Some(membership) = &mut self.membership {
            membership.set_roster(roster.into_iter().collect());
        }
    }

    /// On the leader, proposes the removal of another node, unless an earlier change is pending. Call this method until
    /// it returns true, which means that `node` is not in the group and no change is pending. Until then, keep `node`
    /// in the roster as [`Admission::Leaving`], because committing the removal may need that node's vote.
    pub fn remove_node(&mut self, now: Instant, node: NodeId) -> bool {
        self.catch_up(now);
        if self.role() != Role::Leader || node == self.me {
            return false;
        }
        let Some(member) = self.member_of(node) else { return !self.raft().raft.has_pending_conf() };
        let _ = self.propose_change(MemberChange { kind: ChangeKind::Remove, member });
        false
    }
}
