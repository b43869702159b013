//! Operations that process all eight bytes of a `u64` at once.

/// Adds the eight bytes of a word.
#[inline]
pub(super) fn byte_sum(word: u64) -> usize {
    const EVEN: u64 = 0x00ff_00ff_00ff_00ff;
    (((word & EVEN) + (word >> 8 & EVEN)).wrapping_mul(0x0001_0001_0001_0001) >> 48) as usize
}

/// Returns a word with the top bit set in each byte that equals `byte`.
#[inline]
pub(super) fn equal_bytes(word: u64, byte: u8) -> u64 {
    const LOW_BITS: u64 = u64::from_le_bytes([0x7f; 8]);
    let difference = word ^ u64::from_le_bytes([byte; 8]);
    !(((difference & LOW_BITS) + LOW_BITS) | difference | LOW_BITS)
}
