//! Maglev hashing (Eisenbud et al. 2016, section 3.4). Each replica (member) has its own permutation of the 65,537 entries of a
//! table. The members take turns claiming the next free entry in their permutation until the table is full.
//!
//! A lookup is one read regardless of the number of members, and the members' shares differ by at most one entry. When a member
//! leaves, nearly all keys of the other members keep their owners. Filling the table takes up to about 12 steps per entry,
//! which is a few milliseconds in total, so the table is rebuilt only when the members change.

use super::key::{Key, mix};
use crate::replica_id::ReplicaIndex;

/// The table size. It is prime, so a permutation visits all entries whatever its step size.
const ENTRIES: usize = 65_537;

const FREE: ReplicaIndex = ReplicaIndex(u16::MAX);

/// The filled table; empty when there are no members.
#[derive(Clone, Debug, Default)]
pub(super) struct Maglev {
    entries: Box<[ReplicaIndex]>,
}

/// A member's position in its permutation: the next candidate entry and the step size.
struct Permutation {
    replica: ReplicaIndex,
    next: usize,
    step: usize,
}

impl Maglev {
    /// Builds the table from the members' name hashes and indices. The members must be in the same order on every core.
    pub(super) fn new(members: &[(u64, ReplicaIndex)]) -> Self {
        if members.is_empty() {
            return Self::default();
        }
        let mut permutations: Vec<Permutation> =
            members.iter().map(|(hash, replica)| Permutation::new(*hash, *replica)).collect();
        let mut entries = vec![FREE; ENTRIES].into_boxed_slice();
        let mut left = ENTRIES;
        'filling: loop {
            for permutation in &mut permutations {
                permutation.take_entry(&mut entries);
                left -= 1;
                if left == 0 {
                    break 'filling;
                }
            }
        }
        Self { entries }
    }

    pub(super) fn owner(&self, key: Key) -> Option<ReplicaIndex> {
        let entry = (u128::from(key.hash) * self.entries.len() as u128) >> 64;
        self.entries.get(entry as usize).copied()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = ReplicaIndex> {
        self.entries.iter().copied()
    }
}

impl Permutation {
    fn new(hash: u64, replica: ReplicaIndex) -> Self {
        let next = (mix(hash) % ENTRIES as u64) as usize;
        let step = (mix(hash ^ 1) % (ENTRIES as u64 - 1)) as usize + 1;
        Self { replica, next, step }
    }

    /// Assigns the member the first free table entry in its permutation. The table must have a free entry.
    fn take_entry(&mut self, entries: &mut [ReplicaIndex]) {
        while entries[self.next] != FREE {
            self.next = (self.next + self.step) % ENTRIES;
        }
        entries[self.next] = self.replica;
    }
}
