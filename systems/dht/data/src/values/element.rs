//! The encoding of a member of a packed set or an element of a list. The text of an integer is stored in binary.
//!
//! An element consists of a one-byte *mark*, which encodes its kind and length, and a *body*. Given the mark, the body can be read from
//! either end. Sets and lists each store the marks in their own way.
//!
//! ```text
//!                           mark                body
//! text of up to 239 bytes   its length          its bytes
//! longer text               240 + length % 8    length / 8 as a varint, its bytes, the varint in reverse order
//! integer                   248 + width - 1     the signed integer
//! ```

use crate::values::{signed, varint};
use core::fmt::NumBuffer;
use std::borrow::Cow;

const LONG: u8 = 240;
const INTEGER: u8 = 248;
const VALID: &str = "a stored element is valid";

/// A byte string that may be stored as a number. An element is *canonical* if it is stored as a number whenever possible. Comparing two
/// elements gives a meaningful result only if both are canonical or both are text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Element<'a> {
    Text(&'a [u8]),
    Integer(i64),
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

    /// The same as `==`, but faster in a search. Elements often share their length and a prefix, so comparing the last byte first avoids
    /// most calls of `memcmp`.
    #[inline(always)]
    pub(crate) fn equals(self, other: Element<'_>) -> bool {
        match (self, other) {
            (Self::Text(one), Element::Text(other)) => one.last() == other.last() && one == other,
            _ => self == other,
        }
    }

    /// Calls `visit` with the element as the client sent it.
    #[inline]
    pub fn with_bytes<R>(self, visit: impl FnOnce(&[u8]) -> R) -> R {
        let mut digits = NumBuffer::new();
        visit(match self {
            Self::Text(bytes) => bytes,
            Self::Integer(number) => number.format_into(&mut digits).as_bytes(),
        })
    }

    /// The length of the element as the client sent it.
    pub(crate) fn text_length(self) -> usize {
        self.with_bytes(<[u8]>::len)
    }

    pub fn to_vec(self) -> Vec<u8> {
        self.with_bytes(<[u8]>::to_vec)
    }

    /// Returns the mark and the length of the body.
    #[inline]
    pub(super) fn measure(self) -> (u8, usize) {
        match self {
            Self::Text(text) if text.len() < usize::from(LONG) => (text.len() as u8, text.len()),
            Self::Text(text) => {
                (LONG + text.len() as u8 % 8, text.len() + 2 * varint::length(text.len() as u64 / 8))
            }
            Self::Integer(number) => {
                let width = signed::width(number);
                (INTEGER + (width - 1) as u8, width)
            }
        }
    }

    /// Fills `body`, which has the length that [`measure`](Self::measure) returns.
    #[inline]
    pub(super) fn write_body(self, body: &mut [u8]) {
        match self {
            Self::Text(text) if text.len() == body.len() => body.copy_from_slice(text),
            Self::Text(text) => {
                let (eighths, length) = varint::encode(text.len() as u64 / 8);
                body[..length].copy_from_slice(&eighths[..length]);
                body[length..][..text.len()].copy_from_slice(text);
                body.iter_mut().rev().zip(&eighths[..length]).for_each(|(place, byte)| *place = *byte);
            }
            Self::Integer(number) => signed::write(number, body),
        }
    }

    /// Removes the body of an element with this mark from the front of `bytes`, and returns the element.
    #[inline(always)]
    pub(super) fn take_first(mark: u8, bytes: &mut &'a [u8]) -> Self {
        let (length, margin) = body_length(mark, *bytes);
        Self::from_body(mark, bytes.split_off(..length).expect(VALID), margin)
    }

    /// Like [`take_first`](Self::take_first), but removes the body from the end.
    #[inline(always)]
    pub(super) fn take_last(mark: u8, bytes: &mut &'a [u8]) -> Self {
        let (length, margin) = body_length(mark, bytes.iter().rev());
        Self::from_body(mark, bytes.split_off(bytes.len() - length..).expect(VALID), margin)
    }

    #[inline(always)]
    fn from_body(mark: u8, body: &'a [u8], margin: usize) -> Self {
        match mark {
            ..LONG => Self::Text(body),
            LONG..INTEGER => Self::Text(&body[margin..body.len() - margin]),
            INTEGER.. => Self::Integer(signed::read(body)),
        }
    }
}

impl<'a> From<Element<'a>> for Cow<'a, [u8]> {
    #[inline]
    fn from(element: Element<'a>) -> Self {
        match element {
            Element::Text(text) => Self::Borrowed(text),
            Element::Integer(_) => Self::Owned(element.to_vec()),
        }
    }
}

/// Returns the length of a body, and the length of the varint at each of its ends. `bytes` begins at either end of the body.
#[inline(always)]
fn body_length<'a>(mark: u8, bytes: impl IntoIterator<Item = &'a u8>) -> (usize, usize) {
    match mark {
        ..LONG => (mark.into(), 0),
        LONG..INTEGER => {
            let (eighths, margin) = varint::read(bytes).expect(VALID);
            (eighths as usize * 8 + usize::from(mark - LONG) + 2 * margin, margin)
        }
        INTEGER.. => (usize::from(mark - INTEGER) + 1, 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_element_is_decoded_from_either_end_as_it_was_sent() {
        let powers =
            (0..64).flat_map(|bits| [(1_i128 << bits) - 1, 1 << bits, -(1 << bits), -(1 << bits) - 1]);
        let texts = (0..260).chain([1023, 1024, 200_000]).map(|length| "0".repeat(length));
        let others = ["-0", "+1", "01", "1 ", "-"].map(String::from);
        for sent in powers.map(|number| number.to_string()).chain(texts).chain(others) {
            let element = Element::new(sent.as_bytes());
            assert_eq!(element.to_vec(), sent.as_bytes());
            let (mark, length) = element.measure();
            let mut body = vec![0; length];
            element.write_body(&mut body);
            let twice = body.repeat(2);
            let mut bytes = &twice[..];
            assert_eq!(Element::take_first(mark, &mut bytes), element);
            assert_eq!(Element::take_last(mark, &mut bytes), element);
            assert!(bytes.is_empty());
        }
    }
}
