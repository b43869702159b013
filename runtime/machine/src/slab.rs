//! A slab with generational keys.
//!
//! Insertion and removal take O(1) time and allocate only when the slab grows. A slot gets a new generation when its
//! value is removed, so a stale key, such as one in a late I/O completion, does not match the slot's next value.

use crate::id::{Key, ShardInfo};

/// A collection of values that are addressed by [`Key`].
#[derive(Debug, Clone)]
pub struct Slab<T> {
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
    /// The generation of a new slot. Each reuse of a slot adds `step` to its generation.
    first: u32,
    step: u32,
}

#[derive(Debug, Clone)]
struct Slot<T> {
    generation: u32,
    value: Option<T>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), free: Vec::new(), first: 1, step: 1 }
    }
}

impl<T> Slab<T> {
    /// An empty slab.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty slab for one core. Its keys never equal the keys of a slab created for another core of the node.
    #[must_use]
    pub fn of_core(shard: ShardInfo) -> Self {
        Self { first: u32::from(shard.core.0) + 1, step: u32::from(shard.cores), ..Self::default() }
    }

    /// Stores `value` in a free slot and returns its key. A slab has at most 2^32 - 1 slots.
    pub fn insert(&mut self, value: T) -> Key {
        if let Some(index) = self.free.pop() {
            let slot = &mut self.slots[index as usize];
            slot.value = Some(value);
            return Key { index, generation: slot.generation };
        }
        let index = u32::try_from(self.slots.len()).expect("fewer than 2^32 slots");
        self.slots.push(Slot { generation: self.first, value: Some(value) });
        Key { index, generation: self.first }
    }

    /// Returns the key that the next [`Slab::insert`] will return.
    #[must_use]
    pub fn next_key(&self) -> Key {
        match self.free.last() {
            Some(&index) => Key { index, generation: self.slots[index as usize].generation },
            None => Key { index: self.slots.len() as u32, generation: self.first },
        }
    }

    /// Removes and returns a value. Its key becomes invalid.
    pub fn remove(&mut self, key: Key) -> Option<T> {
        self.vacate(key)?.take()
    }

    /// Like [`Slab::remove`], but drops the value in place, which is faster for a large one.
    #[doc(hidden)]
    pub fn discard(&mut self, key: Key) {
        if let Some(value) = self.vacate(key) {
            *value = None;
        }
    }

    /// Frees the slot of a valid key. The caller must empty the result.
    #[inline]
    fn vacate(&mut self, key: Key) -> Option<&mut Option<T>> {
        let slot = self.slots.get_mut(key.index as usize).filter(|slot| slot.generation == key.generation)?;
        slot.value.as_ref()?;
        slot.generation = slot.generation.checked_add(self.step).unwrap_or(self.first);
        self.free.push(key.index);
        Some(&mut slot.value)
    }

    /// Returns the value for `key`, or `None` if it has been removed.
    #[must_use]
    pub fn get(&self, key: Key) -> Option<&T> {
        let slot = self.slots.get(key.index as usize)?;
        slot.value.as_ref().filter(|_| slot.generation == key.generation)
    }

    /// Returns the value for `key` mutably, or `None` if it has been removed.
    pub fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        let slot = self.slots.get_mut(key.index as usize)?;
        slot.value.as_mut().filter(|_| slot.generation == key.generation)
    }

    /// Returns the key of the value in slot `index`, if the slot is occupied.
    #[must_use]
    pub fn key_at(&self, index: u32) -> Option<Key> {
        let slot = self.slots.get(index as usize)?;
        slot.value.as_ref().map(|_| Key { index, generation: slot.generation })
    }

    /// Returns the number of values.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Returns whether the slab is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over all keys and values in slot order.
    pub fn iter(&self) -> impl Iterator<Item = (Key, &T)> {
        self.slots.iter().enumerate().filter_map(|(index, slot)| {
            let key = Key { index: index as u32, generation: slot.generation };
            slot.value.as_ref().map(|value| (key, value))
        })
    }

    /// Iterates over all keys and mutable values in slot order.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Key, &mut T)> {
        self.slots.iter_mut().enumerate().filter_map(|(index, slot)| {
            let key = Key { index: index as u32, generation: slot.generation };
            slot.value.as_mut().map(|value| (key, value))
        })
    }

    /// Returns all current keys in slot order.
    #[must_use]
    pub fn keys(&self) -> Vec<Key> {
        self.iter().map(|(key, _)| key).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_key_does_not_match_a_reused_slot() {
        let mut slab = Slab::new();
        let first = slab.insert("first");
        assert_eq!(slab.remove(first), Some("first"));
        assert_eq!(slab.next_key().index, first.index);
        let second = slab.insert("second");
        assert_eq!(second.index, first.index);
        assert_eq!(slab.get(first), None);
        assert_eq!(slab.remove(first), None);
        assert_eq!(slab.get(second), Some(&"second"));
        assert_eq!(slab.len(), 1);
    }

    #[test]
    fn keys_identify_their_core_even_after_the_generation_wraps() {
        use crate::id::{ConnId, CoreId, NodeId};
        for core in (0..3).map(CoreId) {
            let mut slab = Slab::of_core(ShardInfo { node: NodeId(0), core, cores: 3 });
            let first = slab.insert(());
            slab.remove(first);
            slab.slots[0].generation += (u32::MAX / 3 - 3) * 3;
            for _ in 0..6 {
                let key = slab.insert(());
                assert_eq!(ConnId(key).core(3), core, "{key:?}");
                slab.remove(key);
            }
            assert!(slab.next_key().generation < 100);
        }
    }

    #[test]
    fn next_key_predicts_insert() {
        let mut slab = Slab::new();
        for round in 0..10 {
            let next = slab.next_key();
            assert_eq!(slab.insert(round), next);
            if round % 3 == 0 {
                slab.remove(next);
            }
        }
    }
}
