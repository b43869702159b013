//! The encoding of one field of a hash, which is called a *record*.
//!
//! ```text
//! 1 byte    the head: the flags `HAS_EXPIRY` and `IS_INTEGER`, and the length of the name, capped at `LONG_NAME`
//! 8 bytes   the expiry, if there is one
//! varint    the rest of the name's length, if the name is long
//! name
//! value     text or a signed integer
//! ```
//!
//! The bytes after the head are the *body*. The value extends to the end of the record, so the container must store the record's length
//! separately.

use crate::values::element::Element;
use crate::values::{signed, varint};
use std::sync::Arc;

const HAS_EXPIRY: u8 = 0x80;
const IS_INTEGER: u8 = 0x40;
/// If a name has at least this many bytes, the rest of its length is stored in a varint. This constant is also the mask for the length bits
/// of the head.
const LONG_NAME: usize = 0x3f;
const EXPIRY_BYTES: usize = size_of::<u64>();
const VALID: &str = "a stored field is valid";

/// A field of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    pub name: &'a [u8],
    /// In a field that a hash stores or returns, a value that is the decimal form of an integer is always an `Element::Integer`.
    pub value: Element<'a>,
    /// The Unix time in milliseconds at which the field expires.
    pub expiry: Option<u64>,
}

impl<'a> Field<'a> {
    /// Returns a field whose value is text.
    #[inline]
    pub(crate) fn new(name: &'a [u8], value: &'a [u8], expiry: Option<u64>) -> Self {
        Self { name, value: Element::Text(value), expiry }
    }

    #[inline]
    pub(super) fn from_record(record: &'a [u8]) -> Self {
        Self::from_body(record[0], &record[1..])
    }

    #[inline]
    pub(super) fn from_body(head: u8, body: &'a [u8]) -> Self {
        let (name, value, expiry) = split(head, body);
        let is_integer = head & IS_INTEGER != 0;
        let value = if is_integer { Element::Integer(signed::read(value)) } else { Element::Text(value) };
        Self { name, value, expiry }
    }

    /// Returns the name in a record without decoding the value.
    #[inline]
    pub(super) fn name_in(record: &[u8]) -> &[u8] {
        split(record[0], &record[1..]).0
    }

    /// Returns the first byte of the record. The body can be empty only if this byte is 0.
    #[inline]
    pub(super) fn head(&self) -> u8 {
        let kind = if matches!(self.value, Element::Integer(_)) { IS_INTEGER } else { 0 };
        self.expiry.map_or(0, |_| HAS_EXPIRY) | kind | self.name.len().min(LONG_NAME) as u8
    }

    #[inline]
    pub(super) fn record_length(&self) -> usize {
        let value = match self.value {
            Element::Text(text) => text.len(),
            Element::Integer(number) => signed::width(number),
        };
        let long = self.name.len().checked_sub(LONG_NAME).map_or(0, |more| varint::length(more as u64));
        1 + self.expiry.map_or(0, |_| EXPIRY_BYTES) + long + self.name.len() + value
    }

    /// Fills `record`, which has [`record_length`](Self::record_length) bytes.
    #[inline]
    pub(super) fn write_record(&self, record: &mut [u8]) {
        record[0] = self.head();
        self.write_body(&mut record[1..]);
    }

    /// Fills the bytes of the record that follow its head.
    #[inline]
    pub(super) fn write_body(&self, mut rest: &mut [u8]) {
        let mut append = |part: &[u8]| rest.split_off_mut(..part.len()).expect(VALID).copy_from_slice(part);
        if let Some(expiry) = self.expiry {
            append(&expiry.to_le_bytes());
        }
        if let Some(more) = self.name.len().checked_sub(LONG_NAME) {
            let (bytes, length) = varint::encode(more as u64);
            append(&bytes[..length]);
        }
        append(self.name);
        match self.value {
            Element::Text(text) => rest.copy_from_slice(text),
            Element::Integer(number) => signed::write(number, rest),
        }
    }

    /// Replaces the expiry in the body of a record that has one.
    pub(super) fn overwrite_expiry(body: &mut [u8], expiry: u64) {
        body[..EXPIRY_BYTES].copy_from_slice(&expiry.to_le_bytes());
    }

    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= now_ms)
    }
}

/// A stored field together with its tag, which is eight bits of its name's hash. Fields move between the segments of a large collection in
/// this form.
#[derive(Clone, Copy, Debug)]
pub(super) enum Record<'a> {
    Inline { tag: u8, head: u8, body: &'a [u8] },
    Long(u8, &'a Arc<[u8]>),
}

impl<'a> Record<'a> {
    #[inline]
    pub(super) fn field(self) -> Field<'a> {
        match self {
            Self::Inline { head, body, .. } => Field::from_body(head, body),
            Self::Long(_, record) => Field::from_record(record),
        }
    }
}

/// Returns the name, the encoded value and the expiry in a record.
#[inline(always)]
fn split(head: u8, mut rest: &[u8]) -> (&[u8], &[u8], Option<u64>) {
    let expiry = (head & HAS_EXPIRY != 0).then(|| {
        let (expiry, after) = rest.split_first_chunk().expect(VALID);
        rest = after;
        u64::from_le_bytes(*expiry)
    });
    let mut name_length = usize::from(head) & LONG_NAME;
    if name_length == LONG_NAME {
        name_length += varint::take(&mut rest) as usize;
    }
    let (name, value) = rest.split_at(name_length);
    (name, value, expiry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_round_trips_with_names_of_every_length() {
        let integers = [0, -129, i64::MAX].map(Element::Integer);
        for name in (0..200).map(|length| vec![0xff; length]) {
            for value in integers.into_iter().chain([Element::Text(b""), Element::Text(b"text")]) {
                for expiry in [None, Some(u64::MAX - 1)] {
                    let field = Field { name: &name, value, expiry };
                    let mut record = vec![0xff; field.record_length()];
                    field.write_record(&mut record);
                    assert_eq!((Field::from_record(&record), Field::name_in(&record)), (field, field.name));
                }
            }
        }
    }
}
