//! The fields of a large hash, or the members of a large set. The fields are distributed by a keyed hash of their names over copy-on-write
//! [`Segment`]s.
//!
//! Each segment covers a range of hash values. The table grows by splitting one segment at its median, so it never rehashes as a whole, and
//! it stays balanced even if fields are added or removed in the order of a scan. The directory that finds a segment has two levels: a root,
//! and copy-on-write pages that each list many segments. For example, after a table with 10 million short fields has been cloned, the first
//! write duplicates only the root (about 1,300 entries), one page and one segment.
//!
//! A scan proceeds in the order of hash values, so a hash value stays valid as a cursor, no matter how the table changes between calls. The
//! cursor also contains a fingerprint of the hash seed. RENAME or a restart can replace the table with one that has another seed, and thus
//! another order. The fingerprint then differs, and the scan starts again.

mod builder;

pub(super) use builder::TableBuilder;

use crate::values::block_size::{ARC_OVERHEAD, BlockSize};
use crate::values::field::{Field, Record};
use crate::values::field_segment::{FIELDS_MAX, Segment};
use crate::values::hash_ranges::{HashRanges, NEVER};
use ahash::RandomState;
use machine::Rng;
use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use state::table::Relocator;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A page with this many segments is split. Neighbouring pages are merged if together they have at most half as many.
const PAGE_MAX: usize = 256;
/// The number of bits of the seed's fingerprint in a scan cursor. It is small enough for a JavaScript number to represent every cursor
/// exactly.
const FINGERPRINT_BITS: u32 = 20;
/// The approximate number of bytes that one call of [`FieldTable::free_some`] frees. The number is small, because the allocator collects
/// the memory pages that were freed in the last 100 ms, and returns them to the operating system all at once. Returning 150 MB blocks the
/// core for 10 ms.
const FREE_BYTES: usize = 192 * 1024;
/// The maximum number of directory pages whose segments one call of [`FieldTable::free_some`] groups by address.
const PAGES_GROUPED_MAX: usize = 8;
/// Segments are freed together if their addresses differ only in this many low bits.
const REGION_BITS: u32 = 21;

type Page = HashRanges<Segment>;
type Root = HashRanges<Arc<Page>>;

#[derive(Clone, Debug)]
pub struct FieldTable {
    seed: u64,
    hasher: RandomState,
    root: Root,
    /// The table's *due time*, which is a lower bound on the earliest expiry of any field. It is the minimum of the due times in the root.
    due: u64,
    totals: Totals,
    block: BlockSize,
    /// The segments that wait to be freed, by the region of their address. It is empty while the table is in use.
    by_region: BTreeMap<usize, Vec<Segment>>,
}

/// Sums over all segments.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    len: usize,
    bytes: usize,
    blocks: usize,
    segments: usize,
}

impl Totals {
    #[inline]
    fn add(&mut self, segment: &Segment) {
        self.len += segment.len();
        self.bytes += Page::ENTRY_BYTES + segment.bytes();
        self.blocks += segment.blocks();
        self.segments += 1;
    }

    #[inline]
    fn subtract(&mut self, segment: &Segment) {
        self.len -= segment.len();
        self.bytes -= Page::ENTRY_BYTES + segment.bytes();
        self.blocks -= segment.blocks();
        self.segments -= 1;
    }
}

/// The index of a page in the root, and of a segment in that page.
#[derive(Clone, Copy, Debug)]
struct Position {
    page: usize,
    segment: usize,
}

/// A look-up whose memory is being prefetched. Each step reads only memory that the previous step has prefetched.
#[derive(Debug)]
pub(crate) struct FieldSearch<'a> {
    segment: &'a Segment,
    tag: u8,
}

impl FieldSearch<'_> {
    /// Runs the remaining prefetch steps. Each step is done for all searches before the next step begins, so that their cache misses
    /// overlap.
    #[inline]
    pub(crate) fn prefetch_all(searches: &[Self]) {
        searches.iter().for_each(|search| search.segment.prefetch_index());
        searches.iter().for_each(|search| search.segment.prefetch_record(search.tag));
    }
}

impl FieldTable {
    /// Creates an empty table. `seed` must be unknown to clients, because they could otherwise choose names whose hashes collide.
    pub(super) fn new(seed: u64) -> Self {
        let segment = Segment::gather(core::iter::empty());
        let mut totals = Totals::default();
        totals.add(&segment);
        Self {
            seed,
            hasher: RandomState::with_seeds(seed, seed.rotate_left(17), !seed, seed.rotate_left(43)),
            root: Root::new(Arc::new(Page::new(segment))),
            due: NEVER,
            totals,
            block: BlockSize::default(),
            by_region: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.totals.len
    }

    /// The heap memory of the table, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.totals.bytes + self.root.len() * (Root::ENTRY_BYTES + ARC_OVERHEAD + size_of::<Page>())
    }

    #[inline]
    pub(super) fn next_expiry(&self) -> Option<u64> {
        (self.due != NEVER).then_some(self.due)
    }

    #[inline]
    pub(super) fn get(&self, name: &[u8]) -> Option<Field<'_>> {
        let (position, tag) = self.locate(name);
        self.segment(position).find(tag, name).map(|(_, field)| field)
    }

    /// Begins to prefetch the memory that a look-up of this name will read.
    #[inline]
    pub(crate) fn prefetch_segment(&self, name: &[u8]) -> FieldSearch<'_> {
        let (position, tag) = self.locate(name);
        let segment = self.segment(position);
        prefetch_index(core::slice::from_ref(segment), 0);
        FieldSearch { segment, tag }
    }

    /// Adds or replaces a field. Returns whether the field is new.
    pub(super) fn set(&mut self, field: Field<'_>) -> bool {
        let (position, tag) = self.locate(field.name);
        let old = match self.segment(position).find(tag, field.name) {
            Some((_, old)) if old.expiry == field.expiry && old.value == field.value => return false,
            old => old.map(|(slot, old)| {
                (slot, old.head() == field.head() && old.record_length() == field.record_length())
            }),
        };
        self.note_expiry(position, field.expiry);
        let is_full = self.edit(position, |segment| {
            if let Some((slot, has_same_shape)) = old {
                if has_same_shape && let Some(body) = segment.body_mut(slot) {
                    field.write_body(body);
                    return false;
                }
                segment.remove(slot);
            }
            segment.push(tag, field);
            if old.is_some() {
                segment.shrink();
            }
            segment.is_full()
        });
        if is_full {
            self.split(position);
        }
        old.is_none()
    }

    /// Changes the expiry of a field without copying its value. Returns false, and changes nothing, if that is not possible.
    pub(super) fn overwrite_expiry(&mut self, name: &[u8], expiry: Option<u64>) -> bool {
        let (position, tag) = self.locate(name);
        let Some((slot, old)) = self.segment(position).find(tag, name) else { return false };
        let (Some(_), Some(new)) = (old.expiry, expiry) else { return old.expiry == expiry };
        let overwrite = |body| Field::overwrite_expiry(body, new);
        let is_done = Arc::make_mut(&mut self.root.items[position.page]).items[position.segment]
            .body_mut(slot)
            .map(overwrite)
            .is_some();
        if is_done {
            self.note_expiry(position, expiry);
        }
        is_done
    }

    /// Returns whether the field existed.
    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        let (position, tag) = self.locate(name);
        let Some((slot, _)) = self.segment(position).find(tag, name) else { return false };
        self.edit(position, |segment| {
            segment.remove(slot);
            segment.shrink();
        });
        self.merge_around(position);
        true
    }

    /// Removes the expired fields of at most `segments_max` segments, and passes their names to `gone`.
    pub(super) fn remove_expired(&mut self, now_ms: u64, segments_max: usize, mut gone: impl FnMut(&[u8])) {
        for _ in 0..segments_max {
            let Some(page) = self.root.first_due(now_ms) else { return };
            let segment = self.root.items[page].first_due(now_ms).expect("a page is due when a segment is");
            let position = Position { page, segment };
            let due = self.edit(position, |segment| {
                let fields = segment.records().map(Record::field);
                fields.filter(|field| field.is_expired(now_ms)).for_each(|field| gone(field.name));
                *segment =
                    Segment::gather(segment.records().filter(|record| !record.field().is_expired(now_ms)));
                segment.records().filter_map(|record| record.field().expiry).min()
            });
            self.page_mut(page).dues[segment] = due.unwrap_or(NEVER);
            self.root.dues[page] = self.root.items[page].due();
            self.due = self.root.due();
            self.merge_around(position);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        self.root.items.iter().flat_map(|page| &page.items).flat_map(Segment::records).map(Record::field)
    }

    /// Returns the names that both tables have. Returns `None` if the tables have different seeds or `other` is much larger, in which case
    /// the caller must look up each name.
    ///
    /// Tables with the same seed store their names in the same order, so only segments whose hash ranges overlap need to be compared, and
    /// no name needs to be hashed.
    pub(super) fn common_names<'a>(&'a self, other: &'a Self) -> Option<impl Iterator<Item = &'a [u8]>> {
        /// Every segment of the other table is read, so that table may be at most this many times as large as `self`.
        const RATIO_MAX: usize = 4;
        if self.seed != other.seed || other.len() > RATIO_MAX * self.len() {
            return None;
        }
        let mut sides = [self, other].map(|table| table.segments().peekable());
        let mut current = sides.each_mut().map(|side| side.next().expect("a table has a segment").1);
        let mut is_first = true;
        let pairs = core::iter::from_fn(move || {
            if !core::mem::take(&mut is_first) {
                let start = sides.iter_mut().filter_map(|side| Some(side.peek()?.0)).min()?;
                for (side, current) in sides.iter_mut().zip(&mut current) {
                    *current =
                        side.next_if(|(next, _)| *next == start).map_or(current, |(_, segment)| segment);
                }
            }
            Some(current)
        });
        Some(pairs.flat_map(|[own, other]| own.common_names(other)))
    }

    /// Iterates over the segments, each with the least hash that it covers.
    fn segments(&self) -> impl Iterator<Item = (u32, &Segment)> {
        self.root.items.iter().flat_map(|page| page.starts.iter().copied().zip(&page.items))
    }

    /// Visits about `count` fields from `cursor` on. Returns the next cursor, or 0 at the end.
    pub(super) fn scan<'a>(&'a self, cursor: u64, count: usize, mut visit: impl FnMut(Field<'a>)) -> u64 {
        // The cursors of `FieldBuckets` have the fingerprint 0.
        let fingerprint = (self.hasher.hash_one(0_u8) >> (u64::BITS - FINGERPRINT_BITS)).max(1);
        let cursor_at = |hash: u32| fingerprint << u32::BITS | u64::from(hash);
        let from = if cursor >> u32::BITS == fingerprint { cursor as u32 } else { 0 };
        let segments = self.root.items[self.root.index_of(from)..].iter().flat_map(|page| {
            let first = page.index_of(from);
            page.starts[first..].iter().zip(&page.items[first..])
        });
        let mut left = count.max(1);
        for (start, segment) in segments {
            if left == 0 {
                return cursor_at(*start);
            }
            if *start >= from && segment.len() <= left {
                segment.records().map(Record::field).for_each(&mut visit);
                left -= segment.len();
                continue;
            }
            let mut previous = None;
            for (hash, record) in self.sorted(segment, from) {
                if left == 0 && previous != Some(hash) {
                    return cursor_at(hash);
                }
                visit(record.field());
                left = left.saturating_sub(1);
                previous = Some(hash);
            }
        }
        0
    }

    /// Visits the next fields until `visit` returns false, and frees each page once it has been visited. This destroys the table, so call
    /// it only on a copy. `cursor` is 0 in the first call. Returns whether all fields have been visited.
    pub(super) fn drain_some(&mut self, cursor: &mut u64, mut visit: impl FnMut(Field<'_>) -> bool) -> bool {
        while let Some(page) = self.root.items.last() {
            while let Some(segment) = page.items.get((*cursor >> u32::BITS) as usize) {
                for record in segment.records().skip(*cursor as u32 as usize) {
                    *cursor += 1;
                    if !visit(record.field()) {
                        return false;
                    }
                }
                *cursor = (*cursor | u64::from(u32::MAX)) + 1;
            }
            self.root.items.pop();
            *cursor = 0;
        }
        true
    }

    /// Returns a uniformly random field. The table must not be empty.
    pub(super) fn random(&self, random: &mut Rng) -> Field<'_> {
        assert!(self.len() > 0, "an empty collection is not stored");
        // Rejection sampling: pick a page, a segment and an index in the segment uniformly at random, and retry if there is no field at
        // that place.
        let pages = &self.root.items;
        let segments_max = if let [only] = &pages[..] { only.len() } else { PAGE_MAX };
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        loop {
            let segment = pages[below(pages.len())].items.get(below(segments_max));
            let index = below(FIELDS_MAX.min(self.len()));
            if let Some(segment) = segment.filter(|segment| index < segment.len()) {
                return segment.nth(index);
            }
        }
    }

    /// Frees some segments of a table that is no longer used. Returns whether more are left.
    ///
    /// Segments with neighbouring hashes are scattered over the heap. If they were freed in hash order, nearly all memory pages would
    /// become empty in the last few steps, and the allocator would block the core by releasing them all at once. The first steps therefore
    /// group the segments by address, and the later steps free one group after another. The number of steps does not depend on any address.
    pub(super) fn free_some(&mut self) -> bool {
        for _ in 0..PAGES_GROUPED_MAX {
            let Some(page) = self.root.items.pop() else { break };
            for segment in Arc::into_inner(page).into_iter().flat_map(|page| page.items) {
                self.by_region.entry(segment.address() >> REGION_BITS).or_default().push(segment);
            }
        }
        if self.root.items.is_empty() {
            let segment_bytes = self.totals.bytes / self.totals.segments;
            for _ in 0..FREE_BYTES.div_ceil(segment_bytes) {
                let Some(mut region) = self.by_region.last_entry() else { break };
                region.get_mut().pop();
                if region.get().is_empty() {
                    region.remove();
                }
            }
        }
        !self.root.items.is_empty() || !self.by_region.is_empty()
    }

    pub(super) fn block_bytes(&self) -> usize {
        self.block.get()
    }

    /// Relocates segments for compaction, beginning with the segment that covers the hash `from`. Segments that are shared with a copy of
    /// the table are skipped. Returns the hash at which to continue.
    pub(super) fn relocate(&mut self, from: usize, relocator: &mut Relocator) -> Option<usize> {
        let from = u32::try_from(from).ok()?;
        let first_page = self.root.index_of(from);
        for page in self.root.items[first_page..].iter_mut().filter_map(Arc::get_mut) {
            let first = page.index_of(from);
            if first == 0 {
                page.relocate(relocator);
            }
            for (start, segment) in page.starts.iter().zip(&mut page.items).skip(first) {
                if *start > from && relocator.is_exhausted() {
                    return Some(*start as usize);
                }
                segment.relocate(relocator);
            }
        }
        None
    }

    /// Returns the hash and the tag of a name. The tag is never 0.
    #[inline]
    fn hash(&self, name: &[u8]) -> (u32, u8) {
        let hash = self.hasher.hash_one(name);
        ((hash >> u32::BITS) as u32, (hash as u8).max(1))
    }

    #[inline]
    fn locate(&self, name: &[u8]) -> (Position, u8) {
        let (hash, tag) = self.hash(name);
        let page = self.root.index_of(hash);
        (Position { page, segment: self.root.items[page].index_of(hash) }, tag)
    }

    #[inline]
    fn segment(&self, position: Position) -> &Segment {
        &self.root.items[position.page].items[position.segment]
    }

    #[inline]
    fn page_mut(&mut self, page: usize) -> &mut Page {
        Arc::make_mut(&mut self.root.items[page])
    }

    /// Changes a segment and keeps the totals up to date.
    #[inline]
    fn edit<R>(&mut self, position: Position, edit: impl FnOnce(&mut Segment) -> R) -> R {
        let segment = &mut Arc::make_mut(&mut self.root.items[position.page]).items[position.segment];
        self.totals.subtract(segment);
        let result = edit(segment);
        self.totals.add(segment);
        self.block.update(self.totals.bytes, self.totals.blocks);
        result
    }

    #[inline]
    fn note_expiry(&mut self, Position { page, segment }: Position, expiry: Option<u64>) {
        if let Some(expiry) = expiry.filter(|expiry| *expiry < self.root.items[page].dues[segment]) {
            self.page_mut(page).dues[segment] = expiry;
            self.root.dues[page] = self.root.dues[page].min(expiry);
            self.due = self.due.min(expiry);
        }
    }

    /// Returns the records of a segment whose hashes are at least `from`, in the order of their hashes.
    fn sorted<'a>(&self, segment: &'a Segment, from: u32) -> SmallVec<(u32, Record<'a>), FIELDS_MAX> {
        let hashed = segment.records().map(|record| (self.hash(record.field().name).0, record));
        let mut records: SmallVec<_, _> = hashed.filter(|(hash, _)| *hash >= from).collect();
        records.sort_unstable_by_key(|(hash, _): &(u32, Record<'_>)| *hash);
        records
    }

    fn split(&mut self, position: Position) {
        let records = self.sorted(self.segment(position), 0);
        let start = records[records.len() / 2].0;
        // Records with equal hashes must stay in the same segment.
        let (lower, upper) = records.split_at(records.partition_point(|(hash, _)| *hash < start));
        if lower.is_empty() {
            return;
        }
        let [lower, upper] =
            [lower, upper].map(|half| Segment::gather(half.iter().map(|(_, record)| *record)));
        drop(records);
        self.edit(position, |segment| *segment = lower);
        self.totals.add(&upper);
        let page = self.page_mut(position.page);
        page.insert_after(position.segment, start, upper);
        if page.len() >= PAGE_MAX {
            let upper = page.split_off(PAGE_MAX / 2);
            let dues = [page.due(), upper.due()];
            self.root.insert_after(position.page, upper.starts[0], Arc::new(upper));
            self.root.dues[position.page..][..2].copy_from_slice(&dues);
        }
    }

    /// Tries to merge a segment that has shrunk with its neighbours. If that succeeds, it also tries to merge the segment's page with
    /// neighbouring pages. That keeps scans and random draws fast.
    fn merge_around(&mut self, position: Position) {
        let with_next = self.merge_segments(position);
        let with_previous =
            self.merge_segments(Position { segment: position.segment.saturating_sub(1), ..position });
        if with_next || with_previous {
            self.merge_pages(position.page);
            self.merge_pages(position.page.saturating_sub(1));
        }
    }

    /// Merges a segment with the next one of its page if both are small. Returns whether it did.
    fn merge_segments(&mut self, position: Position) -> bool {
        let pair = self.root.items[position.page].items[position.segment..].first_chunk();
        if !pair.is_some_and(|[first, second]| first.can_merge(second)) {
            return false;
        }
        let second = self.page_mut(position.page).remove_after(position.segment);
        self.totals.subtract(&second);
        self.edit(position, |first| *first = Segment::gather(first.records().chain(second.records())));
        true
    }

    /// Merges a page with the next one if both are small.
    fn merge_pages(&mut self, page: usize) {
        let Some([first, second]) = self.root.items[page..].first_chunk() else { return };
        if first.len() + second.len() <= PAGE_MAX / 2 {
            let seam = Position { page, segment: first.len() - 1 };
            let second = Arc::unwrap_or_clone(self.root.remove_after(page));
            self.page_mut(page).append(second);
            self.merge_segments(seam);
        }
    }
}

#[cfg(test)]
mod tests;
