//! Decides whether a link between two nodes switches to mutual TLS after both nodes have sent their
//! [proofs](crate::cluster_auth) that they know the cluster key.
//!
//! Each node's first message, the hello, contains a random challenge. A node offers TLS by starting its challenge with a fixed marker. A
//! flag in the hello would not work, because older releases refuse unknown flags, whereas they accept any challenge. Both proofs cover both
//! challenges, so an attacker who removed an offer in transit would make the proofs fail. If both ends have offered TLS, the dialler (the
//! end that opened the connection) begins the TLS handshake right after its proof.

use crate::advice::option_or_api;
use crate::link::{Challenge, Hello};
use std::collections::BTreeMap;

/// The start of a challenge that offers TLS. The other 24 bytes stay random.
const OFFER: &[u8; 8] = b"RWLK+TLS";

const PLAIN_REFUSED: &str = "the other node does not offer TLS, but this node accepts only encrypted links: upgrade \
    the other node or remove its --tls-links off, or restart this node with --tls-links optional";
const PLAIN_REFUSED_IN_LIBRARY: &str = "the other node does not offer TLS, but this node accepts only encrypted links: \
    upgrade the other node and enable its feature `tls`, or set this node's `TlsConfig::link_tls` to `Optional`";

/// Whether a node encrypts its links. Every mode other than `Off` uses TLS with all nodes that offer it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum LinkTls {
    /// The node does not offer TLS, and so behaves like a release without TLS support.
    Off,
    /// The node offers TLS, but also accepts plain (unencrypted) links.
    Optional,
    /// The node accepts plain links unless its latest links with all other cluster members were encrypted.
    #[default]
    Auto,
    /// The node refuses plain links.
    Required,
}

impl LinkTls {
    /// Marks a random challenge as an offer of TLS. In the mode `Off`, returns the challenge unchanged.
    #[must_use]
    pub fn mark(self, mut challenge: Challenge) -> Challenge {
        if self != Self::Off {
            challenge[..OFFER.len()].copy_from_slice(OFFER);
        }
        challenge
    }

    /// Returns whether the link to the sender of `theirs` uses TLS. The caller must verify the sender's proof first.
    ///
    /// # Errors
    /// Returns a sentence for the operator if the mode is `Required` and the other node has not offered TLS.
    pub fn negotiate(self, theirs: &Hello<'_>) -> Result<bool, &'static str> {
        let is_offered = theirs.challenge.is_some_and(|challenge| challenge.starts_with(OFFER));
        match self {
            Self::Off => Ok(false),
            Self::Required if !is_offered => Err(option_or_api(PLAIN_REFUSED, PLAIN_REFUSED_IN_LIBRARY)),
            Self::Optional | Self::Auto | Self::Required => Ok(is_offered),
        }
    }
}

/// Records, for every other member of the cluster, whether the latest link with that member was encrypted.
#[derive(Debug, Default)]
pub struct MemberSupport(BTreeMap<u16, Option<bool>>);

impl MemberSupport {
    /// Replaces the list of the other members, and keeps the records of the members that are in both the old and the
    /// new list.
    pub fn set_members(&mut self, nodes: impl Iterator<Item = u16>) {
        self.0 = nodes.map(|node| (node, self.0.get(&node).copied().flatten())).collect();
    }

    /// Records a link whose handshakes are complete. A node that is not a member is ignored.
    pub fn record(&mut self, node: u16, is_encrypted: bool) {
        self.0.entry(node).and_modify(|latest| *latest = Some(is_encrypted));
    }

    /// Returns whether the member's latest link was plain.
    #[must_use]
    pub fn is_plain(&self, node: u16) -> bool {
        self.0.get(&node) == Some(&Some(false))
    }

    /// Returns the mode for new links. `Auto` becomes `Required` if there are other members, and all of them use TLS.
    #[must_use]
    pub fn effective(&self, mode: LinkTls) -> LinkTls {
        let is_complete = !self.0.is_empty() && self.0.values().all(|latest| *latest == Some(true));
        if mode == LinkTls::Auto && is_complete { LinkTls::Required } else { mode }
    }
}
