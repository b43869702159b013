//! The records that wait for the next group. They are stored at the offset within a block that they will have in the file, so their buffer
//! can become the group, and a record is copied only once on its way to the disk.

use crate::wal::disk_format::{Kind, prefix};
use machine::file_io::{AlignedBlocks, BLOCK};

/// Records whose checksums are not filled in.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) blocks: AlignedBlocks,
    /// The offset of the first record in `blocks`.
    start: usize,
}

impl Pending {
    pub(super) fn len(&self) -> usize {
        self.blocks.len() - self.start
    }

    pub(super) fn records(&mut self) -> &mut [u8] {
        &mut self.blocks.bytes_mut()[self.start..]
    }

    /// Appends a record whose payload is the concatenation of `parts`, and has `length` bytes.
    pub(super) fn push(&mut self, kind: Kind, parts: &[&[u8]], length: usize) {
        self.blocks.extend(&prefix(kind, length));
        parts.iter().for_each(|part| self.blocks.extend(part));
    }

    /// Inserts bytes before the first record.
    pub(super) fn prepend(&mut self, bytes: &[u8]) {
        self.move_to(bytes.len());
        self.blocks.bytes_mut()[..bytes.len()].copy_from_slice(bytes);
        self.start = 0;
    }

    /// Returns the records as they are written at `offset` in a file, with zeros up to the end of their last block.
    pub(super) fn padded(&mut self, offset: u64) -> &[u8] {
        self.move_to((offset % BLOCK as u64) as usize);
        &self.blocks.whole()[self.start..]
    }

    /// Removes the records. Later records are expected to follow them in the same file.
    pub(super) fn clear(&mut self) {
        self.restart(self.blocks.len());
    }

    /// Like `clear`, but replaces `group` with `head` and the records.
    pub(super) fn take(&mut self, head: &[u8], group: &mut AlignedBlocks) {
        self.prepend(head);
        std::mem::swap(&mut self.blocks, group);
        self.restart(group.len());
    }

    fn restart(&mut self, after: usize) {
        self.start = after % BLOCK;
        self.blocks.set_len(self.start);
    }

    /// The records are in place already, unless they begin a segment.
    fn move_to(&mut self, start: usize) {
        if start != self.start {
            let records = self.start..self.blocks.len();
            let end = start + records.len();
            self.blocks.set_len(end.max(records.end));
            self.blocks.bytes_mut().copy_within(records, start);
            self.blocks.set_len(end);
            self.start = start;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_follow_a_head_of_any_length_and_are_padded_with_zeros() {
        let (mut pending, mut group) = (Pending::default(), AlignedBlocks::default());
        for (head, length) in [(64, 3 * BLOCK), (72, 9000), (BLOCK - 1, 1), (0, BLOCK - 8), (0, 0), (3, 5000)]
        {
            let (head, payload) = (vec![1; head], vec![2; length]);
            pending.push(Kind::Data, &[&payload[..length / 2], &payload[length / 2..]], length);
            pending.take(&head, &mut group);
            assert_eq!(group.bytes(), [&head[..], &prefix(Kind::Data, length), &payload].concat());
            assert!(group.whole()[group.len()..].iter().all(|byte| *byte == 0));
            assert_eq!(pending.len(), 0);
        }
    }

    #[test]
    fn records_that_continue_a_segment_stay_in_place() {
        let (mut pending, mut group) = (Pending::default(), AlignedBlocks::default());
        pending.take(&[1; 100], &mut group);
        pending.push(Kind::Data, &[b"record"], 6);
        let address = pending.records().as_ptr();
        pending.take(&[1; 100], &mut group);
        assert_eq!(group.bytes()[100..].as_ptr(), address);
    }
}
