//! Strings that stay on disk: in the input, or in a temporary file once a command has modified them. Only the short or
//! packed elements of hashes and lists are in memory.

use super::extent::{Extent, temporary_file_error};
use super::lzf;
use std::fs::File;
use std::io::{self, BufReader, Write};
use std::rc::Rc;

/// The length of the longest 64-bit integer in decimal, with its sign.
const INTEGER_LENGTH_MAX: u64 = 20;

/// The longest argument or element that is kept in memory. All keywords and numbers, and most keys, are shorter.
pub(super) const SHORT_MAX: u64 = 128;

/// A string value, or an element of a collection.
#[derive(Debug)]
pub(super) enum Text {
    Integer(i64),
    Memory(Box<[u8]>),
    /// Bytes that are never modified, and that several keys may share.
    Plain(Extent),
    Compressed {
        packed: Extent,
        length: u64,
    },
    /// The first `length` bytes of a region of the `Scratch` file. The rest of the region is zero.
    Editable {
        region: Extent,
        length: u64,
    },
}

impl Text {
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::Integer(number) => number.to_string().len() as u64,
            Self::Memory(bytes) => bytes.len() as u64,
            Self::Plain(extent) => extent.len(),
            Self::Compressed { length, .. } | Self::Editable { length, .. } => *length,
        }
    }

    pub(super) fn write_to(&self, output: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Integer(number) => output.write_all(number.to_string().as_bytes()),
            Self::Memory(bytes) => output.write_all(bytes),
            Self::Plain(extent) => io::copy(&mut extent.clone(), output).map(drop),
            Self::Compressed { packed, length } => {
                lzf::decompress(BufReader::new(packed.clone()), *length, output)
            }
            Self::Editable { region, length } => io::copy(&mut region.slice(0, *length), output).map(drop),
        }
    }

    pub(super) fn to_vec(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.write_to(&mut bytes).map(|()| bytes)
    }

    pub(super) fn equals(&self, other: &[u8]) -> io::Result<bool> {
        Ok(match self {
            Self::Integer(number) => parse_integer(other) == Some(*number),
            Self::Memory(bytes) => **bytes == *other,
            _ => self.len() == other.len() as u64 && self.to_vec()? == other,
        })
    }

    /// Returns the value as an integer, or `None` if Redis would not accept it as one.
    pub(super) fn integer(&self) -> io::Result<Option<i64>> {
        match self {
            Self::Integer(number) => Ok(Some(*number)),
            _ if self.len() > INTEGER_LENGTH_MAX => Ok(None),
            _ => Ok(parse_integer(&self.to_vec()?)),
        }
    }

    /// Returns a copy. Both values share their bytes until one of them is modified.
    pub(super) fn share(&mut self) -> Self {
        match self {
            Self::Integer(number) => Self::Integer(*number),
            Self::Memory(bytes) => Self::Memory(bytes.clone()),
            Self::Plain(extent) => Self::Plain(extent.clone()),
            Self::Compressed { packed, length } => {
                Self::Compressed { packed: packed.clone(), length: *length }
            }
            Self::Editable { region, length } => {
                *self = Self::Plain(region.slice(0, *length));
                self.share()
            }
        }
    }
}

/// Parses an integer as Redis does: in decimal, without a plus sign, leading zeros or spaces.
pub(super) fn parse_integer(bytes: &[u8]) -> Option<i64> {
    let is_canonical = matches!(bytes, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    str::from_utf8(bytes).ok().filter(|_| is_canonical)?.parse().ok()
}

/// The temporary file for modified values. It is created when first needed, and has no name, so it cannot be left
/// behind. Regions are never reused, so a new region is zero without being written.
#[derive(Default)]
pub(super) struct Scratch {
    file: Option<Rc<File>>,
    length: u64,
}

impl Scratch {
    /// Returns a value of `length` zero bytes. Its region has room to double, which makes repeated appends cheap.
    pub(super) fn allocate(&mut self, length: u64) -> io::Result<Text> {
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(Rc::new(tempfile::tempfile().map_err(temporary_file_error)?)),
        };
        let region = Extent::new(Rc::clone(file), self.length, 2 * length);
        self.length += region.len();
        file.set_len(self.length).map_err(temporary_file_error)?;
        Ok(Text::Editable { region, length })
    }

    /// Pads `text` with zeros to at least `length_min` bytes, and returns an extent through which it can be modified.
    pub(super) fn edit(&mut self, text: &mut Text, length_min: u64) -> io::Result<Extent> {
        if let Text::Editable { region, length } = text
            && length_min <= region.len()
        {
            *length = length_min.max(*length);
            return Ok(region.slice(0, *length));
        }
        let mut moved = self.allocate(length_min.max(text.len()))?;
        let extent = self.edit(&mut moved, 0)?;
        text.write_to(&mut extent.clone())?;
        *text = moved;
        Ok(extent)
    }

    /// Returns an extent from which the uncompressed bytes of `text` can be read.
    pub(super) fn view(&mut self, text: &mut Text) -> io::Result<Extent> {
        match text {
            Text::Plain(extent) => Ok(extent.clone()),
            _ => self.edit(text, 0),
        }
    }
}
