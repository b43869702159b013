//! Reads single fields of a header block (HPACK, RFC 7541), because `h2` does not export its decoder. Each field states its own
//! length, so this module needs no dynamic table. It does not allocate, and it returns `None` for incomplete or malformed input.

/// The Huffman code of RFC 7541 appendix B, as code lengths in bits with their symbols. The code is canonical: it numbers the
/// symbols consecutively in this order, and appends zeros when the length grows. The last code, EOS, is invalid in a string.
const HUFFMAN_CODE: &[(u32, &[u8])] = &[
    (5, b"012aceiost"),
    (6, b" %-./3456789=A_bdfghlmnpru"),
    (7, b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz"),
    (8, b"&*,;XZ"),
    (10, b"!\"()?"),
    (11, b"'+|"),
    (12, b"#>"),
    (13, b"\x00$@[]~"),
    (14, b"^}"),
    (15, b"<`{"),
    (19, b"\\\xc3\xd0"),
    (20, b"\x80\x82\x83\xa2\xb8\xc2\xe0\xe2"),
    (21, b"\x99\xa1\xa7\xac\xb0\xb1\xb3\xd1\xd8\xd9\xe3\xe5\xe6"),
    (22, b"\x81\x84\x85\x86\x88\x92\x9a\x9c\xa0\xa3\xa4\xa9\xaa\xad\xb2"),
    (22, b"\xb5\xb9\xba\xbb\xbd\xbe\xc4\xc6\xe4\xe8\xe9"),
    (23, b"\x01\x87\x89\x8a\x8b\x8c\x8d\x8f\x93\x95\x96\x97\x98\x9b\x9d"),
    (23, b"\x9e\xa5\xa6\xa8\xae\xaf\xb4\xb6\xb7\xbc\xbf\xc5\xe7\xef"),
    (24, b"\x09\x8e\x90\x91\x94\x9f\xab\xce\xd7\xe1\xec\xed"),
    (25, b"\xc7\xcf\xea\xeb"),
    (26, b"\xc0\xc1\xc8\xc9\xca\xcd\xd2\xd5\xda\xdb\xee\xf0\xf2\xf3\xff"),
    (27, b"\xcb\xcc\xd3\xd4\xd6\xdd\xde\xdf\xf1\xf4\xf5\xf6\xf7\xf8\xfa\xfb\xfc\xfd\xfe"),
    (28, b"\x02\x03\x04\x05\x06\x07\x08\x0b\x0c\x0e\x0f\x10\x11\x12\x13"),
    (28, b"\x14\x15\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f\x7f\xdc\xf9"),
    (30, b"\x0a\x0d\x16"),
];

/// The maximum number of bytes that follow the first byte of an integer. `h2` has the same limit.
const INTEGER_TAIL_MAX: usize = 4;

/// A string as it was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Literal<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> Literal<'a> {
    /// Removes a string from the start of `block`.
    pub(super) fn read(block: &mut &'a [u8]) -> Option<Self> {
        let is_huffman = block.first()? & 0x80 != 0;
        let length = read_integer(block, 7)?;
        Some(Self { bytes: block.split_off(..length)?, is_huffman })
    }

    /// Passes each byte of the decoded string to `visit`. An error may be found after some bytes have been passed.
    pub(super) fn decode(self, mut visit: impl FnMut(u8)) -> Option<()> {
        if !self.is_huffman {
            self.bytes.iter().copied().for_each(visit);
            return Some(());
        }
        // The highest `count` bits of `bits` have not been decoded yet, and the others are zero.
        let mut bits = 0;
        let mut count = 0;
        for byte in self.bytes {
            bits |= u64::from(*byte) << 56u32.checked_sub(count)?;
            count += 8;
            while let Some((symbol, length)) = first_symbol(bits, count) {
                visit(symbol);
                bits <<= length;
                count -= length;
            }
        }
        // The last byte is padded with ones.
        (count < 8 && bits.leading_ones() == count).then_some(())
    }

    /// Returns false only if the string has no symbol whose Huffman code is longer than 8 bits. Each such code begins with seven
    /// ones, and looking for those is much cheaper than decoding.
    pub(super) fn may_have_rare_symbol(self) -> bool {
        let has_seven_ones = |pair: &[u8]| {
            let bits = u16::from_be_bytes([pair[0], pair[1]]);
            let twos = bits & (bits >> 1);
            let fours = twos & (twos >> 2);
            fours & (fours >> 3) != 0
        };
        !self.is_huffman || self.bytes.windows(2).any(has_seven_ones)
    }

    pub(super) fn equals(self, text: &[u8]) -> bool {
        let mut expected = text.iter();
        let mut is_equal = true;
        self.decode(|byte| is_equal &= expected.next() == Some(&byte)).is_some()
            && is_equal
            && expected.next().is_none()
    }
}

/// Returns the symbol whose code begins the highest `count` bits of `bits`, and the length of that code.
#[inline]
fn first_symbol(mut bits: u64, count: u32) -> Option<(u8, u32)> {
    for &(length, symbols) in HUFFMAN_CODE.iter().take_while(|(length, _)| *length <= count) {
        let shift = u64::BITS - length;
        match symbols.get((bits >> shift) as usize) {
            Some(symbol) => return Some((*symbol, length)),
            None => bits -= (symbols.len() as u64) << shift,
        }
    }
    None
}

/// Removes an integer from the start of `block`. The integer begins in the lowest `prefix_bits` of the first byte.
pub(super) fn read_integer(block: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = usize::from(*block.split_off_first()?) & prefix_max;
    if value < prefix_max {
        return Some(value);
    }
    for position in 0..INTEGER_TAIL_MAX {
        let byte = block.split_off_first()?;
        value += usize::from(byte & 0x7f) << (7 * position);
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Appends a string without Huffman coding.
pub(super) fn write_literal(into: &mut Vec<u8>, text: &[u8]) {
    into.push(text.len().min(0x7f) as u8);
    if let Some(mut rest) = text.len().checked_sub(0x7f) {
        while rest >= 0x80 {
            into.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        into.push(rest as u8);
    }
    into.extend_from_slice(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(mut block: &[u8]) -> Option<Vec<u8>> {
        let mut text = Vec::new();
        Literal::read(&mut block)?.decode(|byte| text.push(byte))?;
        Some(text)
    }

    #[test]
    fn decodes_the_example_of_the_rfc() {
        let text = decode(b"\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff");
        assert_eq!(text.unwrap(), b"www.example.com");
    }

    #[test]
    fn the_huffman_code_has_every_byte_and_leaves_room_only_for_eos() {
        let mut symbols: Vec<u8> = HUFFMAN_CODE.iter().flat_map(|(_, symbols)| symbols.to_vec()).collect();
        symbols.sort_unstable();
        assert!(symbols.into_iter().eq(0..=255));
        let used: usize = HUFFMAN_CODE.iter().map(|(length, symbols)| symbols.len() << (30 - length)).sum();
        assert_eq!(used, (1 << 30) - 1);
    }

    #[test]
    fn notices_a_rare_symbol_at_every_bit_offset() {
        let may_have = |bytes: &[u8]| Literal { bytes, is_huffman: true }.may_have_rare_symbol();
        for offset in 0..=22 {
            let first_long_code: u32 = 0b11_1111_1000;
            assert!(may_have(&(first_long_code << offset).to_be_bytes()), "offset {offset}");
        }
        assert!(!may_have(&[0b0111_1110; 4]));
    }

    #[test]
    fn refuses_malformed_strings() {
        assert_eq!(decode(b"\x81\x1f").unwrap(), b"a");
        assert_eq!(decode(b"\x81\x1e"), None, "a zero in the padding");
        assert_eq!(decode(b"\x82\x1f\xff"), None, "a whole byte of padding");
        assert_eq!(decode(&[[0x8c].as_slice(), &[0xff; 12]].concat()), None, "EOS");
        assert_eq!(decode(b"\x02a"), None, "a truncated string");
        assert_eq!(decode(&[0xff; 20]), None, "an endless length");
    }

    #[test]
    fn reads_the_strings_that_it_writes() {
        for length in [0, 126, 127, 128, 254, 255, 16_510, 16_511] {
            let text = vec![b'a'; length];
            let mut block = Vec::new();
            write_literal(&mut block, &text);
            assert_eq!(decode(&block), Some(text));
        }
    }
}
