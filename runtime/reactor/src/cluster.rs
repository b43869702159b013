//! Links to the other nodes of a cluster.
//!
//! Each core opens one connection, called a link, to every other node. The core sends all its messages for that node
//! over this link, so they arrive in order. The accepting node forwards each message to its destination core. Messages
//! in flight are lost when a link fails. The service is notified, and the link is redialled with exponential backoff.
//!
//! A network partition causes no socket error, so a dead link must be detected actively. Links with data in flight are therefore checked
//! every second ([`liveness`]), and idle links use TCP keep-alive. Another problem arises when a failed link is replaced. If the old link
//! and the new link were accepted by different cores, messages from the old link may be read after messages from the new link. Links are
//! numbered so that such late messages can be dropped ([`link_order`]).

mod connect;
mod encryption;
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
use wire::link_tls::MemberSupport;

/// The minimum interval between identical warnings about the same node.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The cluster configuration, which is the same on every core of this node.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The address on which this node accepts links.
    pub at: SocketAddr,
    /// The protocol version of the messages that the service sends between nodes.
    pub version: u16,
    /// The other nodes and their link addresses. A node may be listed with several addresses, which are all tried.
    pub nodes: Vec<(NodeId, SocketAddr)>,
    /// The shared key that authenticates nodes. Without a key, any remote host that can reach the port is trusted.
    pub key: Option<Key>,
}

pub(crate) struct Links {
    system: &'static str,
    warn: fn(&str),
    config: Option<ClusterConfig>,
    listener: Option<ListenerId>,
    dialled: Vec<DialledLink>,
    roles: BTreeMap<ConnId, Role>,
    /// The last warning about each node, and its time. All unidentified nodes share the key `None`.
    warnings: BTreeMap<Option<NodeId>, (String, Instant)>,
    pub(crate) order: LinkOrder,
    /// Whether the timer for [`liveness`] is set.
    is_watched: bool,
    /// Whether the warning about messages to an unconfigured node has been logged. It is logged only once.
    is_unknown_reported: bool,
    tls_support: MemberSupport,
}

struct DialledLink {
    node: NodeId,
    /// The address to dial, or `None` once the service has dropped the link with `set_node_address`.
    target: Option<Target>,
    conn: Option<ConnId>,
    is_up: bool,
    failures: u32,
    redial_at: Option<Instant>,
    /// The number of consecutive checks that found data in flight and no recent acknowledgement.
    silent_checks: u32,
}

impl DialledLink {
    fn new(node: NodeId, target: Option<Target>) -> Self {
        Self { node, target, conn: None, is_up: false, failures: 0, redial_at: None, silent_checks: 0 }
    }
}

/// The destination of a link.
#[derive(Clone, PartialEq, Eq)]
enum Target {
    Addresses(Vec<SocketAddr>),
    Name(Box<str>, u16),
}

impl Target {
    fn describe(&self) -> String {
        match self {
            Self::Addresses(all) => all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or "),
            Self::Name(host, port) => format!("{host}:{port}"),
        }
    }
}

enum Role {
    /// Dialled by this core. Holds the link's index in `dialled`.
    Dialled(usize, Handshake),
    /// Accepted from a node that has not been identified yet.
    Accepting(Handshake),
    /// Accepted from the given core of another node, with the link's number if it has one.
    Accepted(Peer, Option<u64>),
}

struct Handshake {
    ours: Hello<'static>,
    /// The link's number, if this core dialled it.
    number: Option<u64>,
    /// The peer's first handshake message (the hello) and its link number. The accepting side keeps them until the peer's proof of the key
    /// arrives, and the dialling side keeps the hello until the TLS handshake ends.
    theirs: Option<(Hello<'static>, Option<u64>)>,
}

impl Links {
    pub(crate) fn new(system: &'static str, config: Option<ClusterConfig>, warn: fn(&str)) -> Self {
        let nodes = config.as_ref().map_or(&[][..], |config| &config.nodes);
        let mut addresses = BTreeMap::<NodeId, Vec<SocketAddr>>::new();
        nodes.iter().for_each(|(node, at)| addresses.entry(*node).or_default().push(*at));
        let mut tls_support = MemberSupport::default();
        tls_support.set_members(addresses.keys().map(|node| node.0));
        let dialled = addresses
            .into_iter()
            .map(|(node, addresses)| DialledLink::new(node, Some(Target::Addresses(addresses))));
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
            is_unknown_reported: false,
            tls_support,
        }
    }

    fn key(&self) -> Option<&Key> {
        self.config.as_ref().and_then(|config| config.key.as_ref())
    }

    /// Logs a warning the first time that a message is sent to a node that is not configured. The warning gives advice
    /// in terms of the library's API. That advice would not help the user of a program that is configured through
    /// command-line options, so such programs omit the warning.
    #[cold]
    fn warn_if_unknown(&mut self, node: NodeId) {
        let is_known = self.dialled.iter().any(|link| link.node == node);
        if is_known || self.is_unknown_reported || wire::advice::names_options() {
            return;
        }
        self.is_unknown_reported = true;
        let cause = match self.config {
            Some(_) => "it is not among the other nodes in `ClusterConfig::nodes`",
            None => "this program is not part of a cluster: call `Runtime::cluster`",
        };
        (self.warn)(&format!("messages to node {} are dropped, because {cause}", node.0));
    }

    /// Logs why a link was refused. Links are retried continually, so the same warning is logged at most once a minute.
    fn warn_refused(&mut self, now: Instant, node: Option<NodeId>, sentence: &str) {
        // For a known node, a warning with a new text is logged at once. For an unidentified peer, the rate limit
        // applies to any text, because that peer could vary the text to flood the log.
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
