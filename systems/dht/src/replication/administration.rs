//! Handles the operator's requests to change the cluster. A request is checked and started at once, but finishes later. The operator
//! follows its progress in the cluster's status.

use super::Replica;
use crate::message::DhtContext;
use dht_data::commands::server_command::ClusterChange;
use machine::NodeId;

impl Replica {
    /// Begins a change. On failure, returns a message for the operator.
    pub(crate) fn administer(
        &mut self,
        change: ClusterChange,
        cx: &mut impl DhtContext,
    ) -> Result<(), String> {
        self.has_work = true;
        match change {
            ClusterChange::Transfer(Some(node)) if node == self.me() && self.leadership.is_some() => Ok(()),
            ClusterChange::Transfer(to) => self.begin_handover(to, cx),
            ClusterChange::Remove(node) => self.remove(node, cx),
            ClusterChange::Recover => self.recover_lost_shard(cx).unwrap_or_else(|| self.recover(cx)),
        }
    }

    fn remove(&mut self, node: u16, cx: &impl DhtContext) -> Result<(), String> {
        const BUSY: &str = "this node is not the leader, or another change is in progress: try again";
        if !self.may_reconfigure() {
            return Err(BUSY.to_owned());
        }
        let mut member_list = self.member_list().clone();
        member_list
            .members
            .iter_mut()
            .find(|member| member.node == node)
            .ok_or_else(|| format!("the cluster has no node {node}"))?
            .is_leaving = true;
        let mut remaining = member_list
            .members
            .iter()
            .filter(|member| !member.is_leaving)
            .map(|member| NodeId(member.node))
            .collect::<Vec<_>>();
        if remaining.is_empty() {
            return Err(format!("node {node} is the last member"));
        }
        // If the only voter leaves, a learner takes its place.
        let voters = self.group.members().voters;
        if remaining.iter().any(|node| voters.contains(node)) {
            remaining.retain(|node| voters.contains(node));
        }
        if 2 * remaining.iter().filter(|node| self.can_store(node.0)).count() <= remaining.len() {
            return Err(format!(
                "without node {node}, no majority would be reachable: remove or restart the unreachable members first"
            ));
        }
        self.propose_member_list(member_list, cx).then_some(()).ok_or_else(|| BUSY.to_owned())
    }

    /// Replaces a cluster that has lost its majority with a new cluster whose only member is this node. The node logs a new membership
    /// record and restarts once that record is durable. While reloading its log, the node then applies all entries of the old cluster.
    fn recover(&mut self, cx: &mut impl DhtContext) -> Result<(), String> {
        if self.group.leader().is_some() || self.leadership.is_some() {
            return Err("the cluster has a leader, so it needs no recovery".to_owned());
        }
        if self.is_suspended() || !self.has_data() || self.is_disk_full {
            return Err("this node has no complete copy of the data, or its disk is full: recover on a node that has the data".to_owned());
        }
        if let Some(other) = self.member_list().members.iter().find(|member| {
            self.links
                .status_of(member.node)
                .is_some_and(|status| status.log_end > (self.group.last_term(), self.group.last_index()))
        }) {
            return Err(format!(
                "node {} at {} has more recent data: recover there",
                other.node, other.endpoint
            ));
        }
        let membership = self.new_cluster(Some(self.member_list().cluster), cx);
        let why = "the operator has requested a recovery, so the node starts a new cluster with its data";
        self.restart_after(&membership.record(self.recovered_placement(cx).as_ref()), why, cx);
        Ok(())
    }
}
