//! The elements of the RDB format, such as lengths and strings, and the errors of reading them.

use crate::rdb::lzf;
use crate::values::stream::Id;
use core::fmt::NumBuffer;
use std::borrow::Cow;

/// The reason why input cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The input ends too early. At least this many further bytes are needed.
    Truncated(u64),
    /// The input is damaged or not understood, for this reason.
    Invalid(String),
}

pub(in crate::rdb) type Result<T = ()> = core::result::Result<T, ReadError>;

pub(super) fn invalid<T>(reason: impl Into<String>) -> Result<T> {
    Err(ReadError::Invalid(reason.into()))
}

pub(super) fn ensure(holds: bool, reason: &str) -> Result {
    if holds { Ok(()) } else { invalid(reason) }
}

pub(super) const USE_EXPORT: &str = "(`dht export HOST` reads the keys from the running server instead)";

/// Redis and Valkey share the format up to version 11. After that, they assign different meanings to the same numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Redis,
    Valkey,
}

impl Dialect {
    /// Returns the dialect of an RDB version. Versions 15 and 81 are accepted although this reader does not know all their types. This is
    /// safe because a new version only adds types, and input that uses an unknown type is refused.
    pub(super) fn of(version: u32) -> Result<Self> {
        match version {
            0..=15 => Ok(Self::Redis),
            80..=81 => Ok(Self::Valkey),
            _ => invalid(format!("RDB version {version} is not supported {USE_EXPORT}")),
        }
    }
}

/// The bytes that have not been read yet.
#[derive(Clone, Copy, Debug)]
pub(in crate::rdb) struct Input<'a> {
    pub(in crate::rdb) bytes: &'a [u8],
    /// The number of bytes that decoding may still add to the value. Compressed strings count against this limit, and so do the field names
    /// that a stream stores once for several entries.
    pub(super) expansion_max: usize,
}

/// The reason for refusing input that exceeds [`Input::expansion_max`].
pub(crate) const TOO_LARGE: &str = "the value expands to more bytes than a request may have";

pub(super) const DAMAGED_COMPRESSION: &str = "a compressed string is damaged";

impl<'a> Input<'a> {
    pub(in crate::rdb) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, expansion_max: usize::MAX }
    }

    pub(super) fn expand(&mut self, bytes: usize) -> Result {
        ensure(bytes <= self.expansion_max, TOO_LARGE)?;
        self.expansion_max -= bytes;
        Ok(())
    }

    #[inline]
    pub(in crate::rdb) fn take(&mut self, count: u64) -> Result<&'a [u8]> {
        let missing = count.saturating_sub(self.bytes.len() as u64);
        self.bytes.split_off(..count as usize).ok_or(ReadError::Truncated(missing))
    }

    #[inline]
    pub(in crate::rdb) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take(N as u64)?.try_into().expect("the slice has N bytes"))
    }

    #[inline]
    pub(in crate::rdb) fn byte(&mut self) -> Result<u8> {
        self.array().map(|[byte]| byte)
    }

    /// Reads the ID of a stream entry in its fixed size.
    pub(super) fn raw_id(&mut self) -> Result<Id> {
        Ok(Id { ms: u64::from_be_bytes(self.array()?), seq: u64::from_be_bytes(self.array()?) })
    }

    /// Reads a time in Unix milliseconds.
    pub(super) fn time(&mut self) -> Result<i64> {
        self.array().map(i64::from_le_bytes)
    }

    #[inline]
    pub(in crate::rdb) fn length(&mut self) -> Result<u64> {
        Ok(match self.byte()? {
            first @ 0..0x40 => first.into(),
            first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return invalid("a length is malformed"),
        })
    }

    pub(super) fn string(&mut self) -> Result<Cow<'a, [u8]>> {
        let Some(0xc0..) = self.bytes.first() else {
            let length = self.length()?;
            return self.take(length).map(Cow::Borrowed);
        };
        let number: i32 = match self.byte()? & 0x3f {
            0 => i8::from_le_bytes(self.array()?).into(),
            1 => i16::from_le_bytes(self.array()?).into(),
            2 => i32::from_le_bytes(self.array()?),
            3 => {
                let packed_length = self.length()?;
                let length = self.length()?;
                let packed = self.take(packed_length)?;
                self.expand(length as usize)?;
                let string = lzf::decompress(packed, length as usize);
                return string.map_or_else(|| invalid(DAMAGED_COMPRESSION), |bytes| Ok(bytes.into()));
            }
            encoding => return invalid(format!("a string has the unknown encoding {encoding}")),
        };
        Ok(number.format_into(&mut NumBuffer::new()).as_bytes().to_vec().into())
    }

    /// Reads a count, and then calls `read` that many times. `read` must consume input, which bounds the loop.
    pub(super) fn each(&mut self, mut read: impl FnMut(&mut Self) -> Result) -> Result {
        (0..self.length()?).try_for_each(|_| read(self))
    }

    pub(super) fn skip_lengths(&mut self, count: usize) -> Result {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    /// Skips the data of a module, which consists of tagged parts up to an end tag.
    pub(super) fn skip_module_data(&mut self) -> Result {
        loop {
            match self.length()? {
                0 => return Ok(()),
                1 | 2 => _ = self.length()?,
                3 => _ = self.take(4)?,
                4 => _ = self.take(8)?,
                5 => _ = self.string()?,
                tag => return invalid(format!("the data of a module has the unknown tag {tag}")),
            }
        }
    }

    pub(super) fn skip_key_metadata(&mut self) -> Result {
        self.each(|input| input.take(4).and_then(|_| input.skip_module_data()))
    }
}
