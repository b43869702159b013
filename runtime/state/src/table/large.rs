//! Large entries, which do not fit into a record and have their own allocation. A value of at least [`BLOB_MIN`] bytes
//! is stored as a reference-counted blob. The record holds only an index into the segment's list of large entries. Free
//! indexes are reused, so the list never needs more elements than a segment has records.

use super::content::Body;
use super::entry::{Object, Value, View};
use super::relocation::Relocator;
use super::room::{make_room, size_class_bytes};
use super::size_classes::{Footprint, SizeClasses};
use machine::Blob;
use machine::blob::BLOB_MIN;

/// The memory overhead of a blob: one allocation for its reference count and vector, and one for [`Shared`].
const BLOB_OVERHEAD: usize = 48 + size_class_bytes(size_of::<Shared>());

/// The large entries of one segment.
#[derive(Debug, Default)]
pub(super) struct LargeEntries {
    places: Vec<Option<Large>>,
    /// The memory allocated by the entries in bytes, excluding `places` itself.
    bytes: usize,
}

#[derive(Debug)]
pub(super) enum Large {
    /// The key followed by the value.
    Bytes {
        key_len: u32,
        bytes: Box<[u8]>,
    },
    /// A value that is shared instead of copied.
    Blob(Box<Shared>),
    Object(Box<Structured>),
}

/// An object with its key.
#[derive(Debug)]
pub(super) struct Structured {
    key: Box<[u8]>,
    value: Box<dyn Object>,
}

/// A blob with its key. It is boxed to keep [`Large`] small, and the extra allocation is negligible next to the blob.
#[derive(Debug)]
pub(super) struct Shared {
    key: Box<[u8]>,
    value: Blob,
}

impl Large {
    pub(super) fn new(key: &[u8], body: Body<'_>) -> Self {
        let value = match body {
            Body::Bytes(value) => value,
            Body::Object(value) => return Self::Object(Box::new(Structured { key: key.into(), value })),
        };
        if value.as_bytes().len() >= BLOB_MIN {
            let value = match value {
                Value::Blob(blob) => blob,
                Value::Bytes(bytes) => Blob::from(bytes.to_vec()),
            };
            return Self::Blob(Box::new(Shared { key: key.into(), value }));
        }
        let key_len = u32::try_from(key.len()).expect("keys are shorter than 4 GiB");
        Self::Bytes { key_len, bytes: [key, value.as_bytes()].concat().into() }
    }

    pub(super) fn key(&self) -> &[u8] {
        match self {
            Self::Bytes { key_len, bytes } => &bytes[..*key_len as usize],
            Self::Blob(shared) => &shared.key,
            Self::Object(object) => &object.key,
        }
    }

    pub(super) fn value(&self) -> View<'_> {
        match self {
            Self::Bytes { key_len, bytes } => View::Bytes(&bytes[*key_len as usize..]),
            Self::Blob(shared) => View::Blob(&shared.value),
            Self::Object(_) => View::Bytes(&[]),
        }
    }

    pub(super) fn object(&self) -> Option<&dyn Object> {
        if let Self::Object(object) = self { Some(&*object.value) } else { None }
    }

    pub(super) fn into_object(self) -> Option<Box<dyn Object>> {
        if let Self::Object(object) = self { Some(object.value) } else { None }
    }

    /// Returns the key and, if the value is an object, the object.
    pub(super) fn into_parts(self) -> (Vec<u8>, Option<Box<dyn Object>>) {
        (self.key().to_vec(), self.into_object())
    }

    /// Returns the mutable bytes of the value, or `None` for a blob or an object.
    pub(super) fn value_mut(&mut self) -> Option<&mut [u8]> {
        match self {
            Self::Bytes { key_len, bytes } => Some(&mut bytes[*key_len as usize..]),
            Self::Blob(_) | Self::Object(_) => None,
        }
    }

    /// Relocates the entry's heap blocks. If an object was only partly relocated, returns the position at which to
    /// continue.
    pub(super) fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        match self {
            Self::Bytes { bytes, .. } => relocator.boxed(bytes),
            Self::Blob(shared) => {
                let bytes = shared.value.len();
                let address = |blob: &Blob| blob.as_ptr().addr();
                relocator.relocate(&mut shared.value, bytes, address, |blob| blob.to_vec().into());
            }
            Self::Object(object) => return object.value.relocate(from, relocator),
        }
        None
    }

    #[inline]
    pub(super) fn footprint(&self) -> Footprint {
        let block = match self {
            Self::Bytes { bytes, .. } => bytes.len(),
            Self::Blob(shared) => shared.value.len(),
            Self::Object(object) => object.value.block_bytes(),
        };
        Footprint { block, bytes: self.cost() }
    }

    /// Returns the allocated memory in bytes.
    pub(super) fn cost(&self) -> usize {
        match self {
            Self::Bytes { bytes, .. } => size_class_bytes(bytes.len()),
            Self::Blob(shared) => {
                size_class_bytes(shared.key.len()) + size_class_bytes(shared.value.len()) + BLOB_OVERHEAD
            }
            Self::Object(object) => {
                size_class_bytes(object.key.len()) + size_of::<Structured>() + object.value.bytes()
            }
        }
    }
}

impl LargeEntries {
    pub(super) fn get(&self, place: usize) -> &Large {
        self.places[place].as_ref().expect("a record refers to an occupied index")
    }

    pub(super) fn get_mut(&mut self, place: usize) -> &mut Large {
        self.places[place].as_mut().expect("a record refers to an occupied index")
    }

    /// Changes an object and accounts for its new size. Returns `None` if the value is not an object.
    #[inline]
    pub(super) fn edit_object<R>(
        &mut self,
        place: usize,
        sizes: &mut SizeClasses,
        edit: impl FnOnce(&mut dyn Object) -> R,
    ) -> Option<R> {
        let large = self.get_mut(place);
        let before = large.footprint();
        let Large::Object(object) = large else { return None };
        let result = edit(&mut *object.value);
        let after = large.footprint();
        sizes.remove(before);
        sizes.add(after);
        sizes.count_turnover(after.bytes.abs_diff(before.bytes));
        self.bytes = self.bytes + after.bytes - before.bytes;
        Some(result)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Large> {
        self.places.iter().flatten()
    }

    pub(super) fn places_from(&mut self, place: usize) -> &mut [Option<Large>] {
        self.places.get_mut(place..).unwrap_or_default()
    }

    pub(super) fn relocate_places(&mut self, relocator: &mut Relocator) {
        relocator.vec(&mut self.places);
    }

    /// Stores an entry and returns its index.
    pub(super) fn put(&mut self, large: Large) -> usize {
        self.bytes += large.cost();
        let place = match self.places.iter().position(Option::is_none) {
            Some(place) => place,
            None => {
                make_room(&mut self.places);
                self.places.push(None);
                self.places.len() - 1
            }
        };
        self.places[place] = Some(large);
        place
    }

    /// Removes and returns the entry at an index.
    pub(super) fn take(&mut self, place: usize) -> Large {
        let large = self.places[place].take().expect("a record refers to an occupied index");
        self.bytes -= large.cost();
        while self.places.last().is_some_and(Option::is_none) {
            self.places.pop();
        }
        large
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Returns the allocated memory in bytes.
    pub(super) fn allocated(&self) -> usize {
        size_of::<Self>() + self.places.capacity() * size_of::<Option<Large>>() + self.bytes
    }

    /// Recomputes [`allocated`](Self::allocated) from the entries.
    #[cfg(test)]
    pub(super) fn recounted(&self) -> usize {
        let costs: usize = self.iter().map(Large::cost).sum();
        size_of::<Self>() + self.places.capacity() * size_of::<Option<Large>>() + costs
    }
}
