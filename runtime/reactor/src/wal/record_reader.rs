//! Reads a log file record by record, and verifies each checksum.

use super::disk_format::{HEADER, Kind, PREFIX, Prefix};
use super::read_ahead::ReadAhead;
use std::fs::File;
use std::io::{self, BufReader, Read};

/// This size is small, because every core may read the start of every core's files. The kernel reads further ahead.
pub(super) const READ_AHEAD: usize = 64 * 1024;

pub(super) struct RecordReader {
    file: Box<dyn Read>,
    pub(super) size: u64,
    /// The file offset of the next record.
    pub(super) offset: u64,
    /// The payload of the last record that was read.
    pub(super) payload: Vec<u8>,
}

impl RecordReader {
    pub(super) fn new(file: File) -> io::Result<Self> {
        Self::open(file, false)
    }

    /// If `may_use_thread` is set, another thread reads a long file.
    pub(super) fn open(file: File, may_use_thread: bool) -> io::Result<Self> {
        let size = file.metadata()?.len();
        let file: Box<dyn Read> = if may_use_thread && size > READ_AHEAD as u64 {
            Box::new(ReadAhead::start(file)?)
        } else {
            Box::new(BufReader::with_capacity(READ_AHEAD, file))
        };
        Ok(Self { file, size, offset: 0, payload: Vec::new() })
    }

    /// Reads the header, or the whole file if it is shorter than a header.
    pub(super) fn header(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (HEADER as u64).min(self.size) as usize];
        self.file.read_exact(&mut bytes)?;
        self.offset = bytes.len() as u64;
        Ok(bytes)
    }

    /// Reads the next record into `payload`. Returns `None` if the record is invalid or ends after the log position `limit`. A log position
    /// is a file offset plus `shift`.
    pub(super) fn record(&mut self, salt: u64, shift: u64, limit: u64) -> io::Result<Option<Kind>> {
        let rest = self.size - self.offset;
        let position = self.offset.wrapping_add(shift);
        // Avoid reading past the limit, because a failed write may have made that part of the file unreadable.
        if rest < PREFIX as u64 || position.saturating_add(PREFIX as u64) > limit {
            return Ok(None);
        }
        let mut prefix = [0; PREFIX];
        self.file.read_exact(&mut prefix)?;
        let prefix = Prefix::read(prefix);
        let length = (PREFIX + prefix.length) as u64;
        if rest < length || position.saturating_add(length) > limit {
            return Ok(None);
        }
        self.payload.resize(prefix.length, 0);
        self.file.read_exact(&mut self.payload)?;
        if !prefix.fits(salt, position, &self.payload) {
            return Ok(None);
        }
        self.offset += length;
        Ok(Some(prefix.kind))
    }
}
