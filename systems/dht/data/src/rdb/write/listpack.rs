//! Builds a listpack, in which Redis stores the entries of a stream, and the elements of lists and of small collections.

use crate::values::element::Element;

/// The size of the header, which has 4 bytes for the total length and 2 bytes for the number of elements.
const HEADER: usize = 6;
const END: u8 = 0xff;
/// The initial capacity in bytes, which spares small listpacks all reallocations.
const CAPACITY: usize = 256;

/// The least length of a string with which no listpack is readable by all servers; see `Listpack::element`.
pub(super) const AMBIGUOUS_LENGTH: usize = 16_378;

#[derive(Debug)]
pub(super) struct Listpack {
    bytes: Vec<u8>,
    count: usize,
    /// Whether the lengths behind the elements are those of Redis before 8.8; see `element`.
    pub(super) has_old_lengths: bool,
}

impl Listpack {
    pub(super) fn new() -> Self {
        let mut bytes = Vec::with_capacity(CAPACITY);
        bytes.resize(HEADER, 0);
        Self { bytes, count: 0, has_old_lengths: false }
    }

    /// The number of elements.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Appends a string, or the integer whose decimal form it is.
    pub(super) fn add(&mut self, string: &[u8]) {
        match Element::new(string) {
            Element::Text(text) => self.string(text),
            Element::Integer(number) => self.integer(number),
        }
    }

    pub(super) fn integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        match number {
            0..128 => self.element(&[], &bytes[..1]),
            -4096..4096 => self.element(&[0xc0 | bytes[1] & 0x1f], &bytes[..1]),
            -0x8000..0x8000 => self.element(&[0xf1], &bytes[..2]),
            -0x80_0000..0x80_0000 => self.element(&[0xf2], &bytes[..3]),
            _ if i32::try_from(number).is_ok() => self.element(&[0xf3], &bytes[..4]),
            _ => self.element(&[0xf4], &bytes),
        }
    }

    pub(super) fn string(&mut self, string: &[u8]) {
        let [low, second, third, high] = (string.len() as u32).to_le_bytes();
        match string.len() {
            0..64 => self.element(&[0x80 | low], string),
            64..4096 => self.element(&[0xe0 | second, low], string),
            _ => self.element(&[0xf0, low, second, third, high], string),
        }
    }

    /// Appends an element, followed by its length in a form that is read backwards, with 7 bits in each byte.
    fn element(&mut self, head: &[u8], content: &[u8]) {
        self.count += 1;
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(content);
        let length = head.len() + content.len();
        // A reader computes the size of the trailing length field from the element's length. Redis 8.8 and Valkey 9.1 expect the shortest
        // field. Older servers expect one more byte for exactly 2^14 - 1, 2^21 - 1 and 2^28 - 1, and no bytes are valid in both readings.
        // If the reader is unknown, the current servers take precedence, because their users cannot upgrade to one that loads the file.
        let more = (length + usize::from(self.has_old_lengths && length > 127)).ilog2() / 7;
        self.bytes.push((length >> (7 * more)) as u8);
        self.bytes.extend((0..more).rev().map(|index| (length >> (7 * index)) as u8 | 0x80));
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        self.bytes.push(END);
        let length = self.bytes.len() as u32;
        self.bytes[..4].copy_from_slice(&length.to_le_bytes());
        // A count of `u16::MAX` means that the reader must count the elements itself.
        self.bytes[4..HEADER].copy_from_slice(&u16::try_from(self.count).unwrap_or(u16::MAX).to_le_bytes());
        self.bytes
    }
}
