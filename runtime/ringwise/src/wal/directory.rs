//! The files of an open log: its segments, and its *watermark*.
//!
//! A log that has lost its first or its last records would still look valid. The watermark therefore records where the log starts, and a
//! position up to which it is durable. It lies within one sector, and is written only after it has become true, so whichever version
//! survives a crash is true.

use super::segment::Segment;
use crate::fs::{self, File};
use reactor::wal::disk_format::{self, Kind, PREFIX, Prefix};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::rc::Rc;

pub(super) const WATERMARK: &str = "watermark";
/// The number of earlier segments that stay open for further readers.
const OPEN_SEGMENTS_MAX: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Watermark {
    pub(super) start: u64,
    pub(super) durable: u64,
}

impl Watermark {
    const BYTES: usize = PREFIX + 16;

    /// Returns `None` unless the file has a valid watermark.
    pub(super) async fn read(file: &File) -> io::Result<Option<Self>> {
        let bytes = file.read_owned_at(Vec::new(), Self::BYTES, 0).await?;
        let record =
            bytes.split_first_chunk().filter(|(prefix, payload)| Prefix::read(**prefix).fits(0, 0, payload));
        let fields = record.and_then(|(_, payload)| disk_format::snapshot_end(payload));
        Ok(fields.map(|(start, durable)| Self { start, durable }))
    }

    pub(super) async fn write(self, file: &File) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        disk_format::append(
            &mut bytes,
            Kind::Data,
            [self.start, self.durable].map(u64::to_le_bytes).as_flattened(),
        );
        disk_format::write_checksums(&mut bytes, 0, 0);
        file.write_owned_at(bytes, 0).await.map(drop)
    }
}

pub(super) struct Directory {
    pub(super) path: PathBuf,
    /// The directory stays open, so that a new segment needs only one more descriptor.
    pub(super) handle: File,
    /// This file also holds the log's lock.
    pub(super) watermark: File,
    pub(super) salt: u64,
    /// The segments before the active one, oldest first.
    pub(super) sealed: RefCell<VecDeque<Segment>>,
    pub(super) active: RefCell<(Segment, Rc<File>)>,
    /// The open files of sealed segments, oldest first.
    pub(super) open_segments: RefCell<VecDeque<(Segment, Rc<File>)>>,
}

impl Directory {
    pub(super) fn activate(&self, segment: Segment, file: File) {
        let (sealed, _) = self.active.replace((segment, Rc::new(file)));
        self.sealed.borrow_mut().push_back(sealed);
    }

    pub(super) async fn unlock(&self) -> io::Result<()> {
        let active = self.active.borrow().1.clone();
        active.unlock().await?;
        self.watermark.unlock().await
    }

    /// Returns the segment of a position at or after the log's start, and its end if it is sealed.
    pub(super) fn find(&self, position: u64) -> (Segment, Option<u64>) {
        let (sealed, active) = (self.sealed.borrow(), self.active.borrow().0);
        if position >= active.base {
            return (active, None);
        }
        let next = sealed.partition_point(|segment| segment.base <= position);
        (sealed[next - 1], Some(sealed.get(next).unwrap_or(&active).base))
    }

    /// Returns a file from which a segment can be read. Only sealed segments are read through the page cache.
    pub(super) async fn file(&self, segment: Segment) -> io::Result<Rc<File>> {
        let is_wanted = |(open, _): &&(Segment, Rc<File>)| *open == segment;
        if let Some((_, file)) =
            self.open_segments.borrow().iter().chain([&*self.active.borrow()]).find(is_wanted)
        {
            return Ok(file.clone());
        }
        let file = Rc::new(File::open(segment.path(&self.path)).await?);
        // An open file would keep the space of a segment that has been removed meanwhile.
        if self.sealed.borrow().front().is_some_and(|first| first.number <= segment.number) {
            let mut open = self.open_segments.borrow_mut();
            if open.len() == OPEN_SEGMENTS_MAX {
                open.pop_front();
            }
            open.push_back((segment, file.clone()));
        }
        Ok(file)
    }

    /// Removes the segments that end at or before the durable start of the log. If a power cut restores one, recovery removes it again.
    pub(super) async fn remove_before(&self, start: u64) -> io::Result<()> {
        let first_needed = self.find(start).0.number;
        loop {
            let oldest = self.sealed.borrow().front().copied();
            let Some(oldest) = oldest.filter(|oldest| oldest.number < first_needed) else { return Ok(()) };
            match fs::remove_file(oldest.path(&self.path)).await {
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => self.sealed.borrow_mut().pop_front_if(|first| *first == oldest),
            };
            self.open_segments.borrow_mut().retain(|(open, _)| *open != oldest);
        }
    }
}
