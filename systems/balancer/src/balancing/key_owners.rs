//! Maps keys to replicas, using the configured algorithm. Only the replicas in rotation, which are those that currently get
//! requests, own keys. This module calls them members.
//!
//! Every core has its own copy and applies core 0's messages about replicas in the same order, so all cores agree. Building the lookup
//! table is expensive, so after a member joins or leaves, the table is not rebuilt until the next lookup. For example, ten replicas that
//! leave together cause only one rebuild.

use super::hash_ring::{HashPair, HashRing};
use super::key::{Key, mix};
use super::maglev::Maglev;
use crate::replica_id::ReplicaIndex;
use state::hash::hash64;

/// [`Algorithm::Auto`] uses rendezvous hashing for up to this many members, and Maglev hashing for more. Rendezvous hashing
/// scans all members, but up to this number the scan costs less than one cache miss in Maglev's lookup table.
pub(crate) const MEMBERS_MAX: usize = 64;

/// The algorithm that assigns keys to replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Algorithm {
    /// Rendezvous hashing for up to 64 replicas, and Maglev hashing for more.
    #[default]
    Auto,
    /// Rendezvous hashing, which needs no table and is the fairest.
    Rendezvous,
    /// Maglev hashing, which takes one table lookup regardless of the number of replicas.
    Maglev,
    /// The consistent-hash ring of 512 slots, for compatibility with other programs.
    Slots512(HashPair),
    /// Chooses the less loaded of two random replicas and ignores the key. This balances best, but requests with the
    /// same key may go to different replicas.
    TwoChoices,
}

/// The replicas in rotation (the members) and the table that maps keys to them.
#[derive(Clone, Debug)]
pub struct KeyOwners {
    algorithm: Algorithm,
    /// Each member's name hash and index, in join order, which is the same on every core.
    members: Vec<(u64, ReplicaIndex)>,
    table: Table,
    is_stale: bool,
}

#[derive(Clone, Debug)]
enum Table {
    /// Rendezvous hashing, or highest random weight (Thaler and Ravishankar 1998). The owner is the member with the
    /// highest combined hash of member and key. When a member leaves, only its keys move.
    Rendezvous(Vec<(u64, ReplicaIndex)>),
    Maglev(Maglev),
    HashRing(HashRing),
    None,
}

impl KeyOwners {
    /// Creates a mapping without members.
    #[must_use]
    pub fn new(algorithm: Algorithm) -> Self {
        let table = match algorithm {
            Algorithm::Slots512(pair) => Table::HashRing(HashRing::new(pair)),
            Algorithm::Auto | Algorithm::Rendezvous | Algorithm::Maglev | Algorithm::TwoChoices => {
                Table::None
            }
        };
        Self { algorithm, members: Vec::new(), table, is_stale: true }
    }

    /// Returns the configured algorithm.
    #[must_use]
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Adds a member. The names of the members determine which keys each member owns. The exception is the 512-slot
    /// ring, where the join order determines the owners.
    pub fn join(&mut self, name: &str, replica: ReplicaIndex) {
        debug_assert!(
            self.members.iter().all(|member| member.1 != replica),
            "the replica is already a member"
        );
        self.members.push((hash64(name.as_bytes(), 0), replica));
        if let Table::HashRing(ring) = &mut self.table {
            // Joining fails only if the ring is full, and `/add` has already checked for free slots. If a member gets no slots
            // anyway, it owns no keys and receives a request only when the least loaded replica is chosen.
            let _ = ring.join(replica);
        }
        self.is_stale = true;
    }

    /// Removes a member.
    pub fn leave(&mut self, replica: ReplicaIndex) {
        self.members.retain(|member| member.1 != replica);
        if let Table::HashRing(ring) = &mut self.table {
            ring.leave(replica);
        }
        self.is_stale = true;
    }

    /// The members, in the order in which they joined.
    pub fn members(&self) -> impl ExactSizeIterator<Item = ReplicaIndex> + Clone {
        self.members.iter().map(|member| member.1)
    }

    /// Returns the member at `position` in join order.
    #[must_use]
    pub(crate) fn member(&self, position: usize) -> Option<ReplicaIndex> {
        self.members.get(position).map(|member| member.1)
    }

    /// Returns the number of members.
    #[must_use]
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether there are no members.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Returns the owner of a key, or `None` if there are no members or the algorithm is [`Algorithm::TwoChoices`].
    pub fn owner(&mut self, key: Key) -> Option<ReplicaIndex> {
        if self.is_stale {
            self.fill();
        }
        match &self.table {
            Table::Rendezvous(members) => {
                members.iter().max_by_key(|(hash, _)| mix(key.hash ^ hash)).map(|(_, replica)| *replica)
            }
            Table::Maglev(table) => table.owner(key),
            Table::HashRing(ring) => ring.owner(key),
            Table::None => None,
        }
    }

    fn fill(&mut self) {
        self.is_stale = false;
        // Sort by name hash instead of join order, so that a member that leaves and rejoins gets the same keys again.
        let mut sorted = self.members.clone();
        sorted.sort_unstable();
        let are_few = sorted.len() <= MEMBERS_MAX;
        match self.algorithm {
            Algorithm::Auto if are_few => self.table = Table::Rendezvous(sorted),
            Algorithm::Rendezvous => self.table = Table::Rendezvous(sorted),
            Algorithm::Auto | Algorithm::Maglev => self.table = Table::Maglev(Maglev::new(&sorted)),
            Algorithm::Slots512(_) | Algorithm::TwoChoices => {}
        }
    }

    /// The share of all keys that each member owns, in the order of [`KeyOwners::members`]; they sum to 1.
    pub fn shares(&mut self) -> Vec<f64> {
        if self.is_stale {
            self.fill();
        }
        let counts = match &self.table {
            Table::Rendezvous(_) | Table::None => vec![1.0; self.len()],
            Table::Maglev(table) => self.counted(table.entries().map(|replica| (replica, 1))),
            Table::HashRing(ring) => self.counted(ring.exact_shares()),
        };
        let sum: f64 = counts.iter().sum();
        counts.into_iter().map(|count| if sum > 0.0 { count / sum } else { 0.0 }).collect()
    }

    fn counted(&self, owned: impl Iterator<Item = (ReplicaIndex, u64)>) -> Vec<f64> {
        let length = self.members().map(|replica| replica.as_usize() + 1).max().unwrap_or(0);
        let mut counts = vec![0u64; length];
        owned.for_each(|(replica, count)| counts[replica.as_usize()] += count);
        self.members().map(|replica| counts[replica.as_usize()] as f64).collect()
    }
}
