//! Hashes. A small hash is packed and keeps the insertion order, as in Redis. A larger one is a [`FieldTable`].
//!
//! The packed form has one byte for the number of fields, one for the number of fields with an expiry, and then the fields. Each field is
//! encoded as a *record* (see `field.rs`), preceded by the record's length as a varint. In both forms, a value that is the text of an
//! integer is stored in binary.

pub(crate) use crate::values::field::Field;
pub(crate) use crate::values::field_table::FieldSearch;
use crate::values::field_table::FieldTable;
use crate::values::{Collection, Type, varint};
use core::ops::Range;
use machine::Rng;
use state::table::{Object, Relocator};
use std::sync::Arc;

/// The maximum number of fields and of bytes in a packed hash. The limits are low because a look-up searches the fields linearly, and a
/// change copies them all.
const PACKED_FIELDS_MAX: usize = 128;
const PACKED_BYTES_MAX: usize = 8 * 1024;

const HEADER: usize = 2;

/// A hash that is borrowed for reading.
#[derive(Clone, Copy, Debug)]
pub enum HashRef<'a> {
    Packed(&'a [u8]),
    Table(&'a FieldTable),
}

/// Returns the records of a packed hash with their byte ranges. Each range includes the varint that precedes the record.
#[inline]
fn packed_records(bytes: &[u8]) -> impl Iterator<Item = (Range<usize>, &[u8])> {
    let mut rest = bytes.get(HEADER..).unwrap_or_default();
    core::iter::from_fn(move || {
        let start = bytes.len() - rest.len();
        let length = (!rest.is_empty()).then(|| varint::take(&mut rest))?;
        let record = rest.split_off(..length as usize)?;
        Some((start..bytes.len() - rest.len(), record))
    })
}

#[inline]
fn find_packed<'a>(bytes: &'a [u8], name: &[u8]) -> Option<(Range<usize>, Field<'a>)> {
    let (range, record) = packed_records(bytes).find(|(_, record)| Field::name_in(record) == name)?;
    Some((range, Field::from_record(record)))
}

impl<'a> HashRef<'a> {
    /// The value of a key that does not exist.
    pub(crate) const EMPTY: Self = Self::Packed(&[0; HEADER]);

    pub(crate) fn len(self) -> usize {
        match self {
            Self::Packed(bytes) => usize::from(bytes[0]),
            Self::Table(table) => table.len(),
        }
    }

    #[inline]
    pub(crate) fn get(self, name: &[u8]) -> Option<Field<'a>> {
        match self {
            Self::Packed(bytes) => find_packed(bytes, name).map(|(_, field)| field),
            Self::Table(table) => table.get(name),
        }
    }

    pub fn iter(self) -> impl Iterator<Item = Field<'a>> {
        let (bytes, table) = match self {
            Self::Packed(bytes) => (bytes, None),
            Self::Table(table) => (&[][..], Some(table)),
        };
        let packed = packed_records(bytes).map(|(_, record)| Field::from_record(record));
        packed.chain(table.into_iter().flat_map(FieldTable::iter))
    }

    /// Visits about `count` fields, or all fields of a packed hash. Returns the next cursor, or 0 at the end.
    pub(crate) fn scan(self, cursor: u64, count: usize, visit: impl FnMut(Field<'a>)) -> u64 {
        match self {
            Self::Packed(_) => {
                self.iter().for_each(visit);
                0
            }
            Self::Table(table) => table.scan(cursor, count, visit),
        }
    }

    /// Returns a uniformly random field, or `None` if the hash is empty.
    pub(crate) fn random(self, random: &mut Rng) -> Option<Field<'a>> {
        match self {
            _ if self.len() == 0 => None,
            Self::Packed(_) => self.iter().nth(random.below(self.len() as u64) as usize),
            Self::Table(table) => Some(table.random(random)),
        }
    }

    /// Returns a lower bound on the earliest expiry of any field, or `None` if no field has an expiry.
    #[inline]
    pub fn next_expiry(self) -> Option<u64> {
        match self {
            Self::Packed([_, 0, ..]) => None,
            Self::Packed(_) => self.iter().filter_map(|field| field.expiry).min(),
            Self::Table(table) => table.next_expiry(),
        }
    }
}

/// A hash that can be changed.
#[derive(Clone, Debug)]
pub(crate) enum Hash {
    Packed(Vec<u8>),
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
            Self::Table(table) => HashRef::Table(table),
        }
    }

    /// Stores a field and returns whether it is new. `seed` is the table's hash seed, used if the hash outgrows the packed form.
    #[inline]
    pub(crate) fn set(&mut self, field: Field<'_>, seed: u64) -> bool {
        let field = Field { value: field.value.canonical(), ..field };
        let bytes = match self {
            Self::Table(table) => return Arc::make_mut(table).set(field),
            Self::Packed(bytes) => bytes,
        };
        let old = find_packed(bytes, field.name).map(|(range, old)| (range, old.expiry.is_some()));
        let is_new = old.is_none();
        let record_length = field.record_length();
        if (is_new && usize::from(bytes[0]) == PACKED_FIELDS_MAX)
            || bytes.len() + record_length > PACKED_BYTES_MAX
        {
            let mut table = FieldTable::new(seed);
            for field in HashRef::Packed(bytes).iter().chain([field]) {
                table.set(field);
            }
            *self = Self::Table(Arc::new(table));
            return is_new;
        }
        let end = bytes.len();
        varint::write(record_length as u64, bytes);
        let start = bytes.len();
        bytes.resize(start + record_length, 0);
        field.write_record(&mut bytes[start..]);
        bytes[1] += u8::from(field.expiry.is_some());
        match old {
            None => bytes[0] += 1,
            Some((range, had_expiry)) => {
                // The new encoding moves from the end to the position of the old one.
                let length = bytes.len() - end;
                bytes[range.end..].rotate_right(length);
                bytes.drain(range);
                bytes[1] -= u8::from(had_expiry);
            }
        }
        is_new
    }

    /// Sets or removes the expiry of a field. Returns whether the field exists.
    pub(crate) fn set_expiry(&mut self, name: &[u8], expiry: Option<u64>, seed: u64) -> bool {
        if let Self::Table(table) = self
            && Arc::make_mut(table).overwrite_expiry(name, expiry)
        {
            return true;
        }
        let Some(value) = self.as_ref().get(name).map(|field| field.value.to_vec()) else { return false };
        self.set(Field::new(name, &value, expiry), seed);
        true
    }

    /// Returns whether the field existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        let bytes = match self {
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
    /// `cursor` is 0 in the first call. Returns whether all fields have been visited. A packed hash is visited in one call.
    pub(crate) fn drain_some(&mut self, cursor: &mut u64, mut visit: impl FnMut(Field<'_>) -> bool) -> bool {
        if let Self::Table(table) = self {
            return Arc::make_mut(table).drain_some(cursor, visit);
        }
        self.as_ref().iter().for_each(|field| _ = visit(field));
        true
    }

    /// Removes expired fields, and passes their names to `gone`. In a `FieldTable`, at most `segments_max` segments (blocks of a few dozen
    /// fields) are processed.
    pub(crate) fn remove_expired(&mut self, now_ms: u64, segments_max: usize, mut gone: impl FnMut(&[u8])) {
        if let Self::Table(table) = self {
            return Arc::make_mut(table).remove_expired(now_ms, segments_max, gone);
        }
        for field in self.clone().as_ref().iter().filter(|field| field.is_expired(now_ms)) {
            gone(field.name);
            self.remove(field.name);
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
                Self::Table(table) => size_of::<FieldTable>() + table.bytes(),
            }
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }

    fn block_bytes(&self) -> usize {
        match self {
            Self::Packed(bytes) => bytes.len(),
            Self::Table(table) => table.block_bytes(),
        }
    }

    fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        match self {
            Self::Packed(bytes) => relocator.vec(bytes),
            Self::Table(table) => {
                return Arc::get_mut(table)?.relocate(from as usize, relocator).map(|next| next as u64);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;
    use std::collections::BTreeMap;

    type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<u64>)>;

    fn contents(hash: &Hash) -> Model {
        let mut found = Model::new();
        let mut cursor = 0;
        loop {
            cursor = hash.as_ref().scan(cursor, 7, |field| {
                assert_eq!(hash.as_ref().get(field.name), Some(field));
                assert!(found.insert(field.name.to_vec(), (field.value.to_vec(), field.expiry)).is_none());
            });
            if cursor == 0 {
                assert_eq!([hash.as_ref().len(), hash.as_ref().iter().count()], [found.len(); 2]);
                return found;
            }
        }
    }

    #[test]
    fn an_integer_value_is_stored_in_binary() {
        let mut hash = Hash::default();
        hash.set(Field::new(b"time", b"1700000000000", None), 0);
        assert_eq!(hash.packed().map(<[u8]>::len), Some(HEADER + 2 + "time".len() + 6));
    }

    #[test]
    fn a_scan_misses_no_field_when_the_table_is_replaced() {
        let names: Vec<String> = (0..1000).map(|number| number.to_string()).collect();
        let [old, new] = [1, 2].map(|seed| {
            let mut hash = Hash::default();
            for name in &names {
                hash.set(Field::new(name.as_bytes(), b"", None), seed);
            }
            hash
        });
        let mut seen = std::collections::BTreeSet::new();
        let cursor = old.as_ref().scan(0, 500, |field| _ = seen.insert(field.name));
        assert_eq!(new.as_ref().scan(cursor, 1000, |field| _ = seen.insert(field.name)), 0);
        assert_eq!(seen.len(), names.len());
    }

    #[test]
    fn a_hash_matches_a_model_and_its_copies_do_not_change() {
        sim::for_seeds(12, |seed| {
            let mut random = Seed::new(seed).stream("changes");
            let names = [20, 200, 2_000][seed as usize % 3];
            let mut hash = Hash::default();
            let mut model = Model::new();
            for round in 0..12 {
                let copy = (hash.clone(), model.clone());
                for _ in 0..names / 2 {
                    let name = random.below(names).to_string().into_bytes();
                    if random.below(12) < round {
                        assert_eq!(hash.remove(&name), model.remove(&name).is_some());
                        continue;
                    }
                    let byte = b"019-\xff"[random.below(5) as usize];
                    let value = vec![byte; [0, 3, 3, 19, 130, 245, 300][random.below(7) as usize]];
                    let expiry = (random.below(3) == 0).then(|| round + random.below(5));
                    if random.below(4) == 0 {
                        let stored = model.get_mut(&name).map(|(_, stored)| *stored = expiry);
                        assert_eq!(hash.set_expiry(&name, expiry, seed), stored.is_some());
                        continue;
                    }
                    let is_new = hash.set(Field::new(&name, &value, expiry), seed);
                    assert_eq!(is_new, model.insert(name, (value, expiry)).is_none());
                }
                while hash.next_expiry().is_some_and(|expiry| expiry <= round) {
                    hash.remove_expired(round, 2, |name| {
                        assert!(model.remove(name).unwrap().1.unwrap() <= round)
                    });
                }
                assert!(model.values().all(|(_, expiry)| expiry.is_none_or(|expiry| expiry > round)));
                assert!(contents(&hash) == model && contents(&copy.0) == copy.1, "seed {seed}");
                assert_eq!(hash.as_ref().random(&mut random).is_some(), !model.is_empty());
            }
            model.keys().for_each(|name| assert!(hash.remove(name)));
            assert!(hash.bytes() <= Hash::Table(Arc::new(FieldTable::new(0))).bytes(), "seed {seed}");
        });
    }
}
