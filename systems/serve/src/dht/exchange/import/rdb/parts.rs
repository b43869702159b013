//! The elements of the RDB format: lengths, strings, and sequences of them. A length in the file is never trusted as the
//! size of an allocation without being checked.

use crate::dht::exchange::import::cursor::{Cursor, invalid};
use crate::dht::exchange::import::lzf;
use crate::dht::exchange::import::text::{SHORT_MAX, Text};
use std::io::{self, Read as _};

/// A part of a value, described just enough to find its end.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    Bytes(u64),
    Lengths(u64),
    Strings(u64),
    /// A count, followed by these parts that many times.
    Each(&'static [Part]),
    /// A float as text, after one byte with its length. The three highest lengths mean NaN and the infinities.
    TextFloat,
    /// The data of a module: tagged parts, up to an end tag.
    Module,
    /// The elements of a sparse array.
    Array,
}

enum Length {
    Plain(u64),
    /// Not a length, but the number of a special encoding of a string.
    Encoding(u8),
}

pub(super) fn skip(cursor: &mut Cursor, parts: &[Part]) -> io::Result<()> {
    parts.iter().try_for_each(|part| match *part {
        Part::Bytes(count) => cursor.skip(count).map(drop),
        Part::Lengths(count) => (0..count).try_for_each(|_| read_length(cursor).map(drop)),
        Part::Strings(count) => (0..count).try_for_each(|_| read_string(cursor).map(drop)),
        Part::Each(parts) => (0..read_length(cursor)?).try_for_each(|_| skip(cursor, parts)),
        Part::TextFloat => match cursor.byte()? {
            253.. => Ok(()),
            length => cursor.skip(length.into()).map(drop),
        },
        Part::Module => skip_module(cursor),
        Part::Array => skip_array(cursor),
    })
}

fn skip_module(cursor: &mut Cursor) -> io::Result<()> {
    loop {
        let part = match read_length(cursor)? {
            0 => return Ok(()),
            1 | 2 => Part::Lengths(1),
            3 => Part::Bytes(4),
            4 => Part::Bytes(8),
            5 => Part::Strings(1),
            tag => return invalid(format!("the data of a module has the unknown tag {tag}")),
        };
        skip(cursor, &[part])?;
    }
}

/// An array is a count, an optional insert position, and then an index, a tag and a value for each element.
fn skip_array(cursor: &mut Cursor) -> io::Result<()> {
    let count = read_length(cursor)?;
    if read_length(cursor)? != 0 {
        read_length(cursor)?;
    }
    (0..count).try_for_each(|_| {
        read_length(cursor)?;
        match read_length(cursor)? {
            0 | 3 => skip(cursor, &[Part::Strings(1)]),
            1 | 2 => skip(cursor, &[Part::Bytes(8)]),
            tag => invalid(format!("an array has an element with the unknown tag {tag}")),
        }
    })
}

/// Verifies a string and returns its location.
pub(super) fn read_string(cursor: &mut Cursor) -> io::Result<Text> {
    let length = read_length_or_encoding(cursor)?;
    read_string_of(cursor, length)
}

/// Like `read_string`, but keeps a short string in memory.
pub(super) fn read_element(cursor: &mut Cursor) -> io::Result<Text> {
    match read_length_or_encoding(cursor)? {
        Length::Plain(length @ ..=SHORT_MAX) => Ok(Text::Memory(read_plain(cursor, length)?.into())),
        length => read_string_of(cursor, length),
    }
}

/// Reads a string into memory.
pub(super) fn read_bytes(cursor: &mut Cursor) -> io::Result<Vec<u8>> {
    match read_length_or_encoding(cursor)? {
        Length::Plain(length) if length <= cursor.remaining() => read_plain(cursor, length),
        length => read_string_of(cursor, length)?.to_vec(),
    }
}

fn read_plain(cursor: &mut Cursor, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    cursor.read_exact(&mut bytes).map(|()| bytes)
}

fn read_string_of(cursor: &mut Cursor, length: Length) -> io::Result<Text> {
    Ok(match length {
        Length::Plain(length) => Text::Plain(cursor.skip(length)?),
        Length::Encoding(0) => Text::Integer(i8::from_le_bytes(cursor.array()?).into()),
        Length::Encoding(1) => Text::Integer(i16::from_le_bytes(cursor.array()?).into()),
        Length::Encoding(2) => Text::Integer(i32::from_le_bytes(cursor.array()?).into()),
        Length::Encoding(3) => {
            let packed_length = read_length(cursor)?;
            let length = read_length(cursor)?;
            let packed = cursor.ahead(packed_length)?;
            lzf::decompress(cursor.take(packed_length), length, &mut io::sink())?;
            Text::Compressed { packed, length }
        }
        Length::Encoding(number) => return invalid(format!("a string has the unknown encoding {number}")),
    })
}

pub(super) fn read_length(cursor: &mut Cursor) -> io::Result<u64> {
    match read_length_or_encoding(cursor)? {
        Length::Plain(length) => Ok(length),
        Length::Encoding(_) => invalid("a length is malformed"),
    }
}

fn read_length_or_encoding(cursor: &mut Cursor) -> io::Result<Length> {
    let first = cursor.byte()?;
    Ok(match first {
        0..0x40 => Length::Plain(first.into()),
        0x40..0x80 => Length::Plain(u16::from_be_bytes([first & 0x3f, cursor.byte()?]).into()),
        0x80 => Length::Plain(u32::from_be_bytes(cursor.array()?).into()),
        0x81 => Length::Plain(u64::from_be_bytes(cursor.array()?)),
        0x82..0xc0 => return invalid("a length is malformed"),
        0xc0.. => Length::Encoding(first & 0x3f),
    })
}
