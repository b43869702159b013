//! One level of the directory of a [`FieldTable`](super::field_table::FieldTable). The directory maps the hash of a field's name to the
//! block that stores the field.

use state::table::Relocator;

/// The value in `dues` for an item that has no field with an expiry.
pub(super) const NEVER: u64 = u64::MAX;

/// Items that cover consecutive ranges of hashes. The vectors have no spare capacity, so their memory use can be computed from their
/// lengths.
#[derive(Clone, Debug)]
pub(super) struct HashRanges<T> {
    /// The least hash that belongs to each item.
    pub(super) starts: Vec<u32>,
    /// The *due time* of each item, which is a lower bound on the earliest expiry of its fields.
    pub(super) dues: Vec<u64>,
    pub(super) items: Vec<T>,
}

impl<T> HashRanges<T> {
    /// The bytes that each item occupies in the vectors.
    pub(super) const ENTRY_BYTES: usize = size_of::<u32>() + size_of::<u64>() + size_of::<T>();

    /// Creates a level with a single item, which covers all hashes.
    pub(super) fn new(item: T) -> Self {
        Self { starts: vec![0], dues: vec![NEVER], items: vec![item] }
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns the index of the item that covers a hash.
    #[inline]
    pub(super) fn index_of(&self, hash: u32) -> usize {
        self.starts[1..].partition_point(|start| *start <= hash)
    }

    /// The earliest due time of all items.
    pub(super) fn due(&self) -> u64 {
        self.dues.iter().copied().min().unwrap_or(NEVER)
    }

    pub(super) fn first_due(&self, now_ms: u64) -> Option<usize> {
        self.dues.iter().position(|due| *due <= now_ms)
    }

    /// Splits the range of the item at `index`. The new `item` covers the hashes from `start` on, and gets the same due time.
    pub(super) fn insert_after(&mut self, index: usize, start: u32, item: T) {
        self.reserve(1);
        self.starts.insert(index + 1, start);
        self.dues.insert(index + 1, self.dues[index]);
        self.items.insert(index + 1, item);
    }

    /// Removes and returns the item after `index`. The item at `index` takes over the removed item's hashes, and gets the earlier of the
    /// two due times.
    pub(super) fn remove_after(&mut self, index: usize) -> T {
        self.starts.remove(index + 1);
        self.dues[index] = self.dues.remove(index + 1).min(self.dues[index]);
        let item = self.items.remove(index + 1);
        self.shrink();
        item
    }

    pub(super) fn split_off(&mut self, index: usize) -> Self {
        let upper = Self {
            starts: self.starts.split_off(index),
            dues: self.dues.split_off(index),
            items: self.items.split_off(index),
        };
        self.shrink();
        upper
    }

    pub(super) fn append(&mut self, upper: Self) {
        self.reserve(upper.len());
        self.starts.extend(upper.starts);
        self.dues.extend(upper.dues);
        self.items.extend(upper.items);
    }

    /// Relocates the vectors, but not the blocks that the items own.
    pub(super) fn relocate(&mut self, relocator: &mut Relocator) {
        relocator.vec(&mut self.starts);
        relocator.vec(&mut self.dues);
        relocator.vec(&mut self.items);
    }

    fn reserve(&mut self, more: usize) {
        self.starts.reserve_exact(more);
        self.dues.reserve_exact(more);
        self.items.reserve_exact(more);
    }

    fn shrink(&mut self) {
        self.starts.shrink_to_fit();
        self.dues.shrink_to_fit();
        self.items.shrink_to_fit();
    }
}
