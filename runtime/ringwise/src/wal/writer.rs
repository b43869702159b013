//! The task that writes a log. It is the only one that changes the active segment and the watermark, and it ends at the first error.
//!
//! A group is one direct, synced write. It begins with the used part of the last block, so the disk must write each sector atomically.

use super::directory::Watermark;
use super::segment::Segment;
use super::state::Shared;
use crate::fs::AlignedBuffer;
use crate::time::{Duration, Instant, timeout_at};
use machine::file_io::BLOCK;
use std::rc::Rc;
use std::{io, mem};

/// A record that no task waits for is written after this time, and the watermark follows the log at this interval.
const FLUSH_DELAY: Duration = Duration::from_millis(250);
/// A larger group takes several writes, so that copying it does not stall the core. Larger buffers are not kept for the next group.
const WRITE_BYTES_MAX: usize = 2 << 20;
/// A write that extends a file also needs a commit of the file system's journal. A write below this size therefore adds zeros, which the
/// next groups overwrite. For a larger one, the zeros would cost more than the journal.
const SMALL_WRITE_BYTES: usize = 64 << 10;
/// The zeros double the file, but add at most this many bytes.
const ZEROS_MAX: u64 = 1 << 20;
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

pub(super) struct Writer {
    pub(super) shared: Rc<Shared>,
    /// Between writes, it holds the used part of the active segment's last block.
    blocks: AlignedBuffer,
    /// The size of the active segment's file.
    file_bytes: u64,
    /// An empty buffer for the group after the next one.
    spare: Vec<u8>,
    /// The durable position in the watermark.
    marked: u64,
}

impl Writer {
    pub(super) fn new(shared: Shared, tail: AlignedBuffer) -> Self {
        let marked = shared.durable.get();
        let file_bytes = shared.directory.active.borrow().0.offset_of(marked).next_multiple_of(BLOCK as u64);
        Self { shared: Rc::new(shared), blocks: tail, file_bytes, spare: Vec::new(), marked }
    }

    pub(super) async fn run(mut self) {
        match self.write_until_closed().await {
            Ok(()) => self.shared.is_closed.set(true),
            Err(error) => {
                log::error!("cannot write to the log in {:?}: {error}", self.shared.directory.path);
                self.shared.failure.get_or_init(|| error);
            }
        }
        self.shared.progress.notify_waiters();
    }

    async fn write_until_closed(&mut self) -> io::Result<()> {
        let log = self.shared.clone();
        let mut flush_at = None;
        while !log.is_closing.get() {
            if flush_at.is_none() && log.end.get() > self.marked {
                flush_at = Some(Instant::now() + FLUSH_DELAY);
            }
            if log.wanted_start.get() > log.start.get() {
                self.advance_start().await?;
            } else if flush_at.take_if(|due| *due <= Instant::now()).is_some() {
                self.commit().await?;
                self.mark(log.start.get()).await?;
            } else if log.wanted_durable.get() > log.durable.get() {
                self.commit().await?;
            } else if let Some(due) = flush_at {
                timeout_at(due, log.work.notified()).await.ok();
            } else {
                log.work.notified().await;
            }
        }
        self.commit().await?;
        self.advance_start().await
    }

    async fn advance_start(&mut self) -> io::Result<()> {
        let start = self.shared.wanted_start.get();
        self.mark(start).await?;
        self.shared.directory.watermark.sync_data().await?;
        self.shared.start.set(start);
        self.shared.progress.notify_waiters();
        Ok(())
    }

    async fn mark(&mut self, start: u64) -> io::Result<()> {
        self.marked = self.shared.durable.get();
        assert!(start <= self.marked, "a log is truncated only after a sync");
        Watermark { start, durable: self.marked }.write(&self.shared.directory.watermark).await
    }

    /// Makes the next group durable, if there is one.
    async fn commit(&mut self) -> io::Result<()> {
        let mut position = self.shared.durable.get();
        if position == self.shared.end.get() {
            return Ok(());
        }
        self.replace_full_segment().await?;
        let mut group = self.shared.group.replace(mem::take(&mut self.spare));
        assert_eq!(
            position + group.len() as u64,
            self.shared.end.get(),
            "a group follows the durable records"
        );
        for bytes in group.chunks(WRITE_BYTES_MAX - BLOCK) {
            self.write(bytes, position).await?;
            position += bytes.len() as u64;
        }
        self.shared.durable.set(position);
        self.shared.progress.notify_waiters();
        group.clear();
        group.shrink_to(WRITE_BYTES_MAX);
        self.spare = group;
        Ok(())
    }

    async fn write(&mut self, bytes: &[u8], position: u64) -> io::Result<()> {
        let (segment, file) = self.shared.directory.active.borrow().clone();
        let mut blocks = mem::take(&mut self.blocks);
        let offset = segment.offset_of(position) - blocks.len() as u64;
        blocks.extend_from_slice(bytes);
        let used = blocks.len();
        let end = offset + used as u64;
        if end > self.file_bytes && used < SMALL_WRITE_BYTES {
            let zeros = end.min(ZEROS_MAX).min(self.shared.options.segment_bytes.saturating_sub(end));
            blocks.resize(used + zeros as usize);
        }
        blocks.pad();
        self.file_bytes = self.file_bytes.max(offset + blocks.len() as u64);
        self.blocks = file.write_aligned_at(blocks, offset).await?;
        self.blocks.copy_within(used - used % BLOCK..used, 0);
        self.blocks.resize(used % BLOCK);
        Ok(())
    }

    async fn replace_full_segment(&mut self) -> io::Result<()> {
        let (directory, base) = (&self.shared.directory, self.shared.durable.get());
        let active = directory.active.borrow().0;
        if base == active.base || active.offset_of(base) < self.shared.options.segment_bytes {
            return Ok(());
        }
        let next = Segment { number: active.number + 1, base };
        match next.create(&directory.path, directory.salt).await {
            // While clients use up the file descriptors, the full segment keeps growing.
            Err(error) if matches!(error.raw_os_error(), Some(EMFILE | ENFILE)) => {}
            created => {
                let (file, header) = created?;
                directory.handle.sync_all().await?;
                directory.activate(next, file);
                self.blocks = header;
                self.file_bytes = BLOCK as u64;
            }
        }
        Ok(())
    }
}
