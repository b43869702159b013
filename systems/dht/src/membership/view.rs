//! The state of the cluster as one node sees it.

use crate::membership::roster::Endpoint;
use rkyv::{Archive, Deserialize, Serialize};

/// Core 0 sends the view to all cores when anything other than the log indexes has changed.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    pub cluster: u64,
    /// The number of this node, or 0 until it has joined a cluster.
    pub node: u16,
    pub term: u64,
    pub leader: Option<u16>,
    /// The number of times that this node has learned of a new leader since its start.
    pub elections: u64,
    /// This node is receiving a snapshot, or has yet to receive its first one.
    pub lacks_data: bool,
    /// The index of the last log entry that this node knows to be committed.
    pub committed: u64,
    pub members: Vec<MemberView>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    pub node: u16,
    pub disk: u64,
    pub endpoint: Endpoint,
    pub standing: Standing,
    /// Whether this node has a link to the member, or is the member.
    pub is_reachable: bool,
    pub is_disk_full: bool,
    /// The member's checksum differed from this node's in the last comparison.
    pub has_different_data: bool,
    /// The index of the last log entry that the member is known to have. On a follower, the values of other members may be a second old.
    pub index: u64,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Voter,
    /// The member receives the data, but does not vote and cannot become the leader.
    Learner,
    Leaving,
}

impl View {
    pub(crate) fn is_leader(&self) -> bool {
        self.leader == Some(self.node)
    }

    pub(crate) fn member(&self, node: u16) -> Option<&MemberView> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Returns the view without its log indexes, which change with every write.
    pub(crate) fn without_indexes(mut self) -> Self {
        self.committed = 0;
        self.members.iter_mut().for_each(|member| member.index = 0);
        self
    }
}
