//! Identifiers. Each kind has its own type, so that they cannot be confused.

use crate::rng::mix;
use core::fmt;

/// Identifies a node, which is one process of a distributed service.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct NodeId(pub u16);

/// Identifies a core within a node. Ids start at 0 and follow the order of the configured CPUs; they are not the
/// kernel's CPU numbers.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct CoreId(pub u16);

impl CoreId {
    /// Returns the id as an index.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The position of a shard (one core's instance of a service) in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ShardInfo {
    /// The shard's node.
    pub node: NodeId,
    /// The shard's core within the node.
    pub core: CoreId,
    /// The node's number of cores, which is at least 1.
    pub cores: u16,
}

impl ShardInfo {
    /// Returns the core of this node that owns `key`. Keys are spread evenly over the cores.
    ///
    /// The result depends only on the key and the number of cores. It is the same on every machine and in every
    /// release, so stored data may rely on it. The hash is not secret, so a client can choose keys that share a core.
    #[must_use]
    pub fn core_for(self, key: impl AsRef<[u8]>) -> CoreId {
        let key = key.as_ref();
        let (words, rest) = key.as_chunks::<8>();
        let hash =
            words.iter().fold(mix(key.len() as u64), |hash, word| mix(hash ^ u64::from_le_bytes(*word)));
        let last = rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        CoreId((((mix(hash ^ last) >> 32) * u64::from(self.cores)) >> 32) as u16)
    }

    /// All cores of this node, in order.
    pub fn all_cores(self) -> impl Iterator<Item = CoreId> + Clone {
        (0..self.cores).map(CoreId)
    }

    /// The other cores of this node, in order.
    pub fn other_cores(self) -> impl Iterator<Item = CoreId> + Clone {
        self.all_cores().filter(move |core| *core != self.core)
    }
}

/// The sender or receiver of a message.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Peer {
    /// A core of this node.
    Core(CoreId),
    /// A core of another node.
    Node(NodeId, CoreId),
}

/// A slab index with a generation. The key of a removed value does not match a later value in the same slot.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The index of the slot.
    pub index: u32,
    /// The generation of the slot, which is never 0.
    pub generation: u32,
}

impl Key {
    /// Packs the key into 64 bits, for example for io_uring's `user_data`.
    #[must_use]
    pub const fn to_bits(self) -> u64 {
        (self.generation as u64) << 32 | self.index as u64
    }

    /// Unpacks a result of [`Key::to_bits`].
    #[must_use]
    pub const fn from_bits(bits: u64) -> Self {
        Self { index: bits as u32, generation: (bits >> 32) as u32 }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.generation)
    }
}

/// Identifies an accepted connection, an outgoing connection or a child's pipe. Ids are not reused.
///
/// Ids are unique among the cores of a process, so if an id is sent to another core, it cannot be mistaken for a
/// connection of that core. An id has no meaning in another process.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub Key);

impl ConnId {
    /// Returns a small index that is unique among this core's open connections. Unlike the id, the index is reused
    /// after the connection ends.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0.index as usize
    }

    /// Returns the core that owns this connection, in a process with `cores` cores. See
    /// [`Slab::of_core`](crate::Slab::of_core).
    #[doc(hidden)]
    #[must_use]
    pub const fn core(self, cores: u16) -> CoreId {
        CoreId((self.0.generation.saturating_sub(1) % cores as u32) as u16)
    }

    /// Returns the id as a number.
    #[must_use]
    pub const fn to_bits(self) -> u64 {
        self.0.to_bits()
    }

    /// Restores an id from a result of [`to_bits`](Self::to_bits). Other numbers do not give a meaningful id.
    #[must_use]
    pub const fn from_bits(bits: u64) -> Self {
        Self(Key::from_bits(bits))
    }
}

impl fmt::Debug for ConnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "conn {:?}", self.0)
    }
}

/// Identifies a listener of this core.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerId(pub u32);

impl ListenerId {
    /// The listener id that `on_open` reports for a connection that another core has moved to this core with `Context::move_connection`.
    #[doc(hidden)]
    pub const MOVED: Self = Self(u32::MAX);
}

/// Identifies a timer of this core. The service chooses the number, and the runtime passes it back unchanged.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerId(pub u64);

/// Identifies a child process of this core. Ids are unique within a node for the lifetime of its process supervisor.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChildId(pub u64);

/// A position in this core's log. Positions only increase, even across restarts.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
#[rkyv(derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogPosition(pub u64);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_round_trips_through_bits() {
        for key in [Key { index: 0, generation: 1 }, Key { index: u32::MAX, generation: u32::MAX }] {
            assert_eq!(Key::from_bits(key.to_bits()), key);
        }
    }

    /// Stored data depends on these values.
    #[test]
    fn core_for_is_stable() {
        let shard = ShardInfo { node: NodeId(0), core: CoreId(0), cores: u16::MAX };
        let keys = ["", "a", "apples", "12345678", "https://example.com/a"];
        assert_eq!(keys.map(|key| shard.core_for(key).0), [42758, 24066, 22561, 37598, 9194]);
    }

    #[test]
    fn core_for_spreads_similar_keys_evenly() {
        let patterns: [fn(u64) -> Vec<u8>; 2] = [|n| format!("user:{n}").into(), |n| n.to_be_bytes().into()];
        for cores in [1, 2, 3, 16] {
            let shard = ShardInfo { node: NodeId(0), core: CoreId(0), cores };
            for key in patterns {
                let mut counts = vec![0; cores.into()];
                (0..1000 * u64::from(cores)).for_each(|n| counts[shard.core_for(key(n)).index()] += 1);
                assert!(counts.iter().all(|count| (870..1130).contains(count)), "{counts:?}");
            }
        }
    }

    #[test]
    fn other_cores_excludes_only_the_current_core() {
        let shard = ShardInfo { node: NodeId(0), core: CoreId(1), cores: 3 };
        assert_eq!(shard.other_cores().collect::<Vec<_>>(), [CoreId(0), CoreId(2)]);
        assert_eq!(shard.all_cores().count(), 3);
    }
}
