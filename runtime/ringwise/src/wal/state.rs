//! The state that the users of a log share with its [writer](super::writer).
//!
//! The records that one commit writes are a *group*. A group begins with a notice of its own position. The writer begins a group only
//! after the previous one is durable, so a notice on the disk proves that everything before it had been synced.

use super::directory::Directory;
use super::{Options, RECORD_BYTES_MAX};
use crate::sync::Notify;
use reactor::wal::disk_format::{self, Kind};
use std::cell::{Cell, OnceCell, RefCell};
use std::fmt::Display;
use std::io::{self, ErrorKind};

/// A group of this size is written although no task waits for it.
const GROUP_BYTES: usize = 1 << 20;

/// The positions are ordered: `start <= durable <= end`.
pub(super) struct Shared {
    pub(super) directory: Directory,
    pub(super) options: Options,
    pub(super) start: Cell<u64>,
    pub(super) durable: Cell<u64>,
    pub(super) end: Cell<u64>,
    /// The next group, which reaches up to `end`.
    pub(super) group: RefCell<Vec<u8>>,
    /// The values of `start` and `durable` that tasks wait for.
    pub(super) wanted_start: Cell<u64>,
    pub(super) wanted_durable: Cell<u64>,
    pub(super) is_closing: Cell<bool>,
    pub(super) is_closed: Cell<bool>,
    pub(super) failure: OnceCell<io::Error>,
    /// Wakes the writer.
    pub(super) work: Notify,
    /// Wakes the tasks that wait for the writer.
    pub(super) progress: Notify,
}

impl Shared {
    pub(super) fn new(directory: Directory, options: Options, start: u64, end: u64) -> Self {
        Self {
            directory,
            options,
            start: start.into(),
            durable: end.into(),
            end: end.into(),
            group: RefCell::default(),
            wanted_start: start.into(),
            wanted_durable: end.into(),
            is_closing: false.into(),
            is_closed: false.into(),
            failure: OnceCell::new(),
            work: Notify::new(),
            progress: Notify::new(),
        }
    }

    pub(super) fn append(&self, parts: &[&[u8]]) -> io::Result<u64> {
        self.check_writable(self.is_closing.get())?;
        let length = parts.iter().map(|part| part.len()).sum();
        if length > RECORD_BYTES_MAX {
            let message = format!("a record has at most {RECORD_BYTES_MAX} bytes, not {length}");
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        if self.end.get() - self.durable.get() > self.options.unsynced_bytes_max {
            return Err(io::Error::new(ErrorKind::WouldBlock, "too many records are waiting for the disk"));
        }
        let group = &mut *self.group.borrow_mut();
        if group.is_empty() {
            self.push(group, Kind::Notice, &[&self.end.get().to_le_bytes()], size_of::<u64>());
            self.work.notify_one();
        }
        let position = self.push(group, Kind::Data, parts, length);
        if group.len() >= GROUP_BYTES {
            self.request_sync(self.end.get());
        }
        Ok(position)
    }

    fn push(&self, group: &mut Vec<u8>, kind: Kind, parts: &[&[u8]], length: usize) -> u64 {
        let (begin, position) = (group.len(), self.end.get());
        group.extend_from_slice(&disk_format::prefix(kind, length));
        parts.iter().for_each(|part| group.extend_from_slice(part));
        disk_format::write_checksums(&mut group[begin..], position, self.directory.salt);
        self.end.set(position + (group.len() - begin) as u64);
        position
    }

    fn request_sync(&self, end: u64) {
        if end > self.wanted_durable.get() {
            self.wanted_durable.set(end);
            self.work.notify_one();
        }
    }

    pub(super) async fn sync_to(&self, end: u64) -> io::Result<()> {
        self.request_sync(end);
        self.wait_until(|| self.durable.get() >= end).await
    }

    pub(super) async fn advance_start(&self, start: u64) -> io::Result<()> {
        self.wanted_start.update(|wanted| wanted.max(start));
        self.work.notify_one();
        self.wait_until(|| self.start.get() >= start).await
    }

    pub(super) fn begin_closing(&self) {
        self.is_closing.set(true);
        self.work.notify_one();
    }

    pub(super) async fn wait_until(&self, is_done: impl Fn() -> bool) -> io::Result<()> {
        while !is_done() {
            self.check_writable(self.is_closed.get())?;
            self.progress.notified().await;
        }
        Ok(())
    }

    pub(super) fn check_position(&self, position: u64) -> io::Result<()> {
        let (path, end) = (&self.directory.path, self.end.get());
        if position > end {
            let message = format!("the log in {path:?} ends at position {end}, before {position}");
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        Ok(())
    }

    fn check_writable(&self, is_closed: bool) -> io::Result<()> {
        let (kind, reason): (_, &dyn Display) = match self.failure.get() {
            Some(error) => (error.kind(), error),
            None if is_closed => (ErrorKind::NotConnected, &"it has been closed"),
            None => return Ok(()),
        };
        Err(io::Error::new(kind, format!("cannot write to the log in {:?}: {reason}", self.directory.path)))
    }
}
