//! Counts the set bits of a string, with the widest vector instructions that the CPU has.

use fearless_simd::{Level, dispatch};

pub(crate) fn count_ones(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks();
    dispatch!(Level::new(), _ => {
        let mut count = 0;
        for word in words {
            count += u64::from_ne_bytes(*word).count_ones() as usize;
        }
        for byte in rest {
            count += byte.count_ones() as usize;
        }
        count
    })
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
