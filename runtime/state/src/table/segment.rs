//! A segment holds up to 64 entries of one slot. The hashes of these entries all begin with the same bits.
//!
//! For each entry, the segment stores one byte of the hash, called the tag, and the offset of the entry's record. A record is the encoded
//! entry, and is stored in one of the segment's fixed-size chunks of memory. A lookup compares eight tags at a time, and reads a record
//! only if its tag matches. A lookup therefore has two cache misses, one for the segment and one for the record. A small entry needs no
//! allocation of its own.
//!
//! A record leaves a hole when it is removed, or when it grows and is therefore rewritten after the last record. Once the holes add up to
//! more bytes than are used in the last chunk, removing the holes would free that chunk. The segment is then compacted by rewriting its
//! records.

mod records;
mod reshape;

pub(super) use reshape::SegmentCursor;

use super::cache_line::prefetch_line;
use super::chunks::{CHUNK, Chunks};
use super::content::{Body, Content};
use super::entry::{Entry, Object, View};
use super::large::{Large, LargeEntries};
use super::record::{self, Draft, NEVER, Record};
use super::segment_index::{HINT_BYTES, Listing, SEGMENT_ENTRIES_MAX, Scope, SegmentName};
use super::size_classes::{Footprint, SizeClasses};
use super::usage::{Track, Usage};
use machine::WallTime;

/// A segment's tags and offsets are stored in groups of this many entries.
const GROUP: usize = 16;
const GROUPS_MORE: usize = SEGMENT_ENTRIES_MAX / GROUP - 1;

/// The tags and the record offsets of `GROUP` consecutive entries.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
struct Group {
    tags: [u8; GROUP],
    offsets: [u16; GROUP],
}

/// Up to 64 entries, which are found by their tags. The fields are declared in the order in which a lookup reads them. The first cache line
/// ends with the pointer to the first chunk, so a lookup in a small segment needs only that line.
#[derive(Debug)]
#[repr(C, align(64))]
pub(super) struct Segment {
    len: u8,
    /// The number of leading bits that all hashes in the segment share.
    pub(super) depth: u8,
    /// The total size of the holes in bytes.
    hole_bytes: u16,
    /// The index of this segment's overflow segment, which takes further entries. An overflow segment is needed only if a full segment
    /// cannot be split any further.
    pub(super) next: Option<core::num::NonZeroU32>,
    first: Group,
    /// The records, with holes.
    chunks: Chunks,
    /// The time of the next expiry check, which is never after the earliest deadline. The expiry hints list the segment under this time.
    pub(super) walk_at: u64,
    more: [Group; GROUPS_MORE],
    /// The large entries. Boxed because few segments have any.
    large_entries: Option<Box<LargeEntries>>,
    /// A bitmap of the positions whose entries have an expiry.
    pub(super) expiring: u64,
    /// The segment's position in the index of each [`Scope`].
    pub(super) listings: [Listing; 2],
    /// The leading `depth` bits that all hashes in the segment share. The other bits are zero.
    pub(super) prefix: u32,
}

/// Holes are ignored until they total this many bytes, so that a segment is not compacted after almost every change.
const HOLE_BYTES_MIN: usize = CHUNK / 4;

const _: () = assert!(size_of::<Segment>() == 320, "five cache lines");
const _: () = assert!(
    core::mem::offset_of!(Segment, chunks) == 56,
    "the first chunk pointer must end the first cache line"
);
const _: () = assert!(SEGMENT_ENTRIES_MAX * CHUNK <= 1 << u16::BITS, "offsets have 16 bits");

impl Segment {
    pub(super) fn new(depth: u8) -> Self {
        Self {
            len: 0,
            depth,
            hole_bytes: 0,
            next: None,
            first: Group::default(),
            chunks: Chunks::default(),
            walk_at: NEVER,
            more: [Group::default(); GROUPS_MORE],
            large_entries: None,
            expiring: 0,
            listings: Default::default(),
            prefix: 0,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.len as usize
    }

    pub(super) const fn is_full(&self) -> bool {
        self.len() == SEGMENT_ENTRIES_MAX
    }

    pub(super) const fn expiring(&self) -> usize {
        self.expiring.count_ones() as usize
    }

    #[inline]
    pub(super) const fn count(&self, scope: Scope) -> usize {
        match scope {
            Scope::All => self.len(),
            Scope::Expiring => self.expiring(),
        }
    }

    /// Returns the memory of the segment's allocations and its expiry hint, in bytes. A removed record's space is not freed until the
    /// segment is compacted, but eviction must see the effect of each removal immediately to know when to stop. Half the size of the holes
    /// is therefore subtracted.
    pub(super) fn allocated(&self) -> usize {
        let large_entries = self.large_entries.as_ref().map_or(0, |large_entries| large_entries.allocated());
        let hint = if self.expiring == 0 { 0 } else { HINT_BYTES + size_of::<SegmentName>() };
        self.chunks.allocated() - usize::from(self.hole_bytes) / 2 + large_entries + hint
    }

    /// Returns the position of a key's entry.
    #[inline]
    pub(super) fn find(&self, hash: u32, key: &[u8]) -> Option<usize> {
        self.find_by_tag(hash, |at| {
            let record = self.record(at);
            match record.outside() {
                None => record.has_key(key),
                Some(place) => self.large(place).key() == key,
            }
        })
    }

    /// Returns the first position whose tag matches `hash` and for which `is_match` returns true.
    #[inline]
    fn find_by_tag(&self, hash: u32, is_match: impl Fn(usize) -> bool) -> Option<usize> {
        let pattern = u64::from(tag(hash)) * LOW_BITS;
        let len = self.len();
        let groups = core::iter::once(&self.first).chain(&self.more);
        for (index, group) in groups.enumerate().take(len.div_ceil(GROUP)) {
            let (words, _) = group.tags.as_chunks::<8>();
            for (word, tags) in words.iter().enumerate() {
                let mut equal = zero_bytes(u64::from_le_bytes(*tags) ^ pattern);
                while equal != 0 {
                    let at = index * GROUP + word * 8 + equal.trailing_zeros() as usize / 8;
                    if at >= len {
                        return None;
                    }
                    if is_match(at) {
                        return Some(at);
                    }
                    equal &= equal - 1;
                }
            }
        }
        None
    }

    #[inline]
    fn group(&self, at: usize) -> &Group {
        if at < GROUP { &self.first } else { &self.more[at / GROUP - 1] }
    }

    #[inline]
    fn group_mut(&mut self, at: usize) -> &mut Group {
        if at < GROUP { &mut self.first } else { &mut self.more[at / GROUP - 1] }
    }

    /// Returns the offset of the record at a position.
    #[inline]
    fn offset(&self, at: usize) -> u16 {
        self.group(at).offsets[at % GROUP]
    }

    #[inline]
    fn set_offset(&mut self, at: usize, offset: u16) {
        self.group_mut(at).offsets[at % GROUP] = offset;
    }

    #[inline]
    fn tag_at(&self, at: usize) -> u8 {
        self.group(at).tags[at % GROUP]
    }

    #[inline]
    fn set_tag(&mut self, at: usize, tag: u8) {
        self.group_mut(at).tags[at % GROUP] = tag;
    }

    /// Prefetches the parts of the segment that a lookup reads.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_line(self);
        prefetch_line(&self.walk_at);
        prefetch_line(&self.more[1]);
    }

    /// Prefetches the record of the first entry whose tag matches `hash`.
    #[inline]
    pub(super) fn prefetch_record(&self, hash: u32) {
        if let Some(at) = self.find_by_tag(hash, |_| true) {
            let bytes = self.chunks.at(self.offset(at));
            prefetch_line(&bytes[0]);
            prefetch_line(&bytes[bytes.len().min(LINE) - 1]);
        }
    }

    /// Returns the record at a position.
    #[inline]
    pub(super) fn record(&self, at: usize) -> Record<'_> {
        Record::at(self.chunks.at(self.offset(at)))
    }

    /// Returns the key at a position.
    #[inline]
    pub(super) fn key(&self, at: usize) -> &[u8] {
        let record = self.record(at);
        match record.outside() {
            None => record.key(),
            Some(place) => self.large(place).key(),
        }
    }

    /// Returns the value at a position.
    #[inline]
    pub(super) fn value(&self, at: usize) -> View<'_> {
        let record = self.record(at);
        match record.outside() {
            None => View::Bytes(record.value()),
            Some(place) => self.large(place).value(),
        }
    }

    /// Returns the entry at a position. A record stores only the low bits of the time of its last use. The full time is reconstructed on
    /// the assumption that the last use was not after `now`.
    #[inline]
    pub(super) fn entry(&self, at: usize, track: Track, now: WallTime) -> Entry<'_> {
        let record = self.record(at);
        let (key, value, object) = match record.outside().map(|place| self.large(place)) {
            None => (record.key(), View::Bytes(record.value()), None),
            Some(large) => (large.key(), large.value(), large.object()),
        };
        Entry {
            key,
            value,
            object,
            tag: record.tag(),
            expiry: record.expiry(),
            used_second: record.used().used_second(track, now),
            usage: record.used(),
            track,
        }
    }

    /// Returns the mutable bytes of the value at a position, or `None` for a blob or an object.
    pub(super) fn value_mut(&mut self, at: usize) -> Option<&mut [u8]> {
        let record = self.record(at);
        if let Some(place) = record.outside() {
            return self.large_entries.as_mut()?.get_mut(place).value_mut();
        }
        let (start, end) = record.value_range();
        Some(&mut self.chunks.at_mut(self.offset(at))[start..end])
    }

    /// Changes the object at a position. Returns `None` if the value is not an object.
    #[inline]
    pub(super) fn edit_object<R>(
        &mut self,
        at: usize,
        sizes: &mut SizeClasses,
        edit: impl FnOnce(&mut dyn Object) -> R,
    ) -> Option<R> {
        let place = self.record(at).outside()?;
        self.large_entries.as_mut()?.edit_object(place, sizes, edit)
    }

    /// Updates the usage of the entry at a position with `update`. Returns `false`, and changes nothing, if the entry
    /// has expired at `now`.
    #[inline]
    pub(super) fn mark_used(
        &mut self,
        at: usize,
        now: WallTime,
        update: impl FnOnce(Usage) -> Usage,
    ) -> bool {
        let bytes = self.chunks.at_mut(self.offset(at));
        let record = Record::at(bytes);
        if record.is_expired(now) {
            return false;
        }
        let before = record.used();
        let used = update(before);
        // The usage is usually unchanged, and skipping the write keeps the cache line clean.
        if used != before {
            record::set_used(bytes, used);
        }
        true
    }

    /// Tries to overwrite an entry's value and deadline in place, and returns whether it succeeded. It succeeds only if the old value is
    /// neither a blob nor an object, both values have the same length and type tag, and the change neither adds nor removes a deadline.
    #[inline]
    pub(super) fn overwrite(&mut self, at: usize, content: &Content<'_>, deadline: u64) -> bool {
        let Body::Bytes(value) = &content.body else { return false };
        let value = value.as_bytes();
        let expires = deadline != NEVER;
        if self.record(at).expires() != expires || self.record(at).tag() != content.tag {
            return false;
        }
        match self.value_mut(at) {
            Some(bytes) if bytes.len() == value.len() => bytes.copy_from_slice(value),
            _ => return false,
        }
        if expires {
            record::set_deadline(self.chunks.at_mut(self.offset(at)), deadline);
        }
        true
    }

    /// Adds an entry. The key must be new and the segment must not be full. Returns how many entries moved.
    pub(super) fn push(
        &mut self,
        hash: u32,
        key: &[u8],
        value: Content<'_>,
        deadline: u64,
        used: Usage,
        sizes: &mut SizeClasses,
    ) -> usize {
        let at = self.len();
        self.set_tag(at, tag(hash));
        self.len += 1;
        let moved = self.write_record(at, key, value, deadline, used, 0, sizes);
        self.set_expiring(at, deadline != NEVER);
        moved
    }

    /// Replaces the value and deadline of an entry. Returns how many entries moved.
    pub(super) fn replace(
        &mut self,
        at: usize,
        key: &[u8],
        value: Content<'_>,
        deadline: u64,
        used: Usage,
        sizes: &mut SizeClasses,
    ) -> usize {
        let old = self.record(at);
        let (size, outside) = (old.size(), old.outside());
        if let Some(place) = outside {
            sizes.remove(self.take_large(place).footprint());
        }
        let moved = self.write_record(at, key, value, deadline, used, size, sizes);
        self.set_expiring(at, deadline != NEVER);
        moved
    }

    /// Sets the deadline of an entry. Returns how many entries moved.
    pub(super) fn set_deadline(&mut self, at: usize, deadline: u64) -> usize {
        let expires = deadline != NEVER;
        if self.record(at).expires() == expires {
            if expires {
                record::set_deadline(self.chunks.at_mut(self.offset(at)), deadline);
            }
            return 0;
        }
        self.set_expiring(at, expires);
        let record = self.record(at);
        let (size, used, tag) = (record.size(), record.used(), record.tag());
        if let Some(place) = record.outside() {
            return self.write_draft(at, &Draft::outside(tag, place, deadline, used), size);
        }
        let (key, value) = (record.key().to_vec(), record.value().to_vec());
        self.write_draft(at, &Draft::inside(tag, &key, &value, deadline, used), size)
    }

    /// Removes an entry. Returns its [`Large`] allocation, if it has one, and how many entries moved.
    pub(super) fn remove(&mut self, at: usize, sizes: &mut SizeClasses) -> (Option<Large>, usize) {
        (self.remove_record(at, sizes), self.maybe_compact())
    }

    /// Removes all entries that have expired at `now` and passes each to `on_expired`. Returns how many entries were
    /// removed and how many moved.
    pub(super) fn take_expired(
        &mut self,
        now: WallTime,
        sizes: &mut SizeClasses,
        mut on_expired: impl FnMut(&[u8], Option<Box<dyn Object>>),
    ) -> (usize, usize) {
        let mut count = 0;
        // Iterate backwards, so that the entry swapped into a freed position has already been checked.
        for at in (0..self.len()).rev() {
            if self.expiring & (1 << at) != 0 && self.record(at).is_expired(now) {
                if self.record(at).outside().is_none() {
                    on_expired(self.key(at), None);
                }
                if let Some((key, object)) = self.remove_record(at, sizes).map(Large::into_parts) {
                    on_expired(&key, object);
                }
                count += 1;
            }
        }
        (count, if count > 0 { self.maybe_compact() } else { 0 })
    }

    /// Subtracts the segment's entries from the size classes. Call this before the segment is dropped.
    pub(super) fn remove_from_size_classes(&self, sizes: &mut SizeClasses) {
        self.footprints().for_each(|footprint| sizes.remove(footprint));
    }

    /// Returns the memory of each large entry.
    pub(super) fn footprints(&self) -> impl Iterator<Item = Footprint> {
        self.large_entries.iter().flat_map(|large_entries| large_entries.iter()).map(Large::footprint)
    }

    /// Removes the large entries of a segment that is about to be dropped, and returns their objects.
    pub(super) fn take_objects(&mut self) -> impl Iterator<Item = Box<dyn Object>> {
        self.large_entries.take().into_iter().flat_map(|large_entries| large_entries.into_objects())
    }

    /// Returns the earliest deadline in the segment.
    pub(super) fn earliest(&self) -> u64 {
        bits(self.expiring).map(|at| self.record(at).deadline()).min().unwrap_or(NEVER)
    }

    /// Returns the large entry at index `place`. If this function were inlined, every lookup would read `large_entries`
    /// speculatively and wait for a cache line that is not prefetched.
    #[inline(never)]
    fn large(&self, place: usize) -> &Large {
        self.large_entries.as_ref().expect("the record refers to a large entry").get(place)
    }
}

/// The size of a cache line in bytes.
const LINE: usize = 64;

const LOW_BITS: u64 = 0x0101_0101_0101_0101;

/// Returns the tag of a hash. The tag is the lowest byte, because the leading bits are the same for all hashes in a segment.
const fn tag(hash: u32) -> u8 {
    hash as u8
}

/// Returns a word in which exactly the zero bytes of `word` have their high bit set.
const fn zero_bytes(word: u64) -> u64 {
    const REST: u64 = !(LOW_BITS << 7);
    !(((word & REST) + REST) | word | REST)
}

/// Iterates over the positions of the set bits, lowest first.
pub(super) fn bits(mut word: u64) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let bit = (word != 0).then(|| word.trailing_zeros() as usize)?;
        word &= word - 1;
        Some(bit)
    })
}
