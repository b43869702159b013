//! The state of the cluster as one node sees it.

use crate::membership::member_list::Endpoint;
use dht_data::config::tls::TlsAddress;
use rkyv::{Archive, Deserialize, Serialize};
use std::borrow::Cow;

/// One node's view of its cluster. Core 0 sends the view to all cores when anything other than the log indexes has changed.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The random number that identifies the cluster.
    pub cluster: u64,
    /// The number of this node, or 0 until it has joined a cluster.
    pub node: u16,
    /// The latest Raft term that this node knows.
    pub term: u64,
    /// The number of the leader, if one is known.
    pub leader: Option<u16>,
    /// The number of times that this node has learned of a new leader since its start.
    pub(crate) elections: u64,
    /// The number of snapshot transfers that this node has begun as a leader since its start.
    pub transfers: u64,
    /// This node is receiving a snapshot, or has yet to receive its first snapshot.
    pub lacks_data: bool,
    /// Whether this node requires TLS on links from other nodes, and on the pipes over which they forward client requests.
    pub requires_tls: bool,
    /// The index of the last log entry that this node knows to be committed.
    pub committed: u64,
    /// All members, including this node.
    pub members: Vec<MemberView>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    pub node: u16,
    pub disk: u64,
    pub endpoint: Endpoint,
    /// The address that the member has last announced for TLS clients. It is empty until this node has had a link to the member.
    pub tls_address: TlsAddress,
    /// The Sentinel port that another member has last announced.
    pub(crate) sentinel_port: Option<u16>,
    pub standing: Standing,
    /// Whether this node has a link to the member, or is the member.
    pub is_reachable: bool,
    /// Whether connections to the member are made without TLS, because either the member or this node is known not to offer TLS.
    pub is_plain: bool,
    pub(crate) is_disk_full: bool,
    pub is_disk_hung: bool,
    /// If the member's disk is slow, the time in which a write becomes durable.
    pub slow_disk_ms: Option<u64>,
    /// If the member's wall clock is far off, the time by which it is ahead of the median of all members.
    pub clock_error_seconds: Option<i64>,
    /// The member lacks data, or is still catching up with the leader.
    pub is_syncing: bool,
    /// The member's log has diverged from this node's. Such a member counts as unreachable.
    pub has_diverged: bool,
    /// The other members to which the member reports that it has no link.
    pub unlinked: Vec<u16>,
    /// The checksums of the member's data and of this node's data differed in the last periodic comparison.
    pub(crate) has_different_data: bool,
    /// A description of each option in which the member differs from this node.
    pub different_options: Vec<String>,
    /// The index of the last log entry that the member is known to have. On a follower, the indexes of the other members may be a second
    /// out of date.
    pub index: u64,
    /// While this node sends a snapshot to the member, the number of bytes that have arrived.
    pub(crate) snapshot_bytes: Option<u64>,
}

/// The role of a member in the Raft group.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The member counts towards the majority.
    Voter,
    /// The member receives the data, but does not vote and cannot become the leader.
    Learner,
    /// The member is being removed.
    Leaving,
}

impl MemberView {
    /// Returns the member's address for TLS clients.
    pub(crate) fn tls_endpoint(&self) -> Endpoint {
        self.endpoint.for_tls(&self.tls_address)
    }
}

impl View {
    /// Returns the view for a client. For a TLS client, each member's address is replaced with its TLS address.
    pub(crate) fn for_client(&self, is_tls: bool) -> Cow<'_, Self> {
        let mut view = Cow::Borrowed(self);
        if is_tls {
            view.to_mut().members.iter_mut().for_each(|member| member.endpoint = member.tls_endpoint());
        }
        view
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader == Some(self.node)
    }

    pub(crate) fn member(&self, node: u16) -> Option<&MemberView> {
        self.members.iter().find(|member| member.node == node)
    }

    pub(crate) fn followers(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|member| Some(member.node) != self.leader)
    }

    /// Returns the members other than this node.
    pub(crate) fn others(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|member| member.node != self.node)
    }

    fn voters(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|member| member.standing == Standing::Voter)
    }

    pub(crate) fn reachable_voters(&self) -> usize {
        self.voters().filter(|voter| voter.is_reachable).count()
    }

    /// Whether so many disks are full that no majority can store a write.
    pub(crate) fn lacks_disk_space(&self) -> bool {
        let full = self.voters().filter(|voter| voter.is_disk_full).count();
        full > 0 && self.voters().count() - full < self.majority()
    }

    pub(crate) fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    /// Returns the leader to which clients may be directed. Returns `None` if this node has lost its links to the leader, or is itself the
    /// leader and has lost its links to the majority. In both cases, the field `leader` still names that leader for one election timeout.
    pub(crate) fn reachable_leader(&self) -> Option<&MemberView> {
        // A member that is leaving may still vote.
        let is_leaving = |member: &&MemberView| member.standing == Standing::Leaving && member.is_reachable;
        let has_majority =
            self.reachable_voters() + self.members.iter().filter(is_leaving).count() >= self.majority();
        self.member(self.leader?)
            .filter(|leader| if self.is_leader() { has_majority } else { leader.is_reachable })
    }

    /// Returns the reason why [`reachable_leader`](Self::reachable_leader) has no result.
    pub(crate) fn explain_missing_leader(&self) -> String {
        let (reachable, needed) = (self.reachable_voters(), self.majority());
        if self.members.is_empty() {
            "this node has not joined a cluster yet".to_owned()
        } else if let Some(other) = self.members.iter().find(|member| member.has_diverged) {
            format!("this node's log has diverged from that of node {}", other.node)
        } else if reachable < needed {
            format!(
                "this node reaches {reachable} of {} voters, and a majority needs {needed}",
                self.voters().count()
            )
        } else {
            "an election is in progress".to_owned()
        }
    }

    /// Returns the reason why the cluster cannot yet rely on this node in place of another one.
    pub(crate) fn explain_unreadiness(&self) -> Option<&'static str> {
        match self.member(self.node)? {
            me if me.is_syncing || self.lacks_data => {
                Some("this node is still catching up, or its cluster is still forming")
            }
            me if me.is_disk_full => Some("this node's disk is full"),
            me if me.standing != Standing::Voter => Some("this node has no vote"),
            _ => None,
        }
    }

    /// Returns the view without its log indexes and measurements, which change all the time.
    pub(crate) fn without_indexes(mut self) -> Self {
        self.committed = 0;
        for member in &mut self.members {
            (member.index, member.snapshot_bytes) = (0, None);
            (member.slow_disk_ms, member.clock_error_seconds) = (None, None);
        }
        self
    }
}
