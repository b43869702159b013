//! Decodes the blocks in which Redis packs small elements: listpacks (since Redis 7), ziplists (before Redis 7), intsets, and zipmaps (for
//! hashes, up to Redis 2.4). An RDB file stores each block as one string.

use super::input::{Result, invalid};
use super::value::Strings;
use core::fmt::NumBuffer;

/// The last byte of a listpack, a ziplist or a zipmap.
const END: u8 = 0xff;

/// In a ziplist or a zipmap, this byte means that a four-byte length follows.
const LONG_LENGTH: u8 = 0xfe;

#[derive(Clone, Copy, Debug)]
pub(super) enum Element<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
}

impl Element<'_> {
    pub(super) fn push_to(self, strings: &mut Strings) {
        match self {
            Self::Integer(number) => strings.push(number.format_into(&mut NumBuffer::new()).as_bytes()),
            Self::Bytes(bytes) => strings.push(bytes),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Packing {
    Intset,
    Listpack,
    Ziplist,
    Zipmap,
}

impl Packing {
    /// Returns the elements of a block. In a hash, fields and values alternate.
    pub(super) fn unpack(self, block: &[u8]) -> Result<Vec<Element<'_>>> {
        let mut rest = block;
        let mut unpacker = self.begin(&mut rest, block.len() as u64)?;
        let elements = core::iter::from_fn(|| unpacker.element(&mut rest)).collect();
        unpacker.end(rest).map(|()| elements)
    }

    /// Consumes the header of a block of `size` bytes.
    pub(super) fn begin(self, rest: &mut &[u8], size: u64) -> Result<Unpacker> {
        let mut bytes = Bytes(rest);
        let unpacker = self.header(&mut bytes, size as usize);
        *rest = bytes.0;
        unpacker.map_or_else(|| self.damaged(), Ok)
    }

    fn header(self, bytes: &mut Bytes<'_>, size: usize) -> Option<Unpacker> {
        let mut integer_width = 0;
        let announced = match self {
            Self::Intset => {
                integer_width = bytes.unsigned(4).filter(|width| matches!(width, 2 | 4 | 8))?;
                Some(bytes.unsigned(4)?)
            }
            Self::Zipmap => Some(bytes.unsigned(1)?).filter(|pairs| *pairs < 254).map(|pairs| 2 * pairs),
            // The header contains the block's size, the offset of the last element (only in a ziplist), and a saturating count.
            Self::Listpack | Self::Ziplist => {
                (bytes.unsigned(4)? == size).then_some(())?;
                bytes.take(if matches!(self, Self::Ziplist) { 4 } else { 0 })?;
                Some(bytes.unsigned(2)?).filter(|count| *count < 0xffff)
            }
        };
        Some(Unpacker { packing: self, integer_width, announced, count: 0 })
    }

    fn damaged<T>(self) -> Result<T> {
        invalid(format!("a block of type {self:?} is damaged"))
    }
}

/// The state of reading the elements of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unpacker {
    packing: Packing,
    /// The size of an intset's numbers, in bytes.
    integer_width: usize,
    /// The number of elements according to the header, and the number that has been read.
    announced: Option<usize>,
    count: usize,
}

impl Unpacker {
    /// Consumes an element. Returns `None`, and consumes nothing, unless `rest` begins with a complete and valid element.
    pub(super) fn element<'a>(&mut self, rest: &mut &'a [u8]) -> Option<Element<'a>> {
        let mut bytes = Bytes(rest);
        let element = match self.packing {
            Packing::Intset => bytes.integer(self.integer_width),
            Packing::Listpack => bytes.listpack_element(),
            Packing::Ziplist => bytes.ziplist_element(),
            Packing::Zipmap => bytes.zipmap_element(self.count % 2 == 1),
        }?;
        *rest = bytes.0;
        self.count += 1;
        Some(element)
    }

    /// Checks the bytes that follow the last element.
    pub(super) fn end(self, rest: &[u8]) -> Result {
        let has_ended = if matches!(self.packing, Packing::Intset) { rest.is_empty() } else { rest == [END] };
        if has_ended && self.announced.is_none_or(|count| count == self.count) {
            Ok(())
        } else {
            self.packing.damaged()
        }
    }
}

/// The unread part of a block. Each method returns `None` if the block is damaged.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// Reads a little-endian number of at most four bytes.
    fn unsigned(&mut self, width: usize) -> Option<usize> {
        Some(self.take(width)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Reads a signed little-endian number of one to eight bytes.
    fn integer(&mut self, width: usize) -> Option<Element<'a>> {
        let mut bytes = [0; 8];
        bytes[8 - width..].copy_from_slice(self.take(width)?);
        Some(Element::Integer(i64::from_le_bytes(bytes) >> (64 - 8 * width)))
    }

    fn string(&mut self, length: usize) -> Option<Element<'a>> {
        Some(Element::Bytes(self.take(length)?))
    }

    fn short_or_long_length(&mut self) -> Option<usize> {
        match self.byte()? {
            LONG_LENGTH => self.unsigned(4),
            END => None,
            length => Some(length.into()),
        }
    }

    fn listpack_element(&mut self) -> Option<Element<'a>> {
        let before = self.0.len();
        let tag = self.byte()?;
        let element = match tag {
            0..0x80 => Element::Integer(tag.into()),
            0x80..0xc0 => self.string(usize::from(tag & 0x3f))?,
            // A signed number of 13 bits.
            0xc0..0xe0 => Element::Integer((i16::from_be_bytes([tag, self.byte()?]) << 3 >> 3).into()),
            0xe0..0xf0 => {
                let length = u16::from_be_bytes([tag & 0x0f, self.byte()?]);
                self.string(length.into())?
            }
            0xf0 => {
                let length = self.unsigned(4)?;
                self.string(length)?
            }
            0xf1..=0xf3 => self.integer(usize::from(tag - 0xef))?,
            0xf4 => self.integer(8)?,
            _ => return None,
        };
        self.skip_back_length(before - self.0.len())?;
        Some(element)
    }

    /// Skips the size that follows a listpack element. The size is stored with seven bits per byte. For a size just below a power of 128,
    /// Redis may write an unnecessary leading zero byte.
    fn skip_back_length(&mut self, size: usize) -> Option<()> {
        let mut stored = usize::from(self.byte()?);
        while stored < size {
            let byte = self.byte().filter(|byte| byte & 0x80 != 0)?;
            stored = stored << 7 | usize::from(byte & 0x7f);
        }
        (stored == size).then_some(())
    }

    fn ziplist_element(&mut self) -> Option<Element<'a>> {
        // The size of the previous element.
        self.short_or_long_length()?;
        let tag = self.byte()?;
        let length = match tag {
            0..0x40 => usize::from(tag),
            0x40..0x80 => u16::from_be_bytes([tag & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.take(4)?.try_into().ok()?) as usize,
            0xc0 => return self.integer(2),
            0xd0 => return self.integer(4),
            0xe0 => return self.integer(8),
            0xf0 => return self.integer(3),
            0xf1..=0xfd => return Some(Element::Integer((tag - 0xf1).into())),
            0xfe => return self.integer(1),
            _ => return None,
        };
        self.string(length)
    }

    fn zipmap_element(&mut self, is_value: bool) -> Option<Element<'a>> {
        let length = self.short_or_long_length()?;
        let unused = if is_value { self.unsigned(1)? } else { 0 };
        let element = self.string(length)?;
        self.take(unused)?;
        Some(element)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that a block has the expected elements, and that every truncated copy of the block is refused.
    #[track_caller]
    fn check(packing: Packing, block: &[u8], expected: &[&str]) {
        let mut strings = Strings::default();
        packing
            .unpack(block)
            .expect("the block is valid")
            .iter()
            .for_each(|element| element.push_to(&mut strings));
        assert_eq!(strings.iter().map(String::from_utf8_lossy).collect::<Vec<_>>(), expected);
        assert!((0..block.len()).all(|length| packing.unpack(&block[..length]).is_err()));
    }

    /// Zipmaps are tested here because current servers do not write them. `tests/dht/test_coming_from_redis.py` covers the other kinds of
    /// blocks.
    #[test]
    fn a_zipmap_has_unused_bytes_and_long_lengths() {
        check(Packing::Zipmap, b"\x02\x01a\x02\x03xy...\x00\x00\x00\xff", &["a", "xy", "", ""]);
        let long = "v".repeat(300);
        let block = [b"\xfe\x01a\xfe\x2c\x01\0\0\0", long.as_bytes(), b"\xff"].concat();
        check(Packing::Zipmap, &block, &["a", &long]);
    }

    #[test]
    fn a_block_must_match_its_header() {
        check(Packing::Listpack, b"\x0c\0\0\0\x02\0\x05\x01\xdf\xff\x02\xff", &["5", "-1"]);
        check(Packing::Listpack, b"\x09\0\0\0\xff\xff\x05\x01\xff", &["5"]);
        check(Packing::Intset, b"\x02\0\0\0\x02\0\0\0\xff\xff\x07\0", &["-1", "7"]);
        check(Packing::Ziplist, b"\x0d\0\0\0\x0a\0\0\0\x01\0\0\xfd\xff", &["12"]);
        for block in
            [&b"\x09\0\0\0\x02\0\x05\x01\xff"[..], b"\x09\0\0\0\x01\0\x05\x02\xff", b"\x08\0\0\0\0\0\xff\xff"]
        {
            assert!(Packing::Listpack.unpack(block).is_err(), "{block:?}");
        }
    }
}
