//! The encoding of a score in memory: one tag byte and up to eight more bytes.
//!
//! If the tag is below `INTEGER`, the score is a non-negative integer of 7, 14 or 21 bits. The integer's highest bits are stored in the
//! tag:
//!
//! ```text
//! 0nnnnnnn
//! 10nnnnnn nnnnnnnn
//! 110nnnnn nnnnnnnn nnnnnnnn
//! ```
//!
//! In any other tag, the low three bits are the number of following bytes minus one. These bytes are a [signed] integer, and the other bits
//! of the tag select its meaning: the score itself, the score in thousandths, or the bits of an `f64`. Negative zero is stored as zero.

use crate::values::signed;

const TWO_BYTES: u8 = 0x80;
const THREE_BYTES: u8 = 0xc0;
const INTEGER: u8 = 0xe8;
const THOUSANDTHS: u8 = 0xf0;
const FLOAT_BITS: u8 = 0xf8;
const LENGTH_MASK: u8 = 7;

#[derive(Clone, Copy, Debug)]
pub(super) struct EncodedScore([u8; 9]);

impl EncodedScore {
    #[inline]
    pub(super) fn new(score: f64) -> Self {
        let integer = score as i64;
        if integer as f64 == score {
            let [low, middle, high, ..] = integer.to_le_bytes();
            return match integer {
                0..0x80 => Self([low; 9]),
                0x80..0x4000 => Self([TWO_BYTES | middle, low, 0, 0, 0, 0, 0, 0, 0]),
                0x4000..0x20_0000 => Self([THREE_BYTES | high, middle, low, 0, 0, 0, 0, 0, 0]),
                _ => Self::tagged(INTEGER, integer),
            };
        }
        let thousandths = (score * 1000.0 + 0.5_f64.copysign(score)) as i64;
        if thousandths as f64 / 1000.0 == score {
            Self::tagged(THOUSANDTHS, thousandths)
        } else {
            Self::tagged(FLOAT_BITS, score.to_bits() as i64)
        }
    }

    #[inline]
    fn tagged(kind: u8, number: i64) -> Self {
        let mut bytes = [kind | (signed::width(number) - 1) as u8; 9];
        bytes[1..].copy_from_slice(&number.to_le_bytes());
        Self(bytes)
    }

    #[inline]
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0[..length(self.0[0])]
    }
}

/// Returns the length of the encoding that begins with `tag`.
#[inline]
pub(super) fn length(tag: u8) -> usize {
    if tag < INTEGER {
        1 + usize::from(tag >= TWO_BYTES) + usize::from(tag >= THREE_BYTES)
    } else {
        2 + usize::from(tag & LENGTH_MASK)
    }
}

/// Returns the score at the front of `bytes`.
#[inline]
pub(super) fn decode(bytes: &[u8]) -> f64 {
    let (tag, rest) = (bytes[0], &bytes[1..]);
    match tag {
        ..TWO_BYTES => return tag.into(),
        TWO_BYTES..THREE_BYTES => return u16::from_be_bytes([tag - TWO_BYTES, rest[0]]).into(),
        THREE_BYTES..INTEGER => return u32::from_be_bytes([0, tag - THREE_BYTES, rest[0], rest[1]]).into(),
        INTEGER.. => {}
    }
    let word = match rest.first_chunk() {
        Some(word) => i64::from_le_bytes(*word),
        None => rest.iter().rev().fold(0, |word, byte| word << 8 | i64::from(*byte)),
    };
    let unused_bits = 8 * (LENGTH_MASK - (tag & LENGTH_MASK));
    let number = word << unused_bits >> unused_bits;
    match tag & !LENGTH_MASK {
        INTEGER => number as f64,
        THOUSANDTHS => number as f64 / 1000.0,
        _ => f64::from_bits(number as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_score_is_decoded_exactly_and_round_numbers_are_short() {
        let lengths = [(0.0, 1), (-128.0, 2), (-129.0, 3), (1.5, 3), (-19.99, 3), (1.7e12, 7)];
        let naturals =
            [(127.0, 1), (128.0, 2), (16_383.0, 2), (16_384.0, 3), (2_097_151.0, 3), (2_097_152.0, 4)];
        let extremes = [f64::INFINITY, f64::MAX, 2_f64.powi(63), 1.0 / 3.0].map(|score| (score, 9));
        for (score, length) in
            lengths.into_iter().chain(naturals).chain(extremes).chain([(f64::NEG_INFINITY, 8), (5e-324, 2)])
        {
            let mut bytes = EncodedScore::new(score).as_bytes().to_vec();
            assert_eq!((decode(&bytes), bytes.len()), (score, length));
            bytes.extend_from_slice(b"a member");
            assert_eq!(decode(&bytes), score);
        }
    }
}
