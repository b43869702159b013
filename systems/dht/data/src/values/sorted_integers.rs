//! The packed form of a set of integers: one byte for their width, and then the integers in ascending order.
//!
//! All integers are stored with the same width of 1 to 8 bytes, which is the width of the widest integer ever added. They are little-endian
//! and signed.

use crate::values::signed;

/// The packed form of an empty set.
pub(super) const EMPTY: &[u8] = &[1];

#[derive(Clone, Copy, Debug)]
pub(super) struct SortedIntegers<'a> {
    width: usize,
    len: usize,
    numbers: &'a [u8],
}

impl<'a> SortedIntegers<'a> {
    #[inline]
    pub(super) fn new(packed: &'a [u8]) -> Self {
        let numbers = &packed[1..];
        Self { width: packed[0].into(), len: (numbers.len() as u32 / u32::from(packed[0])) as usize, numbers }
    }

    pub(super) fn len(self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn at(self, index: usize) -> i64 {
        // One 8-byte load reads the integer together with the bytes before it. The arithmetic shift then discards those bytes and extends
        // the sign.
        let bytes = &self.numbers[..(index + 1) * self.width];
        let word = match bytes.last_chunk() {
            Some(word) => u64::from_le_bytes(*word),
            None => bytes.iter().fold(0, |word, byte| word >> 8 | u64::from(*byte) << 56),
        };
        word as i64 >> (64 - 8 * self.width)
    }

    /// Returns the index of an integer, or else the index at which it would be inserted.
    #[inline]
    pub(super) fn search(self, number: i64) -> Result<usize, usize> {
        if self.len == 0 {
            return Err(0);
        }
        let (mut first, mut count) = (0, self.len);
        while count > 1 {
            let middle = first + count / 2;
            first = core::hint::select_unpredictable(self.at(middle) <= number, middle, first);
            count -= count / 2;
        }
        let found = self.at(first);
        if found == number { Ok(first) } else { Err(first + usize::from(found < number)) }
    }
}

/// Inserts an integer at the index that [`SortedIntegers::search`] has returned.
pub(super) fn insert(packed: &mut Vec<u8>, index: usize, number: i64) {
    let old = SortedIntegers::new(packed);
    let width = old.width.max(signed::width(number));
    if width > old.width {
        let wider = (0..old.len).flat_map(|index| old.at(index).to_le_bytes().into_iter().take(width));
        *packed = [width as u8].into_iter().chain(wider).collect();
    }
    let (start, end) = (1 + index * width, packed.len());
    packed.resize(end + width, 0);
    packed.copy_within(start..end, start + width);
    packed[start..start + width].copy_from_slice(&number.to_le_bytes()[..width]);
}

pub(super) fn remove(packed: &mut Vec<u8>, index: usize) {
    let width = usize::from(packed[0]);
    packed.drain(1 + index * width..1 + (index + 1) * width);
}
