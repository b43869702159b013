//! A [snapshot](super::snapshot) output that computes a checksum instead of copying the keys. The nodes of a cluster compare their
//! checksums.
//!
//! The checksum is the sum of the hashes of all keys, so it depends neither on their order nor on the number of cores.

use crate::keyspace::snapshot::{Output, SharedValue};
use crate::values::ValueRef;
use machine::WallTime;
use state::table::Object;
use state::{Entry, Slot};
use twox_hash::XxHash3_64;

/// Hashes a value with a seed. The result must not depend on the value's layout in memory.
pub(crate) type HashValue = fn(u64, ValueRef<'_>) -> u64;

#[derive(Debug)]
pub struct Checksum {
    /// Keys that expire before this time are left out, because the leader may remove them before its scan reaches them. The time also
    /// serves as an id, so that nodes compare only checksums that belong together.
    pub cutoff: WallTime,
    hash: HashValue,
    pub sum: u64,
    /// The values that are too large to be hashed on the core, each with its seed.
    large: Vec<(u64, SharedValue)>,
    /// The total size of the values that have been hashed. It is used to limit the work in one step.
    bytes: usize,
}

impl Checksum {
    pub fn new(cutoff: WallTime, hash: HashValue) -> Self {
        Self { cutoff, hash, sum: 0, large: Vec::new(), bytes: 0 }
    }

    /// Takes the large values collected so far, and returns a function that sums their hashes. Returns `None` if there are no such values.
    pub fn take_large(&mut self) -> Option<impl FnOnce() -> u64 + Send + use<>> {
        let (large, hash) = (core::mem::take(&mut self.large), self.hash);
        (!large.is_empty()).then_some(move || {
            large.into_iter().fold(0u64, |sum, (seed, value)| sum.wrapping_add(hash(seed, value.as_ref())))
        })
    }
}

impl Output for Checksum {
    fn add(&mut self, database: u8, _: Slot, entry: &Entry<'_>) {
        if entry.expiry.is_some_and(|expiry| expiry < self.cutoff) {
            return;
        }
        let seed = XxHash3_64::oneshot_with_seed(
            entry.expiry.map_or(0, WallTime::micros) ^ u64::from(database) << 56,
            entry.key,
        );
        match SharedValue::of(entry) {
            Some(value) => self.large.push((seed, value)),
            None => {
                self.bytes += entry.object().map_or_else(|| entry.as_bytes().len(), Object::bytes);
                self.sum = self.sum.wrapping_add((self.hash)(seed, ValueRef::of(entry)));
            }
        }
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn into_objects(self) -> impl Iterator<Item = Box<dyn Object>> {
        self.large.into_iter().filter_map(|(_, value)| value.into_object())
    }
}
