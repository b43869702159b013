//! Handles the statuses of other nodes and the operator's requests, and carries out the changes of membership that follow from them.

use super::Replica;
use crate::log::replicated::{Membership, Placement};
use crate::membership::member_list::Member;
use crate::message::DhtContext;
use crate::replication::joining::{CLAIM_TICKS, Discovery};
use crate::replication::{Exit, RESOLVE_TICKS, Status, reconfiguration};
use dht_data::commands::server_command::ClusterChange;
use machine::{Address, ConnId, NodeId};

/// The node sends its status on all links at this interval, in ticks.
const STATUS_TICKS: u64 = 10;

impl Replica {
    pub(super) fn tick_membership(&mut self, ticks: u64, cx: &mut impl DhtContext) {
        if ticks.is_multiple_of(STATUS_TICKS) {
            self.send_status_to_all(cx);
        }
        if ticks == CLAIM_TICKS {
            self.dial_members(cx);
        }
        if ticks.is_multiple_of(RESOLVE_TICKS) {
            self.close_misdirected_links(cx);
        }
        match self.joining.advance(&self.raft, &self.links, &self.shards, &mut self.reporter) {
            Ok(true) => {
                self.enter(self.raft.new_cluster(None, &self.links.endpoint), None, cx);
                self.inform("created a cluster with this node as its only member");
            }
            Ok(false) => {}
            Err(exit) => self.exit(exit, cx),
        }
        // The only voter need not wait for an election timeout.
        if !self.is_suspended()
            && self.raft.group.leader().is_none()
            && self.raft.group.members().voters == [NodeId(self.raft.me())]
        {
            self.raft.group.campaign(cx.now());
        }
    }

    /// A misdirected link may be the only one to the node that it has reached. That node is missing once the link has closed, so the
    /// remaining links are checked again.
    fn close_misdirected_links(&mut self, cx: &mut impl DhtContext) {
        while let Some(conn) = self
            .joining
            .misdirected_links(&self.raft, &self.links)
            .into_iter()
            .find(|conn| !self.carries_snapshot(*conn))
        {
            self.close_link(conn, cx);
        }
    }

    /// Makes this node a member.
    pub(super) fn enter(
        &mut self,
        membership: Membership,
        placement: Option<Placement>,
        cx: &mut impl DhtContext,
    ) {
        self.raft.enter(membership, placement, &self.config, cx);
        self.on_placement_stored(cx);
        self.on_member_list_changed(cx);
    }

    pub(super) fn on_member_list_changed(&mut self, cx: &mut impl DhtContext) {
        if self.raft.member_list().member(self.raft.me()).is_none() {
            return self.exit(Exit::removed(), cx);
        }
        self.identify_links();
        self.dial_members(cx);
        self.send_status_to_all(cx);
        self.publish_view(cx);
    }

    fn identify_links(&mut self) {
        let newest = self.joining.newest_member_list(&self.raft);
        self.links.identify(self.raft.me(), self.raft.member_list(), newest);
    }

    pub(super) fn dial_members(&mut self, cx: &mut impl DhtContext) {
        self.joining.dial_members(&self.raft, &mut self.links, &self.shards, cx);
    }

    /// Records whether a dialled address has led to this node itself.
    pub(super) fn on_answer(
        &mut self,
        dialled: Option<&Address>,
        is_this_node: bool,
        cx: &mut impl DhtContext,
    ) {
        let Some(dialled) = dialled else { return };
        self.joining.seeds.on_answer(dialled, is_this_node, &self.links.endpoint.link_address());
        if is_this_node {
            self.dial_members(cx);
        }
    }

    /// Sets this node's own host if it is still unknown, as it initially is on a node that listens on a wildcard address.
    pub(super) fn learn_host(&mut self, host: Option<String>, cx: &mut impl DhtContext) {
        if let Some(host) = host.filter(|_| self.links.endpoint.host.is_empty()) {
            self.links.endpoint.host = host;
            self.send_status_to_all(cx);
            self.publish_view(cx);
        }
    }

    pub(super) fn on_link_up(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        self.links.on_up(conn);
        if self.links.endpoint.host.is_empty()
            && let Some(local) = cx.local_address(conn).filter(|_| self.links.dialled_address(conn).is_none())
        {
            return self.learn_host(Some(local.ip().to_canonical().to_string()), cx);
        }
        self.send_status(conn, cx);
    }

    pub(super) fn on_status(&mut self, conn: ConnId, status: Status, cx: &mut impl DhtContext) {
        let dialled = self.links.dialled_address(conn).cloned();
        if status.is_from_unsupported_release() {
            let Self { joining, raft, reporter, .. } = self;
            if let Err(exit) = joining.on_unsupported_release(&status, dialled.as_ref(), raft, reporter) {
                self.exit(exit, cx);
            }
            return self.close_link(conn, cx);
        }
        let is_this_node = status.process == self.links.process;
        self.on_answer(dialled.as_ref(), is_this_node, cx);
        if is_this_node {
            return self.links.on_status(conn, status, cx.wall_time());
        }
        self.learn_host(status.seen_from.clone(), cx);
        self.links.outdated_by(&status).into_iter().for_each(|conn| self.close_link(conn, cx));
        let is_seed = self.shards.maps.are_seeds_members()
            && dialled.is_some_and(|address| self.joining.seeds.contains(&address));
        let has_new_member = status.member_list.last_node > self.links.last_node_seen(conn);
        self.links.on_status(conn, status.clone(), cx.wall_time());
        match self.route_status(conn, status, is_seed, cx) {
            Ok(Discovery::Nothing) => {}
            Ok(Discovery::Cluster) => {
                self.dial_members(cx);
                self.send_status_to_all(cx);
            }
            Ok(Discovery::Admission(membership)) => {
                self.inform(&format!("joined the cluster as node {}", membership.node));
                self.enter(membership, None, cx);
            }
            Ok(Discovery::NewerMembers) => self.dial_members(cx),
            Err(exit) => self.exit(exit, cx),
        }
        if has_new_member && self.joining.is_joining(&self.raft, &self.shards) {
            self.send_status(conn, cx);
        }
        self.identify_links();
        self.reconfigure(cx);
        self.publish_view(cx);
    }

    fn route_status(
        &mut self,
        conn: ConnId,
        status: Status,
        is_seed: bool,
        cx: &mut impl DhtContext,
    ) -> Result<Discovery, Exit> {
        if status.member_list.is_empty() {
            Ok(Discovery::Nothing)
        } else if self.raft.member_list().is_empty() {
            self.joining.on_status_without_cluster(status, is_seed, self.raft.disk(), &self.shards)
        } else if status.member_list.cluster != self.raft.member_list().cluster {
            let is_isolated = self.views.elections == 0 && self.links.to_members().next().is_none();
            let Self { joining, raft, shards, reporter, .. } = self;
            joining.on_foreign_status(&status, is_seed, is_isolated, raft, shards, reporter)
        } else if self.has_diverged(conn, &status, cx) {
            Ok(Discovery::Nothing)
        } else {
            self.leases.on_status(&status);
            self.options.compare(&status, &mut self.reporter);
            self.shards.awareness.on_status(&status);
            self.joining.on_member_status(status, &self.raft, &self.links)
        }
    }

    /// Compares the histories again, after this node has applied the first entry of a term. A node that has crashed does not know that its
    /// last entries were committed, so its history can diverge from another member's after the two have met.
    pub(super) fn compare_histories(&mut self, cx: &mut impl DhtContext) {
        let statuses: Vec<_> = self.links.to_members().map(|(conn, status)| (conn, status.clone())).collect();
        for (conn, status) in statuses {
            if self.has_diverged(conn, &status, cx) {
                self.identify_links();
                self.publish_view(cx);
            } else {
                self.send_status(conn, cx);
            }
        }
    }

    /// Compares the [history](crate::log::history) of a member with this node's, and returns whether they have diverged. The link then
    /// carries only statuses, so that neither side overwrites writes of which the other side may hold the last copy.
    fn has_diverged(&mut self, conn: ConnId, status: &Status, cx: &mut impl DhtContext) -> bool {
        let contradicts = status.history().is_some_and(|mark| self.raft.entries.history.contradicts(mark));
        if (contradicts || status.reports_divergence()) && self.links.mark_diverged(conn) {
            self.send_status(conn, cx);
            self.end_snapshots_on(conn, "the leader's log has diverged from this node's", cx);
        } else if !self.links.has_diverged_on(conn) {
            return false;
        }
        self.reporter.warn_once(format!(
            "the logs of this node and of the node at {} have diverged, because a data directory was restored from an old copy; \
             each side may hold the last copy of some writes, so keep both directories, and see \"Restored disks\" in the manual",
            status.endpoint
        ));
        true
    }

    /// On the leader, makes the change of the member list or of the voters that is due next.
    pub(super) fn reconfigure(&mut self, cx: &mut impl DhtContext) {
        if !self.raft.may_reconfigure() {
            return;
        }
        let members = self.raft.group.members();
        let Self { raft, links, joining, shards, reporter, .. } = self;
        let may_grow = !joining.must_stay_alone(raft, shards);
        let member_list = reconfiguration::next_member_list(&members, may_grow, raft, links, reporter);
        if member_list != *self.raft.member_list() {
            self.raft.propose_member_list(member_list, cx);
        } else if member_list.member(self.raft.me()).is_some_and(|me| me.is_leaving)
            && self.begin_handover(None, cx).is_ok()
        {
        } else if let Some(change) = reconfiguration::next_change(&members, &mut self.raft, &self.links) {
            // The group refuses a change while an earlier one is pending. The next tick then tries again.
            let _ = self.raft.group.change_membership(cx.now(), change);
        }
    }

    /// Begins a change, whose progress the operator then follows in the cluster's status. On failure, returns a message for the operator.
    pub(crate) fn administer(
        &mut self,
        change: ClusterChange,
        cx: &mut impl DhtContext,
    ) -> Result<(), String> {
        self.has_work = true;
        match change {
            ClusterChange::Transfer(Some(node))
                if node == self.raft.me() && self.raft.leadership().is_some() =>
            {
                Ok(())
            }
            ClusterChange::Transfer(to) => self.begin_handover(to, cx),
            ClusterChange::Remove(node) => {
                reconfiguration::remove(node, &mut self.raft, &self.links, &self.health, cx)
            }
            ClusterChange::Recover => {
                let Some(lost) = self.shards.replace_lost_shard(&self.raft) else { return self.recover(cx) };
                let (placement, group) = lost?;
                self.found_shard(placement.next_generation(cx.wall_time()), Some(group), cx);
                Ok(())
            }
        }
    }

    /// Replaces a cluster that has lost its majority with a new cluster whose only member is this node. The node logs a new membership
    /// record and restarts once that record is durable. While reloading its log, the node then applies all entries of the old cluster.
    fn recover(&mut self, cx: &mut impl DhtContext) -> Result<(), String> {
        if self.raft.group.leader().is_some() || self.raft.leadership().is_some() {
            return Err("the cluster has a leader, so it needs no recovery".to_owned());
        }
        if self.is_suspended() || !self.has_data() || self.health.is_disk_full {
            return Err("this node has no complete copy of the data, or its disk is full: recover on a node that has the data".to_owned());
        }
        let log_end = (self.raft.group.last_term(), self.raft.group.last_index());
        for Member { node, endpoint, .. } in &self.raft.member_list().members {
            if self.links.status_of(*node).is_some_and(|status| status.log_end > log_end) {
                return Err(format!("node {node} at {endpoint} has more recent data: recover there"));
            }
        }
        let membership = self.raft.new_cluster(Some(self.raft.member_list().cluster), &self.links.endpoint);
        let placement = self.shards.maps.placement().map(|old| old.next_generation(cx.wall_time()));
        let why = "the operator has requested a recovery, so the node starts a new cluster with its data";
        self.exit(Exit::Replace { record: membership.record(placement.as_ref()), why }, cx);
        Ok(())
    }
}
