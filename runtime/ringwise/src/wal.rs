//! A [write-ahead log](crate::guide::wal) for tasks, with checksums, group commit, recovery and truncation.
//!
//! ```
//! use ringwise::wal::Wal;
//!
//! async fn deposit() -> std::io::Result<()> {
//!     let wal = Wal::open("data/accounts").await?;
//!     let mut reader = wal.read(wal.start());
//!     while let Some((position, record)) = reader.next().await? {
//!         println!("recovered {record:?} at {position:?}");
//!     }
//!     wal.append(b"ada +5")?;
//!     wal.sync().await
//! }
//! ```

mod directory;
mod reader;
mod recovery;
mod segment;
mod state;
mod writer;

pub use reader::Reader;

use crate::executor::{LocalCore, Name, Role};
use machine::LogPosition;
use reactor::wal::disk_format;
use state::Shared;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;

/// The maximum size of a record in bytes, which is just under 1 GiB.
pub const RECORD_BYTES_MAX: usize = disk_format::RECORD_MAX;

/// The settings of a [`Wal`]. They may differ each time that it is opened.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    segment_bytes: u64,
    unsynced_bytes_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { segment_bytes: 32 << 20, unsynced_bytes_max: 256 << 20 }
    }
}

impl Options {
    /// Sets the size after which the log begins a new file, or *segment*. The default is 32 MiB. [`Wal::truncate`] frees only whole
    /// segments, and each new segment delays one commit by two syncs.
    #[must_use]
    pub fn segment_bytes(self, segment_bytes: u64) -> Self {
        Self { segment_bytes, ..self }
    }

    /// Sets how many bytes may wait in memory for the disk before [`Wal::append`] refuses further records. The default is 256 MiB.
    #[must_use]
    pub fn unsynced_bytes_max(self, unsynced_bytes_max: u64) -> Self {
        Self { unsynced_bytes_max, ..self }
    }

    /// Like [`Wal::open`], with these settings.
    pub async fn open(self, directory: impl AsRef<Path>) -> io::Result<Wal> {
        let writer = recovery::recover(directory.as_ref(), self).await?;
        let wal = Wal(writer.shared.clone());
        LocalCore::current().start(Role::Local, Name::Fixed("the writer of a log"), writer.run());
        Ok(wal)
    }
}

/// A sequence of records in a directory. It belongs to its core, whose tasks can share it in an `Rc`.
///
/// After a crash, the log has a prefix of the appended records, which includes all synced ones. Each record has a position. Positions
/// rise, but not by one, and a synced record keeps its position for ever. A crash can pass the position of an unsynced record to another
/// one, so sync the log before you store a position elsewhere.
///
/// All futures may be dropped at any time. Dropping the log closes it in the background.
pub struct Wal(Rc<Shared>);

impl Wal {
    /// Opens the log in a directory, and creates both if necessary. It cuts off a last write that a crash has torn, and makes all other
    /// records durable. The directory may contain other files too.
    ///
    /// # Errors
    /// - `ResourceBusy` if the log is still open after two seconds, in this process or another.
    /// - `InvalidData` if a file is missing, or if synced records of the last segment are damaged. The files are then left as they are.
    ///   Damage within an earlier segment is an error of the [`Reader`] that reaches it.
    /// - `Unsupported` if a later release has written the log in a newer format.
    pub async fn open(directory: impl AsRef<Path>) -> io::Result<Self> {
        Options::default().open(directory).await
    }

    /// Copies a record to memory, and returns its position. The log writes it at the next [`sync`](Self::sync), once 1 MiB is waiting, or
    /// after 250 ms.
    ///
    /// # Errors
    /// After an error, nothing has been appended.
    /// - `WouldBlock` while [too many bytes](Options::unsynced_bytes_max) are unsynced. Await `sync`, and try again.
    /// - `InvalidInput` if the record is longer than [`RECORD_BYTES_MAX`].
    /// - The error of [`sync`](Self::sync), if a write has failed.
    pub fn append(&self, record: &[u8]) -> io::Result<LogPosition> {
        self.append_parts(&[record])
    }

    /// Like [`append`](Self::append), for one record that consists of several parts, such as a header and a body.
    pub fn append_parts(&self, parts: &[&[u8]]) -> io::Result<LogPosition> {
        self.0.append(parts).map(LogPosition)
    }

    /// Waits until all records that were appended before this call are durable. All tasks that wait at the same time share one write.
    ///
    /// # Errors
    /// If a write fails, for example on a full disk, its records may or may not be stored. All further appends and their syncs then
    /// fail with the same error, until the log is opened again. The durable records can still be read.
    pub fn sync(&self) -> impl Future<Output = io::Result<()>> {
        self.sync_to(self.end())
    }

    /// Like [`sync`](Self::sync), but waits only for the records before a position, such as an earlier result of [`end`](Self::end).
    pub async fn sync_to(&self, end: LogPosition) -> io::Result<()> {
        self.0.check_position(end.0)?;
        self.0.sync_to(end.0).await
    }

    /// Returns a reader of the durable records from a position on. The position must be that of a record, or a result of
    /// [`start`](Self::start), [`end`](Self::end), [`durable`](Self::durable) or [`Reader::position`].
    pub fn read(&self, from: LogPosition) -> Reader<'_> {
        Reader::new(&self.0, from.0)
    }

    /// Discards the records before a position, which must be valid for [`read`](Self::read). Call it once a snapshot of those records is
    /// durable. It syncs the log first, so the snapshot may also consist of later records. An earlier position than
    /// [`start`](Self::start) changes nothing.
    ///
    /// It reads the record at the position in order to check it, and delays the next commit by one sync.
    ///
    /// # Errors
    /// Fails with `InvalidInput` or `InvalidData`, and discards nothing, if the position is not valid.
    pub async fn truncate(&self, before: LogPosition) -> io::Result<()> {
        self.0.check_position(before.0)?;
        self.sync().await?;
        // A wrong position would make the whole log unreadable.
        match self.read(before).next().await {
            Err(_) if before <= self.start() => {}
            Err(error) => return Err(error),
            Ok(_) => self.0.advance_start(before.0).await?,
        }
        self.0.directory.remove_before(self.start().0).await
    }

    /// Returns the position at which the log begins. It is 0 until the first [`truncate`](Self::truncate).
    #[must_use]
    pub fn start(&self) -> LogPosition {
        LogPosition(self.0.start.get())
    }

    /// Returns the position before which all records are durable.
    #[must_use]
    pub fn durable(&self) -> LogPosition {
        LogPosition(self.0.durable.get())
    }

    /// Returns the position after the last appended record. The difference between two positions is the number of bytes between them on
    /// the disk.
    #[must_use]
    pub fn end(&self) -> LogPosition {
        LogPosition(self.0.end.get())
    }

    /// Syncs all records, and releases the directory. It fails if any write has failed. Later appends fail with `NotConnected`.
    pub async fn close(&self) -> io::Result<()> {
        self.0.begin_closing();
        let closed = self.0.wait_until(|| self.0.is_closed.get()).await;
        closed.and(self.0.directory.unlock().await)
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        self.0.begin_closing();
    }
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Wal").field(&self.0.directory.path).finish()
    }
}

/// The message has no advice, because a backup suits a single node, while a replica that is restored would break its promises.
fn damaged(path: &Path, problem: impl fmt::Display) -> io::Error {
    let message = format!("the log is damaged: {path:?} {problem}");
    io::Error::new(ErrorKind::InvalidData, message)
}
