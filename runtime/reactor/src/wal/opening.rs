//! Prepares a recovered log for appending.

use super::background_tasks::{BackgroundTasks, Outcome};
use super::current_segment::CurrentSegment;
use super::directory::{LogDirectory, LogFile, Preparation, Segment};
use super::disk_format::HEADER;
use super::errors::{LogError, unusable};
use super::group_commit::GroupCommit;
use super::operation::{DiskError, file_error};
use super::recovery::{FoundLog, FoundSegment, OnRecovered, Source};
use super::segments::Segments;
use super::space::Space;
use super::watermark_writer::WatermarkWriter;
use super::{Log, Replayed, WalOptions, calls};
use crate::lifecycle::fatal::ExitError;
use machine::file_io::BLOCK;
use machine::{Recovered, ShardInfo};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// A log that has been read but not yet modified.
#[derive(Debug)]
pub struct Opening {
    directory: LogDirectory,
    found: FoundLog,
    /// This log's share of the earlier generations, which its first snapshot replaces.
    earlier_bytes: u64,
}

impl Opening {
    /// The first half of [`Log::open`]. It locks and reads the log without modifying it.
    ///
    /// # Errors
    /// The errors of `Log::open`.
    pub fn read(
        directory: &Path,
        shard: ShardInfo,
        system: &str,
        version: u32,
        options: &WalOptions,
        on_recovered: &mut dyn FnMut(Recovered<'_>),
    ) -> Result<Self, ExitError> {
        Self::of(Source::new(directory, shard, system, version), options, &mut |recovered| {
            on_recovered(recovered);
            Ok(())
        })
        .map_err(ExitError::from)
    }

    /// Like `read`, but stops as soon as `on_recovered` returns an error.
    pub(crate) fn of(
        source: Source,
        options: &WalOptions,
        on_recovered: &mut OnRecovered<'_>,
    ) -> Result<Self, LogError> {
        let directory = LogDirectory::open(source, options)?;
        let found = directory.source.recover(on_recovered)?;
        Ok(Self { directory, found, earlier_bytes: 0 })
    }

    /// Divides the disk, and `earlier_bytes` of earlier generations, among `writers` logs.
    pub(super) fn share(&mut self, writers: u64, earlier_bytes: u64) {
        /// More logs than this divide the preallocated space of this many among themselves.
        const FULL_SIZE_LOGS: u64 = 4;
        /// A share is rounded up to this size, because each new segment costs two syncs.
        const SHARE_STEP: u64 = 1 << 20;
        let full = self.directory.segment_bytes;
        let share = full.saturating_mul(FULL_SIZE_LOGS).div_ceil(writers).div_ceil(SHARE_STEP);
        self.directory.segment_bytes = full.min(share.saturating_mul(SHARE_STEP));
        self.directory.writers = writers;
        self.earlier_bytes = earlier_bytes / writers;
    }

    pub(super) fn set_preparation(&mut self, preparation: Preparation) {
        self.directory.preparation = preparation;
    }

    /// The second half of [`Log::open`]. It prepares the log for appending.
    ///
    /// # Errors
    /// The errors of `Log::open`.
    pub fn finish(self) -> Result<(Log, Replayed), ExitError> {
        let (replayed, path) = (self.found.replayed, self.directory.source.path.clone());
        let log = self.reopen();
        Ok((log.map_err(|error| unusable(&path, error))?, replayed))
    }

    fn reopen(self) -> io::Result<Log> {
        let Self { mut directory, mut found, earlier_bytes } = self;
        directory.scan_names()?;
        // The recovered data may be in the page cache but not yet on the disk, so sync it.
        for segment in &found.segments {
            File::open(directory.source.path.join(&segment.name))?.sync_all()?;
        }
        directory.remove_unfinished_snapshot();
        // Remove the damaged files whose records have been rewritten to other segments. The only evidence that a file
        // has been replaced is a notice (see `disk_format`) in the new segment, and that segment can be deleted after a
        // later snapshot. The damaged files must therefore be removed while that segment still exists.
        found.broken.iter().try_for_each(|(name, _)| directory.remove(name))?;
        let watermark = match WatermarkWriter::open(&directory, found.watermark) {
            // The log of an earlier release must open on a full disk too. It gets its watermark at a later start.
            Err(error) if matches!(file_error(&error), DiskError::Full) => None,
            writer => Some(writer?),
        };
        directory.has_watermark = watermark.is_some();
        sync_names(&directory)?;
        let mut spares = Vec::new();
        for name in &found.spares {
            let size = std::fs::metadata(directory.source.path.join(name))?.len();
            if size > 0 && size == directory.spare_bytes() && spares.is_empty() {
                spares.push(directory.open_file(name, size)?);
            } else {
                // The spare is incomplete, has the wrong size, or is not needed.
                directory.remove(name)?;
            }
        }
        let last = found.segments.pop_if(|last| last.header.version == directory.source.version);
        let last = last.map(|segment| reopen_segment(&directory, &segment)).transpose()?;
        let mut background = BackgroundTasks::default();
        let current = match last {
            Some(last) => last,
            None => {
                let file = spares.pop().map_or_else(|| first_file(&mut background, &mut directory), Ok)?;
                CurrentSegment::new(file, found.end, found.next_number)
            }
        };
        let earlier = found.segments.into_iter().map(|segment| Segment {
            base: segment.header.base,
            name: segment.name,
            is_given_up: false,
        });
        let segments = Segments { earlier: earlier.collect(), current, spares };
        let groups = GroupCommit::new(found.end, segments, &directory);
        let space = Space::new(found.snapshot_bytes, found.end - found.upto + earlier_bytes, found.end);
        let covered = (found.snapshot_bytes > 0).then_some(found.upto);
        let mut log = Log { directory, groups, background, watermark, space, covered, has_failed: false };
        log.measure_space();
        Ok(log)
    }
}

fn reopen_segment(directory: &LogDirectory, segment: &FoundSegment) -> io::Result<CurrentSegment> {
    let mut last = vec![0; (segment.length - segment.last_from) as usize];
    File::open(directory.source.path.join(&segment.name))?.read_exact_at(&mut last, segment.last_from)?;
    // The prewritten part of a file is the part that can be overwritten without extending the file. Writes cover whole
    // blocks, so a partial block at the end of the file does not count.
    let file = directory.open_file(&segment.name, segment.size / BLOCK as u64 * BLOCK as u64)?;
    debug_assert!(segment.length >= HEADER as u64, "a reopened segment must have a header");
    Ok(CurrentSegment::reopened(segment, file, last))
}

/// Creates a log's first file, blocking until the file is durable. If there is enough space, the file gets its
/// full size. Otherwise it starts empty and grows with each write.
fn first_file(background: &mut BackgroundTasks, directory: &mut LogDirectory) -> io::Result<LogFile> {
    let has_room = directory.spare_bytes() > 0;
    while has_room && let Some(operation) = background.next_operation(true, directory) {
        let result = operation.perform();
        match background.completed(result, directory) {
            Outcome::Spare(file) => return Ok(file),
            Outcome::Nothing => {}
            Outcome::NoSpare | Outcome::Committed(_) | Outcome::Aborted | Outcome::Failed => break,
        }
    }
    let name = directory.new_name();
    let file = directory.create_file(&name)?;
    sync_names(directory)?;
    Ok(file)
}

fn sync_names(directory: &LogDirectory) -> io::Result<()> {
    directory.note(&calls::Call::Sync(""));
    directory.file.sync_all()?;
    directory.note(&calls::Call::Synced(""));
    Ok(())
}
