//! The links to other nodes, and the last status that each link has delivered.

use crate::membership::member_list::Endpoint;
use crate::message::DhtContext;
use crate::node_config::replication::Replication;
use crate::replication::protocol::{BUSY, CONTROL, Control, RAFT, Status, VERSIONS};
use dht_data::config::Config;
use dht_data::protocol::archive;
use machine::{Address, ConnId, Metrics};
use peers::Peers;
use std::collections::{BTreeMap, BTreeSet};
use wire::link_tls::{LinkTls, MemberSupport};

#[derive(Debug)]
pub(super) struct Links {
    pub(super) peers: Peers,
    /// This node's address.
    pub(super) endpoint: Endpoint,
    /// The links that are up.
    pub(super) up: BTreeMap<ConnId, Link>,
    pub(super) tls_support: MemberSupport,
}

#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) status: Option<Status>,
    /// If the link leads back to this process, its status is kept here instead, so that the node does not count as its own peer.
    pub(super) own_status: Option<Status>,
    /// The number of the other node, if it is a member of this node's cluster.
    pub(super) node: Option<u16>,
    /// Two members dial each other. Both send over the link that the lower-numbered member has dialled, so that TCP can piggyback its ACKs
    /// on the responses. This field is true for that link.
    pub(super) is_preferred: bool,
    /// The other node belongs to this cluster, but its log has diverged from this node's. `node` is then `None`.
    pub(super) has_diverged: bool,
}

/// Returns a number that identifies this run of the process. The number is sent to other nodes, so it must not reveal any bytes of the
/// process's random secret. It is therefore a hash of the secret.
pub(super) fn process_id(config: &Replication) -> u64 {
    twox_hash::XxHash3_64::oneshot(&config.secret)
}

impl Links {
    pub(super) fn new(config: &Config, replication: &Replication) -> Self {
        let ip = replication.links.ip();
        let host = match &replication.host {
            Some(host) => host.to_string(),
            None if ip.is_unspecified() => String::new(),
            None => ip.to_string(),
        };
        let busy = [&[BUSY][..], &process_id(replication).to_le_bytes()].concat();
        let mut peers = Peers::new("dht", VERSIONS, replication.key.clone(), &replication.secret)
            .with_stall_message(&busy);
        peers.set_tls(replication.link_tls);
        Self {
            peers,
            tls_support: MemberSupport::default(),
            endpoint: Endpoint {
                host,
                port: config.resp.map_or(0, |at| at.port()),
                link_port: replication.links.port(),
            },
            up: BTreeMap::new(),
        }
    }

    /// Records which of the other members use TLS, and applies the resulting mode to new links.
    pub(super) fn update_tls(&mut self, others: Vec<u16>, mode: LinkTls) {
        self.tls_support.set_members(others.into_iter());
        for (conn, node) in self.up.iter().filter_map(|(conn, link)| Some((*conn, link.node?))) {
            self.tls_support.record(node, self.peers.is_encrypted(conn));
        }
        self.peers.set_tls(self.tls_support.effective(mode));
    }

    pub(super) fn write_metrics(&self, into: &mut Metrics) {
        let count = |is_encrypted: bool| {
            let links = self.up.iter().filter(|(conn, _)| self.peers.is_encrypted(**conn) == is_encrypted);
            links.filter_map(|(_, link)| link.node).collect::<BTreeSet<_>>().len() as i64
        };
        into.gauge("ringwise_dht_links_encrypted", "other members whose links use mutual TLS", count(true));
        into.gauge("ringwise_dht_links_plain", "other members whose links are not encrypted", count(false));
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
        self.up.get(&self.to(node)?)?.status.as_ref()
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.up.values().filter_map(|link| link.status.as_ref())
    }

    /// Returns the links that this node has dialled and that have delivered a status, each with the dialled address.
    pub(super) fn dialled(&self) -> impl Iterator<Item = (ConnId, &Address, &Status)> {
        self.up.iter().filter_map(|(conn, link)| {
            let (address, _) = self.peers.address(*conn).filter(|(_, is_dialled)| *is_dialled)?;
            Some((*conn, address, link.status.as_ref().or(link.own_status.as_ref())?))
        })
    }

    /// Whether the log of the node with this disk is known to have diverged from this node's.
    pub(super) fn has_diverged(&self, disk: u64) -> bool {
        self.up
            .values()
            .any(|link| link.has_diverged && link.status.as_ref().is_some_and(|status| status.disk == disk))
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
            self.peers.send(conn, &[&[RAFT], &archive::encode(message)], cx);
        }
    }

    pub(super) fn send(&mut self, conn: ConnId, control: &Control, cx: &mut impl DhtContext) {
        self.peers.send(conn, &[&[CONTROL], &archive::encode(control)], cx);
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
