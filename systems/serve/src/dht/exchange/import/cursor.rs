//! Buffered, sequential reading of an extent, with a position and a running checksum.
//!
//! All readers of the import use two kinds of error: `UnexpectedEof` for truncated input, and `InvalidData` with a
//! reason for input that is damaged or not understood.

use super::extent::Extent;
use crate::dht::exchange::checksum::crc64;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read};

/// The size of the read buffer, in bytes.
const BUFFER_MAX: u64 = 256 * 1024;

pub(super) struct Cursor {
    whole: Extent,
    reader: BufReader<Extent>,
    position: u64,
    /// The CRC-64 of the bytes read since this was last set to 0.
    pub(super) checksum: u64,
}

impl Cursor {
    pub(super) fn new(whole: Extent) -> Self {
        let reader = BufReader::with_capacity(whole.len().clamp(1, BUFFER_MAX) as usize, whole.clone());
        Self { whole, reader, position: 0, checksum: 0 }
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    pub(super) fn remaining(&self) -> u64 {
        self.whole.len() - self.position
    }

    /// Returns some of the next bytes without consuming them. The slice is empty only at the end of the input.
    pub(super) fn peek(&mut self) -> io::Result<&[u8]> {
        self.reader.fill_buf()
    }

    /// Returns the location of the next `length` bytes without consuming them.
    pub(super) fn ahead(&self, length: u64) -> io::Result<Extent> {
        if length > self.remaining() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(self.whole.slice(self.position, length))
    }

    /// Consumes `length` bytes and returns their location.
    pub(super) fn skip(&mut self, length: u64) -> io::Result<Extent> {
        let extent = self.ahead(length)?;
        io::copy(&mut self.take(length), &mut io::sink())?;
        Ok(extent)
    }

    pub(super) fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> io::Result<u8> {
        self.array().map(|[byte]| byte)
    }
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(buffer)?;
        self.position += count as u64;
        self.checksum = crc64(self.checksum, &buffer[..count]);
        Ok(count)
    }
}

/// Returns the error for input that is damaged or not understood.
pub(super) fn invalid<T>(reason: impl Into<String>) -> io::Result<T> {
    Err(io::Error::new(ErrorKind::InvalidData, reason.into()))
}
