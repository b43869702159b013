//! The encoding of a score in memory: one tag byte and up to eight more bytes.
//!
//! A tag below `INTEGER` is the score itself. In any other tag, the low three bits are the number of following bytes minus one. These bytes
//! are a little-endian signed integer, and the other bits of the tag select its meaning: the score itself, the score in thousandths, or the
//! bits of an `f64`. Negative zero is stored as zero.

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
            return match u8::try_from(integer) {
                Ok(small @ ..INTEGER) => Self([small; 9]),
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
        let bits_without_sign = i64::BITS - (number ^ (number >> 63)).leading_zeros();
        let mut bytes = [kind | (bits_without_sign / 8) as u8; 9];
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
    if tag < INTEGER { 1 } else { 2 + usize::from(tag & LENGTH_MASK) }
}

/// Returns the score at the front of `bytes`.
#[inline]
pub(super) fn decode(bytes: &[u8]) -> f64 {
    let (tag, rest) = (bytes[0], &bytes[1..]);
    if tag < INTEGER {
        return f64::from(tag);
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
        let lengths =
            [(0.0, 1), (231.0, 1), (232.0, 3), (-128.0, 2), (-129.0, 3), (1.5, 3), (-19.99, 3), (1.7e12, 7)];
        let extremes = [f64::INFINITY, f64::MAX, 2_f64.powi(63), 1.0 / 3.0].map(|score| (score, 9));
        for (score, length) in
            lengths.into_iter().chain(extremes).chain([(f64::NEG_INFINITY, 8), (5e-324, 2)])
        {
            let mut bytes = EncodedScore::new(score).as_bytes().to_vec();
            assert_eq!((decode(&bytes), bytes.len()), (score, length));
            bytes.extend_from_slice(b"a member");
            assert_eq!(decode(&bytes), score);
        }
    }
}
