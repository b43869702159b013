//! Reads a file on a pool thread, so that the kernel fills the page cache and copies from it while the caller checks earlier records.

use crate::thread_pool::SYSTEM_CALLS;
use flume::{Receiver, Sender};
use std::fs::File;
use std::io::{self, Cursor, Read};

/// The thread is at most this many blocks of `BLOCK_BYTES` ahead.
const BLOCKS: usize = 4;
const BLOCK_BYTES: usize = 256 * 1024;

/// Returns the same bytes and errors as the file. An error is reported only when the caller reaches its position.
pub(super) struct ReadAhead {
    block: Cursor<Vec<u8>>,
    filled: Receiver<io::Result<Vec<u8>>>,
    emptied: Sender<Vec<u8>>,
}

impl ReadAhead {
    pub(super) fn start(mut file: File) -> io::Result<Self> {
        let (sender, filled) = flume::unbounded();
        let (emptied, returned) = flume::unbounded();
        SYSTEM_CALLS.try_run(move || {
            for mut block in core::iter::repeat_n(Vec::new(), BLOCKS - 1).chain(returned) {
                block.resize(BLOCK_BYTES, 0);
                let result = file.read(&mut block).map(|length| block.truncate(length));
                if sender.send(result.map(|()| block)).is_err() {
                    break;
                }
            }
        })?;
        Ok(Self { block: Cursor::default(), filled, emptied })
    }
}

impl Read for ReadAhead {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.block.position() == self.block.get_ref().len() as u64 {
            self.emptied.send(core::mem::take(&mut self.block).into_inner()).map_err(io::Error::other)?;
            self.block = Cursor::new(self.filled.recv().map_err(io::Error::other)??);
        }
        self.block.read(into)
    }
}
