//! The encoding of one field of a hash.
//!
//! ```text
//! varint    twice the length of the name, plus 1 if the field has an expiry
//! varint    the length of the value
//! 8 bytes   the expiry, if there is one
//! name, value
//! ```
//!
//! A large hash stores the total length of each field separately. It therefore uses a shorter encoding, called a *record*, which omits the
//! length of the value.

use crate::values::varint;

const VALID: &str = "a stored field is valid";

/// A field of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Field<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
    /// The Unix time in milliseconds at which the field expires.
    pub(crate) expiry: Option<u64>,
}

impl<'a> Field<'a> {
    pub(super) fn encode(&self, into: &mut Vec<u8>) {
        into.reserve(self.name.len() + self.value.len() + 16);
        varint::write(self.head(), into);
        varint::write(self.value.len() as u64, into);
        if let Some(expiry) = self.expiry {
            into.extend_from_slice(&expiry.to_le_bytes());
        }
        into.extend_from_slice(self.name);
        into.extend_from_slice(self.value);
    }

    /// Returns the field at the front of `bytes`, and the rest.
    #[inline]
    pub(super) fn decode(bytes: &'a [u8]) -> (Self, &'a [u8]) {
        let (head, first) = varint::read(bytes).expect(VALID);
        let (value_length, second) = varint::read(&bytes[first..]).expect(VALID);
        let Self { name, value: rest, expiry } = Self::after_lengths(head, &bytes[first + second..]);
        let (value, rest) = rest.split_at(value_length as usize);
        (Self { name, value, expiry }, rest)
    }

    #[inline]
    pub(super) fn from_record(record: &'a [u8]) -> Self {
        let (head, length) = varint::read(record).expect(VALID);
        Self::after_lengths(head, &record[length..])
    }

    /// Decodes the expiry and the name. The value is everything after them.
    #[inline]
    fn after_lengths(head: u64, mut rest: &'a [u8]) -> Self {
        let expiry = (head & 1 == 1).then(|| {
            let (expiry, after) = rest.split_first_chunk().expect(VALID);
            rest = after;
            u64::from_le_bytes(*expiry)
        });
        let (name, value) = rest.split_at((head >> 1) as usize);
        Self { name, value, expiry }
    }

    #[inline]
    fn head(&self) -> u64 {
        (self.name.len() as u64) << 1 | u64::from(self.expiry.is_some())
    }

    #[inline]
    pub(super) fn record_length(&self) -> usize {
        varint::encode(self.head()).1 + self.expiry.map_or(0, |_| 8) + self.name.len() + self.value.len()
    }

    /// Fills `record`, which has [`record_length`](Self::record_length) bytes.
    #[inline]
    pub(super) fn write_record(&self, record: &mut [u8]) {
        let (rest, value) = record.split_at_mut(record.len() - self.value.len());
        let (rest, name) = rest.split_at_mut(rest.len() - self.name.len());
        value.copy_from_slice(self.value);
        name.copy_from_slice(self.name);
        match (varint::encode(self.head()), self.expiry) {
            ((head, 1), None) => rest[0] = head[0],
            ((head, length), expiry) => {
                rest[..length].copy_from_slice(&head[..length]);
                expiry.inspect(|expiry| rest[length..].copy_from_slice(&expiry.to_le_bytes()));
            }
        }
    }

    /// Replaces the expiry in a record that has one.
    pub(super) fn overwrite_expiry(record: &mut [u8], expiry: u64) {
        let (_, start) = varint::read(&*record).expect(VALID);
        record[start..start + 8].copy_from_slice(&expiry.to_le_bytes());
    }

    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= now_ms)
    }
}
