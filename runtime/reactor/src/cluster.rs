//! Links to the other nodes of a cluster. Each core dials every other node once and sends what it has for that node over this one
//! connection, so messages arrive in order; the node that accepted passes each message to the core it is for. What is lost with a
//! link is lost; the service is told, and the link is dialled again, with growing pauses.
//!
//! A network that is cut does not say so. So links that have something on the way are checked each second ([`liveness`]), and
//! the kernel probes when nothing was sent. And what a link brought may be read after what came over the one that replaced it, on
//! another core: so links are numbered ([`link_order`]).

mod connect;
mod handshake;
mod link_order;
mod liveness;
mod messages;

use link_order::LinkOrder;
use machine::{ConnId, Instant, ListenerId, NodeId, Peer};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use wire::cluster_auth::Key;
use wire::link::Hello;

/// The same sentence about the same node is not repeated within this time.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The other nodes, the same on every core of this one.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// Where links to this node are accepted.
    pub at: SocketAddr,
    /// The version of the messages between nodes of this system.
    pub version: u16,
    /// Every other node and where it accepts links. A node may be listed with several addresses, which are all tried.
    pub nodes: Vec<(NodeId, SocketAddr)>,
    /// What a node must know to be one of ours; without it, whoever reaches the port is believed.
    pub key: Option<Key>,
}

pub(crate) struct Links {
    system: &'static str,
    warn: fn(&str),
    config: Option<ClusterConfig>,
    listener: Option<ListenerId>,
    dialled: Vec<DialledLink>,
    roles: BTreeMap<ConnId, Role>,
    /// The last warning about a node, and when it was; about all that are not known together.
    warnings: BTreeMap<Option<NodeId>, (String, Instant)>,
    pub(crate) order: LinkOrder,
    /// Whether the timer for [`liveness`] is set.
    is_watched: bool,
}

struct DialledLink {
    node: NodeId,
    addresses: Vec<SocketAddr>,
    conn: Option<ConnId>,
    is_up: bool,
    /// Whether the next handshake has a number, which the first release refuses.
    is_numbered: bool,
    failures: u32,
    redial_at: Option<Instant>,
    /// Checks in a row at which something was on the way and nothing had been acknowledged.
    silent_checks: u32,
}

enum Role {
    /// Dialled here: its index among `dialled`.
    Dialled(usize, Handshake),
    /// Accepted, and the other node is not yet known.
    Accepting(Handshake),
    /// Accepted from that core of another node; its number, if it has one.
    Accepted(Peer, Option<u64>),
}

struct Handshake {
    ours: Hello<'static>,
    /// The link's number, where we dialled.
    number: Option<u64>,
    /// The other end and its link's number, when it has still to prove who it is.
    theirs: Option<(Hello<'static>, Option<u64>)>,
}

impl Links {
    pub(crate) fn new(system: &'static str, config: Option<ClusterConfig>, warn: fn(&str)) -> Self {
        let nodes = config.as_ref().map_or(&[][..], |config| &config.nodes);
        let mut addresses = BTreeMap::<NodeId, Vec<SocketAddr>>::new();
        nodes.iter().for_each(|(node, at)| addresses.entry(*node).or_default().push(*at));
        let dialled = addresses.into_iter().map(|(node, addresses)| DialledLink {
            node,
            addresses,
            conn: None,
            is_up: false,
            is_numbered: true,
            failures: 0,
            redial_at: None,
            silent_checks: 0,
        });
        Self {
            system,
            warn,
            dialled: dialled.collect(),
            config,
            listener: None,
            roles: BTreeMap::new(),
            warnings: BTreeMap::new(),
            order: LinkOrder::default(),
            is_watched: false,
        }
    }

    fn key(&self) -> Option<&Key> {
        self.config.as_ref().and_then(|config| config.key.as_ref())
    }

    /// Warns the operator why there is no link, once and then once a minute: it is tried again and again.
    fn warn_refused(&mut self, now: Instant, node: Option<NodeId>, sentence: &str) {
        // What strangers send is theirs to choose, so it does not make a sentence new.
        let is_repeated = self
            .warnings
            .get(&node)
            .is_some_and(|(last, at)| now.since(*at) < WARN_EVERY && (node.is_none() || last == sentence));
        if is_repeated {
            return;
        }
        let link = node.map_or_else(|| "a link".to_owned(), |node| format!("the link to node {}", node.0));
        (self.warn)(&format!("{}: {link} was refused: {sentence}", self.system));
        self.warnings.insert(node, (sentence.to_owned(), now));
    }
}
