//! The fields of a large hash, sorted by a keyed hash of their names and divided into copy-on-write segments.
//!
//! The table grows by splitting one segment, so it never rehashes. A field never changes its position in the order, so a hash value is a
//! valid HSCAN cursor whatever happens between calls. The cursor also contains a fingerprint of the hash seed. If RENAME or a restart has
//! replaced the table with one in another order, the fingerprint differs and the scan starts again.

use crate::values::block_size::BlockSize;
use crate::values::field::Field;
use ahash::RandomState;
use machine::Rng;
use prefetch_index::prefetch_index;
use state::table::Relocator;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A segment with more fields is split.
const SEGMENT_MAX: usize = 128;
/// Two neighbouring segments are merged if together they have at most this many fields, which keeps random draws fast.
const MERGE_MAX: usize = SEGMENT_MAX / 2;
/// The bytes that a field costs besides its encoding: reference counts, allocator rounding, and its share of a segment.
const FIELD_OVERHEAD: usize = 16 + 8 + 32;
const NEVER: u64 = u64::MAX;
/// With this many bits of fingerprint, a JavaScript number can still represent a cursor exactly.
const FINGERPRINT_BITS: u32 = 20;

#[derive(Clone, Debug)]
pub(crate) struct FieldTable {
    hasher: RandomState,
    /// The least hash that belongs to each segment. The first is 0.
    starts: Vec<u32>,
    segments: Vec<Arc<Segment>>,
    /// For each segment, a time before which none of its fields expires.
    expiries: Vec<u64>,
    /// The same times, except `NEVER`, each with the start of its segment.
    due: BTreeSet<(u64, u32)>,
    len: usize,
    bytes: usize,
    block: BlockSize,
}

#[derive(Clone, Debug, Default)]
struct Segment {
    hashes: Vec<u32>,
    fields: Vec<Arc<[u8]>>,
}

/// The place of a name in the order of hashes.
#[derive(Clone, Copy, Debug)]
struct Position {
    hash: u32,
    segment: usize,
    /// How far into the segment's range the hash lies, from 0 to 1.
    fraction: f32,
}

#[inline]
fn decode(bytes: &Arc<[u8]>) -> Field<'_> {
    Field::decode(bytes).0
}

/// A look-up whose memory is being prefetched. Each step reads only what the one before has fetched.
#[derive(Debug)]
pub(crate) struct FieldSearch<'a> {
    segment: &'a Segment,
    position: Position,
}

impl FieldSearch<'_> {
    /// Does the remaining steps, each for all searches before the next, so that their cache misses overlap.
    #[inline]
    pub(crate) fn prefetch_all(searches: &[Self]) {
        searches.iter().for_each(Self::prefetch_index);
        searches.iter().for_each(Self::prefetch_field);
    }

    #[inline]
    pub(crate) fn prefetch_index(&self) {
        // The estimate is off by a few places, which may be in the next cache line.
        let estimate = self.segment.estimate(self.position);
        for index in [estimate.saturating_sub(4), estimate + 4] {
            prefetch_index(&self.segment.hashes, index);
        }
        for index in [estimate.saturating_sub(4), estimate, estimate + 4] {
            prefetch_index(&self.segment.fields, index);
        }
    }

    #[inline]
    pub(crate) fn prefetch_field(&self) {
        if let Some(field) = self.segment.fields.get(self.segment.lower_bound(self.position)) {
            prefetch_index(field, 0);
            prefetch_index(field, field.len().min(64) - 1);
        }
    }
}

impl Segment {
    /// Hashes are uniform, so an estimate is usually in the right cache line. A binary search would wait for several.
    #[inline]
    fn estimate(&self, position: Position) -> usize {
        (position.fraction * self.hashes.len() as f32) as usize
    }

    /// Returns the index of the first hash that is not less than `position.hash`.
    #[inline]
    fn lower_bound(&self, position: Position) -> usize {
        let mut index = self.estimate(position);
        while index > 0 && self.hashes[index - 1] >= position.hash {
            index -= 1;
        }
        while self.hashes.get(index).is_some_and(|other| *other < position.hash) {
            index += 1;
        }
        index
    }

    /// Returns the index of a field, or else the index at which it would be inserted.
    #[inline]
    fn find(&self, position: Position, name: &[u8]) -> Result<usize, usize> {
        let mut index = self.lower_bound(position);
        while self.hashes.get(index) == Some(&position.hash) {
            if decode(&self.fields[index]).name == name {
                return Ok(index);
            }
            index += 1;
        }
        Err(index)
    }
}

impl FieldTable {
    /// Clients choose the names, so `seed` must be unknown to them.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            hasher: RandomState::with_seeds(seed, seed.rotate_left(17), !seed, seed.rotate_left(43)),
            starts: vec![0],
            segments: vec![Arc::default()],
            expiries: vec![NEVER],
            due: BTreeSet::new(),
            len: 0,
            bytes: 0,
            block: BlockSize::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn next_expiry(&self) -> Option<u64> {
        self.due.first().map(|(expiry, _)| *expiry)
    }

    fn set_due(&mut self, number: usize, expiry: u64) {
        let start = self.starts[number];
        self.due.remove(&(core::mem::replace(&mut self.expiries[number], expiry), start));
        if expiry != NEVER {
            self.due.insert((expiry, start));
        }
    }

    #[inline]
    fn note_expiry(&mut self, number: usize, expiry: Option<u64>) {
        if let Some(expiry) = expiry.filter(|expiry| *expiry < self.expiries[number]) {
            self.set_due(number, expiry);
        }
    }

    #[inline]
    fn locate(&self, name: &[u8]) -> Position {
        let hash = (self.hasher.hash_one(name) >> 32) as u32;
        let segment = self.segment_of(hash);
        let start = self.starts[segment];
        let last = self.starts.get(segment + 1).map_or(u32::MAX, |next| next - 1);
        Position { hash, segment, fraction: (hash - start) as f32 / (last - start).max(1) as f32 }
    }

    #[inline]
    fn segment_of(&self, hash: u32) -> usize {
        self.starts.partition_point(|start| *start <= hash) - 1
    }

    #[inline]
    pub(super) fn get(&self, name: &[u8]) -> Option<Field<'_>> {
        let position @ Position { segment: number, .. } = self.locate(name);
        let segment = &self.segments[number];
        segment.find(position, name).ok().map(|index| decode(&segment.fields[index]))
    }

    /// Begins to prefetch the memory that a look-up of this name will read.
    #[inline]
    pub(crate) fn prefetch_segment(&self, name: &[u8]) -> FieldSearch<'_> {
        let position = self.locate(name);
        let segment = &*self.segments[position.segment];
        prefetch_index(core::slice::from_ref(&segment.hashes), 0);
        prefetch_index(core::slice::from_ref(&segment.fields), 0);
        FieldSearch { segment, position }
    }

    /// Returns whether the field is new.
    pub(super) fn set(&mut self, field: Field<'_>) -> bool {
        let position @ Position { segment: number, .. } = self.locate(field.name);
        self.note_expiry(number, field.expiry);
        let segment = Arc::make_mut(&mut self.segments[number]);
        let found = segment.find(position, field.name);
        if let Ok(index) = found
            && overwrite(&mut segment.fields[index], field)
        {
            return false;
        }
        let mut encoded = Vec::new();
        field.encode(&mut encoded);
        self.bytes += encoded.len();
        match found {
            Ok(index) => self.bytes -= core::mem::replace(&mut segment.fields[index], encoded.into()).len(),
            Err(index) => {
                segment.hashes.insert(index, position.hash);
                segment.fields.insert(index, encoded.into());
                self.len += 1;
                self.bytes += FIELD_OVERHEAD;
                if segment.hashes.len() >= SEGMENT_MAX {
                    self.split(number);
                }
            }
        }
        self.block.update(self.bytes, self.len);
        found.is_err()
    }

    /// Changes the expiry of a field without copying its value. Returns false, and changes nothing, if that is not possible.
    pub(super) fn overwrite_expiry(&mut self, name: &[u8], expiry: Option<u64>) -> bool {
        let position @ Position { segment: number, .. } = self.locate(name);
        let segment = Arc::make_mut(&mut self.segments[number]);
        let Ok(index) = segment.find(position, name) else { return false };
        let stored = &mut segment.fields[index];
        let is_done = decode(stored).expiry == expiry
            || expiry
                .zip(Arc::get_mut(stored))
                .is_some_and(|(expiry, bytes)| Field::overwrite_expiry(bytes, expiry));
        if is_done {
            self.note_expiry(number, expiry);
        }
        is_done
    }

    /// Returns whether the field existed.
    pub(super) fn remove(&mut self, name: &[u8]) -> bool {
        let position @ Position { segment: number, .. } = self.locate(name);
        let Ok(index) = self.segments[number].find(position, name) else { return false };
        self.remove_at(number, index);
        self.merge_with_neighbours(number);
        true
    }

    /// Removes the expired fields of at most `segments_max` segments, and passes their names to `gone`.
    pub(super) fn remove_expired(&mut self, now_ms: u64, segments_max: usize, mut gone: impl FnMut(&[u8])) {
        for _ in 0..segments_max {
            let Some(&(_, start)) = self.due.first().filter(|(due, _)| *due <= now_ms) else { return };
            let number = self.segment_of(start);
            let mut next_expiry = NEVER;
            for index in (0..self.segments[number].fields.len()).rev() {
                let field = decode(&self.segments[number].fields[index]);
                if field.is_expired(now_ms) {
                    gone(field.name);
                    self.remove_at(number, index);
                } else {
                    next_expiry = next_expiry.min(field.expiry.unwrap_or(NEVER));
                }
            }
            self.set_due(number, next_expiry);
            self.merge_with_neighbours(number);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Field<'_>> {
        self.segments.iter().flat_map(|segment| &segment.fields).map(decode)
    }

    /// Visits about `count` fields from `cursor` on. Returns the next cursor, or 0 at the end.
    pub(super) fn scan<'a>(&'a self, cursor: u64, count: usize, mut visit: impl FnMut(Field<'a>)) -> u64 {
        let fingerprint = self.hasher.hash_one(0_u8) >> (u64::BITS - FINGERPRINT_BITS);
        let cursor = if cursor >> u32::BITS == fingerprint { cursor as u32 } else { 0 };
        let fields = self.segments[self.segment_of(cursor)..].iter();
        let fields = fields.flat_map(|segment| segment.hashes.iter().zip(&segment.fields));
        let mut previous = 0;
        for (visited, (hash, field)) in fields.skip_while(|(hash, _)| **hash < cursor).enumerate() {
            if visited >= count.max(1) && *hash != previous {
                return fingerprint << u32::BITS | u64::from(*hash);
            }
            visit(decode(field));
            previous = *hash;
        }
        0
    }

    /// Returns a uniformly random field. The table must not be empty.
    pub(super) fn random(&self, random: &mut Rng) -> Field<'_> {
        assert!(self.len > 0, "an empty hash is not stored");
        loop {
            let segment = &self.segments[random.below(self.segments.len() as u64) as usize];
            let places = if self.segments.len() == 1 { self.len } else { SEGMENT_MAX };
            if let Some(field) = segment.fields.get(random.below(places as u64) as usize) {
                return decode(field);
            }
        }
    }

    /// Frees some segments of a table that is no longer used. Returns whether more are left.
    pub(super) fn free_some(&mut self) -> bool {
        self.segments.truncate(self.segments.len().saturating_sub(8));
        !self.segments.is_empty()
    }

    pub(super) fn block_bytes(&self) -> usize {
        self.block.get()
    }

    /// Relocates the segments from the number `from` on, except those that a copy shares.
    pub(super) fn relocate(&mut self, from: usize, relocator: &mut Relocator) -> Option<usize> {
        for (number, segment) in self.segments.iter_mut().enumerate().skip(from) {
            if let Some(segment) = Arc::get_mut(segment) {
                relocator.vec(&mut segment.hashes);
                relocator.vec(&mut segment.fields);
                segment.fields.iter_mut().for_each(|field| relocator.counted(field));
            }
            if relocator.is_exhausted() {
                return Some(number + 1);
            }
        }
        None
    }

    fn remove_at(&mut self, number: usize, index: usize) {
        let segment = Arc::make_mut(&mut self.segments[number]);
        segment.hashes.remove(index);
        self.bytes -= segment.fields.remove(index).len() + FIELD_OVERHEAD;
        self.len -= 1;
    }

    fn split(&mut self, number: usize) {
        let lower = Arc::make_mut(&mut self.segments[number]);
        let start = lower.hashes[lower.hashes.len() / 2];
        // Equal hashes stay together.
        let middle = lower.hashes.partition_point(|hash| *hash < start);
        if middle == 0 {
            return;
        }
        let upper =
            Segment { hashes: lower.hashes.split_off(middle), fields: lower.fields.split_off(middle) };
        self.starts.insert(number + 1, start);
        self.segments.insert(number + 1, Arc::new(upper));
        self.expiries.insert(number + 1, NEVER);
        self.set_due(number + 1, self.expiries[number]);
    }

    fn merge_with_neighbours(&mut self, number: usize) {
        self.merge_with_next(number);
        self.merge_with_next(number.saturating_sub(1));
    }

    fn merge_with_next(&mut self, number: usize) {
        let Some([first, second]) = self.segments.get(number..number + 2) else { return };
        if first.hashes.len() + second.hashes.len() > MERGE_MAX {
            return;
        }
        let second = Arc::unwrap_or_clone(self.segments.remove(number + 1));
        let first = Arc::make_mut(&mut self.segments[number]);
        first.hashes.extend(second.hashes);
        first.fields.extend(second.fields);
        let start = self.starts.remove(number + 1);
        let expiry = self.expiries.remove(number + 1);
        self.due.remove(&(expiry, start));
        self.note_expiry(number, Some(expiry));
    }
}

/// Overwrites the value of a stored field in place if nothing else differs and no copy shares it. Returns whether it did.
#[inline]
fn overwrite(stored: &mut Arc<[u8]>, field: Field<'_>) -> bool {
    let old = decode(stored);
    if old.value.len() != field.value.len() || old.expiry != field.expiry {
        return false;
    }
    let start = stored.len() - field.value.len();
    Arc::get_mut(stored).map(|bytes| bytes[start..].copy_from_slice(field.value)).is_some()
}
