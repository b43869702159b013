//! A hash of a few hundred short fields without expiries. A linear search would be slow for so many, and the segments of a
//! [`FieldTable`](super::field_table::FieldTable) would take more memory than the listpack of Redis.
//!
//! The fields are [packed](super::packed_fields) into one buffer, in the order of their *buckets*. A hash of the name selects the bucket.
//! That hash needs no secret seed, because a client that fills one bucket only causes a linear search of [`FIELDS_MAX`] fields.

use crate::values::block_size::{ARC_OVERHEAD, size_class};
use crate::values::field::Field;
use crate::values::packed_fields;
use core::ops::Range;
use machine::Rng;
use prefetch_index::prefetch_index;
use state::table::Relocator;
use twox_hash::XxHash3_64;

/// Redis packs up to this many fields by default.
const FIELDS_MAX: u16 = 512;
/// With this many buckets, the `Arc` of a [`FieldBuckets`] fills one of the allocator's size classes.
const BUCKETS: usize = 58;

#[derive(Clone, Debug)]
pub struct FieldBuckets {
    records: Vec<u8>,
    /// The offset of each bucket in `records`, followed by the end of the last bucket.
    starts: [u16; BUCKETS + 1],
    len: u16,
}

#[inline]
fn bucket_of(name: &[u8]) -> usize {
    (((XxHash3_64::oneshot(name) >> u32::BITS) * BUCKETS as u64) >> u32::BITS) as usize
}

impl FieldBuckets {
    /// Returns `None` if the fields do not fit this form.
    pub(super) fn collect<'a>(mut fields: impl Iterator<Item = Field<'a>>) -> Option<Self> {
        let mut buckets = Self { records: Vec::new(), starts: [0; _], len: 0 };
        fields.all(|field| buckets.set(field).is_some()).then_some(buckets)
    }

    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    pub(super) fn records(&self) -> &[u8] {
        &self.records
    }

    pub(super) fn block_bytes(&self) -> usize {
        self.records.capacity()
    }

    /// The heap memory in bytes, including the `Arc` that holds `self`.
    pub(super) fn bytes(&self) -> usize {
        ARC_OVERHEAD + size_of::<Self>() + self.block_bytes()
    }

    #[inline]
    pub(super) fn get(&self, name: &[u8]) -> Option<Field<'_>> {
        self.find(bucket_of(name), name).map(|(_, field)| field)
    }

    #[inline]
    pub(super) fn prefetch(&self, name: &[u8]) {
        let range = self.range(bucket_of(name));
        prefetch_index(&self.records, range.start);
        prefetch_index(&self.records, range.end);
    }

    /// Stores a field and returns whether it is new. Returns `None`, and changes nothing, if the field does not fit this form.
    pub(super) fn set(&mut self, field: Field<'_>) -> Option<bool> {
        let bucket = bucket_of(field.name);
        let end = self.range(bucket).end;
        let old = self.find(bucket, field.name).map_or(end..end, |(range, _)| range);
        let is_new = old.is_empty();
        let length = packed_fields::length(field);
        if field.expiry.is_some()
            || (is_new && self.len == FIELDS_MAX)
            || self.records.len() - old.len() + length > packed_fields::BYTES_MAX
        {
            return None;
        }
        if length != old.len() {
            self.resize(bucket, old.clone(), length);
        }
        packed_fields::write(field, &mut self.records[old.start..][..length]);
        self.len += u16::from(is_new);
        Some(is_new)
    }

    /// Returns whether the field existed.
    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        let bucket = bucket_of(name);
        let Some((range, _)) = self.find(bucket, name) else { return false };
        self.resize(bucket, range, 0);
        self.len -= 1;
        true
    }

    /// Visits whole buckets with about `count` fields. Returns the next cursor, or 0 at the end. The cursor of a table restarts the scan.
    pub(super) fn scan<'a>(&'a self, cursor: u64, count: usize, mut visit: impl FnMut(Field<'a>)) -> u64 {
        let first = if cursor < BUCKETS as u64 { cursor as usize } else { 0 };
        let mut visited = 0;
        for bucket in first..BUCKETS {
            if visited >= count.max(1) && visited < self.len() {
                return bucket as u64;
            }
            for field in self.fields_in(bucket) {
                visit(field);
                visited += 1;
            }
        }
        0
    }

    /// Returns a uniformly random field. The hash must not be empty.
    pub(super) fn random(&self, random: &mut Rng) -> Field<'_> {
        /// Rejection sampling is slower than counting if the fields are few or long.
        const COUNTED_MAX: usize = 128;
        if self.len() <= COUNTED_MAX {
            let index = random.below(self.len.into()) as usize;
            return packed_fields::iter(&self.records).nth(index).expect("the index is in range");
        }
        // Rejection sampling: a draw succeeds if it hits the first bytes of a field. Every field has at least that many.
        loop {
            let offset = random.below(self.records.len() as u64) as usize;
            let bucket = self.starts.partition_point(|start| usize::from(*start) <= offset) - 1;
            if let Some(field) = packed_fields::beginning_near(&self.records, self.range(bucket), offset) {
                return field;
            }
        }
    }

    pub(super) fn relocate(&mut self, relocator: &mut Relocator) {
        relocator.vec(&mut self.records);
    }

    #[inline]
    fn range(&self, bucket: usize) -> Range<usize> {
        self.starts[bucket].into()..self.starts[bucket + 1].into()
    }

    fn fields_in(&self, bucket: usize) -> impl Iterator<Item = Field<'_>> {
        packed_fields::iter(&self.records[self.range(bucket)])
    }

    #[inline]
    fn find(&self, bucket: usize, name: &[u8]) -> Option<(Range<usize>, Field<'_>)> {
        packed_fields::find(&self.records, self.range(bucket), name)
    }

    /// Changes the length of a part of a bucket. The buffer grows by one size class, and shrinks once a third of it is unused.
    fn resize(&mut self, bucket: usize, part: Range<usize>, length: usize) {
        let before = self.records.len();
        let capacity = size_class(before.max(before + length - part.len()));
        if capacity > self.records.capacity() || capacity * 3 < self.records.capacity() * 2 {
            let old = core::mem::replace(&mut self.records, Vec::with_capacity(capacity));
            self.records.extend_from_slice(&old);
        }
        let growth = length.wrapping_sub(part.len()) as u16;
        self.starts[bucket + 1..].iter_mut().for_each(|start| *start = start.wrapping_add(growth));
        packed_fields::resize(&mut self.records, part, length);
    }
}
