//! Signed integers of 1 to 8 bytes, in little-endian two's complement. The caller stores the width.

/// Returns the least number of bytes that hold `number`.
#[inline]
pub(super) fn width(number: i64) -> usize {
    (i64::BITS - (number ^ number >> 63).leading_zeros()) as usize / 8 + 1
}

/// Encodes `number` into all of `bytes`. The length of `bytes` must be at least the [`width`] of the number.
#[inline]
pub(super) fn write(number: i64, bytes: &mut [u8]) {
    bytes.iter_mut().zip(number.to_le_bytes()).for_each(|(place, byte)| *place = byte);
}

#[inline]
pub(super) fn read(bytes: &[u8]) -> i64 {
    let (highest, lower) = bytes.split_last().expect("an integer has at least one byte");
    lower.iter().rev().fold(highest.cast_signed().into(), |number, byte| number << 8 | i64::from(*byte))
}
