//! The parts of a connection's output that the reactor would not copy: blobs and ranges of files.
//!
//! The simulator queues zeros in place of a file, and reads the file only when it sends a packet. A file that changes in the meantime
//! therefore has the same effect as with `sendfile`. Positions count the bytes since the start of the connection's output.

use core::ops::Range;
use machine::Blob;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) enum Source {
    Blob(Blob),
    File { file: Arc<File>, offset: u64 },
}

/// The parts that are not completely sent, in order.
#[derive(Debug, Default)]
pub(crate) struct BorrowedOutput {
    parts: VecDeque<(Range<u64>, Source)>,
}

impl BorrowedOutput {
    pub(crate) fn push(&mut self, positions: Range<u64>, source: Source) {
        self.parts.push_back((positions, source));
    }

    /// Drops the parts that end at or before the position `sent`.
    pub(crate) fn release(&mut self, sent: u64) {
        while self.parts.front().is_some_and(|(positions, _)| positions.end <= sent) {
            self.parts.pop_front();
        }
    }

    pub(crate) fn has_files(&self) -> bool {
        self.parts.iter().any(|(_, source)| matches!(source, Source::File { .. }))
    }

    /// Returns how many bytes after the position `sent` would not be freed if the connection ended.
    pub(crate) fn shared_bytes(&self, sent: u64) -> usize {
        let shared = self.parts.iter().filter(|(_, source)| match source {
            Source::Blob(blob) => blob.is_shared(),
            Source::File { .. } => true,
        });
        shared.map(|(positions, _)| (positions.end - positions.start.max(sent)) as usize).sum()
    }

    /// Reads the files into a packet that starts at the position `sent`.
    pub(crate) fn fill(&self, sent: u64, packet: &mut [u8]) -> io::Result<()> {
        let end = sent + packet.len() as u64;
        for (positions, source) in self.parts.iter().take_while(|(positions, _)| positions.start < end) {
            if let Source::File { file, offset } = source {
                let start = positions.start.max(sent);
                let part = &mut packet[(start - sent) as usize..(positions.end.min(end) - sent) as usize];
                file.read_exact_at(part, offset + (start - positions.start))?;
            }
        }
        Ok(())
    }
}
