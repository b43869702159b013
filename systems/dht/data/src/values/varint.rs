//! Variable-length integers (LEB128): seven bits per byte, least significant first.

/// The maximum length of an encoded `u64`, in bytes.
pub(crate) const LENGTH_MAX: usize = 10;

#[inline]
pub fn write(mut number: u64, into: &mut Vec<u8>) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

/// Encodes a number into an array. Returns the array and the length of the encoding.
#[inline]
pub(crate) fn encode(mut number: u64) -> ([u8; LENGTH_MAX], usize) {
    let mut bytes = [0; LENGTH_MAX];
    let mut last = 0;
    while number >= 0x80 {
        bytes[last] = number as u8 | 0x80;
        number >>= 7;
        last += 1;
    }
    bytes[last] = number as u8;
    (bytes, last + 1)
}

/// Returns a number and its encoded length, or `None` if the bytes end too early or the number is too long.
#[inline]
pub fn read<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> Option<(u64, usize)> {
    let mut number = 0;
    for (index, byte) in bytes.into_iter().take(LENGTH_MAX).enumerate() {
        number |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            return Some((number, index + 1));
        }
    }
    None
}

/// Reads a number from trusted bytes in memory, and advances past it.
#[inline(always)]
pub(super) fn take(bytes: &mut &[u8]) -> u64 {
    let (number, length) = match bytes[0] {
        short @ ..0x80 => (short.into(), 1),
        _ => read(*bytes).expect("a stored number is valid"),
    };
    *bytes = &bytes[length..];
    number
}

/// Returns the encoded length of a number.
#[inline]
pub(super) fn length(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

/// Maps 0, -1, 1, -2 and so on to 0, 1, 2, 3 and so on, so that a small negative number has a short encoding.
#[inline]
pub(crate) fn zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63) as u64
}

/// The inverse of [`zigzag`].
#[inline]
pub(crate) fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}
