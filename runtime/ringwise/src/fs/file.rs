//! An open file, and its cursor.
//!
//! `poll_write` must report at once how many bytes it takes, because its next call may bring other bytes. It therefore copies them, and a
//! task writes them in the background. All other operations first wait for that task.

use super::metadata::Metadata;
use super::request::open_descriptor;
use crate::executor::fs::{Descriptor, check_range};
use crate::executor::{LocalCore, Name, Role};
use crate::logger::report_failure;
use machine::errno::{EINVAL, ESPIPE};
use machine::file_io::{FileAccess, OpenFlags};
use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice, SeekFrom};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};
use std::{fmt, future};

type Pending<T> = Option<Pin<Box<dyn Future<Output = io::Result<T>>>>>;

/// An open file with a cursor. It implements `AsyncRead`, `AsyncWrite` and `AsyncSeek` of futures-io and, with the feature `tokio`, of
/// tokio. It belongs to its core, so it is not `Send`. Methods such as [`read_at`](Self::read_at) take an offset instead.
/// Dropping the file closes it without a sync. Once its runtime has ended, its operations fail.
///
/// A write at the cursor accepts up to 256 KiB, or 2 MiB for an [append](super::OpenOptions::append). It
/// completes in the background, even if the file is dropped or the main task ends. The next write, flush
/// or sync returns its error; if there is no such call, the error is logged. Each read and write enters the kernel, so buffer
/// small ones. A FIFO or a character device has no cursor, so a seek fails with ESPIPE.
pub struct File {
    pub(super) shared: Rc<Shared>,
    /// The bytes at the cursor, which advances only when the caller takes them.
    reading: RefCell<Pending<Vec<u8>>>,
    /// The task that waits for `reading`.
    reader: Cell<Option<Waker>>,
    flushing: Pending<()>,
    seeking: Pending<()>,
    seek_target: SeekFrom,
}

pub(super) struct Shared {
    pub(super) file: Descriptor,
    path: PathBuf,
    pub(super) has_offsets: bool,
    pub(super) is_writing: Cell<bool>,
    /// `None` stands for the end of the file, after an append.
    cursor: Cell<Option<u64>>,
    write_error: Cell<Option<io::Error>>,
}

impl File {
    /// Returns the metadata, including the effect of all earlier writes.
    pub async fn metadata(&self) -> io::Result<Metadata> {
        self.shared.file.wait_for_background_write().await;
        self.shared.file.status().await.map(Metadata)
    }

    /// Truncates the file, or extends it with zeros. The cursor does not move.
    pub async fn set_len(&self, length: u64) -> io::Result<()> {
        self.shared.position().await?;
        self.discard_read();
        check_range(length, 0)?;
        self.shared.file.access(FileAccess::SetLength(length)).await.map(drop)
    }

    /// Reserves disk space for the first `length` bytes (`fallocate`), so that writes there neither fragment the file nor find the disk
    /// full. The length does not change; call [`set_len`](Self::set_len) afterwards if it should. Truncating releases the space.
    ///
    /// # Errors
    /// Fails with `StorageFull`, or with `Unsupported` on a file system that cannot reserve space.
    pub async fn preallocate(&self, length: u64) -> io::Result<()> {
        let file = self.for_writing(length, 0).await?;
        if length == 0 { Ok(()) } else { file.access(FileAccess::Allocate(length)).await.map(drop) }
    }

    /// Releases the disk space of `length` bytes from an offset (`FALLOC_FL_PUNCH_HOLE`). They then read as zeros, and the file's length
    /// does not change. Only whole blocks of the file system are released. Like a write, the change needs a sync.
    ///
    /// # Errors
    /// Fails with `Unsupported` on a file system that has no holes.
    pub async fn punch_hole(&self, offset: u64, length: u64) -> io::Result<()> {
        let end = offset.saturating_add(length);
        let file = self.for_writing(end, 0).await?;
        if length == 0 { Ok(()) } else { file.access(FileAccess::PunchHole(offset..end)).await.map(drop) }
    }

    /// Flushes the file, and makes its contents durable, including the completed writes at offsets (`fdatasync`). Its name needs
    /// [`sync_dir`](super::sync_dir).
    ///
    /// Tasks that sync this `File` at the same time share one system call, which begins after all of them have asked for it.
    ///
    /// # Errors
    /// After an error, the unsynced writes may be lost, so all further syncs of this `File` fail too. Open the file again, and repeat
    /// those writes.
    pub async fn sync_data(&self) -> io::Result<()> {
        self.shared.flushed().await?.sync(true).await
    }

    /// Like [`sync_data`](Self::sync_data), but includes the metadata. For a directory, it makes the names in it durable.
    pub async fn sync_all(&self) -> io::Result<()> {
        self.shared.flushed().await?.sync(false).await
    }

    pub(super) async fn open_with(path: &Path, flags: OpenFlags) -> io::Result<Self> {
        let file = open_descriptor(path, flags).await?;
        let shared = Rc::new(Shared {
            has_offsets: file.has_offsets().await?,
            file,
            is_writing: Cell::new(false),
            path: path.into(),
            cursor: Cell::new(Some(0)),
            write_error: Cell::new(None),
        });
        Ok(Self {
            shared,
            reading: RefCell::new(None),
            reader: Cell::new(None),
            flushing: None,
            seeking: None,
            seek_target: SeekFrom::Start(0),
        })
    }

    /// Reads from the page cache, unless another operation is unfinished. After `None`, the caller must use `poll_read_bytes`.
    pub(super) fn read_cached(&mut self, into: &mut [u8]) -> Option<usize> {
        let is_idle =
            self.seeking.is_none() && self.reading.get_mut().is_none() && !self.shared.is_writing.get();
        let offset = self.shared.cursor.get().filter(|_| is_idle && !into.is_empty())?;
        self.shared
            .file
            .read_cached(into, offset)
            .inspect(|count| self.shared.cursor.set(Some(offset + *count as u64)))
    }

    pub(super) fn poll_read_bytes(
        &mut self,
        length_max: usize,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Vec<u8>>> {
        if length_max == 0 {
            return Poll::Ready(Ok(Vec::new()));
        }
        ready!(self.poll_pending_seek(cx))?;
        let reading = self.reading.get_mut();
        let read = reading.get_or_insert_with(|| Box::pin(self.shared.clone().read(length_max)));
        let poll = read.as_mut().poll(cx);
        self.reader.set(poll.is_pending().then(|| cx.waker().clone()));
        let result = ready!(poll);
        *reading = None;
        let mut bytes = result?;
        // The read may have begun for a larger buffer.
        if bytes.len() > length_max {
            *reading = Some(Box::pin(future::ready(Ok(bytes.split_off(length_max)))));
        }
        self.shared.cursor.update(|cursor| Some(cursor? + bytes.len() as u64));
        Poll::Ready(Ok(bytes))
    }

    pub(super) fn poll_write_slices(
        &mut self,
        slices: &[IoSlice<'_>],
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_pending_seek(cx))?;
        ready!(self.poll_written(cx))?;
        let length =
            slices.iter().map(|slice| slice.len()).sum::<usize>().min(self.shared.file.write_bytes_max());
        if length > 0 {
            let mut bytes = Vec::with_capacity(length);
            for slice in slices {
                bytes.extend_from_slice(&slice[..slice.len().min(length - bytes.len())]);
            }
            self.discard_read();
            let shared = self.shared.clone();
            shared.is_writing.set(true);
            let (guard, writer) = (shared.file.begin_background_write(), shared.clone());
            LocalCore::current().start_child(Role::FileWrite, Name::Fixed("a write to a file"), async move {
                writer.write(bytes).await;
                drop(guard);
            });
            self.flushing = Some(Box::pin(async move { shared.flushed().await.map(drop) }));
        }
        Poll::Ready(Ok(length))
    }

    pub(super) fn poll_written(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.shared.file.check_runtime()?;
        poll_pending(&mut self.flushing, cx)
    }

    /// Continues an unfinished seek that has the same target, and replaces any other.
    pub(super) fn begin_seek(&mut self, to: SeekFrom) {
        if self.seeking.is_none() || self.seek_target != to {
            self.discard_read();
            self.seeking = Some(Box::pin(self.shared.clone().seek(to)));
            self.seek_target = to;
        }
    }

    /// Makes the reader start again, unless the file cannot return the same bytes twice.
    pub(super) fn discard_read(&self) {
        if self.shared.has_offsets {
            self.reading.take();
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
    }

    /// Completes any unfinished seek, and returns the last known position.
    pub(super) fn poll_pending_seek(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        self.shared.file.check_runtime()?;
        poll_pending(&mut self.seeking, cx).map_ok(|()| self.shared.cursor.get().unwrap_or(0))
    }
}

/// Completes an operation, if there is one.
fn poll_pending(pending: &mut Pending<()>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    let Some(operation) = pending else { return Poll::Ready(Ok(())) };
    let result = ready!(operation.as_mut().poll(cx));
    *pending = None;
    Poll::Ready(result)
}

impl Shared {
    pub(super) async fn flushed(&self) -> io::Result<&Descriptor> {
        if self.is_writing.get() {
            self.file.wait_for_background_write().await;
        }
        self.file.check_runtime()?;
        self.write_error.take().map_or(Ok(&self.file), Err)
    }

    /// Waits for the background write, and resolves the cursor to an offset.
    async fn position(&self) -> io::Result<u64> {
        self.file.wait_for_background_write().await;
        let position = match self.cursor.get() {
            Some(position) => position,
            None => self.file.status().await?.length,
        };
        self.cursor.set(Some(position));
        Ok(position)
    }

    async fn read(self: Rc<Self>, length_max: usize) -> io::Result<Vec<u8>> {
        // The background write to a FIFO may be waiting for this read.
        let offset = if self.has_offsets { self.position().await? } else { 0 };
        self.file.read_part(Vec::new(), offset, length_max).await
    }

    async fn write(self: Rc<Self>, bytes: Vec<u8>) {
        // An append ignores its offset.
        let offset = self.cursor.get().unwrap_or(0);
        let end = offset + bytes.len() as u64;
        match self.file.write_blob(&bytes.into(), offset).await {
            Ok(()) => self.cursor.set((!self.file.flags.append).then_some(end)),
            Err(error) => self.write_error.set(Some(error)),
        }
        self.is_writing.set(false);
    }

    async fn seek(self: Rc<Self>, to: SeekFrom) -> io::Result<()> {
        if !self.has_offsets {
            return Err(ESPIPE.into());
        }
        self.file.wait_for_background_write().await;
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(distance) => self.position().await?.checked_add_signed(distance),
            SeekFrom::End(distance) => self.file.status().await?.length.checked_add_signed(distance),
        };
        let position = position.filter(|position| i64::try_from(*position).is_ok()).ok_or(EINVAL)?;
        self.cursor.set(Some(position));
        Ok(())
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if self.is_writing.get() {
            let message =
                format_args!("the last write to {:?} may be lost, because the runtime has ended", self.path);
            report_failure(log::Level::Error, module_path!(), message);
        } else if let Some(error) = self.write_error.take() {
            let message =
                format_args!("cannot write to {:?}, which was dropped without a flush: {error}", self.path);
            report_failure(log::Level::Error, module_path!(), message);
        }
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("File").field(&self.shared.path).finish()
    }
}
