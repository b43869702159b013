//! Large entries, which have their own allocation because they do not fit into a record (the inline encoding of an entry). A value of at
//! least [`BLOB_MIN`] bytes is stored as a reference-counted blob. The record holds an index into the segment's list of large entries, and
//! usually the key. Free indexes are reused, so the list never needs more elements than a segment has records.

use super::cache_line::prefetch_line;
use super::content::Body;
use super::entry::{Object, Value, View};
use super::record;
use super::relocation::Relocator;
use super::room::{make_room, size_class_bytes};
use super::size_classes::{Footprint, SizeClasses};
use core::ops::Range;
use machine::Blob;
use machine::blob::BLOB_MIN;

/// The memory overhead of a blob: one allocation for its reference count and vector, and one for the [`Blob`] itself.
const BLOB_OVERHEAD: usize = 48 + size_class_bytes(size_of::<Blob>());

/// Marks a key of 255 bytes or more. The first byte of [`Large::Bytes`] is normally the key's length. If it is this marker, the length
/// follows as a `u32`.
const LONG_KEY: u8 = u8::MAX;

/// The large entries of one segment.
#[derive(Debug, Default)]
pub(super) struct LargeEntries {
    /// The entries by index. A free index holds a [vacant](Large::is_vacant) placeholder instead of `None`, because `Option<Large>` would
    /// be larger than `Large`.
    places: Vec<Large>,
    /// A bitmap of the indexes that are in use. Searching `places` instead would read up to 16 cache lines.
    occupied: u64,
    /// The memory allocated by the entries in bytes, excluding `places` itself.
    bytes: usize,
}

#[derive(Debug)]
pub(super) enum Large {
    /// The length of the key (see [`LONG_KEY`]), the key and the value.
    Bytes(Box<[u8]>),
    Indirect(Box<Indirect>),
}

const _: () = assert!(size_of::<Large>() == 2 * size_of::<usize>(), "`Large` must stay two words long");

/// A large entry whose value is a blob or an object, and is therefore allocated separately from the key.
#[derive(Debug)]
pub(super) struct Indirect {
    key: Box<[u8]>,
    value: IndirectValue,
}

#[derive(Debug)]
enum IndirectValue {
    /// A value that is shared instead of copied. The blob is boxed so that this variant does not enlarge the enum for entries that hold an
    /// object. The box's cost is negligible compared with the size of the blob.
    Blob(Box<Blob>),
    Object(Box<dyn Object>),
}

/// Returns the position of the key in [`Large::Bytes`]. The value follows it.
#[inline]
fn key_range(bytes: &[u8]) -> Range<usize> {
    match *bytes {
        [LONG_KEY, a, b, c, d, ..] => 5..5 + u32::from_le_bytes([a, b, c, d]) as usize,
        _ => 1..1 + usize::from(bytes[0]),
    }
}

impl Large {
    /// Whether a key belongs into the entry's own allocation instead of its record. That is so if the key is too long for a record, or if
    /// it fits into the space by which the allocator rounds up the value.
    pub(super) fn should_hold_key(key: &[u8], body: &Body<'_>) -> bool {
        let is_free = |len: usize| len < BLOB_MIN && 1 + key.len() + len <= size_class_bytes(1 + len);
        !record::fits(key.len(), 0) || matches!(body, Body::Bytes(value) if is_free(value.as_bytes().len()))
    }

    pub(super) fn new(key: &[u8], body: Body<'_>) -> Self {
        let value = match body {
            Body::Bytes(value) if value.as_bytes().len() < BLOB_MIN => {
                return Self::joined(key, value.as_bytes());
            }
            Body::Bytes(Value::Bytes(bytes)) => IndirectValue::Blob(Box::new(bytes.to_vec().into())),
            Body::Bytes(Value::Blob(blob)) => IndirectValue::Blob(Box::new(blob)),
            Body::Object(object) => IndirectValue::Object(object),
        };
        Self::Indirect(Box::new(Indirect { key: key.into(), value }))
    }

    fn joined(key: &[u8], value: &[u8]) -> Self {
        let [a, b, c, d] = u32::try_from(key.len()).expect("keys are shorter than 4 GiB").to_le_bytes();
        let length: &[u8] = if key.len() < LONG_KEY.into() { &[a] } else { &[LONG_KEY, a, b, c, d] };
        Self::Bytes([length, key, value].concat().into())
    }

    fn vacant() -> Self {
        Self::Bytes(Box::default())
    }

    /// Whether this is the placeholder for a free index.
    fn is_vacant(&self) -> bool {
        matches!(self, Self::Bytes(bytes) if bytes.is_empty())
    }

    #[inline]
    pub(super) fn prefetch(&self) {
        match self {
            Self::Bytes(bytes) => prefetch_line(&bytes[0]),
            Self::Indirect(entry) => prefetch_line(&**entry),
        }
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => &bytes[key_range(bytes)],
            Self::Indirect(entry) => &entry.key,
        }
    }

    #[inline]
    pub(super) fn value(&self) -> View<'_> {
        match self {
            Self::Bytes(bytes) => View::Bytes(&bytes[key_range(bytes).end..]),
            Self::Indirect(entry) => match &entry.value {
                IndirectValue::Blob(blob) => View::Blob(blob),
                IndirectValue::Object(_) => View::Bytes(&[]),
            },
        }
    }

    #[inline]
    pub(super) fn object(&self) -> Option<&dyn Object> {
        let Self::Indirect(entry) = self else { return None };
        if let IndirectValue::Object(object) = &entry.value { Some(&**object) } else { None }
    }

    #[inline]
    pub(super) fn object_mut(&mut self) -> Option<&mut dyn Object> {
        let Self::Indirect(entry) = self else { return None };
        if let IndirectValue::Object(object) = &mut entry.value { Some(&mut **object) } else { None }
    }

    pub(super) fn into_object(self) -> Option<Box<dyn Object>> {
        let Self::Indirect(entry) = self else { return None };
        if let IndirectValue::Object(object) = entry.value { Some(object) } else { None }
    }

    /// Returns the mutable bytes of the value, or `None` for a blob or an object.
    pub(super) fn value_mut(&mut self) -> Option<&mut [u8]> {
        let Self::Bytes(bytes) = self else { return None };
        let start = key_range(bytes).end;
        Some(&mut bytes[start..])
    }

    /// Overwrites or extends the value from `offset` on. Returns false, and changes nothing, if the value is an object or would have to
    /// become a blob.
    pub(super) fn patch(&mut self, offset: usize, bytes: &[u8]) -> bool {
        let write = |mut buffer: Vec<u8>, start: usize| {
            buffer.resize(buffer.len().max(start + bytes.len()), 0);
            buffer[start..][..bytes.len()].copy_from_slice(bytes);
            buffer
        };
        match self {
            Self::Bytes(_) if offset + bytes.len() >= BLOB_MIN => return false,
            Self::Bytes(joined) => {
                let start = key_range(joined).end + offset;
                let mut buffer = core::mem::take(joined).into_vec();
                // The allocator copies the block only when it outgrows its size class.
                buffer.reserve_exact((start + bytes.len()).saturating_sub(buffer.len()));
                *joined = write(buffer, start).into();
            }
            Self::Indirect(entry) => {
                let IndirectValue::Blob(blob) = &mut entry.value else { return false };
                // `into_vec` copies the bytes only if the blob is shared.
                **blob = write(core::mem::replace(&mut **blob, Vec::new().into()).into_vec(), offset).into();
            }
        }
        true
    }

    /// Relocates the entry's heap blocks. If an object was only partly relocated, returns the position at which to
    /// continue.
    pub(super) fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        match self {
            Self::Bytes(bytes) if bytes.is_empty() => {}
            Self::Bytes(bytes) => relocator.boxed(bytes),
            Self::Indirect(entry) => match &mut entry.value {
                IndirectValue::Blob(blob) => {
                    let bytes = blob.len();
                    let address = |blob: &Blob| blob.as_ptr().addr();
                    relocator.relocate(&mut **blob, bytes, address, |blob| blob.to_vec().into());
                }
                IndirectValue::Object(object) => return object.relocate(from, relocator),
            },
        }
        None
    }

    #[inline]
    pub(super) fn footprint(&self) -> Footprint {
        let entry = match self {
            Self::Bytes(bytes) => {
                return Footprint { block: bytes.len(), bytes: size_class_bytes(bytes.len()) };
            }
            Self::Indirect(entry) => entry,
        };
        let (block, value_bytes) = match &entry.value {
            IndirectValue::Blob(blob) => (blob.len(), size_class_bytes(blob.len()) + BLOB_OVERHEAD),
            IndirectValue::Object(object) => (object.block_bytes(), object.bytes()),
        };
        Footprint { block, bytes: size_of::<Indirect>() + size_class_bytes(entry.key.len()) + value_bytes }
    }

    /// Returns the allocated memory in bytes.
    pub(super) fn cost(&self) -> usize {
        self.footprint().bytes
    }
}

impl LargeEntries {
    pub(super) fn get(&self, place: usize) -> &Large {
        &self.places[place]
    }

    #[inline]
    pub(super) fn get_mut(&mut self, place: usize) -> &mut Large {
        &mut self.places[place]
    }

    /// Changes an entry and accounts for its new size.
    #[inline]
    pub(super) fn edit<R>(
        &mut self,
        place: usize,
        sizes: &mut SizeClasses,
        edit: impl FnOnce(&mut Large) -> R,
    ) -> R {
        let large = self.get_mut(place);
        let before = large.footprint();
        let result = edit(large);
        let after = large.footprint();
        sizes.remove(before);
        sizes.add(after);
        sizes.count_turnover(after.bytes.abs_diff(before.bytes));
        self.bytes = self.bytes + after.bytes - before.bytes;
        result
    }

    /// If the value is an object, replaces it by an empty value and returns it.
    pub(super) fn take_object(&mut self, place: usize, sizes: &mut SizeClasses) -> Option<Box<dyn Object>> {
        let large = &mut self.places[place];
        let remains = large.object().map(|_| Large::joined(large.key(), &[]))?;
        sizes.remove(large.footprint());
        sizes.add(remains.footprint());
        self.bytes = self.bytes + remains.cost() - large.cost();
        core::mem::replace(large, remains).into_object()
    }

    /// Returns the sum of the entries' costs.
    pub(super) const fn entry_bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Large> {
        self.places.iter().filter(|large| !large.is_vacant())
    }

    pub(super) fn into_objects(self) -> impl Iterator<Item = Box<dyn Object>> {
        self.places.into_iter().filter_map(Large::into_object)
    }

    pub(super) fn places_from(&mut self, place: usize) -> &mut [Large] {
        self.places.get_mut(place..).unwrap_or_default()
    }

    pub(super) fn relocate_places(&mut self, relocator: &mut Relocator) {
        relocator.vec(&mut self.places);
    }

    /// Stores an entry and returns its index.
    pub(super) fn put(&mut self, large: Large) -> usize {
        self.bytes += large.cost();
        let place = self.occupied.trailing_ones() as usize;
        self.occupied |= 1 << place;
        if let Some(vacant) = self.places.get_mut(place) {
            *vacant = large;
        } else {
            make_room(&mut self.places);
            self.places.push(large);
        }
        place
    }

    /// Removes and returns the entry at an index.
    pub(super) fn take(&mut self, place: usize) -> Large {
        let large = core::mem::replace(&mut self.places[place], Large::vacant());
        assert!(!large.is_vacant(), "a record refers to a vacant index");
        self.bytes -= large.cost();
        self.occupied &= !(1 << place);
        self.places.truncate((u64::BITS - self.occupied.leading_zeros()) as usize);
        large
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Returns the allocated memory in bytes.
    pub(super) fn allocated(&self) -> usize {
        size_of::<Self>() + self.places.capacity() * size_of::<Large>() + self.bytes
    }

    /// Recomputes [`allocated`](Self::allocated) from the entries.
    #[cfg(test)]
    pub(super) fn recounted(&self) -> usize {
        let costs: usize = self.iter().map(Large::cost).sum();
        size_of::<Self>() + self.places.capacity() * size_of::<Large>() + costs
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn keys_of_short_and_long_lengths_are_separated_from_their_values() {
        for length in [0, 1, 254, 255, 256, 70_000] {
            let key = vec![LONG_KEY; length];
            let mut large = Large::new(&key, Body::Bytes(Value::Bytes(b"value")));
            assert_eq!(large.key(), key);
            assert_matches!(large.value(), View::Bytes(b"value"));
            assert_eq!(large.value_mut().as_deref(), Some(&b"value"[..]));
        }
    }
}
