//! Explains this node's standing in the cluster to the operator, such as whether the node is a voter or is still
//! joining. The Raft group determines the standing: see [`consensus::Group::with_identity`].

use super::{Node, Peer};
use crate::config::Founding;
use consensus::{IdentityError, Standing};
use machine::{Instant, NodeId};

impl Node {
    /// Whether `node` is this node, or is alive and can receive messages from this node.
    pub(crate) fn is_reachable(&self, node: NodeId, now: Instant) -> bool {
        node == self.me.node
            || self.peers.get(&node.0).is_some_and(|peer| peer.is_reachable && peer.is_alive(now))
    }

    /// Whether `node` is being removed, or is not a member.
    pub(crate) fn is_leaving(&self, node: NodeId) -> bool {
        self.member_list().is_leaving(node.0)
    }

    /// Returns the members that have joined and are not being removed.
    pub(crate) fn staying_members(&self) -> impl Iterator<Item = NodeId> {
        self.member_list().joined().filter(|node| !self.is_leaving(*node))
    }

    pub(crate) fn is_voter(&self, node: NodeId) -> bool {
        self.raft.standing(node) == Standing::Voter
    }

    /// Returns the other nodes that are alive and count towards a majority.
    pub(super) fn alive_voters(&self, now: Instant) -> impl Iterator<Item = (u16, &Peer)> {
        let peers = self.peers.iter().map(|(node, peer)| (*node, peer));
        peers.filter(move |(node, peer)| peer.is_alive(now) && self.is_voter(NodeId(*node)))
    }

    /// Exits the process if the stored identity conflicts with this node's options or with the other nodes.
    pub(super) fn check_identity(&mut self) {
        let Some(error) = self.raft.identity_error().filter(|_| !self.storage.has_failed) else { return };
        let nodes = self.member_list().founders.iter().map(u16::to_string);
        let nodes = nodes.collect::<Vec<_>>().join(", ");
        let advice = match error {
            IdentityError::OtherNode { stored } => format!(
                ", but --id is {}. Start it with --id {}, or give this node its own --data directory",
                self.me.node.0, stored.0
            ),
            IdentityError::OtherMembers { .. } | IdentityError::PeersHaveOtherMembers { .. } => format!(
                ", but --cluster names {nodes}. That option always names the nodes that founded the cluster: restore the \
                 previous IDs, start new nodes with --join, and remove nodes with `scheduler nodes remove`"
            ),
            _ => {
                ". Start this node with its own --data directory, or with an empty one to join their cluster"
                    .to_owned()
            }
        };
        self.storage.has_failed = true;
        (self.config.process.fail)(&format!("{error}{advice}"));
    }

    /// If this node is not a voter yet, and so has no usable copy of the jobs, returns a message that explains what it is waiting for.
    pub(super) fn joining_reason(&self, now: Instant) -> Option<String> {
        let name = &self.me.name;
        match self.raft.standing(self.me.node) {
            Standing::Voter => None,
            Standing::Founding => {
                let is_missing =
                    |node: &u16| !self.peers[node].is_alive(now) || !self.peers[node].is_reachable;
                let missing = self.peers.keys().copied().filter(is_missing);
                let missing: Vec<_> = missing.map(|node| self.members.name(node)).collect();
                let missing =
                    if missing.is_empty() { "the other nodes".to_owned() } else { missing.join(", ") };
                Some(format!(
                    "{name} has no data and waits for {missing}: a new cluster forms when all of its nodes run with the same \
                     --cluster. To enter a running cluster, use --join instead"
                ))
            }
            _ if self.config.cluster.founding == Founding::Never && self.raft.cluster_id().is_none() => {
                Some(format!(
                    "{name} has no data, and waits for a majority of the other nodes. To create a new cluster instead, start it once \
                 without --rejoin"
                ))
            }
            _ => Some(format!(
                "{name} started without data and has not caught up yet, which needs a majority of nodes that have their data"
            )),
        }
    }

    /// Returns why this node's copy of the jobs may be incomplete, or `None` if it is usable. Requests that read the
    /// copy without asking the leader are refused with this reason.
    pub(crate) fn incomplete_reason(&self, now: Instant) -> Option<String> {
        // While there is no leader, a node without data may belong to a new cluster that has not formed yet. A new
        // cluster has no jobs, so the node's empty copy is complete.
        let is_catching_up = self.raft.leader().is_some() || self.config.cluster.founding == Founding::Never;
        self.minority_reason(now).or_else(|| self.joining_reason(now).filter(|_| is_catching_up))
    }

    /// Logs each change in the standing of this node, and each peer that turns out to be foreign. A foreign peer has
    /// another cluster's data or a different member list.
    pub(super) fn log_standing(&mut self, now: Instant) {
        // A leaving node loses its vote shortly before it exits. That is not logged, because the message would wrongly claim that the node
        // lacks data.
        let is_leaving = self.is_leaving(self.me.node);
        let reason = self.joining_reason(now);
        // Do not log the brief period before a new cluster has formed.
        let is_lasting = self.raft.leader().is_some() || self.minority_reason(now).is_some();
        if !is_leaving && reason != self.logged_joining_reason && (is_lasting || reason.is_none()) {
            self.log(reason.as_deref().unwrap_or("Has joined the cluster as a voter"));
            self.logged_joining_reason = reason;
        }
        let mut newly_foreign = Vec::new();
        for (node, peer) in &mut self.peers {
            let is_foreign = self.raft.standing(NodeId(*node)) == Standing::Foreign;
            if !core::mem::replace(&mut peer.is_logged_as_foreign, is_foreign) && is_foreign {
                newly_foreign.push(*node);
            }
        }
        for node in newly_foreign {
            let name = self.members.name(node);
            self.log(&format!(
                "Ignoring {name}, which has different IDs in --cluster or the data of another cluster"
            ));
        }
    }
}
