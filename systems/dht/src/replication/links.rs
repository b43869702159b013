//! The links to other nodes, and the last status that each link has delivered.

use super::Status;
use super::clocks::ClockOffset;
use super::protocol::{self, Control};
use crate::config::Config;
use crate::config::replication::Replication;
use crate::membership::member_list::{Endpoint, MemberList};
use crate::message::DhtContext;
use dht_data::protocol::archive;
use machine::{Address, ConnId, Metrics, WallTime};
use peers::Peers;
use std::collections::{BTreeMap, BTreeSet};
use wire::link_tls::{LinkTls, MemberSupport};

#[derive(Debug)]
pub(super) struct Links {
    pub(super) peers: Peers,
    /// This node's [`process_id`].
    pub(super) process: u64,
    /// This node's address.
    pub(super) endpoint: Endpoint,
    /// The links that are up.
    up: BTreeMap<ConnId, Link>,
    configured_tls: LinkTls,
    tls_support: MemberSupport,
}

#[derive(Debug, Default)]
struct Link {
    status: Option<Status>,
    /// If the link leads back to this process, its status is kept here instead, so that the node does not count as its own peer.
    own_status: Option<Status>,
    /// The number of the other node, if it is a member of this node's cluster.
    node: Option<u16>,
    /// Two members dial each other. Both send over the link that the lower-numbered member has dialled, so that TCP can piggyback its ACKs
    /// on the responses. This field is true for that link.
    is_preferred: bool,
    /// The other node belongs to this cluster, but its log has diverged from this node's. `node` is then `None`.
    has_diverged: bool,
    /// This is `None` until the first status has arrived.
    clock: Option<ClockOffset>,
}

/// Returns a number that identifies this run of the process. The number is sent to other nodes, so it must not reveal any bytes of the
/// process's random secret. It is therefore a hash of the secret.
pub(super) fn process_id(config: &Replication) -> u64 {
    twox_hash::XxHash3_64::oneshot(&config.secret)
}

/// Returns the host from which the other node has dialled an accepted link.
pub(super) fn source_host(peers: &Peers, conn: ConnId) -> Option<String> {
    let (Address::Ip(from), false) = peers.address(conn)? else { return None };
    Some(from.ip().to_canonical().to_string())
}

impl Links {
    pub(super) fn new(config: &Config, replication: &Replication) -> Self {
        let ip = replication.links.ip();
        let host = match &replication.host {
            Some(host) => host.to_string(),
            None if ip.is_unspecified() => String::new(),
            None => ip.to_string(),
        };
        let process = process_id(replication);
        let busy = [&[protocol::BUSY][..], &process.to_le_bytes()].concat();
        let mut peers = Peers::new("dht", protocol::VERSIONS, replication.key.clone(), &replication.secret)
            .with_stall_message(&busy);
        peers.set_tls(replication.link_tls);
        Self {
            peers,
            process,
            configured_tls: replication.link_tls,
            tls_support: MemberSupport::default(),
            endpoint: Endpoint {
                host,
                port: config.network.resp.map_or(0, |at| at.port()),
                link_port: replication.links.port(),
            },
            up: BTreeMap::new(),
        }
    }

    pub(super) fn on_up(&mut self, conn: ConnId) {
        self.up.insert(conn, Link::default());
    }

    pub(super) fn on_status(&mut self, conn: ConnId, status: Status, now: WallTime) {
        let Some(link) = self.up.get_mut(&conn) else { return };
        if let Some(theirs) = status.time() {
            link.clock.get_or_insert_default().record(theirs, now);
        }
        let last = if status.process == self.process { &mut link.own_status } else { &mut link.status };
        *last = Some(status);
    }

    /// Finds the member at the other end of each link. `newest` is the newest known member list, which may not be in the log yet.
    pub(super) fn identify(&mut self, me: u16, member_list: &MemberList, newest: &MemberList) {
        for (conn, link) in &mut self.up {
            let status = link.status.as_ref().filter(|status| {
                !member_list.is_empty()
                    && status.member_list.cluster == member_list.cluster
                    && !link.has_diverged
            });
            link.node = status
                .and_then(|status| status.member_list.member_with_disk(status.disk))
                .map(|member| member.node)
                .filter(|node| *node != me);
            let is_dialled = self.peers.address(*conn).is_some_and(|(_, is_dialled)| is_dialled);
            link.is_preferred = link.node.is_some_and(|node| is_dialled == (me < node));
        }
        // Record which of the other members use TLS, and apply the resulting mode to new links.
        self.tls_support
            .set_members(newest.members.iter().map(|member| member.node).filter(|node| *node != me));
        for (conn, node) in self.up.iter().filter_map(|(conn, link)| Some((*conn, link.node?))) {
            self.tls_support.record(node, self.peers.is_encrypted(conn));
        }
        self.peers.set_tls(self.tls_mode());
    }

    pub(super) fn tls_mode(&self) -> LinkTls {
        self.tls_support.effective(self.configured_tls)
    }

    pub(super) fn is_plain(&self, node: u16) -> bool {
        self.configured_tls == LinkTls::Off || self.tls_support.is_plain(node)
    }

    pub(super) fn write_metrics(&self, into: &mut Metrics) {
        let count = |is_encrypted: bool| {
            let links = self.up.iter().filter(|(conn, _)| self.peers.is_encrypted(**conn) == is_encrypted);
            links.filter_map(|(_, link)| link.node).collect::<BTreeSet<_>>().len() as i64
        };
        into.gauge("ringwise_dht_links_encrypted", "other members whose links use mutual TLS", count(true));
        into.gauge("ringwise_dht_links_plain", "other members whose links are not encrypted", count(false));
    }

    pub(super) fn all(&self) -> Vec<ConnId> {
        self.up.keys().copied().collect()
    }

    /// Returns the link over which messages are sent to a member.
    pub(super) fn to(&self, node: u16) -> Option<ConnId> {
        let links = self.up.iter().filter(|(_, link)| link.node == Some(node));
        links.max_by_key(|(_, link)| link.is_preferred).map(|(conn, _)| *conn)
    }

    /// Returns the number of the member at the other end of a link.
    pub(super) fn node_of(&self, conn: ConnId) -> Option<u16> {
        self.up.get(&conn)?.node
    }

    /// Returns the status of a member, if it is reachable.
    pub(super) fn status_of(&self, node: u16) -> Option<&Status> {
        self.status_on(self.to(node)?)
    }

    /// Returns the seconds by which a member's wall clock is ahead of this node's.
    pub(super) fn clock_offset(&self, node: u16) -> Option<i64> {
        self.up.get(&self.to(node)?)?.clock.map(ClockOffset::seconds)
    }

    pub(super) fn status_on(&self, conn: ConnId) -> Option<&Status> {
        self.up.get(&conn)?.status.as_ref()
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.up.values().filter_map(|link| link.status.as_ref())
    }

    /// Returns the links that lead to other members.
    pub(super) fn to_members(&self) -> impl Iterator<Item = (ConnId, &Status)> {
        let members = self.up.iter().filter(|(_, link)| link.node.is_some());
        members.filter_map(|(conn, link)| Some((*conn, link.status.as_ref()?)))
    }

    /// Returns the links to earlier processes of the sender of `status`. After a power loss, such links may still look alive.
    pub(super) fn outdated_by(&self, status: &Status) -> Vec<ConnId> {
        let is_outdated = |old: &Status| old.disk == status.disk && old.process != status.process;
        self.up.keys().copied().filter(|conn| self.status_on(*conn).is_some_and(is_outdated)).collect()
    }

    /// Whether another member is reachable, and its disk is neither full nor hung.
    pub(super) fn can_store(&self, node: u16) -> bool {
        self.status_of(node).is_some_and(|status| !status.is_disk_full && !status.is_disk_hung())
    }

    pub(super) fn last_node_seen(&self, conn: ConnId) -> u16 {
        self.status_on(conn).map_or(0, |status| status.member_list.last_node)
    }

    pub(super) fn dialled_address(&self, conn: ConnId) -> Option<&Address> {
        self.peers.address(conn).and_then(|(address, is_dialled)| is_dialled.then_some(address))
    }

    /// Returns the links that this node has dialled and that have delivered a status, each with the dialled address.
    pub(super) fn dialled(&self) -> impl Iterator<Item = (ConnId, &Address, &Status)> {
        self.up.iter().filter_map(|(conn, link)| {
            Some((*conn, self.dialled_address(*conn)?, link.status.as_ref().or(link.own_status.as_ref())?))
        })
    }

    /// Whether the log of the node with this disk is known to have diverged from this node's.
    pub(super) fn has_diverged(&self, disk: u64) -> bool {
        self.up
            .values()
            .any(|link| link.has_diverged && link.status.as_ref().is_some_and(|status| status.disk == disk))
    }

    pub(super) fn has_diverged_on(&self, conn: ConnId) -> bool {
        self.up.get(&conn).is_some_and(|link| link.has_diverged)
    }

    /// Records a divergence, and returns whether it is new.
    pub(super) fn mark_diverged(&mut self, conn: ConnId) -> bool {
        self.up.get_mut(&conn).is_some_and(|link| !core::mem::replace(&mut link.has_diverged, true))
    }

    /// Keeps the links to the process with this `process_id` from timing out. If that process is a member, returns its node number.
    pub(super) fn keep_alive(&mut self, process: &[u8]) -> Option<u16> {
        let mut node = None;
        for (conn, link) in &self.up {
            if link.status.as_ref().is_some_and(|status| status.process.to_le_bytes() == process) {
                self.peers.keep_alive(*conn);
                node = node.or(link.node);
            }
        }
        node
    }

    pub(super) fn send_raft(&mut self, node: u16, message: &consensus::Message, cx: &mut impl DhtContext) {
        if let Some(conn) = self.to(node) {
            message.archive_in_parts(&[protocol::RAFT], |parts| self.peers.send(conn, parts, cx));
        }
    }

    pub(super) fn send(&mut self, conn: ConnId, control: &Control, cx: &mut impl DhtContext) {
        self.peers.send(conn, &[&[protocol::CONTROL], &archive::encode(control)], cx);
    }

    /// Closes a link. If it was the last link to a member, returns that member's number.
    pub(super) fn close(&mut self, conn: ConnId, cx: &mut impl DhtContext) -> Option<u16> {
        self.peers.close(conn, cx);
        self.up.remove(&conn)?.node.filter(|node| self.to(*node).is_none())
    }

    /// Closes all links after their pending output has been sent.
    pub(super) fn close_all(&mut self, cx: &mut impl DhtContext) {
        core::mem::take(&mut self.up).into_keys().for_each(|conn| cx.close(conn));
    }
}
