//! Remembers the batch that last changed each key, so that a read need not wait until the writes of other keys are on disk.
//!
//! The structure is a Bloom filter whose cells hold batch numbers. It has a fixed size, and needs no clearing, because a number becomes
//! harmless once its batch is durable. A collision only makes a read wait needlessly.

use twox_hash::XxHash3_64;

/// While 800 writes wait for the disk, as with 50 pipelines of 16, about one in 400 reads of other keys waits too.
const CELLS: usize = 1 << 15;

#[derive(Debug)]
pub(super) struct ChangedKeys {
    cells: Box<[u64]>,
    /// The highest number in `cells`. Once that batch is durable, a read need not hash its key.
    last: u64,
}

impl Default for ChangedKeys {
    fn default() -> Self {
        Self { cells: vec![0; CELLS].into(), last: 0 }
    }
}

impl ChangedKeys {
    /// Notes a change of the key in any database. Batch numbers must not decrease.
    #[inline]
    pub(super) fn insert(&mut self, name: &[u8], batch: u64) {
        self.last = batch;
        for cell in cells_of(name) {
            self.cells[cell] = batch;
        }
    }

    #[inline]
    pub(super) fn may_have_changed_after(&self, name: &[u8], batch: u64) -> bool {
        self.last > batch && cells_of(name).iter().all(|cell| self.cells[*cell] > batch)
    }
}

#[inline(never)]
fn cells_of(name: &[u8]) -> [usize; 2] {
    let hash = XxHash3_64::oneshot(name);
    [hash as usize % CELLS, (hash >> 32) as usize % CELLS]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_every_changed_key_and_few_others() {
        let name = |number: u32| format!("{{one slot}}:{number}").into_bytes();
        let mut keys = ChangedKeys::default();
        (0..100_000).for_each(|number| keys.insert(&name(number), 1));
        (0..800).for_each(|number| keys.insert(&name(number), 2));
        let found = |numbers: core::ops::Range<u32>, durable| {
            numbers.filter(|number| keys.may_have_changed_after(&name(*number), durable)).count()
        };
        assert_eq!(found(0..100_000, 0), 100_000);
        assert_eq!(found(0..800, 1), 800);
        assert!(found(800..100_000, 1) < 400);
        assert_eq!(found(0..100_000, 2), 0);
    }
}
