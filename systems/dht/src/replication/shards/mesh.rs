//! The links to the nodes of other shards.
//!
//! A node finds a shard's leader by dialling all members of that shard. Once one of them reports that it leads, the node closes its links
//! to the others. Two leaders that dial each other at the same time keep both links, and each sends on only one of them.

use super::protocol::{self, Application, Greeting, Hello, Identity, MapVersion, NodeMessage};
use super::{Events, Maps, ShardEvent};
use crate::config::replication::Replication;
use crate::message::DhtContext;
use crate::replication::links::{process_id, source_host};
use crate::shard_map::ShardMap;
use dht_data::protocol::archive;
use dht_data::sharding::ShardId;
use machine::{Address, ConnId};
use peers::Peers;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// For each shard, the link to the node with the most recent knowledge of that shard. That node is the shard's leader if this node has a
/// link to the leader.
pub(super) type Contacts = BTreeMap<ShardId, ConnId>;

/// Addresses to dial, each with the shard that is expected there.
pub(super) type Addresses = BTreeMap<Address, Option<ShardId>>;

#[derive(Debug)]
pub(in crate::replication) struct Mesh {
    pub(in crate::replication) peers: Peers,
    pub(super) process: u64,
    /// The links that are up.
    pub(super) links: BTreeMap<ConnId, ShardLink>,
    /// The link on which this leader sends to the leader of each shard.
    leaders: BTreeMap<ShardId, ConnId>,
    /// The shards in `leaders` for which the service has already taken the `ShardEvent::Up` event.
    pub(super) announced: BTreeSet<ShardId>,
    /// The addresses that this node dials and keeps links to.
    dialled: Addresses,
    /// The description of this node that was last sent.
    hello: Hello,
}

#[derive(Debug, Default)]
pub(super) struct ShardLink {
    /// If this node has dialled the link, the address that it dialled.
    pub(super) dialled: Option<Address>,
    /// The tick at which the link came up.
    since: u64,
    pub(super) greeting: Greeting,
    pub(super) hello: Hello,
    pub(super) version: Option<MapVersion>,
    /// The other node's shard, while both nodes are the leaders of their shards.
    pub(super) leader_of: Option<ShardId>,
    /// A message was ignored because its sender was not known to lead, so the link can no longer promise delivery without gaps.
    has_gap: bool,
    has_sent_hello: bool,
    sent_version: Option<MapVersion>,
    sent_refusal: Option<String>,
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
            process: process_id(config),
            links: BTreeMap::new(),
            leaders: BTreeMap::new(),
            announced: BTreeSet::new(),
            dialled: BTreeMap::new(),
            hello: Hello::Unplaced,
        }
    }

    pub(super) fn identity_on(&self, conn: ConnId, map: &ShardMap) -> Option<&Identity> {
        self.links[&conn].identity(map)
    }

    /// Returns the name of a shard of which another node expects a member at this node's address.
    pub(super) fn expected_name(&self) -> Option<&str> {
        self.links.values().find_map(|link| link.greeting.expected.as_deref())
    }

    /// Returns the nodes of this cluster that have a link to this node and have reported which shard they belong to.
    pub(super) fn linked_nodes(&self, maps: &Maps) -> impl Iterator<Item = (&ShardLink, &Identity)> {
        self.links.values().filter_map(|link| Some((link, link.identity(maps.newest()?)?)))
    }

    /// Returns the requests to create a shard, each with its link and the tick at which the link came up.
    pub(super) fn applications(&self, map: &ShardMap) -> Vec<(ConnId, u64, &Application)> {
        let applications = self.links.iter().filter_map(|(conn, link)| {
            let Hello::Applicant(application) = &link.hello else { return None };
            link.is_in_cluster(map).then_some((*conn, link.since, application))
        });
        applications.collect()
    }

    pub(super) fn leader_link(&self, shard: ShardId) -> Option<ConnId> {
        self.leaders.get(&shard).copied()
    }

    pub(super) fn leader_links(&self) -> Vec<ConnId> {
        self.leaders.values().copied().collect()
    }

    pub(super) fn send(&mut self, conns: &[ConnId], message: &NodeMessage, cx: &mut impl DhtContext) {
        if !conns.is_empty() {
            let bytes = archive::encode(message);
            conns.iter().for_each(|conn| self.peers.send(*conn, &[&[protocol::NODE], &bytes], cx));
        }
    }

    /// Returns the links for which `is_selected` returns true.
    fn select(&mut self, mut is_selected: impl FnMut(&mut ShardLink) -> bool) -> Vec<ConnId> {
        self.links.iter_mut().filter_map(|(conn, link)| is_selected(link).then_some(*conn)).collect()
    }

    /// Sends a refusal, unless it is the same as the last one on the link.
    pub(super) fn send_refusal(&mut self, conn: ConnId, why: String, cx: &mut impl DhtContext) {
        let Some(link) = self.links.get_mut(&conn) else { return };
        if link.sent_refusal.replace(why.clone()).as_ref() != Some(&why) {
            self.send(&[conn], &NodeMessage::Refusal(why), cx);
        }
    }

    pub(super) fn send_map(&mut self, conns: &[ConnId], maps: &Maps, cx: &mut impl DhtContext) {
        if let Some(map) = maps.newest().cloned() {
            self.send(conns, &NodeMessage::Map(map), cx);
        }
    }

    pub(super) fn send_map_version(
        &mut self,
        is_due: fn(&ShardLink) -> bool,
        maps: &Maps,
        cx: &mut impl DhtContext,
    ) {
        let Some(version) = maps.newest().map(|map| MapVersion::of(map)) else { return };
        let conns = self.select(|link| is_due(link) && link.sent_version.replace(version) != Some(version));
        self.send(&conns, &NodeMessage::Version(version), cx);
    }

    pub(super) fn link_with_newer_map(
        &self,
        maps: &Maps,
        is_trusted: impl Fn(&ShardLink) -> bool,
    ) -> Option<ConnId> {
        let links = self.links.iter().filter(|(_, link)| is_trusted(link));
        let versions =
            links.filter_map(|(conn, link)| Some((link.version?.last_shard, link.version?.epoch, *conn)));
        let newer = versions.filter(|(last_shard, epoch, _)| {
            maps.newest().is_none_or(|map| map.is_behind(*last_shard, *epoch))
        });
        newer.max().map(|(.., conn)| conn)
    }

    /// Whether this node has a map, and another node of its cluster has announced a newer one.
    pub(super) fn has_newer_map(&self, maps: &Maps) -> bool {
        maps.newest()
            .is_some_and(|map| self.link_with_newer_map(maps, |link| link.is_in_cluster(map)).is_some())
    }

    pub(crate) fn on_up(
        &mut self,
        conn: ConnId,
        now: u64,
        maps: &Maps,
        events: &mut Events,
        cx: &mut impl DhtContext,
    ) {
        let Some((address, is_dialled)) = self.peers.address(conn) else { return };
        let dialled = is_dialled.then(|| address.clone());
        let expected =
            self.dialled.get(address).copied().flatten().filter(|_| is_dialled && maps.own().is_some());
        let greeting = Greeting {
            process: self.process,
            seen_from: source_host(&self.peers, conn),
            expected: expected.zip(maps.newest()).map(|(id, map)| map.name_of(id).to_owned()),
        };
        self.links.insert(conn, ShardLink { dialled, since: now, ..ShardLink::default() });
        self.send(&[conn], &NodeMessage::Greeting(greeting), cx);
        events.wake();
    }

    /// Closes the links whose host name has led to a node of another shard than the expected one, so that the name is resolved again.
    pub(super) fn close_misdirected(&mut self, maps: &Maps, events: &mut Events, cx: &mut impl DhtContext) {
        let Some(map) = maps.newest() else { return };
        let is_misdirected = |link: &ShardLink| {
            let name = link.dialled.as_ref().filter(|address| matches!(address, Address::Name(..)));
            let Some(Some(expected)) = name.and_then(|name| self.dialled.get(name)) else { return false };
            let is_foreign = link.version.is_some() && !link.is_in_cluster(map);
            link.leader_of.is_none() && link.identity(map).map_or(is_foreign, |node| node.shard != *expected)
        };
        let links: Vec<_> =
            self.links.iter().filter(|(_, link)| is_misdirected(link)).map(|(conn, _)| *conn).collect();
        links.into_iter().for_each(|conn| self.close(conn, events, cx));
    }

    /// Closes a link, or cleans up after the other side has closed it. If the link connects two leaders, either of them may have lost
    /// messages on it, so all links between the two are closed together.
    pub(crate) fn close(&mut self, conn: ConnId, events: &mut Events, cx: &mut impl DhtContext) {
        self.peers.close(conn, cx);
        let Some(link) = self.links.remove(&conn) else { return };
        if let Some(shard) = link.leader_of {
            for (other, _) in self.links.extract_if(.., |_, link| link.leader_of == Some(shard)) {
                self.peers.close(other, cx);
            }
            self.leaders.remove(&shard);
            self.announced.remove(&shard);
            events.push(ShardEvent::Down(shard));
        }
        events.wake();
    }

    pub(super) fn close_leader_links(&mut self, events: &mut Events, cx: &mut impl DhtContext) {
        while let Some((_, conn)) = self.leaders.pop_first() {
            self.close(conn, events, cx);
        }
    }

    /// Sends this node's description and the version of its map to the nodes that lack them.
    pub(super) fn send_hellos(&mut self, hello: Hello, maps: &Maps, cx: &mut impl DhtContext) {
        self.send_map_version(|link| link.leader_of.is_none(), maps, cx);
        let has_changed = hello != self.hello;
        if has_changed {
            self.hello = hello.clone();
        }
        let conns = self.select(|link| !core::mem::replace(&mut link.has_sent_hello, true) || has_changed);
        self.send(&conns, &NodeMessage::Hello(Box::new(hello)), cx);
    }

    pub(super) fn best_contacts(&self, maps: &Maps) -> Contacts {
        let Some(map) = maps.newest() else { return Contacts::new() };
        let rank = |(conn, link): (&ConnId, &ShardLink)| {
            let Identity { shard, is_leader, state, .. } = link.identity(map)?;
            Some((*shard, (state.generation, *is_leader, state.term, state.leader.is_some()), *conn))
        };
        let mut ranked: Vec<_> = self.links.iter().filter_map(rank).collect();
        ranked.sort_unstable_by(|a, b| b.cmp(a));
        ranked.dedup_by_key(|(shard, ..)| *shard);
        ranked.into_iter().map(|(shard, _, conn)| (shard, conn)).collect()
    }

    /// Returns the shard of the node at the other end of a link, if that node is the most recent known leader of another shard.
    pub(super) fn shard_led_by(&self, link: &ShardLink, contacts: &Contacts, maps: &Maps) -> Option<ShardId> {
        let identity = link.identity(maps.newest()?)?;
        let best = self.links.get(contacts.get(&identity.shard)?)?;
        let is_current = identity.is_leader && best.greeting.process == link.greeting.process;
        (is_current && maps.own() != Some(identity.shard)).then_some(identity.shard)
    }

    /// Finds the links between this leader and other leaders, and closes those whose other end has stopped leading.
    pub(super) fn link_leaders(
        &mut self,
        contacts: &Contacts,
        maps: &Maps,
        events: &mut Events,
        cx: &mut impl DhtContext,
    ) {
        let Some(own) = maps.own() else { return };
        let mut outdated = Vec::new();
        let mut new = Vec::new();
        for (conn, link) in &self.links {
            // The other leader would ignore messages until its map includes this node's shard.
            let knows_own = link.version.is_some_and(|version| version.last_shard >= own);
            match (link.leader_of, self.shard_led_by(link, contacts, maps).filter(|_| knows_own)) {
                (old, current) if old == current => {}
                (None, Some(shard)) if !link.has_gap => new.push((*conn, shard)),
                _ => outdated.push(*conn),
            }
        }
        outdated.into_iter().for_each(|conn| self.close(conn, events, cx));
        for (conn, shard) in new {
            self.links.entry(conn).and_modify(|link| link.leader_of = Some(shard));
            if *self.leaders.entry(shard).or_insert(conn) == conn {
                events.push(ShardEvent::Up(shard));
            }
        }
    }

    /// Whether only leaders send messages of this kind, and the other end of the link is not known to lead.
    pub(crate) fn is_unexpected(&self, conn: ConnId, kind: u8) -> bool {
        kind != protocol::NODE && self.links.get(&conn).is_some_and(|link| link.leader_of.is_none())
    }

    /// Returns the shard whose leader has sent a message on this link, or `None` if the message must be ignored.
    pub(super) fn sending_leader(&mut self, conn: ConnId) -> Option<ShardId> {
        let link = self.links.get_mut(&conn)?;
        link.has_gap |= link.leader_of.is_none();
        link.leader_of
    }

    pub(super) fn dial(&mut self, wanted: Addresses, events: &mut Events, cx: &mut impl DhtContext) {
        if wanted != self.dialled {
            self.peers.set_addresses(&wanted.keys().cloned().collect::<Vec<_>>(), cx);
            self.dialled = wanted;
            self.peers.unwanted().into_iter().for_each(|conn| self.close(conn, events, cx));
        }
    }
}
