//! The encoding of a *word*, which is a field name or a value of a stream entry.
//!
//! A word begins with a varint. If the varint's lowest bit is 0, its other bits are the number of bytes that follow. If the lowest bit is
//! 1, the other bits are a zigzag-encoded integer, and the word is that integer in decimal.

use crate::values::varint;
use core::fmt::NumBuffer;

/// A field name or a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word<'a> {
    Bytes(&'a [u8]),
    Integer(i64),
}

impl<'a> Word<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        // The varint has room for a 63-bit integer. A larger integer is stored as bytes.
        let integer = wire::resp::integer(bytes).filter(|integer| integer.unsigned_abs() < 1 << 62);
        integer.map_or(Self::Bytes(bytes), Self::Integer)
    }

    /// Returns the bytes of the word. An integer is formatted in `digits`.
    #[inline]
    pub(crate) fn as_bytes<'d>(self, digits: &'d mut NumBuffer<i64>) -> &'d [u8]
    where
        'a: 'd,
    {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Integer(integer) => integer.format_into(digits).as_bytes(),
        }
    }

    #[inline(always)]
    pub(super) fn take(bytes: &mut &'a [u8]) -> Self {
        let head = varint::take(bytes);
        if head & 1 == 1 {
            return Self::Integer(varint::unzigzag(head >> 1));
        }
        Self::Bytes(bytes.split_off(..(head >> 1) as usize).expect("a stored word is valid"))
    }

    #[inline]
    fn parts(self) -> (u64, &'a [u8]) {
        match self {
            Self::Bytes(bytes) => ((bytes.len() as u64) << 1, bytes),
            Self::Integer(integer) => (varint::zigzag(integer) << 1 | 1, &[]),
        }
    }

    #[inline]
    pub(super) fn write(self, into: &mut Vec<u8>) {
        let (head, bytes) = self.parts();
        varint::write(head, into);
        into.extend_from_slice(bytes);
    }

    #[inline]
    pub(super) fn encoded_length(self) -> usize {
        let (head, bytes) = self.parts();
        varint::length(head) + bytes.len()
    }

    /// The size of the word in a Redis listpack, in bytes. The result can be too low for a very long word. That is harmless, because such a
    /// word exceeds the size of a whole Redis stream node anyway.
    #[inline]
    pub(super) fn listpack_length(self) -> usize {
        match self {
            Self::Bytes(bytes) if matches!(bytes.len(), 19 | 20) && wire::resp::integer(bytes).is_some() => {
                10
            }
            Self::Bytes(bytes) => {
                bytes.len() + 2 + usize::from(bytes.len() >= 64) + usize::from(bytes.len() >= 126)
            }
            Self::Integer(0..128) => 2,
            Self::Integer(-0x1000..0x1000) => 3,
            Self::Integer(-0x8000..0x8000) => 4,
            Self::Integer(-0x80_0000..0x80_0000) => 5,
            Self::Integer(-0x8000_0000..0x8000_0000) => 6,
            Self::Integer(_) => 10,
        }
    }
}
