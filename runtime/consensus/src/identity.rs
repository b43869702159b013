//! The identity that a node stores with its log: its member ID and its cluster.
//!
//! Raft is only safe if all nodes agree on the members, and if no member forgets its votes and entries. A list of nodes on a
//! command line guarantees neither, so the node's member ID and its cluster are stored with the data and checked on
//! every startup.

use crate::members::{MemberId, node_id};
use machine::{NodeId, Seed};
use rkyv::{Archive, Deserialize, Serialize};

/// The stored identity of a node.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) member: MemberId,
    /// `None` until the node has founded or joined a cluster.
    pub(crate) cluster: Option<Cluster>,
}

/// The identity of a cluster. Replacing a member does not change it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cluster {
    /// The cluster's initial voters, ordered by node number.
    pub(crate) founders: Vec<MemberId>,
    /// A random number that the first node in `founders` generates. It is needed for clusters whose data was written by a release
    /// that did not store identities. The member IDs of such a cluster have no random part, so two different clusters
    /// can have equal `founders`, and only the token distinguishes them. In such a cluster, every node except the first
    /// founder stores 0 here until it receives the token.
    pub(crate) token: u64,
}

/// The short form of a cluster's identity, which every message carries.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ClusterId {
    founders_hash: u64,
    token: u64,
}

impl Cluster {
    pub(crate) fn id(&self) -> ClusterId {
        let mix = |hash: u64, founder: &MemberId| {
            Seed::new(hash).derive("founder", *founder).stream("id").next_u64()
        };
        ClusterId { founders_hash: self.founders.iter().fold(0, mix), token: self.token }
    }

    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.founders.iter().copied().filter_map(node_id).collect()
    }
}

impl ClusterId {
    /// Returns whether both IDs identify the same cluster. An ID consists of a hash of the founders and a random token.
    /// If either ID does not have its token yet, only the hashes are compared.
    #[must_use]
    pub fn matches(self, other: Self) -> bool {
        let is_same_token = self.token == other.token || self.token == 0 || other.token == 0;
        self.founders_hash == other.founders_hash && is_same_token
    }
}

/// A node's membership status. See [`Group::standing`](crate::Group::standing).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// The node has an empty disk and does not know of a cluster to join.
    Founding,
    /// The cluster exists, but the node is not a voter yet, for example because it is catching up after losing its
    /// disk.
    Joining,
    /// The node votes.
    Voter,
    /// The node has the data of another cluster, or is configured with a different node list. Its messages are ignored.
    Foreign,
}

/// Why a node must not take part in the cluster that it was started for. The node's data is left unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdentityError {
    /// The data was written by another node.
    OtherNode {
        /// The node that wrote the data.
        stored: NodeId,
    },
    /// The data belongs to a cluster with other nodes.
    OtherMembers {
        /// The nodes of that cluster, in ascending order.
        stored: Vec<NodeId>,
    },
    /// This node's data belongs to one cluster, but a majority of the configured nodes belongs to a different cluster.
    OtherCluster {
        /// The nodes of that majority, in ascending order.
        peers: Vec<NodeId>,
    },
    /// The other nodes belong to a cluster whose nodes differ from this node's list.
    PeersHaveOtherMembers {
        /// The nodes of their cluster, in ascending order.
        members: Vec<NodeId>,
    },
}

impl core::fmt::Display for IdentityError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let list =
            |nodes: &[NodeId]| nodes.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(", ");
        match self {
            Self::OtherNode { stored } => write!(f, "the data belongs to node {}", stored.0),
            Self::OtherMembers { stored } => {
                write!(f, "the data belongs to a cluster of nodes {}", list(stored))
            }
            Self::OtherCluster { peers } => {
                write!(f, "the data belongs to a different cluster from that of nodes {}", list(peers))
            }
            Self::PeersHaveOtherMembers { members } => {
                write!(f, "the running cluster consists of nodes {}", list(members))
            }
        }
    }
}

impl core::error::Error for IdentityError {}
