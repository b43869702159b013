//! A few dozen fields of a large collection, packed into one copy-on-write block. Each field is encoded as a *record* (see `field.rs`). In
//! this file, a *slot* is a position in the block's index, not a group of keys.
//!
//! ```text
//! a tag for each slot      eight bits of the name's hash, or 0 if the slot is free
//! a length for each slot   the length of its record, or 0 if the record is too long for the block
//! the records              in the order of their slots, which is the order of insertion
//! ```
//!
//! A look-up compares eight tags at a time and adds up eight lengths at a time. It reads about two cache lines and then the record.
//!
//! Names such as UUIDs all have the same length, so their records usually have the same first byte, the *head*. The segment then stores the
//! head once, and the block contains only the rest of each record, its *body*.

use crate::values::block_size::{ARC_OVERHEAD, size_class};
use crate::values::byte_lanes::{byte_sum, equal_bytes};
use crate::values::field::{Field, Record};
use crate::values::long_records::LongRecords;
use core::ops::Range;
use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use state::table::Relocator;
use std::sync::Arc;

/// A segment with this many fields, or with this many bytes of records in its block, must be split.
pub(super) const FIELDS_MAX: usize = 64;
pub(super) const RECORD_BYTES_MAX: usize = 3 * 1024;
/// The maximum length of a record in the block. A longer record is stored in [`LongRecords`].
pub(super) const INLINE_MAX: usize = u8::MAX as usize;
/// The number of slots is a multiple of this.
const GROUP: usize = 8;
const CACHE_LINE: usize = 64;
/// The value of `shared_head` when each record stores its own head. A real head of 0 is never shared. A record with that head may have an
/// empty body, so without its head it would have a stored length of 0, which is reserved for long records.
const MIXED: u8 = 0;

#[derive(Clone, Debug, Default)]
pub(super) struct Segment {
    block: Arc<[u8]>,
    long: Option<Arc<LongRecords>>,
    len: u16,
    slots: u16,
    /// The bytes of all records in the block.
    record_bytes: u16,
    /// The head of all records in the block, or [`MIXED`].
    shared_head: u8,
}

/// The location of a field in its segment. It is valid until a field is added or removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    index: usize,
    /// The offset of the record in the block.
    start: usize,
    /// The length of the record, or 0 if it is long.
    length: usize,
}

impl Slot {
    #[inline]
    fn range(self) -> Range<usize> {
        self.start..self.start + self.length
    }
}

fn zeroed(length: usize) -> Arc<[u8]> {
    core::iter::repeat_n(0, length).collect()
}

impl Segment {
    /// Returns a segment with copies of these records.
    pub(super) fn gather<'a>(records: impl Iterator<Item = Record<'a>> + Clone) -> Self {
        let mut heads = records.clone().filter_map(|record| match record {
            Record::Inline { head, .. } => Some(head),
            Record::Long(..) => None,
        });
        let shared_head = heads.next().filter(|first| heads.all(|head| head == *first));
        Self::gather_with_head(shared_head.unwrap_or(MIXED), records)
    }

    fn gather_with_head<'a>(shared_head: u8, records: impl Iterator<Item = Record<'a>> + Clone) -> Self {
        let mut segment = Self { shared_head, ..Self::default() };
        let (len, record_bytes) = records.clone().fold((0, 0), |(len, bytes), record| match record {
            Record::Inline { body, .. } => (len + 1, bytes + segment.head_bytes() + body.len()),
            Record::Long(..) => (len + 1, bytes),
        });
        segment.reallocate(len, record_bytes);
        let (head_bytes, slots) = (segment.head_bytes(), usize::from(segment.slots));
        let block = Arc::make_mut(&mut segment.block);
        let mut end = 2 * slots;
        for (index, record) in records.enumerate() {
            match record {
                Record::Inline { tag, head, body } => {
                    let length = head_bytes + body.len();
                    block[index] = tag;
                    block[slots + index] = length as u8;
                    // If the head is shared, the body overwrites this byte.
                    block[end] = head;
                    block[end + head_bytes..end + length].copy_from_slice(body);
                    end += length;
                }
                Record::Long(tag, bytes) => {
                    block[index] = tag;
                    Arc::make_mut(segment.long.get_or_insert_default()).push(Arc::clone(bytes));
                }
            }
        }
        segment.len = len as u16;
        segment.record_bytes = record_bytes as u16;
        segment
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    /// The heap memory of the segment, in bytes.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        ARC_OVERHEAD + self.block.len() + self.long.as_deref().map_or(0, LongRecords::bytes)
    }

    pub(super) fn address(&self) -> usize {
        self.block.as_ptr().addr()
    }

    /// The number of allocations that contain records.
    #[inline]
    pub(super) fn blocks(&self) -> usize {
        1 + self.long_records().len()
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.len() >= FIELDS_MAX || self.record_bytes as usize >= RECORD_BYTES_MAX
    }

    /// Whether the two segments together are at most half full.
    #[inline]
    pub(super) fn can_merge(&self, other: &Self) -> bool {
        self.len() + other.len() <= FIELDS_MAX / 2
            && (self.record_bytes + other.record_bytes) as usize <= RECORD_BYTES_MAX / 2
    }

    #[inline]
    pub(super) fn records(&self) -> impl Iterator<Item = Record<'_>> + Clone {
        let mut inline = &self.block[self.index_bytes()..];
        let mut long = self.long_records().iter();
        self.block.iter().zip(self.lengths()).map(move |(tag, length)| match usize::from(*length) {
            0 => Record::Long(*tag, long.next().expect("a slot without a length has a long record")),
            length => {
                let (head, body) =
                    self.split_head(inline.split_off(..length).expect("the records are in the block"));
                Record::Inline { tag: *tag, head, body }
            }
        })
    }

    /// Iterates over the names that are also in `other`. Both segments must have computed their tags with the same hash seed.
    #[inline]
    pub(super) fn common_names<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a [u8]> {
        let mut has_tag = [false; 256];
        other.block[..other.len()].iter().for_each(|tag| has_tag[usize::from(*tag)] = true);
        let tags = self.block[..self.len()].iter().enumerate();
        // Collecting the candidates first avoids an unpredictable branch for each slot.
        let mut candidates: SmallVec<u16, FIELDS_MAX> = std::iter::repeat_n(0, self.len()).collect();
        let mut count = 0;
        for (index, tag) in tags {
            candidates[count] = index as u16;
            count += usize::from(has_tag[usize::from(*tag)]);
        }
        candidates.truncate(count);
        candidates.into_iter().filter_map(move |index| {
            let name = self.nth(index.into()).name;
            other.find(self.block[usize::from(index)], name).map(|_| name)
        })
    }

    /// Returns the field in a slot that is in use.
    #[inline]
    pub(super) fn nth(&self, index: usize) -> Field<'_> {
        self.field(self.slot(index))
    }

    /// `tag` must not be 0.
    #[inline]
    pub(super) fn find(&self, tag: u8, name: &[u8]) -> Option<(Slot, Field<'_>)> {
        self.search(tag, |slot| {
            let field = self.field(slot);
            (field.name == name).then_some((slot, field))
        })
    }

    #[inline]
    pub(super) fn prefetch_index(&self) {
        for offset in [0, CACHE_LINE.min(self.index_bytes()), self.index_bytes()] {
            prefetch_index(&self.block, offset);
        }
        if let Some(long) = &self.long {
            prefetch_index(core::slice::from_ref(&**long), 0);
        }
    }

    /// Prefetches the first record with this tag, or else the place at which a record would be added.
    #[inline]
    pub(super) fn prefetch_record(&self, tag: u8) {
        let Some(record) = self.search(tag, |slot| Some(self.record(slot))) else {
            return prefetch_index(&self.block, self.end());
        };
        prefetch_index(record, 0);
        prefetch_index(record, record.len().min(CACHE_LINE) - 1);
    }

    /// Adds a field whose name is not in the segment.
    #[inline]
    pub(super) fn push(&mut self, tag: u8, field: Field<'_>) {
        let length = field.record_length();
        if length <= INLINE_MAX {
            let head = field.head();
            if self.record_bytes == 0 {
                self.shared_head = head;
            } else if self.shared_head != MIXED && self.shared_head != head {
                *self = Self::gather_with_head(MIXED, self.records());
            }
            return field.write_body(self.push_inline(tag, head, length - 1));
        }
        let mut record = zeroed(length);
        field.write_record(Arc::make_mut(&mut record));
        self.push_long(tag, record);
    }

    /// Returns the body of a record, for a change that keeps its head and length. Returns `None` if the record is long and is shared with a
    /// copy of the segment.
    #[inline]
    pub(super) fn body_mut(&mut self, slot: Slot) -> Option<&mut [u8]> {
        if slot.length > 0 {
            let head_bytes = self.head_bytes();
            return Some(&mut Arc::make_mut(&mut self.block)[slot.range()][head_bytes..]);
        }
        let index = self.long_index(slot);
        Arc::get_mut(&mut Arc::make_mut(self.long.as_mut()?).records[index]).map(|record| &mut record[1..])
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        if slot.length == 0 {
            let index = self.long_index(slot);
            Arc::make_mut(self.long.get_or_insert_default()).remove(index);
            self.long.take_if(|long| long.records.is_empty());
        }
        let (len, slots, end) = (self.len(), usize::from(self.slots), self.end());
        let block = Arc::make_mut(&mut self.block);
        for column in [0, slots] {
            block.copy_within(column + slot.index + 1..column + len, column + slot.index);
            block[column + len - 1] = 0;
        }
        block.copy_within(slot.start + slot.length..end, slot.start);
        self.len -= 1;
        self.record_bytes -= slot.length as u16;
    }

    /// Moves the contents to a smaller block if more than a third of the current one is unused.
    pub(super) fn shrink(&mut self) {
        if block_length(self.len(), self.record_bytes as usize) * 3 < self.block.len() * 2 {
            self.reallocate(self.len(), self.record_bytes as usize);
        }
    }

    /// Relocates the segment's blocks for compaction, except those that are shared with a copy of the segment.
    pub(super) fn relocate(&mut self, relocator: &mut Relocator) {
        relocator.counted(&mut self.block);
        if let Some(long) = self.long.as_mut().and_then(Arc::get_mut) {
            long.relocate(relocator);
        }
    }

    /// Calls `accept` for the slots with this tag until it returns a result.
    #[inline(always)]
    fn search<R>(&self, tag: u8, mut accept: impl FnMut(Slot) -> Option<R>) -> Option<R> {
        let (tags, lengths) = self.block.split_at(self.slots.into());
        let groups = tags.as_chunks::<GROUP>().0.iter().zip(lengths.as_chunks::<GROUP>().0);
        let mut start = self.index_bytes();
        for (group, (tags, lengths)) in groups.enumerate() {
            let lengths = u64::from_le_bytes(*lengths);
            let mut matches = equal_bytes(u64::from_le_bytes(*tags), tag);
            while matches != 0 {
                let lane = matches.trailing_zeros() as usize / 8;
                let slot = Slot {
                    index: group * GROUP + lane,
                    start: start + byte_sum(lengths & !(u64::MAX << (8 * lane))),
                    length: usize::from((lengths >> (8 * lane)) as u8),
                };
                if let Some(result) = accept(slot) {
                    return Some(result);
                }
                matches &= matches - 1;
            }
            start += byte_sum(lengths);
        }
        None
    }

    #[inline]
    fn slot(&self, index: usize) -> Slot {
        let groups = self.block[self.slots.into()..].as_chunks::<GROUP>().0;
        let before: usize =
            groups[..index / GROUP].iter().map(|group| byte_sum(u64::from_le_bytes(*group))).sum();
        let own = u64::from_le_bytes(groups[index / GROUP]);
        let shift = 8 * (index % GROUP);
        let start = self.index_bytes() + before + byte_sum(own & !(u64::MAX << shift));
        Slot { index, start, length: usize::from((own >> shift) as u8) }
    }

    #[inline(always)]
    fn field(&self, slot: Slot) -> Field<'_> {
        let record = self.record(slot);
        let (head, body) = if slot.length > 0 { self.split_head(record) } else { (record[0], &record[1..]) };
        Field::from_body(head, body)
    }

    /// Returns the head and the body of a record in the block.
    #[inline]
    fn split_head<'a>(&self, stored: &'a [u8]) -> (u8, &'a [u8]) {
        if self.shared_head == MIXED { (stored[0], &stored[1..]) } else { (self.shared_head, stored) }
    }

    /// The bytes that precede each body in the block.
    #[inline]
    fn head_bytes(&self) -> usize {
        usize::from(self.shared_head == MIXED)
    }

    #[inline]
    fn record(&self, slot: Slot) -> &[u8] {
        if slot.length > 0 { &self.block[slot.range()] } else { &self.long_records()[self.long_index(slot)] }
    }

    #[inline]
    fn long_records(&self) -> &[Arc<[u8]>] {
        self.long.as_ref().map_or(&[], |long| &long.records)
    }

    fn long_index(&self, slot: Slot) -> usize {
        self.lengths()[..slot.index].iter().map(|length| usize::from(*length == 0)).sum()
    }

    #[inline]
    fn lengths(&self) -> &[u8] {
        &self.block[self.slots.into()..][..self.len()]
    }

    #[inline]
    fn index_bytes(&self) -> usize {
        2 * usize::from(self.slots)
    }

    #[inline]
    fn end(&self) -> usize {
        self.index_bytes() + self.record_bytes as usize
    }

    /// Fills the next slot, and returns the bytes into which the caller must write the record.
    #[inline]
    fn push_slot(&mut self, tag: u8, length: usize) -> &mut [u8] {
        if self.len == self.slots || self.end() + length > self.block.len() {
            self.reallocate(self.len() + 1, self.record_bytes as usize + length);
        }
        let (index, start) = (self.len(), self.end());
        self.len += 1;
        self.record_bytes += length as u16;
        let block = Arc::make_mut(&mut self.block);
        block[index] = tag;
        block[usize::from(self.slots) + index] = length as u8;
        &mut block[start..start + length]
    }

    /// Adds a record to the block, and returns the bytes into which the caller must write its body. The shared head must be `head` or
    /// [`MIXED`].
    #[inline]
    fn push_inline(&mut self, tag: u8, head: u8, body_length: usize) -> &mut [u8] {
        let head_bytes = self.head_bytes();
        let stored = self.push_slot(tag, head_bytes + body_length);
        // If the head is shared, the body overwrites this byte.
        stored[0] = head;
        &mut stored[head_bytes..]
    }

    fn push_long(&mut self, tag: u8, record: Arc<[u8]>) {
        self.push_slot(tag, 0);
        Arc::make_mut(self.long.get_or_insert_default()).push(record);
    }

    /// Moves the contents to the smallest block that has room for this many fields and bytes of records.
    fn reallocate(&mut self, len: usize, record_bytes: usize) {
        let slots = len.next_multiple_of(GROUP);
        let mut block = zeroed(block_length(len, record_bytes));
        let new = Arc::make_mut(&mut block);
        let records = &self.block[self.index_bytes()..self.end()];
        for (start, part) in [(0, &self.block[..self.len()]), (slots, self.lengths()), (2 * slots, records)] {
            new[start..start + part.len()].copy_from_slice(part);
        }
        self.block = block;
        self.slots = u16::try_from(slots).expect("a full segment is split");
    }
}

/// The length of a block for this many fields and bytes of records. It is rounded up to the allocator's size class, because the extra bytes
/// would be allocated anyway.
fn block_length(len: usize, record_bytes: usize) -> usize {
    size_class(ARC_OVERHEAD + 2 * len.next_multiple_of(GROUP) + record_bytes) - ARC_OVERHEAD
}
