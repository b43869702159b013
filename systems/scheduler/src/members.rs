//! The list of a cluster's members, which is replicated through the log.
//!
//! The list defines which nodes belong to the cluster, and where they are. The leader changes the voters and learners of the Raft group
//! until they match the list. A change replaces the whole list, and takes effect only if it is based on the current version. Two concurrent
//! changes that are each safe alone therefore cannot combine into an unsafe change.

mod changes;
mod location;
pub(crate) mod member;

pub use changes::LINK_OFFSET;
pub(crate) use changes::{NewNode, Refusal};
pub(crate) use location::{Location, NodeAddress};

use machine::{Address, NodeId};
use member::{Member, NodeKind};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use wire::cluster_auth::Key;

/// The message with which a removed node exits.
pub const REMOVED: &str = "this node has been removed from its cluster; to make it a new member, move its data \
    directory away and start it with --join";

/// The environment variable that is set for the nodes of a single-machine cluster.
pub const SUPERVISED_VARIABLE: &str = "SCHEDULER_SUPERVISED";

/// Such a node prints this line to standard output when it exits because it has been removed, so that it is not restarted.
pub const REMOVED_LINE: &str = "REMOVED";

/// The members of a cluster, as `POST /api/v1/nodes` returns them in the field `members`.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberList {
    /// Grows by one with every change. Version 0 is the configured list of founders, which is not replicated.
    pub(crate) version: u64,
    /// The IDs of the nodes that founded the cluster, in ascending order. They are part of the cluster's identity.
    pub(crate) founders: Vec<u16>,
    /// The highest ID that a member has ever had. IDs are never reused.
    pub(crate) last_id: u16,
    pub(crate) nodes: Vec<ListedNode>,
}

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedNode {
    pub(crate) id: u16,
    pub(crate) name: Box<str>,
    pub(crate) is_log: bool,
    pub(crate) location: Location,
    /// Whether the node has ever been a voter.
    pub(crate) has_joined: bool,
    pub(crate) plan: Plan,
}

/// The operator's intention for a member.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    Stay,
    /// The member is being replaced. It starts to leave once its replacement, which has this ID, has joined.
    ReplaceWith(u16),
    /// The member is being removed. It stays in the list until it has left the Raft group, because the group may need its vote to commit
    /// the removal.
    Leave,
}

impl MemberList {
    pub(crate) fn of_founders(members: &[Member], links: &BTreeMap<NodeId, Address>) -> Self {
        let mut founders: Vec<u16> = members.iter().map(|member| member.node.0).collect();
        founders.sort_unstable();
        let nodes = members.iter().map(|member| ListedNode {
            id: member.node.0,
            name: member.name.clone(),
            is_log: member.kind == NodeKind::Log,
            location: Location::configured(member, links),
            has_joined: true,
            plan: Plan::Stay,
        });
        Self { version: 0, last_id: founders.last().copied().unwrap_or(0), founders, nodes: nodes.collect() }
    }

    pub(crate) fn get(&self, id: u16) -> Option<&ListedNode> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Whether a node is being removed, or is not a member.
    pub(crate) fn is_leaving(&self, id: u16) -> bool {
        self.get(id).is_none_or(|node| node.plan == Plan::Leave)
    }

    /// Returns the members that have become voters. A member that has lost its disk and is still catching up is included.
    pub(crate) fn joined(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|node| node.has_joined).map(|node| NodeId(node.id))
    }

    /// Applies a committed change. Returns false if the change was based on an outdated list.
    pub(crate) fn apply(&mut self, next: &Self) -> bool {
        if next.version == self.version + 1 {
            self.clone_from(next);
        }
        self == next
    }
}

impl ListedNode {
    pub(crate) fn to_member(&self, location: &Location) -> Member {
        let kind = if self.is_log { NodeKind::Log } else { NodeKind::Server };
        Member { node: NodeId(self.id), name: self.name.clone(), kind, http: location.http.0.clone() }
    }
}

/// Returns the value of `key_check` in a request to join. The value lets the cluster refuse a node that has the wrong
/// key before adding it to the list. The value is a short hash of the cluster key. It grants no access, because the links between nodes
/// verify the key themselves.
#[must_use]
pub fn key_check(key: Option<&Key>) -> String {
    key.map_or_else(String::new, |key| {
        let hash = Sha256::new_with_prefix("ringwise key check").chain_update(key.authority_seed());
        data_encoding::HEXLOWER.encode(&hash.finalize()[..4])
    })
}
