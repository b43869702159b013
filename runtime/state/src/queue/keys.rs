//! Idempotency keys, which let a service recognize a retried request and avoid doing its work twice.
//!
//! Keys are kept for a limited time and stored in arrival order, so the oldest can be removed without a search.

use core::time::Duration;
use machine::WallTime;
use std::collections::{BTreeMap, VecDeque};

/// One core's idempotency keys, each with an associated value.
#[derive(Clone, Debug, Default)]
pub struct Keys<V> {
    known: BTreeMap<Box<[u8]>, V>,
    /// Oldest first.
    order: VecDeque<(WallTime, Box<[u8]>)>,
}

impl<V: Copy> Keys<V> {
    /// Creates an empty set of keys.
    #[must_use]
    pub fn new() -> Self {
        Self { known: BTreeMap::new(), order: VecDeque::new() }
    }

    /// Returns the value of a key.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<V> {
        self.known.get(key).copied()
    }

    /// Inserts a key that arrived at time `at`. If the key is already present, it keeps its old value.
    pub fn put(&mut self, key: &[u8], value: V, at: WallTime) {
        if !self.known.contains_key(key) {
            self.known.insert(key.into(), value);
            self.order.push_back((at, key.into()));
        }
    }

    /// Removes keys that are at least `span` old, and then the oldest keys until at most `keys_max` remain.
    pub fn forget(&mut self, now: WallTime, span: Duration, keys_max: usize) {
        while let Some((at, _)) = self.order.front() {
            if self.order.len() <= keys_max && *at + span > now {
                return;
            }
            if let Some((_, key)) = self.order.pop_front() {
                self.known.remove(&key);
            }
        }
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Returns whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Iterates over the keys with their arrival times and values, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (WallTime, &[u8], V)> {
        let known = |key: &[u8]| self.known.get(key).copied();
        self.order.iter().filter_map(move |(at, key)| known(key).map(|value| (*at, &**key, value)))
    }
}
