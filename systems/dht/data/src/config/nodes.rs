//! Static nodes. The keys are spread over several processes according to a fixed list of nodes. All nodes and clients have the same list.
//!
//! Nodes negotiate nothing at run time, because the same list and rule always map a key to the same node. With [`Rule::Md5Mod`], clients
//! compute each key's node, and a node refuses the keys of other nodes. With [`Rule::Ring`], [`Placement`] divides the slots among all
//! cores of all nodes, so adding a node moves few keys. Two nodes with different lists could each consider the other to be a key's owner,
//! so nodes compare the [fingerprint] of their lists before they forward requests.

use crate::protocol::errors::Result as Outcome;
use core::fmt;
use core::num::NonZeroU16;
use machine::{CoreId, NodeId};
use md5::{Digest as _, Md5};
use state::hash::hash64;
use state::{Member, Placement, Refused, Slot};
use std::net::SocketAddr;

/// The maximum number of nodes in a list. On a ring, the limit applies to the total number of cores of all nodes.
pub const NODES_MAX: usize = state::placement::MEMBERS_MAX;

/// The fingerprint's hash seed. Change it whenever the fingerprint's input changes.
const FINGERPRINT_SEED: u64 = 1;

/// One process in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node's address for the framed text protocol.
    pub frame: SocketAddr,
    /// The node's RESP address, if known. RESP clients are redirected to it.
    pub resp: Option<SocketAddr>,
    /// The node's number of cores, at least 1. On a ring it determines the node's share of the slots.
    pub cores: u16,
}

/// The rule that assigns keys to nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// `int(md5(key)) mod n`, with the digest read as a big-endian number.
    Md5Mod,
    /// The slots are divided among all cores of all nodes. A key belongs to the node whose core owns the key's slot.
    Ring,
}

/// A list of nodes with its rule.
#[derive(Debug)]
pub struct Nodes {
    nodes: Vec<Node>,
    /// `None` with [`Rule::Md5Mod`].
    ring: Option<Placement>,
}

impl Nodes {
    /// Creates a list in which each node's ID is its index.
    ///
    /// # Errors
    /// Fails if there are no nodes, too many nodes, or too many cores for a ring.
    pub fn new(nodes: Vec<Node>, rule: Rule) -> Result<Self, Refused> {
        if nodes.is_empty() {
            return Err(Refused::Nobody);
        }
        if nodes.len() > NODES_MAX {
            return Err(Refused::TooMany);
        }
        let ring = if rule == Rule::Ring { Some(placement(&nodes)?) } else { None };
        Ok(Self { nodes, ring })
    }

    /// The node that has this key.
    #[must_use]
    pub fn node_of(&self, key: &[u8]) -> NodeId {
        match &self.ring {
            None => NodeId(md5_mod(key, self.nodes.len())),
            Some(placement) => placement.owner(Slot::of(key)).0,
        }
    }

    /// Returns all nodes, indexed by ID.
    #[must_use]
    pub fn all(&self) -> &[Node] {
        &self.nodes
    }
}

/// The keys that [`Rule::Md5Mod`] assigns to one of several nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Md5Share {
    pub node: NodeId,
    /// The number of nodes in the list.
    pub count: NonZeroU16,
}

impl Md5Share {
    /// # Errors
    /// Fails if the key belongs to another node.
    pub fn check(self, key: &[u8]) -> Outcome {
        match md5_mod(key, self.count.get().into()) {
            owner if owner == self.node.0 => Ok(()),
            owner => Err(format!(
                "ERR the key belongs to node {owner}: send it there, as `dht client --nodes` does, or use --placement ring for \
                 Redis clients"
            )
            .into()),
        }
    }
}

/// Divides the slots among the cores of these nodes.
///
/// # Errors
/// Fails if there are no cores or too many.
pub fn placement(nodes: &[Node]) -> Result<Placement, Refused> {
    let members: Vec<Member> = nodes
        .iter()
        .zip(0..)
        .flat_map(|(node, id)| (0..node.cores).map(move |core| (NodeId(id), CoreId(core))))
        .collect();
    Placement::propose(&members)
}

/// Returns a hash of each node's address and core count. Nodes must agree on it before they forward requests.
#[must_use]
pub fn fingerprint(nodes: &[Node]) -> u64 {
    let text: String = nodes.iter().map(|node| format!("{} {}\n", node.frame, node.cores)).collect();
    hash64(text.as_bytes(), FINGERPRINT_SEED)
}

/// Returns `int(md5(key)) mod count`. MD5 is used for compatibility with clients, not for security.
fn md5_mod(key: &[u8], count: usize) -> u16 {
    let digest: [u8; 16] = Md5::digest(key).into();
    (u128::from_be_bytes(digest) % count as u128) as u16
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Md5Mod => "md5-mod",
            Self::Ring => "ring",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(cores: &[u16]) -> Vec<Node> {
        let at = |id: u16| SocketAddr::from(([127, 0, 0, 1], 5050 + id));
        (0..).zip(cores).map(|(id, cores)| Node { frame: at(id), resp: None, cores: *cores }).collect()
    }

    #[test]
    fn md5_mod_matches_what_clients_compute() {
        #[track_caller]
        fn check(key: &str, count: usize, expected: u16) {
            let nodes = Nodes::new(nodes(&vec![1; count]), Rule::Md5Mod).expect("the list is valid");
            assert_eq!(nodes.node_of(key.as_bytes()), NodeId(expected), "{key} of {count}");
        }
        check("100000", 8, 3);
        check("199999", 8, 1);
        check("200000", 8, 3);
        check("899999", 8, 3);
        check("123456", 8, 6);
        check("abc", 8, 2);
        check("abc", 1, 0);
        check("abc", 3, 1);
        check("abc", 10, 0);
    }

    #[test]
    fn on_the_ring_a_node_owns_the_slots_of_its_cores() {
        let all = nodes(&[1, 3]);
        let of_cores = placement(&all).expect("the list is valid");
        let ring = Nodes::new(all, Rule::Ring).expect("the list is valid");
        let mut counts = [0, 0];
        for number in 100_000..110_000 {
            let key = number.to_string();
            let node = ring.node_of(key.as_bytes());
            assert_eq!(node, of_cores.owner(Slot::of(key.as_bytes())).0);
            counts[usize::from(node.0)] += 1;
        }
        assert!((2_000..3_000).contains(&counts[0]), "a quarter of the cores has {} of 10,000", counts[0]);
    }

    #[test]
    fn different_lists_have_different_fingerprints() {
        let one = nodes(&[1, 1]);
        let mut moved = one.clone();
        moved.swap(0, 1);
        let mut with_resp = one.clone();
        with_resp[0].resp = Some(SocketAddr::from(([127, 0, 0, 1], 6379)));
        assert_ne!(fingerprint(&one), fingerprint(&moved));
        assert_ne!(fingerprint(&one), fingerprint(&nodes(&[1, 2])));
        assert_ne!(fingerprint(&one), fingerprint(&nodes(&[1])));
        assert_eq!(fingerprint(&one), fingerprint(&with_resp), "the RESP address is not hashed");
    }

    #[test]
    fn empty_and_oversized_lists_are_refused() {
        assert_eq!(Nodes::new(Vec::new(), Rule::Md5Mod).err(), Some(Refused::Nobody));
        assert_eq!(Nodes::new(nodes(&vec![1; NODES_MAX + 1]), Rule::Md5Mod).err(), Some(Refused::TooMany));
        assert_eq!(Nodes::new(nodes(&[u16::MAX]), Rule::Ring).err(), Some(Refused::TooMany));
    }
}
