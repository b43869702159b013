//! The log of one partition: recovery, group commit and compaction. It lives on one core.

use crate::index::Index;
use crate::segment::{MARK_BYTES, Record, Segment, segment_numbers};
use ringwise::task::{Group, JoinHandle, yield_now};
use ringwise::{fs, sync::Mutex};
use std::cell::{Cell, RefCell};
use std::{io, mem, path::PathBuf, rc::Rc};

/// A compaction copies this many records with one sync, which bounds the time for which it occupies the core.
const COPIES_MAX: usize = 256;
const EMFILE: i32 = 24;

#[derive(Default)]
pub(crate) struct Log {
    directory: PathBuf,
    segment_bytes: u64,
    /// The segments, oldest first. Their numbers have no gaps, because they are created under this lock and removed in order.
    segments: Mutex<Vec<Rc<Segment>>>,
    index: RefCell<Index>,
    next_offset: Cell<u64>,
    /// The records for the next commit. Each client has at most one here.
    pending: RefCell<Vec<Record>>,
    /// The segment that takes new records, or `None` after a failed commit. A commit holds this lock.
    active: Mutex<Option<Rc<Segment>>>,
    compaction: RefCell<Option<JoinHandle<io::Result<()>>>>,
}

impl Log {
    pub(crate) async fn open(directory: PathBuf, segment_bytes: u64) -> io::Result<Rc<Self>> {
        fs::create_dir_all_synced(&directory).await?;
        // A killed broker may have left names that are not yet durable.
        fs::sync_dir(&directory).await?;
        let mut log = Self { directory, segment_bytes, ..Self::default() };
        for number in segment_numbers(&log.directory).await? {
            let segment = Rc::new(Segment::open(&log.directory, number).await?);
            log.index.get_mut().insert(&segment, segment.recover().await?);
            log.segments.get_mut().push(segment);
        }
        let last = log.segments.get_mut().last().cloned();
        *log.active.get_mut() = Some(if let Some(last) = last { last } else { log.add_segment().await? });
        log.next_offset.set(log.index.get_mut().next_offset);
        Ok(Rc::new(log))
    }

    /// Returns the offset of a new record once it is durable.
    pub(crate) async fn publish(self: &Rc<Self>, record: Record) -> io::Result<u64> {
        let offset = self.next_offset.replace(self.next_offset.get() + 1);
        self.pending.borrow_mut().push(Record { offset, ..record });
        let mut active = self.active.lock().await;
        // An earlier holder of the lock may have committed this record together with its own.
        if offset >= self.index.borrow().next_offset {
            let batch = self.pending.take();
            // An error skips the last statement, so the log stays without a segment and refuses all further records.
            let mut segment = active.take().ok_or_else(failed)?;
            let number = segment.number;
            let appended = self.append(&mut segment, batch).await;
            appended.inspect_err(|error| eprintln!("cannot commit: {error}"))?;
            if segment.number != number {
                self.maybe_compact(segment.number).await;
            }
            *active = Some(segment);
        }
        Ok(offset)
    }

    /// Returns a topic's first record at or after an offset.
    pub(crate) async fn read(&self, topic: String, offset: u64) -> io::Result<Option<Record>> {
        let Some((segment, bytes)) = self.index.borrow().find(&topic, offset) else { return Ok(None) };
        Ok(segment.read(bytes.clone(), bytes.end).await?.pop().map(|(record, _)| record))
    }

    /// Cancels the compaction, which is as harmless as a crash. Fails if a commit has failed.
    pub(crate) async fn close(&self) -> io::Result<()> {
        self.compaction.take().inspect(JoinHandle::abort);
        self.active.lock().await.take().map(drop).ok_or_else(failed)
    }

    /// Commits records to a segment, which it first replaces if it is full.
    async fn append(&self, segment: &mut Rc<Segment>, records: Vec<Record>) -> io::Result<()> {
        if segment.length.get() >= self.segment_bytes {
            match self.add_segment().await {
                // While clients use up the file descriptors, the full segment keeps growing.
                Err(error) if error.raw_os_error() == Some(EMFILE) => {}
                added => *segment = added?,
            }
        }
        let stored = segment.append(records).await?;
        self.index.borrow_mut().insert(segment, stored);
        Ok(())
    }

    async fn add_segment(&self) -> io::Result<Rc<Segment>> {
        let mut segments = self.segments.lock().await;
        let number = segments.last().map_or(0, |last| last.number + 1);
        let segment = Rc::new(Segment::create(&self.directory, number).await?);
        segments.push(segment.clone());
        Ok(segment)
    }

    /// Starts a compaction of the segments before the active one, if most of their bytes belong to replaced records.
    async fn maybe_compact(self: &Rc<Self>, active: u64) {
        let is_idle = self.compaction.borrow().as_ref().is_none_or(JoinHandle::is_finished);
        let mut old = self.segments.lock().await.clone();
        old.retain(|segment| segment.number < active);
        let bytes: u64 = old.iter().map(|segment| segment.length.get()).sum();
        if is_idle && bytes > 2 * self.index.borrow().live_bytes {
            let log = self.clone();
            let task = async move {
                log.compact(old).await.inspect_err(|error| eprintln!("cannot compact: {error}"))
            };
            self.compaction.replace(Some(Group::new(5).disk_requests_max(1).spawn(task)));
        }
    }

    /// Copies the live records of each old segment, and only then removes it. A crash in between leaves two copies of some records.
    async fn compact(&self, old: Vec<Rc<Segment>>) -> io::Result<()> {
        let mut output = self.add_segment().await?;
        for segment in old {
            let mut live = Vec::new();
            for stored in segment.read(MARK_BYTES..segment.length.get(), segment.length.get()).await? {
                if self.index.borrow().is_live(&segment, &stored) {
                    live.push(stored.0);
                }
                if live.len() == COPIES_MAX {
                    self.append(&mut output, mem::take(&mut live)).await?;
                }
                yield_now().await;
            }
            self.append(&mut output, live).await?;
            fs::remove_file(&segment.path).await?;
            self.segments.lock().await.remove(0);
            fs::sync_dir(&self.directory).await?;
        }
        Ok(())
    }
}

fn failed() -> io::Error {
    io::Error::other("a write to this partition has failed; repair the disk, and restart the broker")
}
