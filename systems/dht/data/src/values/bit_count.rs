//! Counts the set bits of a long string with vector instructions.
//!
//! This is the method of Harley and Seal (Muła, Kurz and Lemire, "Faster population counts using AVX2 instructions", 2018). It adds vectors
//! bit by bit in a tree of carry-save adders, and counts only the carries that leave the tree. It needs no instruction for counting bits,
//! which portable x86-64 programs cannot assume.

use prefetch_index::prefetch_index;
use wide::u8x16;

/// The number of levels of the tree. A block of `2^LEVELS` vectors yields one vector of carries.
const LEVELS: usize = 4;
const BLOCK_BYTES: usize = 16 << LEVELS;
/// The hardware does not prefetch across pages, so memory is prefetched this many bytes ahead.
const PREFETCH_DISTANCE: usize = 8192;

pub(crate) fn count_ones(bytes: &[u8]) -> usize {
    let (blocks, rest) = bytes.as_chunks::<BLOCK_BYTES>();
    // Each bit of `sums[level]` stands for `2^level` set bits.
    let mut sums = [u8x16::default(); LEVELS];
    let mut carries = 0;
    for (index, block) in blocks.iter().enumerate() {
        for line in (0..BLOCK_BYTES).step_by(64) {
            prefetch_index(bytes, index * BLOCK_BYTES + line + PREFETCH_DISTANCE);
        }
        let inputs: &[[u8; 16]] = block.as_chunks().0;
        let mut vectors: [u8x16; 1 << LEVELS] = core::array::from_fn(|at| u8x16::from_array(inputs[at]));
        for (level, sum) in sums.iter_mut().enumerate() {
            for at in 0..1 << (LEVELS - 1 - level) {
                vectors[at] = add(sum, vectors[2 * at], vectors[2 * at + 1]);
            }
        }
        carries += ones_in(vectors[0]);
    }
    let in_blocks = sums.into_iter().rfold(carries, |count, sum| 2 * count + ones_in(sum));
    let (words, rest) = rest.as_chunks();
    let in_words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones());
    in_blocks + in_words.chain(rest.iter().map(|byte| byte.count_ones())).sum::<u32>() as usize
}

/// Adds two vectors to `sum`, separately for each bit, and returns the carries.
#[inline(always)]
fn add(sum: &mut u8x16, one: u8x16, other: u8x16) -> u8x16 {
    let odd = one ^ other;
    let carries = (one & other) | (odd & *sum);
    *sum ^= odd;
    carries
}

#[inline(always)]
fn ones_in(vector: u8x16) -> usize {
    u128::from_ne_bytes(vector.to_array()).count_ones() as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_is_right_for_every_length() {
        let mut random = vec![0; 1300];
        machine::Seed::new(1).stream("bits").fill(&mut random);
        for bytes in [random, vec![0xff; 1300]] {
            for length in 0..bytes.len() {
                let expected: u32 = bytes[..length].iter().map(|byte| byte.count_ones()).sum();
                assert_eq!(count_ones(&bytes[..length]), expected as usize, "{length} bytes");
            }
        }
    }
}
