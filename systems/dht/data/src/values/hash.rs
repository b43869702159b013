//! Hashes. A small hash is packed and keeps the insertion order, as in Redis. A larger one is a [`FieldBuckets`] or a [`FieldTable`].
//!
//! The packed form has one byte for the number of fields, one for the number of fields with an expiry, and then the
//! [fields](packed_fields). All forms store integers in binary, both as values and as [names](compact_name). This module encodes and decodes
//! the names, so the forms see only encoded names.

use crate::values::compact_name::{self, Encoder};
use crate::values::element::Element;
pub(crate) use crate::values::field::Field;
use crate::values::field_buckets::FieldBuckets;
pub(crate) use crate::values::field_table::FieldSearch;
use crate::values::field_table::FieldTable;
use crate::values::{Collection, Type, packed_fields};
use core::ops::Range;
use machine::Rng;
use state::table::{Object, Relocator};
use std::sync::Arc;

/// The maximum number of fields in a packed hash. The limit is low because a look-up searches the fields linearly.
const PACKED_FIELDS_MAX: usize = 128;

const HEADER: usize = 2;

/// A hash that is borrowed for reading.
#[derive(Clone, Copy, Debug)]
pub enum HashRef<'a> {
    Packed(&'a [u8]),
    Buckets(&'a FieldBuckets),
    Table(&'a FieldTable),
}

/// A field that was read from a hash. Its name and its value are canonical elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredField<'a> {
    pub name: Element<'a>,
    pub value: Element<'a>,
    /// The Unix time in milliseconds at which the field expires.
    pub expiry: Option<u64>,
}

impl<'a> StoredField<'a> {
    #[inline(always)]
    fn decode(Field { name, value, expiry }: Field<'a>) -> Self {
        Self { name: compact_name::decode(name), value, expiry }
    }

    /// Calls `visit` with the field under the name that the client sent.
    #[inline]
    pub(crate) fn with_text<R>(self, visit: impl FnOnce(Field<'_>) -> R) -> R {
        self.name.with_bytes(|name| visit(Field { name, value: self.value, expiry: self.expiry }))
    }
}

#[inline]
fn find_packed<'a>(bytes: &'a [u8], name: &[u8]) -> Option<(Range<usize>, Field<'a>)> {
    packed_fields::find(bytes, HEADER..bytes.len(), name)
}

/// Stores a field and returns whether it is new. Returns `None`, and changes nothing, if the packed form has no room.
#[inline]
fn set_packed(bytes: &mut Vec<u8>, field: Field<'_>) -> Option<bool> {
    let end = bytes.len();
    let (old, old_expiry) =
        find_packed(bytes, field.name).map_or((end..end, None), |(range, old)| (range, old.expiry));
    let is_new = old.is_empty();
    if (is_new && usize::from(bytes[0]) == PACKED_FIELDS_MAX)
        || end + field.record_length() > packed_fields::BYTES_MAX
    {
        return None;
    }
    let length = packed_fields::length(field);
    packed_fields::resize(bytes, old.clone(), length);
    packed_fields::write(field, &mut bytes[old.start..][..length]);
    bytes[0] += u8::from(is_new);
    bytes[1] = bytes[1] + u8::from(field.expiry.is_some()) - u8::from(old_expiry.is_some());
    Some(is_new)
}

impl<'a> HashRef<'a> {
    /// The value of a key that does not exist.
    pub(crate) const EMPTY: Self = Self::Packed(&[0; HEADER]);

    pub(crate) fn len(self) -> usize {
        match self {
            Self::Packed(bytes) => usize::from(bytes[0]),
            Self::Buckets(buckets) => buckets.len(),
            Self::Table(table) => table.len(),
        }
    }

    #[inline]
    pub(crate) fn get(self, name: &[u8]) -> Option<StoredField<'a>> {
        let mut encoder = Encoder::default();
        let name = encoder.encode(name);
        let field = match self {
            Self::Packed(bytes) => find_packed(bytes, name).map(|(_, field)| field),
            Self::Buckets(buckets) => buckets.get(name),
            Self::Table(table) => table.get(name),
        };
        field.map(StoredField::decode)
    }

    /// Begins to prefetch the memory that a look-up of this name will read. Returns the search if it has more steps.
    #[inline]
    pub(crate) fn prefetch(self, name: &[u8]) -> Option<FieldSearch<'a>> {
        match self {
            Self::Packed(_) => {}
            Self::Buckets(buckets) => buckets.prefetch(Encoder::default().encode(name)),
            Self::Table(table) => return Some(table.prefetch_segment(Encoder::default().encode(name))),
        }
        None
    }

    pub fn iter(self) -> impl Iterator<Item = StoredField<'a>> {
        self.encoded_fields().map(StoredField::decode)
    }

    fn encoded_fields(self) -> impl Iterator<Item = Field<'a>> {
        let (bytes, table) = match self {
            Self::Packed(bytes) => (&bytes[HEADER..], None),
            Self::Buckets(buckets) => (buckets.records(), None),
            Self::Table(table) => (&[][..], Some(table)),
        };
        packed_fields::iter(bytes).chain(table.into_iter().flat_map(FieldTable::iter))
    }

    /// Visits about `count` fields, or all fields of a packed hash. Returns the next cursor, or 0 at the end.
    pub(crate) fn scan(self, cursor: u64, count: usize, mut visit: impl FnMut(StoredField<'a>)) -> u64 {
        let visit = |field| visit(StoredField::decode(field));
        match self {
            Self::Packed(_) => {
                self.encoded_fields().for_each(visit);
                0
            }
            Self::Buckets(buckets) => buckets.scan(cursor, count, visit),
            Self::Table(table) => table.scan(cursor, count, visit),
        }
    }

    /// Returns a uniformly random field, or `None` if the hash is empty.
    pub(crate) fn random(self, random: &mut Rng) -> Option<StoredField<'a>> {
        let field = match self {
            _ if self.len() == 0 => None,
            Self::Packed(_) => self.encoded_fields().nth(random.below(self.len() as u64) as usize),
            Self::Buckets(buckets) => Some(buckets.random(random)),
            Self::Table(table) => Some(table.random(random)),
        };
        field.map(StoredField::decode)
    }

    /// Returns a lower bound on the earliest expiry of any field, or `None` if no field has an expiry.
    #[inline]
    pub fn next_expiry(self) -> Option<u64> {
        match self {
            Self::Packed([_, 0, ..]) | Self::Buckets(_) => None,
            Self::Packed(_) => self.encoded_fields().filter_map(|field| field.expiry).min(),
            Self::Table(table) => table.next_expiry(),
        }
    }
}

/// A hash that can be changed.
#[derive(Clone, Debug)]
pub(crate) enum Hash {
    Packed(Vec<u8>),
    Buckets(Arc<FieldBuckets>),
    /// The `Arc` makes a copy for another core O(1).
    Table(Arc<FieldTable>),
}

impl Default for Hash {
    fn default() -> Self {
        Self::unpack(&[0; HEADER])
    }
}

impl Hash {
    #[inline]
    pub(crate) fn as_ref(&self) -> HashRef<'_> {
        match self {
            Self::Packed(bytes) => HashRef::Packed(bytes),
            Self::Buckets(buckets) => HashRef::Buckets(buckets),
            Self::Table(table) => HashRef::Table(table),
        }
    }

    /// Stores a field and returns whether it is new. `seed` is the table's hash seed, used if the hash outgrows the packed form.
    #[inline]
    pub(crate) fn set(&mut self, field: Field<'_>, seed: u64) -> bool {
        let mut encoder = Encoder::default();
        let field = Field { name: encoder.encode(field.name), value: field.value.canonical(), ..field };
        let is_new = match self {
            Self::Packed(bytes) => set_packed(bytes, field),
            Self::Buckets(buckets) => Arc::make_mut(buckets).set(field),
            Self::Table(table) => Some(Arc::make_mut(table).set(field)),
        };
        is_new.unwrap_or_else(|| self.grow(field, seed))
    }

    /// Changes to a form that has room for an encoded field, and stores the field. Returns whether it is new.
    #[cold]
    fn grow(&mut self, field: Field<'_>, seed: u64) -> bool {
        let len = self.as_ref().len();
        let fields = || self.as_ref().encoded_fields().chain([field]);
        *self = if len == PACKED_FIELDS_MAX
            && let Some(buckets) = FieldBuckets::collect(fields())
        {
            Self::Buckets(Arc::new(buckets))
        } else {
            let mut table = FieldTable::new(seed);
            fields().for_each(|field| _ = table.set(field));
            Self::Table(Arc::new(table))
        };
        self.as_ref().len() > len
    }

    /// Sets or removes the expiry of a field. Returns whether the field exists.
    pub(crate) fn set_expiry(&mut self, name: &[u8], expiry: Option<u64>, seed: u64) -> bool {
        if let Self::Table(table) = self
            && Arc::make_mut(table).overwrite_expiry(Encoder::default().encode(name), expiry)
        {
            return true;
        }
        let Some(value) = self.as_ref().get(name).map(|field| field.value.to_vec()) else { return false };
        self.set(Field::new(name, &value, expiry), seed);
        true
    }

    /// Returns whether the field existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        let mut encoder = Encoder::default();
        let name = encoder.encode(name);
        let bytes = match self {
            Self::Buckets(buckets) => return Arc::make_mut(buckets).remove(name),
            Self::Table(table) => return Arc::make_mut(table).remove(name),
            Self::Packed(bytes) => bytes,
        };
        let Some((range, field)) = find_packed(bytes, name) else {
            return false;
        };
        bytes[1] -= u8::from(field.expiry.is_some());
        bytes[0] -= 1;
        bytes.drain(range);
        true
    }

    /// Visits the next fields until `visit` returns false, and frees the visited parts. This destroys the hash, so call it only on a copy.
    /// `cursor` is 0 in the first call. Returns whether all fields have been visited. Only a table needs several calls.
    pub(crate) fn drain_some(
        &mut self,
        cursor: &mut u64,
        mut visit: impl FnMut(StoredField<'_>) -> bool,
    ) -> bool {
        if let Self::Table(table) = self {
            return Arc::make_mut(table).drain_some(cursor, |field| visit(StoredField::decode(field)));
        }
        self.as_ref().iter().for_each(|field| _ = visit(field));
        true
    }

    /// Removes expired fields, and passes their names to `gone`. In a `FieldTable`, at most `segments_max` segments (blocks of a few dozen
    /// fields) are processed.
    pub(crate) fn remove_expired(&mut self, now_ms: u64, segments_max: usize, mut gone: impl FnMut(&[u8])) {
        if let Self::Table(table) = self {
            let gone = |name: &[u8]| compact_name::decode(name).with_bytes(&mut gone);
            return Arc::make_mut(table).remove_expired(now_ms, segments_max, gone);
        }
        for field in self.clone().as_ref().encoded_fields().filter(|field| field.is_expired(now_ms)) {
            compact_name::decode(field.name).with_bytes(|name| {
                gone(name);
                self.remove(name);
            });
        }
    }
}

impl Collection for Hash {
    const TYPE: Type = Type::Hash;

    fn unpack(bytes: &[u8]) -> Self {
        // Reserve room for one more short field.
        let mut copy = Vec::with_capacity(bytes.len() + 128);
        copy.extend_from_slice(bytes);
        Self::Packed(copy)
    }

    fn packed(&self) -> Option<&[u8]> {
        if let Self::Packed(bytes) = self { Some(bytes) } else { None }
    }

    fn is_empty(&self) -> bool {
        self.as_ref().len() == 0
    }

    fn free_some(&mut self) -> bool {
        if let Self::Table(table) = self {
            Arc::get_mut(table).is_some_and(FieldTable::free_some)
        } else {
            false
        }
    }

    #[inline]
    fn next_expiry(&self) -> Option<u64> {
        self.as_ref().next_expiry()
    }
}

impl Object for Hash {
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Packed(bytes) => bytes.len(),
                Self::Buckets(buckets) => buckets.bytes(),
                Self::Table(table) => size_of::<FieldTable>() + table.bytes(),
            }
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn block_bytes(&self) -> usize {
        match self {
            Self::Packed(bytes) => bytes.len(),
            Self::Buckets(buckets) => buckets.block_bytes(),
            Self::Table(table) => table.block_bytes(),
        }
    }

    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        match self {
            Self::Packed(bytes) => relocator.vec(bytes),
            Self::Buckets(buckets) => Arc::get_mut(buckets)?.relocate(relocator),
            Self::Table(table) => {
                return Arc::get_mut(table)?.relocate(from as usize, relocator).map(|next| next as u64);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests;
