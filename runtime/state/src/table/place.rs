//! Methods that look up an entry once and then access it by its position. They are for callers that handle expiry and
//! value types themselves.
//!
//! These methods never remove an expired entry implicitly, so the caller can log each removal.

use super::content::{Attributes, Content, Detached};
use super::entry::{Entry, Object, Value, View};
use super::large::Large;
use super::record::NEVER;
use super::segment::Segment;
use super::segment_index::SegmentId;
use super::usage::Usage;
use super::{EntryLocation, Table};
use machine::{Blob, WallTime};

/// The position of an existing entry. It is valid until an entry is added to or removed from the table.
///
/// Passing an outdated place to a method accesses the wrong entry or panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    segment: SegmentId,
    at: u8,
}

impl Place {
    #[inline]
    pub(super) fn new(segment: SegmentId, at: usize) -> Self {
        Self { segment, at: at as u8 }
    }

    #[inline]
    fn at(self) -> usize {
        usize::from(self.at)
    }
}

impl Table {
    /// Finds the entry of a key, even if it has expired.
    #[must_use]
    #[inline]
    pub fn place_of(&self, location: EntryLocation, key: &[u8]) -> Option<Place> {
        self.find(location, key).map(|(segment, at)| Place::new(segment, at))
    }

    /// Returns the entry at a place.
    #[must_use]
    #[inline(always)]
    pub fn entry_at(&self, place: Place, now: WallTime) -> Entry<'_> {
        self.segments[place.segment].entry(place.at(), self.track, now)
    }

    /// Marks an entry as used. Returns false, and marks nothing, if it has expired.
    #[inline]
    pub fn touch(&mut self, place: Place, now: WallTime) -> bool {
        self.mark_used(place.segment, place.at(), now)
    }

    /// Sets an entry's idle time if the table tracks recency, or its access counter if the table tracks frequency. The other argument is
    /// ignored. The idle time is capped at 97 days.
    pub fn set_usage(
        &mut self,
        place: Place,
        idle_seconds: Option<u64>,
        frequency: Option<u8>,
        now: WallTime,
    ) {
        let update = |usage: Usage| usage.with(self.track, idle_seconds, frequency, now);
        self.segments[place.segment].mark_used(place.at(), now, update);
    }

    /// Stores a value. `place` must be the result of [`place_of`](Self::place_of) for this key.
    #[inline]
    pub fn put(
        &mut self,
        (location, key): (EntryLocation, &[u8]),
        place: Option<Place>,
        content: Content<'_>,
        expiry: Option<WallTime>,
        now: WallTime,
    ) {
        let deadline = expiry.map_or(NEVER, WallTime::micros);
        match place {
            Some(place) => self.replace(place.segment, place.at(), key, content, deadline),
            None => self.insert(location, key, content, deadline, Usage::fresh(self.track, now)),
        }
    }

    /// Like [`put`](Self::put), for a copy of an entry that keeps its attributes.
    pub fn put_copy(
        &mut self,
        (location, key): (EntryLocation, &[u8]),
        place: Option<Place>,
        value: &[u8],
        Attributes { tag, deadline, usage }: Attributes,
    ) {
        let content = Content::bytes(tag, Value::Bytes(value));
        let Some(place) = place else { return self.insert(location, key, content, deadline, usage) };
        self.replace(place.segment, place.at(), key, content, deadline);
        self.segments[place.segment].mark_used(place.at(), WallTime::default(), |_| usage);
    }

    /// Sets or removes the expiry of an entry.
    pub fn set_expiry(&mut self, place: Place, expiry: Option<WallTime>) {
        let deadline = expiry.map_or(NEVER, WallTime::micros);
        self.change(place.segment, deadline, |segment, _| segment.set_deadline(place.at(), deadline));
    }

    /// Returns the bytes of a value for modification in place, or `None` for a blob or an object.
    #[inline]
    pub fn bytes_mut(&mut self, place: Place) -> Option<&mut [u8]> {
        self.segments[place.segment].value_mut(place.at())
    }

    /// Overwrites or extends a value from `offset` on, and fills any gap with zeros. Returns false, and changes nothing, if the value must
    /// be stored again with [`put`](Self::put) instead.
    pub fn patch(&mut self, place: Place, offset: usize, bytes: &[u8]) -> bool {
        if let Some(part) =
            self.bytes_mut(place).and_then(|value| value.get_mut(offset..offset + bytes.len()))
        {
            part.copy_from_slice(bytes);
            return true;
        }
        let segment = &mut self.segments[place.segment];
        let before = segment.totals();
        let is_done = segment.patch_large(place.at(), offset, bytes, &mut self.sizes);
        self.count(place.segment, before, self.segments[place.segment].totals());
        is_done
    }

    /// Changes an object and accounts for its new size. Returns `None` if the value is not an object.
    #[inline]
    pub fn edit_object<R>(&mut self, place: Place, edit: impl FnOnce(&mut dyn Object) -> R) -> Option<R> {
        let segment = &mut self.segments[place.segment];
        let before = segment.totals();
        let result = segment.edit_object(place.at(), &mut self.sizes, edit);
        self.count(place.segment, before, self.segments[place.segment].totals());
        result
    }

    /// Removes an entry. If its value is an object, the object is returned so that the caller can free it in steps.
    pub fn remove_at(&mut self, place: Place) -> Option<Box<dyn Object>> {
        self.take(place.segment, place.at()).and_then(Large::into_object)
    }

    /// Removes an entry and returns it. An object or a blob is not copied.
    pub fn detach(&mut self, place: Place) -> Detached {
        let entry = self.entry_at(place, WallTime::default());
        let (tag, expiry, usage) = (entry.tag(), entry.expiry, entry.usage);
        let value = owned(entry.value);
        let content = match self.remove_at(place) {
            Some(object) => Content::object(tag, object),
            None => Content::bytes(tag, value),
        };
        Detached { content, expiry, usage }
    }

    /// Returns a copy of an entry.
    #[must_use]
    pub fn duplicate(&self, place: Place) -> Detached {
        let entry = self.entry_at(place, WallTime::default());
        let content = match entry.object() {
            Some(object) => Content::object(entry.tag(), object.duplicate()),
            None => Content::bytes(entry.tag(), owned(entry.value)),
        };
        Detached { content, expiry: entry.expiry, usage: entry.usage }
    }

    /// Stores a detached entry with its expiry and its usage data. The key must not be in the table.
    pub fn attach(&mut self, location: EntryLocation, key: &[u8], entry: Detached) {
        debug_assert!(self.place_of(location, key).is_none(), "a key has one entry");
        self.insert(location, key, entry.content, entry.expiry.map_or(NEVER, WallTime::micros), entry.usage);
    }

    #[inline]
    pub(super) fn insert(
        &mut self,
        location: EntryLocation,
        key: &[u8],
        content: Content<'_>,
        deadline: u64,
        used: Usage,
    ) {
        let segment = self.split_while(location.slot, location.hash, Segment::is_full);
        self.change(segment, deadline, |segment, sizes| {
            segment.push(location, key, content, deadline, used, sizes)
        });
    }

    /// Replaces a value and keeps its usage data. If the old and the new value have the same length, the bytes are overwritten in place
    /// where possible.
    #[inline]
    pub(super) fn replace(
        &mut self,
        segment: SegmentId,
        at: usize,
        key: &[u8],
        content: Content<'_>,
        deadline: u64,
    ) {
        let found = &mut self.segments[segment];
        if found.overwrite(at, &content, deadline) {
            self.hints.not_after(segment, found, deadline);
            return;
        }
        let used = found.record(at).used();
        self.change(segment, deadline, |segment, sizes| {
            segment.replace(at, key, content, deadline, used, sizes)
        });
    }
}

fn owned(value: View<'_>) -> Value<'static> {
    Value::Blob(match value {
        View::Bytes(bytes) => Blob::from(bytes.to_vec()),
        View::Blob(blob) => blob.clone(),
    })
}
