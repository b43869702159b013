//! The log segment that is being written, and an in-memory copy of its tail. Records are written in batches called
//! groups, and every write covers whole blocks. A group starts in the block where the previous group ended, so writing
//! it also rewrites the existing contents of that block.
//!
//! A failed write may corrupt the block, including records that were already durable. All records that overlap the last
//! block are therefore kept in memory, so that they can be rewritten to another segment.

use super::directory::LogFile;
use super::disk_format::{HEADER, Header, PREFIX, record_at};
use super::recovery::FoundSegment;
use machine::file_io::BLOCK;

/// Records up to this size are kept in memory while they overlap the last block. If a longer record would overlap the
/// last block, its group is padded to the end of that block instead. The next group then starts in a new block, so no
/// later write can damage the record.
pub(super) const KEPT_RECORD_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub(super) struct CurrentSegment {
    pub(super) file: LogFile,
    /// The log position of the segment's first record.
    pub(super) base: u64,
    pub(super) number: u32,
    /// The salt in the header. Both salts of a new segment are chosen when its header is written.
    pub(super) first_salt: u64,
    /// The salt for the next record's checksum.
    pub(super) salt: u64,
    /// The number of valid bytes, including the header. It is 0 until the header has been written.
    pub(super) length: u64,
    /// The tail of the file, starting at the first record that overlaps the last block. If the last block is also the
    /// file's first block, the tail starts at the header.
    last: Vec<u8>,
}

impl CurrentSegment {
    /// Starts an empty segment.
    pub(super) fn new(file: LogFile, base: u64, number: u32) -> Self {
        Self { file, base, number, first_salt: 0, salt: 0, length: 0, last: Vec::new() }
    }

    /// Continues an existing segment whose tail is `last`.
    pub(super) fn reopened(found: &FoundSegment, file: LogFile, last: Vec<u8>) -> Self {
        let Header { base, number, .. } = found.header;
        Self {
            file,
            base,
            number,
            first_salt: found.header.salt,
            salt: found.salt,
            length: found.length,
            last,
        }
    }

    /// The offset of the block in which the next record begins.
    pub(super) fn last_block(&self) -> u64 {
        self.length / BLOCK as u64 * BLOCK as u64
    }

    /// Returns the log position after the segment's last record.
    pub(super) fn end(&self) -> u64 {
        self.base + self.length.saturating_sub(HEADER as u64)
    }

    /// Returns the file offset of a log position.
    pub(super) fn offset_of(&self, position: u64) -> u64 {
        position.saturating_sub(self.base) + HEADER as u64
    }

    pub(super) fn last_block_bytes(&self) -> &[u8] {
        &self.last[self.last.len() - (self.length - self.last_block()) as usize..]
    }

    /// Returns the records that would be lost if the last block were corrupted.
    pub(super) fn endangered(&self) -> &[u8] {
        let is_with_header = self.last.len() as u64 == self.length;
        if is_with_header { self.last.get(HEADER..).unwrap_or_default() } else { &self.last }
    }

    /// Returns the log position of the first record that `endangered` returns.
    pub(super) fn endangered_from(&self) -> u64 {
        self.end() - self.endangered().len() as u64
    }

    /// Returns the number of padding bytes to add to a group that ends at `end`. Padding is needed if the next group
    /// would otherwise rewrite a block that holds part of a record longer than [`KEPT_RECORD_MAX`]. `long_end` is the
    /// position after the last such record.
    pub(super) fn padding_behind_long(&self, end: u64, long_end: u64) -> usize {
        let offset = |position: u64| self.offset_of(position) as usize;
        let in_block = offset(end) % BLOCK;
        let last_block = offset(end) - in_block;
        if in_block == 0 || last_block == 0 || offset(long_end) <= last_block {
            return 0;
        }
        let padding = BLOCK - in_block;
        if padding < PREFIX { padding + BLOCK } else { padding }
    }

    /// Updates the length and the tail after a group has become durable. `group` holds the written bytes. Its first
    /// `old` bytes are the earlier contents of the rewritten block, and the new records follow them.
    pub(super) fn wrote(&mut self, group: &[u8], old: usize) {
        let begin = self.last_block();
        self.length = begin + group.len() as u64;
        let last_block = (self.last_block() - begin) as usize;
        if last_block == 0 {
            // The group ends in the block in which it began, so the tail starts at the same record as before.
            let before = self.last.len() - self.last.len().min(old);
            self.last.truncate(before);
            self.last.extend_from_slice(group);
        } else {
            self.last.clear();
            self.last.shrink_to(KEPT_RECORD_MAX);
            let first = old + record_at(&group[old..], last_block - old);
            self.last.extend_from_slice(&group[first..]);
        }
    }
}
