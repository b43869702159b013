//! Reads records, and verifies their checksums.

use super::damaged;
use super::segment::Segment;
use super::state::Shared;
use crate::fs::{AlignedBuffer, File};
use machine::LogPosition;
use machine::file_io::BLOCK;
use reactor::wal::disk_format::{Kind, PREFIX, Prefix};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::{fmt, mem};

/// Each read of a reader is twice as long as the previous one, up to this size, so that reading a single record is cheap too.
pub(super) const READ_AHEAD_MAX: usize = 256 * 1024;

/// Reads the durable records of a [`Wal`](super::Wal) in order.
#[must_use = "a reader does nothing until `next` is awaited"]
pub struct Reader<'a> {
    log: &'a Shared,
    from: u64,
    cursor: Cursor,
}

impl<'a> Reader<'a> {
    pub(super) fn new(log: &'a Shared, position: u64) -> Self {
        Self { log, from: position, cursor: Cursor::new(position, log.directory.salt) }
    }

    /// Returns the next record with its position, or `None` after the last durable one. A later call returns the records that have
    /// become durable since.
    ///
    /// # Errors
    /// - `InvalidData` if the record is damaged, or if the reader did not begin at a record.
    /// - `NotFound` if the record has been [truncated](super::Wal::truncate).
    /// - `InvalidInput` if the reader began after the end of the log.
    pub async fn next(&mut self) -> io::Result<Option<(LogPosition, &[u8])>> {
        let (log, directory) = (self.log, &self.log.directory);
        loop {
            let position = self.cursor.position;
            log.check_position(position)?;
            if position < log.start.get() {
                let message =
                    format!("position {position} has been truncated from the log in {:?}", directory.path);
                return Err(io::Error::new(ErrorKind::NotFound, message));
            }
            if position >= log.durable.get() {
                return Ok(None);
            }
            let (segment, end) = directory.find(position);
            let end = end.unwrap_or(log.durable.get());
            match self.cursor.next(segment, end, async || directory.file(segment).await).await? {
                Some((Kind::Data, payload)) => {
                    return Ok(Some((LogPosition(position), &self.cursor.window[payload])));
                }
                Some(_) => {}
                None if position == self.from && position > log.start.get() => {
                    let path = segment.path(&directory.path);
                    let message =
                        format!("either no record begins at position {position}, or {path:?} is damaged");
                    return Err(io::Error::new(ErrorKind::InvalidData, message));
                }
                None => return Err(no_record(segment, position, &directory.path)),
            }
        }
    }

    /// Returns the position after the last returned record, from which another reader can continue.
    #[must_use]
    pub fn position(&self) -> LogPosition {
        LogPosition(self.cursor.position)
    }
}

impl fmt::Debug for Reader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reader").field(&self.position()).finish()
    }
}

pub(super) fn no_record(segment: Segment, position: u64, directory: &Path) -> io::Error {
    let offset = segment.offset_of(position);
    damaged(
        &segment.path(directory),
        format_args!("has no valid record at byte {offset}, which had been synced"),
    )
}

/// A position, and the bytes that have been read around it.
pub(super) struct Cursor {
    pub(super) position: u64,
    salt: u64,
    window: AlignedBuffer,
    /// The position after the window.
    window_end: u64,
    read_ahead: usize,
}

impl Cursor {
    pub(super) fn new(position: u64, salt: u64) -> Self {
        Self { position, salt, window: AlignedBuffer::default(), window_end: position, read_ahead: BLOCK / 4 }
    }

    /// Passes one record of a segment, and returns its kind and its payload's place in the window. Returns `None` unless the record is
    /// valid and ends by the position `end`.
    pub(super) async fn next(
        &mut self,
        segment: Segment,
        end: u64,
        file: impl AsyncFn() -> io::Result<Rc<File>>,
    ) -> io::Result<Option<(Kind, Range<usize>)>> {
        let mut has_file_ended = false;
        loop {
            let begin = self.window.len() - (self.window_end - self.position) as usize;
            let prefix = self.window[begin..].first_chunk().copied().map(Prefix::read);
            let length = PREFIX + prefix.map_or(0, |prefix| prefix.length);
            let payload = begin + PREFIX..begin + length;
            if let (Some(prefix), Some(bytes)) = (prefix, self.window.get(payload.clone())) {
                let is_valid = prefix.fits(self.salt, self.position, bytes);
                self.position += if is_valid { length as u64 } else { 0 };
                return Ok(is_valid.then_some((prefix.kind, payload)));
            }
            if has_file_ended || self.position + length as u64 > end {
                return Ok(None);
            }
            self.fill(&*file().await?, segment, length, end).await?;
            has_file_ended = self.window_end < self.position + length as u64;
        }
    }

    /// Reads at least `length` bytes from the position, unless the file ends first. Bytes after `end` may still change, so it keeps none.
    async fn fill(&mut self, file: &File, segment: Segment, length: usize, end: u64) -> io::Result<()> {
        let offset = segment.offset_of(self.position);
        let skipped = offset as usize % BLOCK;
        let rest = (end - self.position) as usize;
        // A dropped future leaves an empty window.
        let mut window = mem::take(&mut self.window);
        self.window_end = self.position;
        window.resize((skipped + length.max(self.read_ahead).min(rest)).next_multiple_of(BLOCK));
        self.read_ahead = (2 * self.read_ahead).min(READ_AHEAD_MAX);
        self.window = file.read_aligned_at(window, offset - skipped as u64).await?;
        let kept = self.window.len().saturating_sub(skipped).min(rest);
        self.window.resize(skipped + kept);
        self.window_end += kept as u64;
        Ok(())
    }
}
