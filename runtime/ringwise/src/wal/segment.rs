//! A segment is one file of a log, in the format of the runtime's own logs (`reactor::wal::disk_format`).
//!
//! It gets its name only after its header is durable, so a bad header is always damage. Files are never reused, so all segments of a log
//! have the same salt.

use super::damaged;
use crate::fs::{self, AlignedBuffer, File};
use crate::time::{Duration, sleep};
use machine::file_io::BLOCK;
use machine::file_io::custom_flags::O_DSYNC;
use machine::{CoreId, NodeId, ShardInfo};
use reactor::wal::disk_format::{FileKind, HEADER, Header, ReadHeader};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

const SYSTEM: &str = "ringwise::wal";
/// The version of the log's files. A release refuses higher versions.
const VERSION: u32 = 1;
const UNFINISHED: &str = "new.wal";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) number: u32,
    /// The position of the first byte after the header.
    pub(super) base: u64,
}

impl Segment {
    pub(super) fn number_of(name: &str) -> Option<u32> {
        name.strip_suffix(".wal")?.parse().ok().filter(|number| name == Self::name(*number))
    }

    pub(super) fn name(number: u32) -> String {
        format!("{number:08}.wal")
    }

    pub(super) fn path(self, directory: &Path) -> PathBuf {
        directory.join(Self::name(self.number))
    }

    pub(super) fn offset_of(self, position: u64) -> u64 {
        position - self.base + HEADER as u64
    }

    /// Creates the file, and returns it with its contents. The caller must sync the directory.
    pub(super) async fn create(self, directory: &Path, salt: u64) -> io::Result<(File, AlignedBuffer)> {
        let Self { number, base } = self;
        let shard = ShardInfo { node: NodeId(0), core: CoreId(0), cores: 1 };
        let header = Header {
            kind: FileKind::Segment,
            system: SYSTEM.into(),
            version: VERSION,
            shard,
            base,
            salt,
            number,
        };
        let mut block = AlignedBuffer::zeroed(BLOCK);
        block[..HEADER].copy_from_slice(&header.write());
        let unfinished = directory.join(UNFINISHED);
        let file = open_for_writing(&unfinished).await?;
        let mut block = file.write_aligned_at(block, 0).await?;
        fs::rename(unfinished, self.path(directory)).await?;
        block.resize(HEADER);
        Ok((file, block))
    }

    /// Reads a file's header, and also returns its salt.
    pub(super) async fn inspect(directory: &Path, number: u32) -> io::Result<(Self, u64)> {
        let path = directory.join(Self::name(number));
        let bytes = File::open(&path).await?.read_owned_at(Vec::new(), HEADER, 0).await?;
        match Header::read(&bytes, FileKind::Segment) {
            ReadHeader::Header(header) if header.system != SYSTEM || header.number != number => {
                Err(damaged(&path, "has been renamed"))
            }
            ReadHeader::Header(header) if header.version <= VERSION => {
                Ok((Self { number, base: header.base }, header.salt))
            }
            ReadHeader::Header(_) | ReadHeader::Unsupported => {
                let message =
                    format!("{path:?} has a newer format than this program supports; run a newer release");
                Err(io::Error::new(ErrorKind::Unsupported, message))
            }
            ReadHeader::Torn | ReadHeader::Foreign(_) => Err(damaged(&path, "has no valid header")),
        }
    }
}

/// Opens or creates a file whose writes are durable when they complete. It bypasses the page cache if the file system allows that.
pub(super) async fn open_for_writing(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create(true).custom_flags(O_DSYNC);
    let file = match options.direct(true).open(path).await {
        Err(error) if error.kind() == ErrorKind::InvalidInput => options.direct(false).open(path).await?,
        file => file?,
    };
    // A write of a killed process can outlast its lock on the directory, but not its lock on this file.
    lock(&file, path).await.map(|()| file)
}

/// The kernel may need a moment to release the locks of a killed process.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// It counts attempts instead of time, so that a slow disk is not mistaken for another process.
pub(super) async fn lock(file: &File, path: &Path) -> io::Result<()> {
    for _ in 0..LOCK_ATTEMPTS {
        match file.try_lock().await {
            Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(LOCK_RETRY_DELAY).await,
            result => return result,
        }
    }
    Err(io::Error::new(
        ErrorKind::ResourceBusy,
        format!("{path:?} is in use; stop the process that has this log open"),
    ))
}
