//! Routes requests to cluster nodes, and queues the requests that have to wait for a free connection. Each node has its
//! own queue, so a busy node does not delay requests to other nodes. Queued and redirected requests keep their
//! timestamps, so the time spent finding the right node is part of the response time.

use super::map_queries::FetchedMap;
use super::request::Request;
use crate::measurement::ErrorKind;
use crate::plan::{NODES_MAX, SLOTS, known_address};
use machine::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

/// The maximum number of redirects for one request. After that, the request counts as failed.
pub(super) const REDIRECTS_MAX: u8 = 16;

/// A parsed `MOVED` or `ASK` reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Redirect {
    slot: u16,
    node: SocketAddr,
    /// Whether the redirect applies to this request only (`ASK`) or to all later requests for the slot (`MOVED`).
    pub(super) once: bool,
}

impl Redirect {
    /// Parses an error message from the node `from`. Returns `None` if it is not a redirect. Host names are looked up
    /// in `names`, and a host that is empty or `?` means the address of `from`.
    pub(super) fn parse(message: &[u8], names: &BTreeMap<String, IpAddr>, from: SocketAddr) -> Option<Self> {
        let message = core::str::from_utf8(message).ok()?;
        let mut words = message.split(' ');
        let once = match words.next()? {
            "MOVED" => false,
            "ASK" => true,
            _ => return None,
        };
        let slot = words.next()?.parse().ok().filter(|slot| usize::from(*slot) < SLOTS)?;
        let (host, port) = words.next()?.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let address = known_address(host, from.ip(), names)?;
        Some(Self { slot, node: SocketAddr::new(address, port.parse().ok()?), once })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueuedRequest {
    pub(super) request: Request,
    /// Whether `ASKING` has to be sent before the request.
    pub(super) asking: bool,
}

#[derive(Clone, Debug)]
pub(super) struct ClusterNode {
    pub(super) address: SocketAddr,
    /// The number of slots that the node owns.
    slots: usize,
    /// The waiting requests, oldest first.
    queue: VecDeque<QueuedRequest>,
    /// Why the last dial failed, if the node has no open connection.
    pub(super) dial_error: Option<ErrorKind>,
    /// The last time that the node was unreachable, left a request unanswered for too long, lost a connection, or replied with `MOVED` or
    /// `CLUSTERDOWN`. Each of these events makes the node *suspect*, which means that its slots may have moved to another node.
    pub(super) suspect_at: Instant,
    /// The indices of closed connections to this node. They are not dialled until `is_needed` returns true again.
    pub(super) parked: Vec<u32>,
}

impl ClusterNode {
    fn new(address: SocketAddr) -> Self {
        Self {
            address,
            slots: 0,
            queue: VecDeque::new(),
            dial_error: None,
            suspect_at: Instant::ZERO,
            parked: Vec::new(),
        }
    }

    /// Returns whether the node owns slots or has queued requests. A node loses its slots in a failover or when they are migrated to other
    /// nodes.
    pub(super) fn is_needed(&self) -> bool {
        self.slots > 0 || !self.queue.is_empty()
    }
}

#[derive(Clone, Debug)]
pub(super) struct ClusterRouting {
    /// For each slot, the index in `nodes` of the node that owns the slot.
    owners: Box<[u16]>,
    pub(super) nodes: Vec<ClusterNode>,
    /// The total length of all queues.
    pub(super) queued: usize,
    /// The number of consecutive requests whose node was unreachable.
    pub(super) unreachable_streak: u32,
}

impl ClusterRouting {
    pub(super) fn new(nodes: &[SocketAddr], owners: &[u16]) -> Self {
        assert_eq!(owners.len(), SLOTS, "every slot must have an owner");
        let mut nodes: Vec<_> = nodes.iter().copied().map(ClusterNode::new).collect();
        owners.iter().for_each(|owner| nodes[usize::from(*owner)].slots += 1);
        Self { owners: owners.into(), nodes, queued: 0, unreachable_streak: 0 }
    }

    pub(super) fn node_of(&self, key: &[u8]) -> u16 {
        self.owners[usize::from(slot_of(key))]
    }

    /// Applies a redirect. Returns the index of the node to which the redirect points. An unknown node is added first. Returns `None` if
    /// adding the node would exceed [`NODES_MAX`].
    pub(super) fn learn(&mut self, redirect: Redirect) -> Option<u16> {
        let node = self.find_or_add(redirect.node)?;
        if !redirect.once {
            self.set_owner(usize::from(redirect.slot), node);
        }
        Some(node)
    }

    /// Reassigns each slot of a suspect node to the owner that `map` lists for the slot, and returns whether any owner changed. A node that
    /// is not suspect keeps its slots, because `map` may be out of date. If one of those slots really has moved, the node will send a
    /// redirect.
    pub(super) fn apply(&mut self, map: &FetchedMap) -> bool {
        let mut has_changed = false;
        for range in &map.ranges {
            for slot in range.slots.clone() {
                let owner = &self.nodes[usize::from(self.owners[slot])];
                if owner.suspect_at > map.suspects_after
                    && owner.address != range.owner
                    && let Some(node) = self.find_or_add(range.owner)
                {
                    self.set_owner(slot, node);
                    has_changed = true;
                }
            }
        }
        has_changed
    }

    fn find_or_add(&mut self, address: SocketAddr) -> Option<u16> {
        let known = self.nodes.iter().position(|node| node.address == address);
        if known.is_none() {
            if self.nodes.len() >= NODES_MAX {
                return None;
            }
            self.nodes.push(ClusterNode::new(address));
        }
        Some(known.unwrap_or(self.nodes.len() - 1) as u16)
    }

    fn set_owner(&mut self, slot: usize, node: u16) {
        let previous = core::mem::replace(&mut self.owners[slot], node);
        self.nodes[usize::from(previous)].slots -= 1;
        self.nodes[usize::from(node)].slots += 1;
    }

    pub(super) fn push(&mut self, node: u16, new: QueuedRequest) {
        let queue = &mut self.nodes[usize::from(node)].queue;
        queue.insert(queue.partition_point(|queued| queued.request.sent <= new.request.sent), new);
        self.queued += 1;
    }

    pub(super) fn pop_front(&mut self, node: u16) -> Option<QueuedRequest> {
        let first = self.nodes[usize::from(node)].queue.pop_front()?;
        self.queued -= 1;
        Some(first)
    }

    /// Removes and returns the requests that have been waiting since before `then`.
    pub(super) fn expire(&mut self, then: Instant) -> Vec<Request> {
        self.remove(|queue| 0..queue.partition_point(|queued| queued.request.sent < then))
    }

    /// Shortens each queue to its `kept` oldest requests, and returns the other requests.
    pub(super) fn truncate(&mut self, kept: usize) -> Vec<Request> {
        self.remove(|queue| kept.min(queue.len())..queue.len())
    }

    fn remove(&mut self, select: impl Fn(&VecDeque<QueuedRequest>) -> Range<usize>) -> Vec<Request> {
        let removed = self.nodes.iter_mut().flat_map(|node| node.queue.drain(select(&node.queue)));
        let removed: Vec<Request> = removed.map(|queued| queued.request).collect();
        self.queued -= removed.len();
        removed
    }
}

/// Returns the slot of a key. The slot is derived from the CRC16 (XMODEM) of the key's hash tag, which is the non-empty
/// text in its first pair of braces. If the key has no tag, the whole key is hashed.
pub(super) fn slot_of(key: &[u8]) -> u16 {
    let tag = key.iter().position(|byte| *byte == b'{').and_then(|open| {
        let rest = &key[open + 1..];
        let close = rest.iter().position(|byte| *byte == b'}')?;
        (close > 0).then(|| &rest[..close])
    });
    let add = |crc: u16, byte: &u8| crc << 8 ^ CRC[usize::from((crc >> 8) as u8 ^ byte)];
    tag.unwrap_or(key).iter().fold(0, add) % SLOTS as u16
}

const CRC: [u16; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_slots_match_redis() {
        // 0x31c3 is the CRC16/XMODEM of "123456789". The other values come from redis-server.
        assert_eq!(slot_of(b"123456789"), 0x31c3);
        assert_eq!(slot_of(b"foo"), 12_182);
        assert_eq!(slot_of(b"{foo}bar"), 12_182);
        assert_eq!(slot_of(b"x{foo}{bar}"), 12_182);
        assert_ne!(slot_of(b"{}foo"), 12_182);
    }

    #[test]
    fn redirects_are_distinguished_from_other_errors() {
        let node = "127.0.0.1:7001".parse().unwrap();
        let names = BTreeMap::from([("one.test".to_owned(), "10.0.0.1".parse().unwrap())]);
        let parse = |message: &[u8]| Redirect::parse(message, &names, node);
        assert_eq!(parse(b"MOVED 5 127.0.0.1:7001"), Some(Redirect { slot: 5, node, once: false }));
        assert_eq!(parse(b"ASK 5 127.0.0.1:7001"), Some(Redirect { slot: 5, node, once: true }));
        assert!(parse(b"MOVED 5 [::1]:7001").is_some_and(|redirect| redirect.node.is_ipv6()));
        assert_eq!(parse(b"MOVED 5 :7001"), Some(Redirect { slot: 5, node, once: false }));
        let named = parse(b"MOVED 5 one.test:7").unwrap().node;
        assert_eq!(named.to_string(), "10.0.0.1:7");
        for other in ["MOVED", "MOVED 16384 127.0.0.1:1", "MOVED 5 two.test:1", "MOVED x y", "ERR no", ""] {
            assert_eq!(parse(other.as_bytes()), None);
        }
    }

    #[test]
    fn moved_updates_the_slot_owner_and_ask_does_not() {
        let nodes: Vec<SocketAddr> = vec!["10.0.0.1:1".parse().unwrap(), "10.0.0.2:1".parse().unwrap()];
        let mut routing = ClusterRouting::new(&nodes, &[0; SLOTS]);
        let redirect = Redirect { slot: slot_of(b"k"), node: nodes[1], once: true };
        assert_eq!(routing.learn(redirect), Some(1));
        assert_eq!(routing.node_of(b"k"), 0);
        assert_eq!(routing.learn(Redirect { once: false, ..redirect }), Some(1));
        assert_eq!(routing.node_of(b"k"), 1);
        let unknown = "10.0.0.3:1".parse().unwrap();
        assert_eq!(routing.learn(Redirect { node: unknown, ..redirect }), Some(2));
        assert_eq!(routing.nodes[2].address, unknown);
    }
}
