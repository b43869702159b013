//! The encoding of a member of a packed set or an element of a list. The text of an integer is stored in binary.
//!
//! ```text
//! text of up to 119 bytes   its length, its bytes
//! longer text               120 + length % 8, length / 8 as a varint, its bytes
//! integer                   1wwwaaaa, w bytes, 1wwwbbbb: the zigzag number, with `aaaa` as its lowest bits and `bbbb` next
//! ```
//!
//! An encoded integer can be read from either end. Text can be read from either end only if it is *mirrored*, which means that its prefix
//! is repeated after it in reverse order.

use crate::values::varint;

/// Text of this length or more has a prefix of several bytes.
const LONG: u8 = 120;
const INTEGER: u8 = 0x80;
const VALID: &str = "a stored element is valid";

/// A byte string that may be stored as a number. Two elements are comparable only if both are canonical or both are text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Element<'a> {
    Text(&'a [u8]),
    Integer(i64),
}

/// The bytes that precede an element's text, or all bytes of an integer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Prefix {
    bytes: [u8; 1 + varint::LENGTH_MAX],
    length: usize,
}

impl Prefix {
    #[inline]
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl<'a> Element<'a> {
    /// Returns the canonical element for `bytes`. It is an integer if `bytes` is exactly the decimal form of that integer, and text
    /// otherwise.
    #[inline]
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        wire::resp::integer(bytes).map_or(Self::Text(bytes), Self::Integer)
    }

    #[inline]
    pub(super) fn canonical(self) -> Self {
        if let Self::Text(bytes) = self { Self::new(bytes) } else { self }
    }

    /// Calls `visit` with the element as the client sent it.
    #[inline]
    pub(crate) fn with_bytes<R>(self, visit: impl FnOnce(&[u8]) -> R) -> R {
        let mut digits = itoa::Buffer::new();
        visit(match self {
            Self::Text(bytes) => bytes,
            Self::Integer(number) => digits.format(number).as_bytes(),
        })
    }

    pub(crate) fn to_vec(self) -> Vec<u8> {
        self.with_bytes(<[u8]>::to_vec)
    }

    /// Returns the two parts of the encoding. The second is empty for an integer.
    #[inline]
    pub(super) fn encode(self) -> (Prefix, &'a [u8]) {
        let mut bytes = [0; _];
        match self {
            Self::Text(text) if text.len() < usize::from(LONG) => {
                bytes[0] = text.len() as u8;
                (Prefix { bytes, length: 1 }, text)
            }
            Self::Text(text) => {
                let (eighths, length) = varint::encode(text.len() as u64 / 8);
                bytes[0] = LONG + text.len() as u8 % 8;
                bytes[1..].copy_from_slice(&eighths);
                (Prefix { bytes, length: 1 + length }, text)
            }
            Self::Integer(number) => {
                let zigzag = (number << 1 ^ number >> 63) as u64;
                let width = (zigzag | 1).ilog2() as usize / 8;
                let mark = INTEGER | (width as u8) << 4;
                bytes[0] = mark | zigzag as u8 & 15;
                bytes[1..9].copy_from_slice(&(zigzag >> 8).to_le_bytes());
                bytes[1 + width] = mark | zigzag as u8 >> 4;
                (Prefix { bytes, length: 2 + width }, &[])
            }
        }
    }

    /// Returns the element at the front of `bytes` and the rest, or `None` if there are no bytes. Text is followed by its reversed
    /// prefix if `IS_MIRRORED`.
    #[inline(always)]
    pub(super) fn decode<const IS_MIRRORED: bool>(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let first = *bytes.first()?;
        if first >= INTEGER {
            let (integer, rest) = bytes.split_at(integer_length(first));
            return Some((decode_integer(integer), rest));
        }
        let (length, prefix) = text_length(first, &bytes[1..]);
        let (text, rest) = bytes[prefix..].split_at(length);
        Some((Self::Text(text), if IS_MIRRORED { &rest[prefix..] } else { rest }))
    }

    /// Returns the mirrored element at the end of `bytes` and the rest, or `None` if there are no bytes.
    #[inline]
    pub(super) fn decode_last(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (&last, before) = bytes.split_last()?;
        if last >= INTEGER {
            let (rest, integer) = bytes.split_at(bytes.len() - integer_length(last));
            return Some((decode_integer(integer), rest));
        }
        let (length, suffix) = text_length(last, before.iter().rev());
        let end = bytes.len() - suffix;
        let (rest, text) = bytes[..end].split_at(end - length);
        Some((Self::Text(text), &rest[..rest.len() - suffix]))
    }
}

/// Decodes the prefix of a text element, and returns the lengths of the text and of the prefix. `first` is the first byte of the prefix,
/// and any further bytes are read from `more`.
#[inline(always)]
fn text_length<'a>(first: u8, more: impl IntoIterator<Item = &'a u8>) -> (usize, usize) {
    if first < LONG {
        return (usize::from(first), 1);
    }
    let (eighths, length) = varint::read(more).expect(VALID);
    (eighths as usize * 8 + usize::from(first - LONG), 1 + length)
}

#[inline(always)]
fn integer_length(mark: u8) -> usize {
    2 + usize::from(mark >> 4 & 7)
}

#[inline(always)]
fn decode_integer(bytes: &[u8]) -> Element<'static> {
    let [first, middle @ .., last] = bytes else { unreachable!("{VALID}") };
    let high = middle.iter().rev().fold(0, |high, byte| high << 8 | u64::from(*byte));
    let zigzag = high << 8 | u64::from(last << 4 | first & 15);
    Element::Integer((zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_element_is_decoded_from_either_end_as_it_was_sent() {
        let powers =
            (0..64).flat_map(|bits| [(1_i128 << bits) - 1, 1 << bits, -(1 << bits), -(1 << bits) - 1]);
        let texts = (0..130).chain([1023, 1024, 200_000]).map(|length| "0".repeat(length));
        let others = ["-0", "+1", "01", "1 ", "-"].map(String::from);
        for sent in powers.map(|number| number.to_string()).chain(texts).chain(others) {
            let element = Element::new(sent.as_bytes());
            assert_eq!(element.to_vec(), sent.as_bytes());
            let (prefix, text) = element.encode();
            let mut bytes = [prefix.as_bytes(), text].concat();
            assert_eq!(Element::decode::<false>(&bytes), Some((element, &[][..])));
            if let Element::Text(_) = element {
                bytes.extend(prefix.as_bytes().iter().rev());
            }
            assert_eq!(Element::decode::<true>(&bytes), Some((element, &[][..])));
            assert_eq!(Element::decode_last(&bytes), Some((element, &[][..])));
        }
    }
}
