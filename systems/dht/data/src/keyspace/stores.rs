//! The stores that are in one place: on a core, or with a transaction.
//!
//! A core may hold the stores of all cores, and a request must not cost more because of that. Each mutable access therefore marks its
//! store as *touched*. The totals are updated, and background work is scheduled, only for those stores. A request visits all stores only
//! to evict a key.

use crate::keyspace::store::StoreId;
use crate::keyspace::store::{CoreCompaction, Size, Store};
use core::ops::{Index, IndexMut};
use machine::WallTime;
use state::table::EntryLocation;
use state::{Slot, Table};
use std::sync::Arc;

/// Consecutive stores of a node. The collection is empty on a core that holds no stores or has lent them.
#[derive(Debug, Default)]
pub struct Stores {
    #[allow(clippy::vec_box, reason = "a store keeps its box wherever it goes")]
    all: Vec<Box<Store>>,
    /// The store of each slot of the node. Stores that are never combined with others do not need it.
    owners: Option<Arc<[StoreId]>>,
    /// The sum of [`Store::measured`].
    total: Size,
    /// The stores that may have changed since [`measure`](Self::measure), and since [`end_review`](Self::end_review).
    unmeasured: Marks,
    unreviewed: Marks,
    /// The keys that logged effects create count as used at this time.
    pub replay_time: WallTime,
}

/// A set of indexes. Indexes that differ by a multiple of 64 share a bit, which can only cause needless work.
#[derive(Clone, Copy, Debug, Default)]
struct Marks(u64);

impl Marks {
    const ALL: Self = Self(u64::MAX);

    /// Returns the marked indexes below `len`.
    #[inline]
    fn indexes(self, len: usize) -> impl Iterator<Item = usize> {
        let (mut base, mut bits) = (0, self.0);
        core::iter::from_fn(move || {
            if bits == 0 {
                (base, bits) = (base + 64, self.0);
            }
            let index = base + bits.trailing_zeros() as usize;
            bits &= bits.wrapping_sub(1);
            (self.0 != 0 && index < len).then_some(index)
        })
    }
}

impl From<Store> for Stores {
    fn from(store: Store) -> Self {
        Box::new(store).into()
    }
}

impl From<Box<Store>> for Stores {
    fn from(store: Box<Store>) -> Self {
        Self::of(vec![store], None)
    }
}

impl Stores {
    /// `owners` has the store of each slot.
    pub fn new(store: Store, owners: Arc<[StoreId]>) -> Self {
        Self::of(vec![Box::new(store)], Some(owners))
    }

    #[allow(clippy::vec_box, reason = "a store keeps its box wherever it goes")]
    fn of(all: Vec<Box<Store>>, owners: Option<Arc<[StoreId]>>) -> Self {
        let total =
            all.iter().fold(Size::default(), |sum, store| sum.updated(Size::default(), store.measured));
        Self {
            all,
            owners,
            total,
            unmeasured: Marks::ALL,
            unreviewed: Marks::ALL,
            replay_time: WallTime::default(),
        }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.all.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the first store. All stores have the same users, programs, settings and ownership.
    #[inline]
    pub fn first(&self) -> Option<&Store> {
        self.all.first().map(|store| &**store)
    }

    /// Returns the place of the state that compacts all stores, without marking the store that keeps it.
    #[inline]
    pub(super) fn compaction_mut(&mut self) -> Option<&mut Option<Box<CoreCompaction>>> {
        self.all.first_mut().map(|store| &mut store.compaction.of_core)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Store> + Clone {
        self.all.iter().map(|store| &**store)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Store> {
        self.mark_all();
        self.all.iter_mut().map(|store| &mut **store)
    }

    /// Returns the first store that matches `predicate`.
    pub fn find_mut(&mut self, predicate: impl Fn(&Store) -> bool) -> Option<&mut Store> {
        let index = self.iter().position(predicate)?;
        Some(&mut self[index])
    }

    /// Returns the index of the store for the keys of a slot. The first store keeps the keys that are on loan from other cores.
    #[inline]
    pub(crate) fn index_of(&self, slot: Slot) -> usize {
        let ([first, _, ..], Some(owners)) = (&self.all[..], &self.owners) else { return 0 };
        let index = usize::from(owners[slot.index()].0.wrapping_sub(first.id.0));
        if index < self.all.len() { index } else { 0 }
    }

    #[inline]
    pub fn of_slot(&self, slot: Slot) -> &Store {
        &self[self.index_of(slot)]
    }

    #[inline]
    pub fn of_slot_mut(&mut self, slot: Slot) -> &mut Store {
        let index = self.index_of(slot);
        &mut self[index]
    }

    /// Returns the table of a key and its location there, or `None` if there is no store.
    #[inline]
    pub fn locate(&self, database: u8, slot: Slot, key: &[u8]) -> Option<(&Table, EntryLocation)> {
        let store = self.all.get(self.index_of(slot))?;
        Some((store.databases.table(database), store.locate(slot, key)))
    }

    /// Adds the stores that directly follow these.
    pub fn append(&mut self, mut next: Self) {
        if self.is_empty() {
            *self = next;
        } else {
            self.all.append(&mut next.all);
            self.total = self.total.updated(Size::default(), next.total);
            self.mark_all();
        }
    }

    /// Removes and returns the store `first` and all later ones.
    pub fn split_off(&mut self, first: StoreId) -> Self {
        let index = self.all.partition_point(|store| store.id < first);
        if index == 0 {
            return core::mem::take(self);
        }
        let later = Self::of(self.all.split_off(index), self.owners.clone());
        self.total = self.total.updated(later.total, Size::default());
        later
    }

    /// Returns the only store.
    pub fn into_single(mut self) -> Box<Store> {
        self.all.pop().filter(|_| self.all.is_empty()).expect("there is exactly one store")
    }

    /// Returns the current size of all stores. It takes time for each store that has changed since [`measure`](Self::measure).
    #[inline]
    pub fn size(&self) -> Size {
        let changed = self.unmeasured.indexes(self.len()).map(|index| &self[index]);
        changed.fold(self.total, |total, store| total.updated(store.measured, Size::of(store)))
    }

    /// Updates [`Store::measured`], the peak of each store's memory, and the total.
    #[inline]
    pub fn measure(&mut self) {
        self.unreviewed.0 |= self.unmeasured.0;
        for index in core::mem::take(&mut self.unmeasured).indexes(self.len()) {
            let store = &mut self.all[index];
            let size = Size::of(store);
            self.total = self.total.updated(store.measured, size);
            store.measured = size;
            store.bytes_peak = store.bytes_peak.max(size.bytes);
        }
    }

    /// Returns the indexes of the stores that may have changed since [`end_review`](Self::end_review), and may thus need background work.
    #[inline]
    pub(crate) fn touched_indexes(&self) -> impl Iterator<Item = usize> + use<> {
        Marks(self.unreviewed.0 | self.unmeasured.0).indexes(self.len())
    }

    #[inline]
    pub fn touched(&self) -> impl Iterator<Item = &Store> {
        self.touched_indexes().map(|index| &self[index])
    }

    /// Records that background work has been scheduled for all changes so far.
    #[inline]
    pub fn end_review(&mut self) {
        self.measure();
        self.unreviewed = Marks::default();
    }

    /// Treats all stores as changed, for example because work that was suspended may continue.
    pub fn mark_all(&mut self) {
        self.unmeasured = Marks::ALL;
    }

    /// # Panics
    /// Panics if the stores are not consecutive, or if the total has missed a change.
    pub fn check_invariants(&self) {
        assert!(
            self.all.windows(2).all(|pair| pair[0].id.0 + 1 == pair[1].id.0),
            "the stores are consecutive"
        );
        let sum =
            self.iter().fold(Size::default(), |sum, store| sum.updated(Size::default(), Size::of(store)));
        assert_eq!(self.size(), sum, "every change marks its store");
    }
}

impl Index<usize> for Stores {
    type Output = Store;

    #[inline]
    fn index(&self, index: usize) -> &Store {
        &self.all[index]
    }
}

impl IndexMut<usize> for Stores {
    #[inline]
    fn index_mut(&mut self, index: usize) -> &mut Store {
        self.unmeasured.0 |= 1 << (index % 64);
        &mut self.all[index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_cover_every_index_that_shares_a_bit() {
        let indexes = |bits, len| Vec::from_iter(Marks(bits).indexes(len));
        assert!(indexes(0, 200).is_empty());
        assert_eq!(indexes(0b101, 2), [0]);
        assert_eq!(indexes(0b110 | 1 << 63, 130), [1, 2, 63, 65, 66, 127, 129]);
        assert_eq!(indexes(u64::MAX, 70), Vec::from_iter(0..70));
    }
}
