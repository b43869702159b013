//! A segment holds the entries whose [points](super::span) lie in its span, of which there are at most 64.
//!
//! For each entry, the segment stores one byte of the hash, called the tag, and the offset of the entry's record. A record is the encoded
//! entry, and is stored in one of the segment's [chunks](super::chunks). A lookup compares all tags at once, and reads a record only if its
//! tag matches. A small entry needs no allocation of its own.
//!
//! A record that grows by a few bytes shifts the rest of its chunk. When a record is removed, or grows further and is therefore rewritten
//! at the end, the last record takes its space if it fits. Otherwise the record leaves a hole. Once too much memory is unused, the segment
//! is compacted by rewriting its records.

mod prefetch;
mod records;
mod reshape;

pub(super) use prefetch::LARGE_LEVELS;
pub(super) use reshape::SegmentCursor;

use super::chunks::Chunks;
use super::content::{Body, Content};
use super::directory::SlotTotals;
use super::entry::{Entry, Object, View};
use super::entry_location::EntryLocation;
use super::large::{Large, LargeEntries};
use super::record::{self, Draft, NEVER, RECORD_MAX, Record, keys_equal};
use super::segment_index::{HINT_BYTES, Listing, SEGMENT_ENTRIES_MAX, Scope, SegmentId};
use super::size_classes::{Footprint, SizeClasses};
use super::span::Span;
use super::usage::{Tracking, Usage};
use crate::slot::Slot;
use machine::WallTime;
use wide::u8x16;

/// Up to 64 entries, which are found by their tags. The fields that a lookup reads come first.
#[derive(Debug)]
#[repr(C, align(64))]
pub(super) struct Segment {
    tags: [u8; SEGMENT_ENTRIES_MAX],
    offsets: [u16; SEGMENT_ENTRIES_MAX],
    /// The slot of each entry, if the span covers several slots.
    slots: Option<Box<[Slot; SEGMENT_ENTRIES_MAX]>>,
    len: u8,
    /// The total size of the holes in bytes.
    hole_bytes: u16,
    /// The records, with holes.
    chunks: Chunks,
    pub(super) span: Span,
    /// The time of the next expiry check, which is never after the earliest deadline. The expiry hints list the segment under this time.
    pub(super) walk_at: u64,
    /// The large entries. Boxed because few segments have any.
    large_entries: Option<Box<LargeEntries>>,
    /// A bitmap of the positions whose entries have an expiry.
    pub(super) expiring: u64,
    /// The segment's position in the index of each [`Scope`].
    pub(super) listings: [Listing; 2],
}

const _: () = assert!(size_of::<Segment>() == 320, "five cache lines");

/// The memory of a segment without its allocations. It includes an estimate of its share of the directory and of the segment index.
const SEGMENT_BYTES: usize = size_of::<Segment>() + 6 * size_of::<SegmentId>();

/// The amounts that a segment adds to the totals of its table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Totals {
    pub(super) len: usize,
    pub(super) expiring: usize,
    pub(super) bytes: usize,
}

impl Segment {
    pub(super) fn new(span: Span) -> Self {
        Self {
            tags: [0; _],
            offsets: [0; _],
            slots: span.is_shared().then(|| Box::new([Slot::default(); _])),
            len: 0,
            hole_bytes: 0,
            chunks: Chunks::default(),
            span,
            walk_at: NEVER,
            large_entries: None,
            expiring: 0,
            listings: Default::default(),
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

    /// The space of a removed record is not freed until the segment is compacted, but eviction must see the effect of each removal
    /// immediately to know when to stop. Half of the unused space is therefore not counted.
    #[inline]
    pub(super) fn totals(&self) -> Totals {
        let slots = self.slots.as_deref().map_or(0, size_of_val);
        let large_entries = self.large_entries.as_ref().map_or(0, |large_entries| large_entries.allocated());
        let hint = if self.expiring == 0 { 0 } else { HINT_BYTES + size_of::<SegmentId>() };
        let records = self.chunks.allocated() - self.unused_bytes() / 2;
        Totals {
            len: self.len(),
            expiring: self.expiring(),
            bytes: SEGMENT_BYTES + slots + records + large_entries + hint,
        }
    }

    const fn unused_bytes(&self) -> usize {
        self.hole_bytes as usize + self.chunks.spare()
    }

    /// Returns the totals of a slot that lies within the span.
    pub(super) fn slot_totals(&self, slot: Slot) -> SlotTotals {
        let positions = self.positions_in(slot);
        let len = positions.count_ones() as usize;
        let (own_large, all_large) = self.large_entries.as_ref().map_or((0, 0), |large_entries| {
            let places = bits(positions).filter_map(|at| self.record(at).outside());
            (places.map(|place| large_entries.get(place).cost()).sum(), large_entries.entry_bytes())
        });
        SlotTotals { len, bytes: own_large + (self.totals().bytes - all_large) * len / self.len().max(1) }
    }

    /// Returns a bitmap of the positions that hold entries.
    #[inline]
    fn positions(&self) -> u64 {
        u64::MAX.checked_shr(u64::BITS - u32::from(self.len)).unwrap_or(0)
    }

    /// Returns a bitmap of the positions whose entries belong to `slot`, which the span must overlap.
    pub(super) fn positions_in(&self, slot: Slot) -> u64 {
        let Some(slots) = &self.slots else { return self.positions() };
        slots[..self.len()].iter().rfold(0, |positions, other| positions << 1 | u64::from(*other == slot))
    }

    /// Returns the first slot at or after `from` that has an entry here. The span must not end before `from`.
    pub(super) fn occupied_from(&self, from: Slot) -> Option<Slot> {
        match &self.slots {
            Some(slots) => slots[..self.len()].iter().copied().filter(|slot| *slot >= from).min(),
            None => (self.len > 0).then(|| self.span.first_slot()),
        }
    }

    /// Returns the slot of the entry at a position.
    pub(super) fn slot(&self, at: usize) -> Slot {
        self.slots.as_ref().map_or_else(|| self.span.first_slot(), |slots| slots[at])
    }

    /// Returns the position of a key's entry.
    #[inline]
    pub(super) fn find(&self, location: EntryLocation, key: &[u8]) -> Option<usize> {
        self.tagged(location.hash).find(|at| {
            keys_equal(self.key_of(self.record(*at)), key)
                && self.slots.as_ref().is_none_or(|slots| slots[*at] == location.slot)
        })
    }

    /// Iterates over the positions whose tag matches `hash`.
    #[inline]
    pub(super) fn tagged(&self, hash: u32) -> impl Iterator<Item = usize> {
        let wanted = u8x16::splat(tag(hash));
        let rows =
            self.tags.as_chunks().0.iter().map(|tags| u8x16::from_array(*tags).simd_eq(wanted).to_bitmask());
        bits(rows.rfold(0, |matches, row| matches << 16 | u64::from(row)) & self.positions())
    }

    /// Returns the record at a position.
    #[inline]
    pub(super) fn record(&self, at: usize) -> Record<'_> {
        Record::at(self.chunks.at(self.offsets[at]))
    }

    /// Returns the key at a position.
    #[inline]
    pub(super) fn key(&self, at: usize) -> &[u8] {
        self.key_of(self.record(at))
    }

    #[inline]
    fn key_of<'a>(&'a self, record: Record<'a>) -> &'a [u8] {
        match record.key() {
            [] => self.key_in_large(record.outside()),
            key => key,
        }
    }

    #[inline(never)]
    fn key_in_large(&self, place: Option<usize>) -> &[u8] {
        place.map_or(&[], |place| self.large(place).key())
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
    #[inline(always)]
    pub(super) fn entry(&self, at: usize, track: Tracking, now: WallTime) -> Entry<'_> {
        let record = self.record(at);
        let (value, object) = match record.outside().map(|place| self.large(place)) {
            None => (View::Bytes(record.value()), None),
            Some(large) => (large.value(), large.object()),
        };
        Entry {
            key: self.key_of(record),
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
        Some(&mut self.chunks.at_mut(self.offsets[at])[start..end])
    }

    /// Calls [`Large::patch`] for the value at a position. Returns false if the value is stored in its record.
    pub(super) fn patch_large(
        &mut self,
        at: usize,
        offset: usize,
        bytes: &[u8],
        sizes: &mut SizeClasses,
    ) -> bool {
        let found = self.record(at).outside().zip(self.large_entries.as_mut());
        found.is_some_and(|(place, entries)| entries.edit(place, sizes, |large| large.patch(offset, bytes)))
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
        self.large_entries.as_mut()?.edit(place, sizes, |large| large.object_mut().map(edit))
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
        let bytes = self.chunks.at_mut(self.offsets[at]);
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
            record::set_deadline(self.chunks.at_mut(self.offsets[at]), deadline);
        }
        true
    }

    /// Adds an entry. The key must be new and the segment must not be full. Returns how many entries moved.
    pub(super) fn push(
        &mut self,
        location: EntryLocation,
        key: &[u8],
        value: Content<'_>,
        deadline: u64,
        used: Usage,
        sizes: &mut SizeClasses,
    ) -> usize {
        let at = self.add_position(location.slot, tag(location.hash));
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
                record::set_deadline(self.chunks.at_mut(self.offsets[at]), deadline);
            }
            return 0;
        }
        self.set_expiring(at, expires);
        let record = self.record(at);
        let (size, used, tag) = (record.size(), record.used(), record.tag());
        let mut copy = [0; RECORD_MAX];
        copy[..size].copy_from_slice(&self.chunks.at(self.offsets[at])[..size]);
        let record = Record::at(&copy);
        let draft = match record.outside() {
            Some(place) => Draft::outside(tag, record.key(), place, deadline, used),
            None => Draft::inside(tag, record.key(), record.value(), deadline, used),
        };
        self.write_draft(at, &draft, size)
    }

    /// Removes an entry. Returns its [`Large`] allocation, if it has one, and how many entries moved.
    pub(super) fn remove(&mut self, at: usize, sizes: &mut SizeClasses) -> (Option<Large>, usize) {
        let (large, filled) = self.remove_record(at, sizes);
        (large, self.maybe_compact().max(filled))
    }

    /// Removes all entries that have expired at `now` and passes each to `on_expired`. Returns how many entries were
    /// removed and how many moved.
    pub(super) fn take_expired(
        &mut self,
        now: WallTime,
        sizes: &mut SizeClasses,
        mut on_expired: impl FnMut(Slot, &[u8], Option<Box<dyn Object>>),
    ) -> (usize, usize) {
        let (mut count, mut moved) = (0, 0);
        // Iterate backwards, so that the entry swapped into a freed position has already been checked.
        for at in (0..self.len()).rev() {
            if self.expiring & (1 << at) != 0 && self.record(at).is_expired(now) {
                let object = self.record(at).outside().and_then(|place| self.take_object(place, sizes));
                on_expired(self.slot(at), self.key(at), object);
                moved += self.remove_record(at, sizes).1;
                count += 1;
            }
        }
        (count, if count > 0 { self.maybe_compact().max(moved) } else { 0 })
    }

    /// Takes the object out of a large entry that is about to be removed. The entry keeps its key.
    fn take_object(&mut self, place: usize, sizes: &mut SizeClasses) -> Option<Box<dyn Object>> {
        self.large_entries.as_mut()?.take_object(place, sizes)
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

/// Returns the tag of a hash. The tag is the lowest byte, because the hashes in a segment can have the same leading bits.
const fn tag(hash: u32) -> u8 {
    hash as u8
}

/// Iterates over the positions of the set bits, lowest first.
#[inline]
pub(super) fn bits(mut word: u64) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let bit = (word != 0).then(|| word.trailing_zeros() as usize)?;
        word &= word - 1;
        Some(bit)
    })
}
