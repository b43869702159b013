//! The checksum of RDB files, which exports also use.

/// Extends the checksum `before` with `bytes`. This is CRC-64 with the Jones polynomial, reflected, starting at 0.
pub(super) fn crc64(before: u64, bytes: &[u8]) -> u64 {
    static TABLE: [u64; 256] = {
        let mut table = [0; 256];
        let mut index = 0;
        while index < 256 {
            let (mut entry, mut bit) = (index as u64, 0);
            while bit < 8 {
                entry = (entry >> 1) ^ if entry & 1 == 1 { 0x95ac_9329_ac4b_c9b5 } else { 0 };
                bit += 1;
            }
            table[index] = entry;
            index += 1;
        }
        table
    };
    bytes.iter().fold(before, |sum, byte| TABLE[usize::from(sum as u8 ^ byte)] ^ (sum >> 8))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_matches_redis() {
        assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
    }
}
