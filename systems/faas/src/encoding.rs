//! A bounds-checked reader of little-endian numbers, IDs, bytes and text.

use crate::uuid::Uuid;

/// The reason why the body of a frame or record is invalid.
pub(crate) type InvalidBody = &'static str;

const SHORT: InvalidBody = "it ends too early";

/// The part of a body that has not been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BodyReader<'a>(pub(crate) &'a [u8]);

impl<'a> BodyReader<'a> {
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], InvalidBody> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or(SHORT)?;
        self.0 = rest;
        Ok(*head)
    }

    pub(crate) fn uuid(&mut self) -> Result<Uuid, InvalidBody> {
        self.array().map(|bytes| Uuid(u128::from_be_bytes(bytes)))
    }

    pub(crate) fn byte(&mut self) -> Result<u8, InvalidBody> {
        self.array::<1>().map(|[byte]| byte)
    }

    pub(crate) fn flag(&mut self) -> Result<bool, InvalidBody> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err("a flag is neither 0 nor 1"),
        }
    }

    pub(crate) fn u16(&mut self) -> Result<u16, InvalidBody> {
        self.array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, InvalidBody> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64, InvalidBody> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn take(&mut self, length: usize) -> Result<&'a [u8], InvalidBody> {
        let (head, rest) = self.0.split_at_checked(length).ok_or(SHORT)?;
        self.0 = rest;
        Ok(head)
    }

    pub(crate) fn bytes(&mut self) -> Result<&'a [u8], InvalidBody> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    /// Reads a 2-byte count followed by that many SHA-256 hashes.
    pub(crate) fn hashes(&mut self) -> Result<&'a [[u8; 32]], InvalidBody> {
        let count = self.u16()?;
        self.take(usize::from(count) * 32).map(|bytes| bytes.as_chunks().0)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, InvalidBody> {
        let length = self.u16()?;
        let bytes = self.take(length.into())?;
        std::str::from_utf8(bytes).map_err(|_| "text is not UTF-8")
    }

    pub(crate) fn end(self) -> Result<(), InvalidBody> {
        if self.0.is_empty() { Ok(()) } else { Err("it has trailing bytes") }
    }
}

/// Writes text of less than 64 KiB for [`BodyReader::text`].
pub(crate) fn write_text(text: &str, into: &mut Vec<u8>) {
    let length = u16::try_from(text.len()).expect("the text's length should have been validated");
    into.extend_from_slice(&length.to_le_bytes());
    into.extend_from_slice(text.as_bytes());
}
