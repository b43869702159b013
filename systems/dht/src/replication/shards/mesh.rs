//! The links to the nodes of other shards.
//!
//! A node finds a shard's leader by dialling all members of that shard. Once one of them reports that it leads, the node closes its links
//! to the others. Two leaders that dial each other at the same time keep both links, and each sends on only one of them.

use super::ShardEvent;
use super::protocol::{self, Channel, Greeting, Hello, Identity, LeaderMessage, MapVersion, NodeMessage};
use crate::message::DhtContext;
use crate::node_config::replication::Replication;
use crate::replication::Replica;
use crate::replication::links::process_id;
use crate::shard_map::ShardMap;
use dht_data::protocol::archive;
use dht_data::sharding::ShardId;
use machine::{Address, ConnId};
use peers::Peers;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// After losing its link to a higher-numbered shard, a leader waits for this many ticks (of 100 ms) before it dials that shard. The other
/// shard's leader dials at once, so the lost link is usually replaced by one link instead of two.
const DIAL_DELAY_TICKS: u64 = 3;

/// For each shard, the link to the node with the most recent knowledge of that shard. That node is the shard's leader if this node has a
/// link to the leader.
pub(super) type Contacts = BTreeMap<ShardId, ConnId>;

#[derive(Debug)]
pub(super) struct Mesh {
    pub(super) peers: Peers,
    /// The links that are up.
    pub(super) links: BTreeMap<ConnId, ShardLink>,
    /// The link on which this leader sends to the leader of each shard.
    pub(super) leaders: BTreeMap<ShardId, ConnId>,
    /// The shards in `leaders` for which the service has already taken the `ShardEvent::Up` event.
    pub(super) announced: BTreeSet<ShardId>,
    /// The addresses that this node dials and keeps links to, each with the shard that is expected there.
    dialled: BTreeMap<Address, Option<ShardId>>,
    /// The description of this node that was last sent.
    hello: Hello,
}

#[derive(Debug, Default)]
pub(super) struct ShardLink {
    /// If this node has dialled the link, the address that it dialled.
    pub(super) dialled: Option<Address>,
    /// The tick at which the link came up.
    pub(super) since: u64,
    pub(super) greeting: Greeting,
    pub(super) hello: Hello,
    pub(super) version: Option<MapVersion>,
    /// The other node's shard, while both nodes are the leaders of their shards.
    pub(super) leader_of: Option<ShardId>,
    /// A message was ignored because its sender was not known to lead, so the link can no longer promise delivery without gaps.
    has_gap: bool,
    has_sent_hello: bool,
    pub(super) sent_version: Option<MapVersion>,
    pub(super) sent_refusal: Option<String>,
}

impl ShardLink {
    pub(super) fn is_in_cluster(&self, map: &ShardMap) -> bool {
        self.version.is_some_and(|version| version.cluster == map.cluster)
    }

    /// Returns the other node's identity, unless that node belongs to another cluster, or to a shard or Raft group that has been removed or
    /// replaced according to `map`.
    pub(super) fn identity(&self, map: &ShardMap) -> Option<&Identity> {
        let Hello::Member(identity) = &self.hello else { return None };
        (self.is_in_cluster(map) && identity.state.generation >= map.shard(identity.shard)?.generation)
            .then_some(identity)
    }
}

impl Mesh {
    pub(super) fn new(config: &Replication) -> Self {
        // Derive a separate secret, because the authentication challenges on these links must differ from those on the links within a
        // shard.
        let secret = Sha256::new_with_prefix(protocol::SYSTEM).chain_update(config.secret).finalize().into();
        let mut peers = Peers::new(protocol::SYSTEM, protocol::VERSIONS, config.key.clone(), &secret);
        peers.set_tls(config.link_tls);
        Self {
            peers,
            links: BTreeMap::new(),
            leaders: BTreeMap::new(),
            announced: BTreeSet::new(),
            dialled: BTreeMap::new(),
            hello: Hello::Unplaced,
        }
    }

    pub(super) fn send(&mut self, conns: &[ConnId], message: &NodeMessage, cx: &mut impl DhtContext) {
        if !conns.is_empty() {
            let bytes = archive::encode(message);
            conns.iter().for_each(|conn| self.peers.send(*conn, &[&[protocol::NODE], &bytes], cx));
        }
    }

    /// Returns the links for which `is_selected` returns true.
    pub(super) fn select(&mut self, mut is_selected: impl FnMut(&mut ShardLink) -> bool) -> Vec<ConnId> {
        self.links.iter_mut().filter_map(|(conn, link)| is_selected(link).then_some(*conn)).collect()
    }
}

impl Replica {
    /// Returns the link to the leader of another shard, if this node leads and has one.
    pub(crate) fn shard_link(&self, to: ShardId) -> Option<ConnId> {
        let mesh = &self.shards.mesh;
        mesh.leaders.get(&to).copied().filter(|_| mesh.announced.contains(&to))
    }

    /// Sends the concatenation of `parts` to the leader of another shard. Returns false if there is no link.
    ///
    /// # Panics
    /// Panics if the message is not shorter than [`peers::MESSAGE_MAX`].
    pub(crate) fn send_to_shard(
        &mut self,
        to: ShardId,
        channel: Channel,
        parts: &[&[u8]],
        cx: &mut impl DhtContext,
    ) -> bool {
        let Some(conn) = self.shard_link(to) else { return false };
        self.shards.mesh.peers.send(conn, &[&[&[channel as u8][..]], parts].concat(), cx);
        true
    }

    /// Sends a message to the leader of a shard, which may be this node. The message is dropped if there is no link.
    pub(super) fn send_to_leader(&mut self, to: ShardId, message: LeaderMessage, cx: &mut impl DhtContext) {
        if self.shards.own == Some(to) {
            self.on_leader_message(message);
        } else if let Some(conn) = self.shards.mesh.leaders.get(&to) {
            self.shards.mesh.peers.send(*conn, &[&[protocol::LEADER], &archive::encode(&message)], cx);
        }
    }

    /// Whether this leader can send to the leader of a shard.
    pub(super) fn reaches(&self, shard: ShardId) -> bool {
        self.shards.own == Some(shard) || self.shards.mesh.leaders.contains_key(&shard)
    }

    pub(crate) fn on_writable(&mut self, conn: ConnId) {
        let shard = self.shards.mesh.links.get(&conn).and_then(|link| link.leader_of);
        self.shards.events.extend(shard.map(|_| ShardEvent::Writable));
    }

    /// Takes over a new connection on the link port if its first bytes begin a link between shards.
    pub(in crate::replication) fn claim_shard_link(
        &mut self,
        conn: ConnId,
        bytes: &[u8],
        cx: &mut impl DhtContext,
    ) {
        if self.shards.mesh.peers.is_addressed_by(bytes)
            && let Some(from) = self.links.peers.release(conn)
        {
            self.shards.mesh.peers.accept(conn, from, cx);
        }
    }

    pub(super) fn on_shard_link_up(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        let shards = &mut self.shards;
        let Some((address, is_dialled)) = shards.mesh.peers.address(conn) else { return };
        let dialled = is_dialled.then(|| address.clone());
        let expected = shards
            .mesh
            .dialled
            .get(address)
            .copied()
            .flatten()
            .filter(|_| is_dialled && shards.own.is_some());
        let greeting = Greeting {
            process: process_id(&self.config),
            seen_from: match address {
                Address::Ip(from) if !is_dialled => Some(from.ip().to_canonical().to_string()),
                _ => None,
            },
            expected: expected.zip(shards.map.as_ref()).map(|(id, map)| map.name_of(id).to_owned()),
        };
        shards.mesh.links.insert(conn, ShardLink { dialled, since: shards.ticks, ..ShardLink::default() });
        shards.mesh.send(&[conn], &NodeMessage::Greeting(greeting), cx);
        if !is_dialled && self.links.endpoint.host.is_empty() {
            self.learn_host(cx.local_address(conn).map(|local| local.ip().to_canonical().to_string()), cx);
        }
        self.wake_shards();
    }

    pub(super) fn on_greeting(&mut self, conn: ConnId, greeting: Greeting, cx: &mut impl DhtContext) {
        let Some(link) = self.shards.mesh.links.get_mut(&conn) else { return };
        let is_this_node = greeting.process == process_id(&self.config);
        let dialled = link.dialled.clone();
        if !is_this_node {
            let host = greeting.seen_from.clone();
            link.greeting = greeting;
            self.learn_host(host, cx);
        }
        self.on_seed_answer(dialled.as_ref(), is_this_node, cx);
    }

    /// Closes the links whose host name has led to a node of another shard than the expected one, so that the name is resolved again.
    pub(super) fn close_misdirected_shard_links(&mut self, cx: &mut impl DhtContext) {
        let (Some(map), mesh) = (&self.shards.map, &self.shards.mesh) else { return };
        let is_misdirected = |link: &ShardLink| {
            let name = link.dialled.as_ref().filter(|address| matches!(address, Address::Name(..)));
            let Some(Some(expected)) = name.and_then(|name| mesh.dialled.get(name)) else { return false };
            let is_foreign = link.version.is_some() && !link.is_in_cluster(map);
            link.leader_of.is_none() && link.identity(map).map_or(is_foreign, |node| node.shard != *expected)
        };
        let links: Vec<_> =
            mesh.links.iter().filter(|(_, link)| is_misdirected(link)).map(|(conn, _)| *conn).collect();
        links.into_iter().for_each(|conn| self.close_shard_link(conn, cx));
    }

    /// Closes a link, or cleans up after the other side has closed it. If the link connects two leaders, either of them may have lost
    /// messages on it, so all links between the two are closed together.
    pub(in crate::replication) fn close_shard_link(&mut self, conn: ConnId, cx: &mut impl DhtContext) {
        if self.shards.mesh.peers.awaits_proof(conn) {
            self.on_dial_with_other_key();
        }
        let mesh = &mut self.shards.mesh;
        mesh.peers.close(conn, cx);
        let Some(link) = mesh.links.remove(&conn) else { return };
        if let Some(shard) = link.leader_of {
            for (other, _) in mesh.links.extract_if(.., |_, link| link.leader_of == Some(shard)) {
                mesh.peers.close(other, cx);
            }
            mesh.leaders.remove(&shard);
            mesh.announced.remove(&shard);
            self.shards.events.push_back(ShardEvent::Down(shard));
        }
        self.wake_shards();
    }

    pub(super) fn close_leader_links(&mut self, cx: &mut impl DhtContext) {
        while let Some((_, conn)) = self.shards.mesh.leaders.pop_first() {
            self.close_shard_link(conn, cx);
        }
    }

    /// Sends this node's description and the version of its map to the nodes that lack them.
    pub(super) fn send_hellos(&mut self, cx: &mut impl DhtContext) {
        if self.shards.mesh.links.is_empty() {
            return;
        }
        self.send_map_version(|link| link.leader_of.is_none(), cx);
        let hello = self
            .identity()
            .map(Hello::Member)
            .or_else(|| self.application(cx).map(Hello::Applicant))
            .unwrap_or_default();
        let mesh = &mut self.shards.mesh;
        let has_changed = hello != mesh.hello;
        if has_changed {
            mesh.hello = hello.clone();
        }
        let conns = mesh.select(|link| !core::mem::replace(&mut link.has_sent_hello, true) || has_changed);
        mesh.send(&conns, &NodeMessage::Hello(Box::new(hello)), cx);
    }

    pub(super) fn best_contacts(&self) -> Contacts {
        let Some(map) = &self.shards.map else { return Contacts::new() };
        let rank = |(conn, link): (&ConnId, &ShardLink)| {
            let Identity { shard, is_leader, state, .. } = link.identity(map)?;
            Some((*shard, (state.generation, *is_leader, state.term, state.leader.is_some()), *conn))
        };
        let mut ranked: Vec<_> = self.shards.mesh.links.iter().filter_map(rank).collect();
        ranked.sort_unstable_by(|a, b| b.cmp(a));
        ranked.dedup_by_key(|(shard, ..)| *shard);
        ranked.into_iter().map(|(shard, _, conn)| (shard, conn)).collect()
    }

    /// Returns the shard of the node at the other end of a link, if that node is the most recent known leader of another shard.
    fn shard_led_by(&self, link: &ShardLink, contacts: &Contacts) -> Option<ShardId> {
        let identity = link.identity(self.shards.map.as_ref()?)?;
        let best = self.shards.mesh.links.get(contacts.get(&identity.shard)?)?;
        let is_current = identity.is_leader && best.greeting.process == link.greeting.process;
        (is_current && self.shards.own != Some(identity.shard)).then_some(identity.shard)
    }

    /// Finds the links between this leader and other leaders, and closes those whose other end has stopped leading.
    pub(super) fn link_leaders(&mut self, contacts: &Contacts, cx: &mut impl DhtContext) {
        let Some(own) = self.shards.own.filter(|_| self.shards.leads_in.is_some()) else { return };
        let mut outdated = Vec::new();
        let mut new = Vec::new();
        for (conn, link) in &self.shards.mesh.links {
            // The other leader would ignore messages until its map includes this node's shard.
            let knows_own = link.version.is_some_and(|version| version.last_shard >= own);
            match (link.leader_of, self.shard_led_by(link, contacts).filter(|_| knows_own)) {
                (old, current) if old == current => {}
                (None, Some(shard)) if !link.has_gap => new.push((*conn, shard)),
                _ => outdated.push(*conn),
            }
        }
        outdated.into_iter().for_each(|conn| self.close_shard_link(conn, cx));
        for (conn, shard) in new {
            let mesh = &mut self.shards.mesh;
            mesh.links.entry(conn).and_modify(|link| link.leader_of = Some(shard));
            if *mesh.leaders.entry(shard).or_insert(conn) == conn {
                self.shards.events.push_back(ShardEvent::Up(shard));
            }
        }
    }

    /// Returns the shard whose leader has sent a message on this link, or `None` if the message must be ignored.
    pub(super) fn sending_leader(&mut self, conn: ConnId, cx: &mut impl DhtContext) -> Option<ShardId> {
        // The `Hello` that identifies the sender as a leader may have arrived in the same read as this message, so refresh the state first.
        if self.shards.mesh.links.get(&conn)?.leader_of.is_none() {
            self.refresh_shards(cx);
        }
        let link = self.shards.mesh.links.get_mut(&conn)?;
        link.has_gap |= link.leader_of.is_none();
        link.leader_of
    }

    pub(super) fn dial_shards(&mut self, contacts: &Contacts, cx: &mut impl DhtContext) {
        let wanted = if self.contacts_shards() { self.wanted_addresses(contacts) } else { BTreeMap::new() };
        let mesh = &mut self.shards.mesh;
        mesh.peers.set_tls(self.links.tls_support.effective(self.config.link_tls));
        if wanted != mesh.dialled {
            mesh.peers.set_addresses(&wanted.keys().cloned().collect::<Vec<_>>(), cx);
            mesh.dialled = wanted;
            mesh.peers.unwanted().into_iter().for_each(|conn| self.close_shard_link(conn, cx));
        }
    }

    fn wanted_addresses(&self, contacts: &Contacts) -> BTreeMap<Address, Option<ShardId>> {
        let shards = &self.shards;
        let mut wanted = BTreeMap::new();
        let mut found = BTreeSet::new();
        for link in shards.mesh.links.values() {
            if let Some(shard) = self.shard_led_by(link, contacts) {
                found.insert(shard);
                wanted.extend(link.dialled.clone().map(|address| (address, Some(shard))));
            }
        }
        let mut needs_seeds = shards.leads_in.is_none();
        for shard in shards.map.iter().flat_map(|map| &map.shards) {
            if found.contains(&shard.id) || !self.must_find(shard) || self.lets_other_dial(shard.id) {
                continue;
            }
            needs_seeds = true;
            let recent = shards.states.current.get(&shard.id).into_iter().flat_map(|state| &state.members);
            let endpoints = recent.chain(&shard.members).map(|member| &member.endpoint);
            let others =
                endpoints.filter(|endpoint| !endpoint.host.is_empty() && **endpoint != self.links.endpoint);
            wanted.extend(others.map(|endpoint| (endpoint.link_address(), Some(shard.id))));
        }
        if needs_seeds && !self.are_seeds_members() {
            self.joining.seeds.others().for_each(|seed| _ = wanted.entry(seed.clone()).or_default());
        }
        wanted
    }

    /// Whether this leader has just lost its link to a shard, and should let that shard dial first. A new leader dials all shards at once.
    fn lets_other_dial(&self, shard: ShardId) -> bool {
        let shards = &self.shards;
        shards.leads_in.is_some()
            && shards.own < Some(shard)
            && shards.ticks >= shards.coordination.leads_since + DIAL_DELAY_TICKS
            && self.ticks_without_leader(shard) < DIAL_DELAY_TICKS
    }
}
