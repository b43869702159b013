//! The type codes, opcodes and checksum of the RDB format.

/// This auxiliary field distinguishes a dump that the server has written to its own disk from a download. Redis ignores it.
pub const DUMP_FIELD: &str = "dht-dump";

/// The first byte of a value. Redis and Valkey agree on the types up to [`STREAM_3`](value_type::STREAM_3).
pub(crate) mod value_type {
    pub(crate) const STRING: u8 = 0;
    pub(crate) const LIST: u8 = 1;
    pub(crate) const SET: u8 = 2;
    /// A sorted set whose scores are stored as text.
    pub(crate) const SORTED_SET_TEXT: u8 = 3;
    pub(crate) const HASH: u8 = 4;
    /// A sorted set whose scores are stored as little-endian doubles.
    pub(crate) const SORTED_SET: u8 = 5;
    pub(crate) const MODULE: u8 = 7;
    pub(crate) const HASH_ZIPMAP: u8 = 9;
    pub(crate) const LIST_ZIPLIST: u8 = 10;
    pub(crate) const SET_INTSET: u8 = 11;
    pub(crate) const SORTED_SET_ZIPLIST: u8 = 12;
    pub(crate) const HASH_ZIPLIST: u8 = 13;
    /// A sequence of ziplists.
    pub(crate) const LIST_QUICKLIST_1: u8 = 14;
    pub(crate) const STREAM_1: u8 = 15;
    pub(crate) const HASH_LISTPACK: u8 = 16;
    pub(crate) const SORTED_SET_LISTPACK: u8 = 17;
    /// A sequence of nodes, each a [`PLAIN_NODE`](super::PLAIN_NODE) or a [`PACKED_NODE`](super::PACKED_NODE).
    pub(crate) const LIST_QUICKLIST_2: u8 = 18;
    /// Extends `STREAM_1` with the first ID, the greatest deleted ID, and the counts of added and read entries.
    pub(crate) const STREAM_2: u8 = 19;
    pub(crate) const SET_LISTPACK: u8 = 20;
    /// Extends `STREAM_2` with the time at which each consumer was last active.
    pub(crate) const STREAM_3: u8 = 21;
    /// Only the release candidates of Redis 7.4 wrote these two types, which do not store the hash's earliest expiry.
    pub(crate) const HASH_EXPIRING_RC: u8 = 22;
    pub(crate) const HASH_LISTPACK_EXPIRING_RC: u8 = 23;
    /// A hash with fields that expire. The earliest expiry precedes the fields.
    pub(crate) const HASH_EXPIRING: u8 = 24;
    pub(crate) const HASH_LISTPACK_EXPIRING: u8 = 25;
    /// Extends `STREAM_3` with the state of idempotent producers.
    pub(crate) const STREAM_4: u8 = 26;
    /// Extends `STREAM_4` with the entries that were released with XNACK.
    pub(crate) const STREAM_5: u8 = 27;
    pub(crate) const ARRAY: u8 = 28;
    pub(crate) const VALKEY_HASH_EXPIRING: u8 = 22;
}

/// The first byte of a record that is not a key.
pub(crate) mod opcode {
    /// In Redis, this is metadata that modules attach to the next key. In Valkey, it marks a slot migration in progress.
    pub(crate) const KEY_METADATA_OR_SLOT_IMPORT: u8 = 0xf3;
    pub(crate) const SLOT_INFO: u8 = 0xf4;
    pub(crate) const FUNCTION: u8 = 0xf5;
    /// Only the release candidates of Redis 7.0 wrote this.
    pub(crate) const FUNCTION_RC: u8 = 0xf6;
    pub(crate) const MODULE_AUX: u8 = 0xf7;
    pub(crate) const IDLE_TIME: u8 = 0xf8;
    pub(crate) const FREQUENCY: u8 = 0xf9;
    pub(crate) const AUX: u8 = 0xfa;
    pub(crate) const TABLE_SIZES: u8 = 0xfb;
    pub(crate) const EXPIRY_MS: u8 = 0xfc;
    pub(crate) const EXPIRY_SECONDS: u8 = 0xfd;
    pub(crate) const SELECT: u8 = 0xfe;
    pub(crate) const END: u8 = 0xff;
}

/// The first byte of a compressed string.
pub(crate) const COMPRESSED: u8 = 0xc3;

/// Redis stores a list as a chain of nodes. A plain node holds one large element, and a packed node holds a listpack.
pub(crate) const PLAIN_NODE: u64 = 1;
pub(crate) const PACKED_NODE: u64 = 2;

/// The flags of an entry in a node of a stream.
pub(crate) const ENTRY_DELETED: i64 = 1;
pub(crate) const ENTRY_SAME_FIELDS: i64 = 2;

/// Multiplies a polynomial by x, modulo that of the checksum. The highest bit of a number is the coefficient of 1.
const fn times_x(sum: u64) -> u64 {
    (sum >> 1) ^ if sum & 1 == 1 { 0x95ac_9329_ac4b_c9b5 } else { 0 }
}

/// `CRC_TABLES[n][byte]` is the checksum of `byte` followed by `n` zero bytes.
static CRC_TABLES: [[u64; 256]; 16] = {
    let mut tables = [[0; 256]; 16];
    let mut index = 0;
    while index < 256 {
        let (mut sum, mut bit) = (index as u64, 0);
        while bit < 128 {
            sum = times_x(sum);
            tables[bit / 8][index] = sum;
            bit += 1;
        }
        index += 1;
    }
    tables
};

/// Extends the checksum `before` with `bytes`. This is CRC-64 with the Jones polynomial, reflected, starting at 0.
pub fn crc64(before: u64, bytes: &[u8]) -> u64 {
    let (blocks, rest) = bytes.as_chunks::<16>();
    let mut sum = before;
    for block in blocks {
        let block = u128::from_le_bytes(*block);
        // The second half does not depend on the checksum so far, so the CPU looks it up ahead of time.
        sum = crc_of_word::<0>((block >> 64) as u64) ^ crc_of_word::<8>(block as u64 ^ sum);
    }
    rest.iter().fold(sum, |sum, byte| CRC_TABLES[0][usize::from(sum as u8 ^ byte)] ^ (sum >> 8))
}

/// Returns the checksum of the little-endian `word` followed by `ZEROS` zero bytes. A loop would be several times slower in a debug build.
#[inline(always)]
fn crc_of_word<const ZEROS: usize>(word: u64) -> u64 {
    CRC_TABLES[ZEROS + 7][word as u8 as usize]
        ^ CRC_TABLES[ZEROS + 6][(word >> 8) as u8 as usize]
        ^ CRC_TABLES[ZEROS + 5][(word >> 16) as u8 as usize]
        ^ CRC_TABLES[ZEROS + 4][(word >> 24) as u8 as usize]
        ^ CRC_TABLES[ZEROS + 3][(word >> 32) as u8 as usize]
        ^ CRC_TABLES[ZEROS + 2][(word >> 40) as u8 as usize]
        ^ CRC_TABLES[ZEROS + 1][(word >> 48) as u8 as usize]
        ^ CRC_TABLES[ZEROS][(word >> 56) as usize]
}

/// Extends a checksum with `count` zero bytes, in logarithmic time. Each of them multiplies the checksum by x to the power of 8.
pub(super) fn crc64_zeros(mut sum: u64, mut count: u64) -> u64 {
    let multiply =
        |one: u64, other: u64| (0..64).fold(0, |product, bit| times_x(product) ^ ((one >> bit & 1) * other));
    let mut power = 1 << (63 - 8);
    while count > 0 {
        if count & 1 == 1 {
            sum = multiply(sum, power);
        }
        power = multiply(power, power);
        count /= 2;
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksum_matches_redis_however_the_input_is_split() {
        for split in 0..=9 {
            let (first, second) = b"123456789".split_at(split);
            assert_eq!(crc64(crc64(0, first), second), 0xe9c6_d914_c4b8_d9ca);
        }
        let long = Vec::from_iter(0..=250);
        assert_eq!(crc64(0, &long), long.chunks(1).fold(0, crc64));
    }
}
