//! Routes requests to cluster nodes, and queues the requests that have to wait for a free connection. Each node has its
//! own queue, so a busy node does not delay requests to other nodes. Queued and redirected requests keep their
//! timestamps, so the time spent finding the right node is part of the response time.

use super::request::Request;
use crate::plan::{NODES_MAX, SLOTS};
use machine::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};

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
        let address = match host {
            "" | "?" => from.ip(),
            host => host.parse().ok().or_else(|| names.get(host).copied())?,
        };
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
pub(super) struct ClusterRouting {
    /// The node of each slot.
    owners: Box<[u16]>,
    pub(super) nodes: Vec<SocketAddr>,
    /// One queue per node.
    queues: Vec<VecDeque<QueuedRequest>>,
    /// The total length of all queues.
    pub(super) queued: usize,
}

impl ClusterRouting {
    pub(super) fn new(nodes: &[SocketAddr], owners: &[u16]) -> Self {
        assert_eq!(owners.len(), SLOTS, "every slot must have an owner");
        assert!(
            owners.iter().all(|owner| usize::from(*owner) < nodes.len()),
            "every slot owner must be a known node"
        );
        let queues = nodes.iter().map(|_| VecDeque::new()).collect();
        Self { owners: owners.into(), nodes: nodes.to_vec(), queues, queued: 0 }
    }

    pub(super) fn node_of(&self, key: &[u8]) -> u16 {
        self.owners[usize::from(slot_of(key))]
    }

    /// Applies a redirect. Returns the index of the node that the redirect names and whether that node is new, or
    /// `None` if a new node would exceed [`NODES_MAX`].
    pub(super) fn learn(&mut self, redirect: Redirect) -> Option<(u16, bool)> {
        let known = self.nodes.iter().position(|node| *node == redirect.node);
        let (node, is_new) = match known {
            Some(node) => (node, false),
            None if self.nodes.len() >= NODES_MAX => return None,
            None => {
                self.nodes.push(redirect.node);
                self.queues.push(VecDeque::new());
                (self.nodes.len() - 1, true)
            }
        };
        if !redirect.once {
            self.owners[usize::from(redirect.slot)] = node as u16;
        }
        Some((node as u16, is_new))
    }

    pub(super) fn push_back(&mut self, node: u16, request: QueuedRequest) {
        self.queues[usize::from(node)].push_back(request);
        self.queued += 1;
    }

    pub(super) fn push_front(&mut self, node: u16, request: QueuedRequest) {
        self.queues[usize::from(node)].push_front(request);
        self.queued += 1;
    }

    pub(super) fn pop_front(&mut self, node: u16) -> Option<QueuedRequest> {
        let first = self.queues[usize::from(node)].pop_front()?;
        self.queued -= 1;
        Some(first)
    }

    /// Removes and returns the requests that have been waiting since before `then`.
    pub(super) fn expire(&mut self, then: Instant) -> Vec<Request> {
        let mut expired = Vec::new();
        for queue in &mut self.queues {
            queue.retain(|queued| {
                let is_old = queued.request.sent < then;
                expired.extend(is_old.then_some(queued.request));
                !is_old
            });
        }
        self.queued -= expired.len();
        expired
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
        assert_eq!(routing.learn(redirect), Some((1, false)));
        assert_eq!(routing.node_of(b"k"), 0);
        assert_eq!(routing.learn(Redirect { once: false, ..redirect }), Some((1, false)));
        assert_eq!(routing.node_of(b"k"), 1);
        let unknown = "10.0.0.3:1".parse().unwrap();
        assert_eq!(routing.learn(Redirect { node: unknown, ..redirect }), Some((2, true)));
        assert_eq!(routing.nodes, [nodes[0], nodes[1], unknown]);
    }
}
