//! The invalidations for client-side caches that this core has yet to send.
//!
//! A spurious invalidation costs the client one read, while a lost invalidation leaves the client with stale data. Invalidations are
//! therefore sent even if the change is rolled back. They are also sent without waiting for the log. That is safe, because the client's
//! next read of the key waits until the change is durable.

use machine::{ConnId, CoreId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

/// Once this many invalidations are pending for one core, they are replaced by one invalidation of all keys for that core's clients.
const PENDING_MAX: usize = 1 << 16;

/// A client that has turned tracking on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tracker {
    /// The core to which the client is connected.
    pub home: CoreId,
    pub conn: ConnId,
}

#[derive(Debug)]
pub enum Invalidation {
    /// A key that a client has read.
    Read { conn: ConnId, key: Box<[u8]> },
    /// A key that starts with a registered broadcast prefix. `writer` is the client that changed it, if that client uses NOLOOP.
    Broadcast { key: Box<[u8]>, writer: Option<Tracker> },
    /// A database has been flushed, or too many keys have changed at once.
    All,
}

#[derive(Debug, Default)]
pub struct Invalidations {
    /// The number of cores of the node.
    pub cores: u16,
    /// For each broadcast prefix, the cores whose clients have registered it. Every core has a copy of this table.
    pub prefixes: Arc<Prefixes<CoreId>>,
    /// The client whose command is running, if it uses NOLOOP.
    pub(crate) writer: Option<Tracker>,
    /// The invalidations for the clients of each core.
    pub pending: BTreeMap<CoreId, Vec<Invalidation>>,
}

impl Invalidations {
    pub(super) fn add(&mut self, core: CoreId, invalidation: Invalidation) {
        let pending = self.pending.entry(core).or_default();
        if pending.len() >= PENDING_MAX {
            *pending = vec![Invalidation::All];
        }
        pending.push(invalidation);
    }

    /// Adds an invalidation for each core that has registered a prefix of the key.
    pub(super) fn broadcast(&mut self, key: &[u8], writer: Option<Tracker>) {
        let cores: BTreeSet<CoreId> =
            self.prefixes.matching(key).flat_map(|(_, cores)| cores).copied().collect();
        for core in cores {
            self.add(core, Invalidation::Broadcast { key: key.into(), writer });
        }
    }

    /// Invalidates all keys for the clients of a core, if any of those clients has registered a prefix.
    pub fn invalidate_broadcasts(&mut self, core: CoreId) {
        if self.prefixes.0.values().any(|cores| cores.contains(&core)) {
            self.add(core, Invalidation::All);
        }
    }

    pub(super) fn fork(&self) -> Self {
        Self { cores: self.cores, prefixes: self.prefixes.clone(), ..Self::default() }
    }

    pub(super) fn merge(&mut self, fork: Self) {
        fork.pending
            .into_iter()
            .for_each(|(core, added)| self.pending.entry(core).or_default().extend(added));
    }
}

/// Maps each prefix to the members that have registered it. A member is either a core or a client.
#[derive(Clone, Debug)]
pub struct Prefixes<M>(BTreeMap<Box<[u8]>, BTreeSet<M>>);

impl<M> Default for Prefixes<M> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<M: Ord> Prefixes<M> {
    #[inline]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds or removes a member. Returns whether the prefix has gained its first member or lost its last one.
    pub fn set(&mut self, prefix: &[u8], member: M, is_registered: bool) -> bool {
        let count = self.len();
        if is_registered {
            self.0.entry(prefix.into()).or_default().insert(member);
        } else if self.0.get_mut(prefix).is_some_and(|members| members.remove(&member) && members.is_empty())
        {
            self.0.remove(prefix);
        }
        self.len() != count
    }

    /// Returns the registered prefixes with which `key` begins, each with its members, longest first. Each look-up uses a shorter part of
    /// the key than the previous one, so the number of look-ups is bounded by the key's length, however many prefixes are registered.
    pub fn matching<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a BTreeSet<M>)> {
        let mut rest = Some(key);
        core::iter::from_fn(move || {
            loop {
                let key = rest?;
                let (prefix, members) = self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
                let common = prefix.iter().zip(key).take_while(|(one, other)| one == other).count();
                if common == prefix.len() {
                    rest = prefix.split_last().map(|(_, shorter)| shorter);
                    return Some((&prefix[..], members));
                }
                rest = Some(&key[..common]);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_finds_exactly_the_prefixes_of_a_key() {
        let all = ["b", "abd", "abca", "abc", "ab0", "aa", "a", ""];
        let mut prefixes = Prefixes::default();
        all.iter().for_each(|prefix| assert!(prefixes.set(prefix.as_bytes(), 0, true)));
        for key in ["", "a", "ab", "abc", "abcb", "abe", "ac", "bb", "c"] {
            let found: Vec<_> = prefixes.matching(key.as_bytes()).map(|(prefix, _)| prefix).collect();
            let expected: Vec<_> =
                all.into_iter().filter(|prefix| key.starts_with(prefix)).map(str::as_bytes).collect();
            assert_eq!(found, expected, "{key}");
        }
    }
}
