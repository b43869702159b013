//! The encoding of one field of a hash, which packed and large hashes share.
//!
//! ```text
//! varint    twice the length of the name, plus 1 if the field has an expiry
//! varint    the length of the value
//! 8 bytes   the expiry, if there is one
//! name, value
//! ```

use crate::values::varint;

/// A field of a hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Field<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
    /// The Unix time in milliseconds from which the field is gone.
    pub(crate) expiry: Option<u64>,
}

impl<'a> Field<'a> {
    pub(super) fn encode(&self, into: &mut Vec<u8>) {
        into.reserve(self.name.len() + self.value.len() + 16);
        varint::write((self.name.len() as u64) << 1 | u64::from(self.expiry.is_some()), into);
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
        const VALID: &str = "a stored field is valid";
        let (head, first) = varint::read(bytes).expect(VALID);
        let (value_length, second) = varint::read(&bytes[first..]).expect(VALID);
        let mut rest = &bytes[first + second..];
        let expiry = (head & 1 == 1).then(|| {
            let (expiry, after) = rest.split_first_chunk().expect(VALID);
            rest = after;
            u64::from_le_bytes(*expiry)
        });
        let (name, rest) = rest.split_at((head >> 1) as usize);
        let (value, rest) = rest.split_at(value_length as usize);
        (Self { name, value, expiry }, rest)
    }

    /// Replaces the expiry in the encoding of one field. Returns false if the field has none.
    pub(super) fn overwrite_expiry(bytes: &mut [u8], expiry: u64) -> bool {
        let (Field { name, value, expiry: Some(_) }, _) = Field::decode(bytes) else { return false };
        let end = bytes.len() - name.len() - value.len();
        bytes[end - 8..end].copy_from_slice(&expiry.to_le_bytes());
        true
    }

    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= now_ms)
    }
}
