//! Finds the shard whose name was given with `--shard`, or creates (founds) that shard if it does not exist.
//!
//! A new node gets the shard map from a node in its `--join`. It then dials the members of its shard and of the coordinator, which is the
//! shard that decides changes to the map. If the node finds its shard's leader, it [joins](crate::replication::joining) that leader's
//! group. While it searches, the node also sends the coordinator an `Application`, which is a request to found the shard. The coordinator
//! accepts one founder for each name. Each application contains a random ID for the new Raft group, and the node founds the shard only when
//! the map lists that ID. The ID is different after every start, so a node that has lost its disk never founds its shard a second time.

use super::mesh::ShardLink;
use super::protocol::{Application, Identity};
use crate::log::replicated::{Membership, Placement};
use crate::membership::member_list::FOUNDER;
use crate::message::DhtContext;
use crate::replication::Replica;
use crate::replication::joining::TO_JOIN_AGAIN;
use crate::replication::protocol::Status;
use crate::shard_map::{Shard, ShardMember, Usage};
use machine::Address;
use wire::link_tls::LinkTls;

#[derive(Debug, Default)]
pub(super) struct Search {
    /// Another node can dial this node because it expects a member of some shard at this address. This is the name of that shard. The name
    /// is used only if this node has neither a cluster nor `--join`.
    claimed_by: Option<String>,
    /// The Raft group that this node wants to join.
    group: Option<u64>,
    /// The link address at which the search has found a member of this node's shard. The member list might not contain this address.
    member: Option<Address>,
    /// The coordinator's last reason for not accepting this node as a founder.
    pub(super) refusal: Option<String>,
}

impl Replica {
    /// Whether the nodes in `--join` must be members of this node's own shard.
    pub(in crate::replication) fn are_seeds_members(&self) -> bool {
        if self.shards.own.is_some() { !self.shards.has_grown() } else { self.config.shard.is_none() }
    }

    pub(in crate::replication) fn is_claimed_by_shard(&self) -> bool {
        self.shards.search.claimed_by.is_some()
    }

    pub(in crate::replication) fn found_group(&self) -> Option<u64> {
        self.shards.search.group
    }

    pub(in crate::replication) fn found_member(&self) -> Option<&Address> {
        self.shards.search.member.as_ref()
    }

    fn wanted_name(&self) -> Option<&str> {
        self.shards.search.claimed_by.as_deref().or(self.config.shard.as_deref())
    }

    fn wanted_shard(&self) -> Option<&Shard> {
        self.shards.map.as_ref()?.named(self.wanted_name()?)
    }

    /// Whether this node needs a link to the leader of a shard.
    pub(super) fn must_find(&self, shard: &Shard) -> bool {
        let is_coordinator = self.shards.map.as_ref().is_some_and(|map| map.coordinator == shard.id);
        self.shards
            .own
            .map_or(is_coordinator || self.wanted_name() == Some(&shard.name), |own| own != shard.id)
    }

    fn is_seed(&self, link: &ShardLink) -> bool {
        link.dialled.as_ref().is_some_and(|address| self.joining.seeds.contains(address))
    }

    /// Whether this node, while it has no shard map, may accept a map that arrives on this link.
    pub(super) fn leads_to_own_cluster(&self, link: &ShardLink) -> bool {
        self.is_seed(link) || (self.is_claimed_by_shard() && link.greeting.expected.is_some())
    }

    /// Returns the nodes of this cluster that have a link to this node and have reported which shard they belong to.
    fn linked_nodes(&self) -> impl Iterator<Item = (&ShardLink, &Identity)> {
        self.shards
            .mesh
            .links
            .values()
            .filter_map(|link| Some((link, link.identity(self.shards.map.as_ref()?)?)))
    }

    fn linked_nodes_of_wanted_shard(&self) -> impl Iterator<Item = &Identity> {
        self.linked_nodes().map(|(_, node)| node).filter(|node| self.wanted_name() == Some(&node.name))
    }

    pub(super) fn application(&self, cx: &impl DhtContext) -> Option<Application> {
        let name = self.wanted_name()?.to_owned();
        let may_found = self.member_list().is_empty()
            && !self.joining.has_data
            && !self.links.endpoint.host.is_empty()
            && self.linked_nodes_of_wanted_shard().all(|node| !node.is_leader);
        let founder = ShardMember {
            node: FOUNDER,
            disk: self.entries.membership.disk,
            endpoint: self.links.endpoint.clone(),
            tls_address: self.config.tls_address.clone(),
            cluster_client_port: self.config.cluster_client_port.map(|at| at.port()),
            is_plain: self.config.link_tls == LinkTls::Off,
            is_voter: true,
        };
        may_found.then(|| Application { name, group: self.new_cluster_id(cx), founder })
    }

    pub(super) fn continue_search(&mut self, cx: &mut impl DhtContext) {
        if self.has_ended {
            return;
        }
        if !self.member_list().is_empty() {
            self.check_foreign_links(cx);
            return self.find_own_members(cx);
        }
        self.accept_claim(cx);
        if let Some(placement) = self
            .wanted_placement()
            .filter(|_| self.wanted_shard().is_some_and(|shard| shard.group == self.new_cluster_id(cx)))
        {
            return self.found_shard(placement, None, cx);
        }
        let leaders =
            self.linked_nodes_of_wanted_shard().filter(|node| node.is_leader).map(|node| &node.state);
        let Some(state) = leaders.max_by_key(|state| (state.generation, state.term)).cloned() else { return };
        if self.shards.search.group.replace(state.group) != Some(state.group) {
            self.forget_other_cluster(state.group);
        }
        self.dial_member(state.leader().map(|leader| leader.endpoint.link_address()), cx);
    }

    fn wanted_placement(&self) -> Option<Placement> {
        let shard = self.wanted_shard()?;
        Some(Placement { shard: shard.id, generation: shard.generation, map: self.shards.map.clone()? })
    }

    fn found_shard(&mut self, placement: Placement, predecessor: Option<u64>, cx: &mut impl DhtContext) {
        self.inform(&format!(
            "created shard {} with this node as its only member",
            placement.map.name_of(placement.shard)
        ));
        self.enter(self.new_cluster(predecessor, cx), Some(placement), cx);
    }

    fn dial_member(&mut self, address: Option<Address>, cx: &mut impl DhtContext) {
        if self.shards.search.member != address {
            self.shards.search.member = address;
            self.dial_members(cx);
        }
    }

    /// Keeps a wiped node without `--join` from creating a new cluster at an address where other shards expect a member.
    fn accept_claim(&mut self, cx: &mut impl DhtContext) {
        let expected = self.shards.mesh.links.values().find_map(|link| link.greeting.expected.clone());
        let Some(name) = expected.filter(|_| !self.joining.seeds.has_others() && !self.is_claimed_by_shard())
        else {
            return;
        };
        if self.config.shard.as_deref().is_some_and(|given| given != name) {
            let why = format!("a cluster expects a member of shard {name} at this address: correct --shard");
            return self.fail(&format!("{why}; {TO_JOIN_AGAIN}"), cx);
        }
        self.shards.search.claimed_by = Some(name);
    }

    /// Stops this node if it has created a cluster at an address where another cluster expects a member. That happens if a node starts with
    /// a wiped disk while all other nodes are down.
    fn check_foreign_links(&mut self, cx: &mut impl DhtContext) {
        let Some(map) = self.shards.map.as_ref().filter(|_| self.shards.own.is_some()) else { return };
        let foreign = || {
            self.shards.mesh.links.values().filter(|link| link.version.is_some() && !link.is_in_cluster(map))
        };
        if let Some(name) = foreign().find_map(|link| link.greeting.expected.as_ref())
            && self.me() == FOUNDER
            && !map.has_grown()
        {
            let why = format!(
                "the data directory belongs to another cluster than the one that expects shard {name} at this address"
            );
            self.fail(&format!("{why}; {TO_JOIN_AGAIN}"), cx);
        } else if let Some(at) = foreign().find_map(|link| link.dialled.clone()) {
            self.warn_once(format!(
                "the node with the link address {at} belongs to another cluster, and is ignored"
            ));
        }
    }

    /// If this node has no leader, searches for the other members of its shard, which may have new addresses. If the node is stranded (see
    /// `is_stranded`), for example because the shard was founded again, it joins as a new node instead.
    fn find_own_members(&mut self, cx: &mut impl DhtContext) {
        let group = self.member_list().cluster;
        if self.published.reachable_leader().is_some() {
            self.dial_member(None, cx);
        } else if self.can_join_again() && self.is_stranded() {
            self.join_again(cx);
        } else {
            let members = self.linked_nodes().filter(|(_, node)| node.state.group == group);
            if let Some(address) = members.filter_map(|(link, _)| link.dialled.clone()).min() {
                self.dial_member(Some(address), cx);
            }
        }
    }

    /// Whether this node is stranded: it has no keys, and its Raft group lost its founder before the group was able to elect another
    /// leader.
    fn is_stranded(&self) -> bool {
        let Some(map) = self.shards.map.as_ref().filter(|_| self.is_leaderless()) else { return false };
        // A node that does not know its shard has never received any data, so it has never been a voter.
        let is_replaced = self.shards.own.is_none()
            && self
                .linked_nodes_of_wanted_shard()
                .any(|node| node.is_leader && node.state.group != self.member_list().cluster);
        let is_map_current = self.link_with_newer_map().is_none()
            && self.linked_nodes().any(|(_, node)| node.is_leader && node.shard == map.coordinator);
        let is_abandoned = self.wanted_shard().is_some_and(|shard| shard.usage == Usage::New)
            && self.group.members().voters.len() < 3
            && self.shards.leaderless_ticks >= self.abandoned_ticks();
        is_replaced || (is_map_current && is_abandoned)
    }

    /// Whether this node may join the group of the node that sent `status`, although that node is not in `--join`. That is allowed if this
    /// node has waited in vain for the nodes in `--join`, and has either no `--shard` or the same as the sender.
    pub(in crate::replication) fn may_join_without_seeds(&self, status: &Status) -> bool {
        self.shards.map.is_none()
            && self.shards.ticks >= peers::REDIAL_TICKS
            && self.config.shard.as_deref().is_none_or(|name| status.shard_name() == Some(name))
    }

    pub(super) fn can_join_again(&self) -> bool {
        self.config.shard.is_some() && self.joining.seeds.has_others()
    }

    /// Leaves the current Raft group, in which this node has never held keys, and restarts as a new node.
    pub(super) fn join_again(&mut self, cx: &mut impl DhtContext) {
        let why =
            "this node's shard lost its leader before it had any slots, so the node joins it as a new member";
        self.restart_after(&Membership::default().record(None), why, cx);
    }

    /// Returns the reason why this node has not found the leader of its shard, if it is looking for one.
    pub(in crate::replication) fn explain_search(&self) -> Option<String> {
        let name = self.wanted_name()?;
        let map = self.shards.map.as_ref()?;
        Some(match (self.wanted_shard(), &self.shards.search.refusal) {
            (Some(shard), _) if shard.usage != Usage::New => format!(
                "shard {name} has no reachable leader: restart its members, or, if their data are lost, run `dht cluster recover`"
            ),
            (_, Some(why)) => format!("shard {name} cannot be created: {why}"),
            (Some(_), None) => format!("shard {name} has no reachable leader"),
            (None, None) => format!(
                "only the coordinator can create shard {name}, and shard {} has no reachable leader",
                map.name_of(map.coordinator)
            ),
        })
    }

    /// Replaces a shard that has lost all its disks with an empty shard that owns the same slots. Returns `None` unless this node is
    /// waiting to join a shard. On failure, the result has a message for the operator.
    pub(in crate::replication) fn recover_lost_shard(
        &mut self,
        cx: &mut impl DhtContext,
    ) -> Option<Result<(), String>> {
        let is_waiting = self.member_list().is_empty() && !self.joining.has_data && !self.has_ended;
        let shard = self.wanted_shard().filter(|_| is_waiting)?;
        let name = &shard.name;
        if self.linked_nodes_of_wanted_shard().next().is_some() {
            return Some(Err(format!("a member of shard {name} is still running: recover there")));
        }
        if self.ticks_without_leader(shard.id) < peers::REDIAL_TICKS {
            return Some(Err(format!("this node is still looking for members of shard {name}: try again")));
        }
        self.found_shard(self.wanted_placement()?.next_generation(cx.wall_time()), Some(shard.group), cx);
        Some(Ok(()))
    }
}
