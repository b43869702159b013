//! The stored form of a hash's field names and of a small sorted set's members, which are often numeric IDs.
//!
//! ```text
//! an integer                              10nnnnnn with its lowest bits, then the other bits as a signed integer unless they are 0
//! text that begins with 0x80 to `ESCAPE`  `ESCAPE`, then the text
//! other text                              the text
//! ```
//!
//! No UTF-8 text needs the escape. Each name has one encoding, so encoded names can be hashed and tested for equality, but not ordered.

use crate::values::element::Element;
use crate::values::signed;
use smallvec::SmallVec;

const INTEGER: u8 = 0x80;
const LOW_BITS: u32 = 6;
const ESCAPE: u8 = INTEGER + (1 << LOW_BITS);

/// Holds an encoding that differs from its name.
#[derive(Default)]
pub(super) struct Encoder(SmallVec<u8, 40>);

impl Encoder {
    #[inline]
    pub(super) fn encode<'a>(&'a mut self, name: &'a [u8]) -> &'a [u8] {
        match name {
            [b'-' | b'0'..=b'9', ..] => wire::resp::integer(name).map_or(name, |number| self.integer(number)),
            [INTEGER..=ESCAPE, ..] => self.escape(name),
            _ => name,
        }
    }

    #[inline]
    fn integer(&mut self, number: i64) -> &[u8] {
        let high = number >> LOW_BITS;
        let mut bytes = [INTEGER + number as u8 % (1 << LOW_BITS); _];
        bytes[1..=size_of::<i64>()].copy_from_slice(&high.to_le_bytes());
        self.0 = SmallVec::inline_with_length(bytes, if high == 0 { 1 } else { 1 + signed::width(high) });
        &self.0
    }

    fn escape(&mut self, name: &[u8]) -> &[u8] {
        self.0 = SmallVec::from([ESCAPE]);
        self.0.extend_from_slice_copy(name);
        &self.0
    }
}

#[inline(always)]
pub(super) fn decode(encoded: &[u8]) -> Element<'_> {
    match encoded {
        [] | [..INTEGER, ..] => Element::Text(encoded),
        [low @ INTEGER..ESCAPE, high @ ..] => {
            let high = if high.is_empty() { 0 } else { signed::read(high) };
            Element::Integer(high << LOW_BITS | i64::from(low - INTEGER))
        }
        [ESCAPE, text @ ..] | text => Element::Text(text),
    }
}

/// Compares two encodings. Integers usually differ in the first byte and texts in the last, which avoids most calls of `memcmp`.
#[inline(always)]
pub(super) fn is_same(one: &[u8], other: &[u8]) -> bool {
    (one.last() == other.last()) & (one.first() == other.first()) && one == other
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_decoded_as_it_was_sent() {
        let powers = (0..65).flat_map(|bits| [1_i128 << bits, -1 << bits]);
        let numbers =
            powers.flat_map(|power| [power - 1, power]).map(|number| number.to_string().into_bytes());
        let texts = (0..=u8::MAX).flat_map(|byte| [0, 1, 2, 50].map(|length| vec![byte; length]));
        for name in numbers.chain(texts).chain(["-0", "+1", "01", "1 "].map(Vec::from)) {
            assert_eq!(decode(Encoder::default().encode(&name)).to_vec(), name);
        }
    }
}
