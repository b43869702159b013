//! Finds the shard whose name was given with `--shard`, or creates (founds) that shard if it does not exist.
//!
//! A new node gets the shard map from a node in its `--join`. It then dials the members of its shard and of the coordinator, which is the
//! shard that decides changes to the map. If the node finds its shard's leader, it [joins](crate::replication::joining) that leader's
//! group. While it searches, the node also sends the coordinator an `Application`, which is a request to found the shard. The coordinator
//! accepts one founder for each name. Each application contains a random ID for the new Raft group, and the node founds the shard only when
//! the map lists that ID. The ID is different after every start, so a node that has lost its disk never founds its shard a second time.

use super::mesh::ShardLink;
use super::protocol::{Application, Identity};
use super::{Maps, Mesh, Role, States};
use crate::config::replication::Replication;
use crate::log::replicated::Placement;
use crate::membership::member_list::FOUNDER;
use crate::replication::{Exit, Links, Raft, Reporter, Seeds};
use crate::shard_map::{Shard, ShardMember, Usage};
use machine::Address;
use wire::link_tls::LinkTls;

#[derive(Debug, Default)]
pub(in crate::replication) struct Search {
    /// Whether the node has started with data, with which it cannot found a shard.
    has_data: bool,
    /// Another node can dial this node because it expects a member of some shard at this address. This is the name of that shard. The name
    /// is used only if this node has neither a cluster nor `--join`.
    claimed_by: Option<String>,
    /// The Raft group that this node wants to join.
    pub(crate) group: Option<u64>,
    /// The link address at which the search has found a member of this node's shard. The member list might not contain this address.
    pub(crate) member: Option<Address>,
    /// The coordinator's last reason for not accepting this node as a founder.
    pub(super) refusal: Option<String>,
}

/// The result of one step of the search.
pub(in crate::replication) enum Finding {
    Nothing,
    /// The coordinator has accepted this node as the founder of its shard.
    Founder(Placement),
    /// `new_group` is set if this node must now join another Raft group. `must_dial` is true if [`Search::member`] has changed.
    Member {
        new_group: Option<u64>,
        must_dial: bool,
    },
    Stranded(Exit),
}

impl Search {
    pub(super) fn new(has_data: bool) -> Self {
        Self { has_data, ..Self::default() }
    }

    pub(crate) fn is_claimed(&self) -> bool {
        self.claimed_by.is_some()
    }

    fn wanted_name<'a>(&'a self, maps: &'a Maps) -> Option<&'a str> {
        self.claimed_by.as_deref().or(maps.given_name())
    }

    fn wanted_shard<'a>(&self, maps: &'a Maps) -> Option<&'a Shard> {
        maps.newest()?.named(self.wanted_name(maps)?)
    }

    /// Whether this node needs a link to the leader of a shard.
    pub(super) fn must_find(&self, shard: &Shard, maps: &Maps) -> bool {
        let is_coordinator = maps.newest().is_some_and(|map| map.coordinator == shard.id);
        maps.own()
            .map_or(is_coordinator || self.wanted_name(maps) == Some(&shard.name), |own| own != shard.id)
    }

    /// Whether this node may accept a map that arrives on a link. Its first map must come from a seed, or from a node that has claimed it.
    pub(super) fn accepts_maps_from(&self, link: &ShardLink, maps: &Maps, seeds: &Seeds) -> bool {
        if let Some(map) = maps.newest() {
            return link.is_in_cluster(map);
        }
        let is_seed = link.dialled.as_ref().is_some_and(|address| seeds.contains(address));
        is_seed || (self.is_claimed() && link.greeting.expected.is_some())
    }

    /// Returns the nodes of the wanted shard that have a link to this node.
    fn wanted_nodes<'a>(&self, maps: &Maps, mesh: &'a Mesh) -> impl Iterator<Item = &'a Identity> {
        mesh.linked_nodes(maps)
            .map(|(_, node)| node)
            .filter(|node| self.wanted_name(maps) == Some(&node.name))
    }

    pub(super) fn application(
        &self,
        config: &Replication,
        maps: &Maps,
        mesh: &Mesh,
        raft: &Raft,
        links: &Links,
    ) -> Option<Application> {
        let name = self.wanted_name(maps)?.to_owned();
        let may_found = raft.member_list().is_empty()
            && !self.has_data
            && !links.endpoint.host.is_empty()
            && self.wanted_nodes(maps, mesh).all(|node| !node.is_leader);
        let founder = ShardMember {
            node: FOUNDER,
            disk: raft.disk(),
            endpoint: links.endpoint.clone(),
            tls_address: config.tls_address.clone(),
            cluster_client_port: config.cluster_client_port.map(|at| at.port()),
            is_plain: config.link_tls == LinkTls::Off,
            is_voter: true,
        };
        may_found.then_some(Application { name, group: raft.new_cluster_id, founder })
    }

    /// Continues the search of a node that has no cluster.
    pub(super) fn find_shard(&mut self, maps: &Maps, mesh: &Mesh, raft: &Raft) -> Finding {
        if self.wanted_shard(maps).is_some_and(|shard| shard.group == raft.new_cluster_id)
            && let Some(placement) = self.wanted_placement(maps)
        {
            return Finding::Founder(placement);
        }
        let leaders = self.wanted_nodes(maps, mesh).filter(|node| node.is_leader).map(|node| &node.state);
        let Some(state) = leaders.max_by_key(|state| (state.generation, state.term)) else {
            return Finding::Nothing;
        };
        let new_group = (self.group.replace(state.group) != Some(state.group)).then_some(state.group);
        self.set_member(state.leader().map(|leader| leader.endpoint.link_address()), new_group)
    }

    fn wanted_placement(&self, maps: &Maps) -> Option<Placement> {
        let shard = self.wanted_shard(maps)?;
        Some(Placement { shard: shard.id, generation: shard.generation, map: maps.newest().cloned()? })
    }

    pub(super) fn set_member(&mut self, address: Option<Address>, new_group: Option<u64>) -> Finding {
        let must_dial = core::mem::replace(&mut self.member, address) != self.member;
        Finding::Member { new_group, must_dial }
    }

    /// Keeps a wiped node without `--join` from creating a new cluster at an address where other shards expect a member.
    pub(super) fn accept_claim(&mut self, maps: &Maps, mesh: &Mesh, seeds: &Seeds) -> Result<(), Exit> {
        let Some(name) = mesh.expected_name().filter(|_| !seeds.has_others() && !self.is_claimed()) else {
            return Ok(());
        };
        if maps.given_name().is_some_and(|given| given != name) {
            let why = format!("a cluster expects a member of shard {name} at this address: correct --shard");
            return Err(Exit::rejected(&why));
        }
        self.claimed_by = Some(name.to_owned());
        Ok(())
    }

    pub(super) fn find_members(&mut self, group: u64, maps: &Maps, mesh: &Mesh) -> Finding {
        let members = mesh.linked_nodes(maps).filter(|(_, node)| node.state.group == group);
        let address = members.filter_map(|(link, _)| link.dialled.clone()).min();
        address.map_or(Finding::Nothing, |address| self.set_member(Some(address), None))
    }

    /// Whether this node is stranded: it has no keys, and its Raft group lost its founder before the group was able to elect another
    /// leader.
    pub(super) fn is_stranded(&self, maps: &Maps, mesh: &Mesh, role: &Role, raft: &Raft) -> bool {
        let Some(map) = maps.newest().filter(|_| role.is_leaderless()) else { return false };
        // A node that does not know its shard has never received any data, so it has never been a voter.
        let is_replaced = maps.own().is_none()
            && self
                .wanted_nodes(maps, mesh)
                .any(|node| node.is_leader && node.state.group != raft.member_list().cluster);
        let is_map_current = !mesh.has_newer_map(maps)
            && mesh.linked_nodes(maps).any(|(_, node)| node.is_leader && node.shard == map.coordinator);
        let is_abandoned = self.wanted_shard(maps).is_some_and(|shard| shard.usage == Usage::New)
            && raft.group.members().voters.len() < 3
            && role.is_abandoned();
        is_replaced || (is_map_current && is_abandoned)
    }

    /// Returns the reason why this node has not found the leader of its shard, if it is looking for one.
    pub(crate) fn explain(&self, maps: &Maps) -> Option<String> {
        let name = self.wanted_name(maps)?;
        let map = maps.newest()?;
        Some(match (self.wanted_shard(maps), &self.refusal) {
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

    /// Checks whether this node may replace a shard that has lost all its disks with an empty shard that owns the same slots. The result has
    /// the lost shard's placement and Raft group, or a message for the operator. It is `None` unless this node waits to join a shard.
    pub(super) fn replace_lost_shard(
        &self,
        maps: &Maps,
        mesh: &Mesh,
        states: &States,
        role: &Role,
        raft: &Raft,
    ) -> Option<Result<(Placement, u64), String>> {
        let is_waiting = raft.member_list().is_empty() && !self.has_data && !raft.has_ended();
        let shard = self.wanted_shard(maps).filter(|_| is_waiting)?;
        let name = &shard.name;
        if self.wanted_nodes(maps, mesh).next().is_some() {
            return Some(Err(format!("a member of shard {name} is still running: recover there")));
        }
        if states.ticks_without_leader(shard.id, role) < peers::REDIAL_TICKS {
            return Some(Err(format!("this node is still looking for members of shard {name}: try again")));
        }
        Some(Ok((self.wanted_placement(maps)?, shard.group)))
    }
}

/// Stops this node if it has created a cluster at an address where another cluster expects a member. That happens if a node starts with
/// a wiped disk while all other nodes are down.
pub(super) fn check_foreign_links(
    maps: &Maps,
    mesh: &Mesh,
    raft: &Raft,
    reporter: &mut Reporter,
) -> Result<(), Exit> {
    let Some(map) = maps.newest().filter(|_| maps.own().is_some()) else { return Ok(()) };
    let foreign = || mesh.links.values().filter(|link| link.version.is_some() && !link.is_in_cluster(map));
    if let Some(name) = foreign().find_map(|link| link.greeting.expected.as_ref())
        && raft.me() == FOUNDER
        && !map.has_grown()
    {
        let why = format!(
            "the data directory belongs to another cluster than the one that expects shard {name} at this address"
        );
        return Err(Exit::rejected(&why));
    } else if let Some(at) = foreign().find_map(|link| link.dialled.clone()) {
        reporter.warn_once(format!(
            "the node with the link address {at} belongs to another cluster, and is ignored"
        ));
    }
    Ok(())
}
