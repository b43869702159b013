//! Opens a log. It checks that no file is missing, finds the end of the last segment, and only then changes any file.
//!
//! The first invalid record of the last segment ends the log. It is a torn write, unless the watermark or a later notice proves that it
//! had been synced.

use super::directory::{Directory, WATERMARK, Watermark};
use super::reader::{Cursor, READ_AHEAD_MAX, no_record};
use super::segment::{Segment, lock, open_for_writing};
use super::state::Shared;
use super::writer::Writer;
use super::{Options, damaged};
use crate::fs::{self, AlignedBuffer, File};
use crate::task::random;
use machine::file_io::BLOCK;
use reactor::wal::disk_format::{self, HEADER, Kind, NOTICE};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

pub(super) async fn recover(path: &Path, options: Options) -> io::Result<Writer> {
    fs::create_dir_all_synced(path).await?;
    let handle = File::open(path.join(".")).await?;
    let watermark = File::options().read(true).write(true).create(true).open(path.join(WATERMARK)).await?;
    lock(&watermark, path).await?;
    let mut numbers = segment_numbers(path).await?;
    let mut mark = match Watermark::read(&watermark).await? {
        Some(mark) => mark,
        None if numbers.is_empty() => Watermark::default(),
        None => return Err(damaged(&path.join(WATERMARK), "is missing or invalid")),
    };
    if numbers.is_empty() && mark == Watermark::default() {
        mark.write(&watermark).await?;
        watermark.sync_data().await?;
        handle.sync_all().await?;
        Segment { number: 0, base: 0 }.create(path, random()).await?;
        numbers.push(0);
    }
    let (mut sealed, salt) = inspect_segments(path, &numbers, mark.start).await?;
    let segment = sealed.pop_back().expect("a segment has the log's start");
    let file = Rc::new(open_for_writing(&segment.path(path)).await?);
    let last_group = find_last_group(path, segment, &file, salt, mark).await?;
    let tail = repair(&file, segment.offset_of(last_group.start)..segment.offset_of(last_group.end)).await?;

    // A killed process may have left names and a watermark that are not durable.
    handle.sync_all().await?;
    mark.durable = last_group.end;
    mark.write(&watermark).await?;
    watermark.sync_data().await?;
    let (sealed, active) = (RefCell::new(sealed), RefCell::new((segment, file)));
    let directory = Directory {
        path: path.into(),
        handle,
        watermark,
        salt,
        sealed,
        active,
        open_segments: RefCell::default(),
    };
    directory.remove_before(mark.start).await?;
    Ok(Writer::new(Shared::new(directory, options, mark.start, mark.durable), tail))
}

async fn segment_numbers(path: &Path) -> io::Result<Vec<u32>> {
    let mut numbers = Vec::new();
    let mut entries = fs::read_dir(path).await?;
    while let Some(entry) = entries.next_entry().await? {
        numbers.extend(entry.file_name().to_str().and_then(Segment::number_of));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Returns the segments and their salt. Fails unless they are complete from the position `start` on.
async fn inspect_segments(path: &Path, numbers: &[u32], start: u64) -> io::Result<(VecDeque<Segment>, u64)> {
    let mut segments = VecDeque::<Segment>::new();
    let mut first_salt = None;
    for number in numbers {
        let (segment, salt) = Segment::inspect(path, *number).await?;
        let previous = segments.back();
        if *first_salt.get_or_insert(salt) != salt || previous.is_some_and(|it| it.base > segment.base) {
            return Err(damaged(&segment.path(path), "belongs to another log than the files before it"));
        }
        if segment.base > start && previous.is_none_or(|previous| previous.number + 1 != *number) {
            return Err(damaged(&path.join(Segment::name(number.saturating_sub(1))), "is missing"));
        }
        segments.push_back(segment);
    }
    Ok((segments, first_salt.ok_or_else(|| damaged(path, "has lost all its segments"))?))
}

/// Returns the valid records at the end of the log that are not known to be durable.
async fn find_last_group(
    path: &Path,
    segment: Segment,
    file: &Rc<File>,
    salt: u64,
    mark: Watermark,
) -> io::Result<Range<u64>> {
    let size = file.metadata().await?.len();
    let file_end = segment.base + size.saturating_sub(HEADER as u64);
    if file_end < mark.durable {
        return Err(damaged(&segment.path(path), "has been truncated, or the next segment is missing"));
    }
    let mut cursor = Cursor::new(segment.base.max(mark.start), salt);
    let mut durable = segment.base.max(mark.durable);
    while let Some((kind, _)) = cursor.next(segment, file_end, async || Ok(file.clone())).await? {
        if kind == Kind::Notice {
            durable = durable.max(cursor.position - NOTICE as u64);
        }
    }
    let end = cursor.position;
    if end < durable || has_later_notice(file, segment, end..file_end, salt).await? {
        return Err(no_record(segment, end, path));
    }
    Ok(durable..end)
}

async fn has_later_notice(file: &File, segment: Segment, rest: Range<u64>, salt: u64) -> io::Result<bool> {
    let mut window = AlignedBuffer::default();
    for position in rest.clone().step_by(READ_AHEAD_MAX) {
        let offset = segment.offset_of(position);
        let skipped = offset as usize % BLOCK;
        // The windows overlap, so that a notice on a boundary is found too.
        let length = READ_AHEAD_MAX.min((rest.end - position) as usize) + NOTICE;
        window.resize((skipped + length).next_multiple_of(BLOCK));
        window = file.read_aligned_at(window, offset - skipped as u64).await?;
        if disk_format::proves_durable(window.get(skipped..).unwrap_or_default(), position, salt, rest.start)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes a range of a file durable, and erases everything after it, which could otherwise pass for records later. Returns the used part
/// of the last block.
///
/// The range is written again, because after a failed sync the kernel may return bytes that it will never store.
async fn repair(file: &File, range: Range<u64>) -> io::Result<AlignedBuffer> {
    let mut blocks = AlignedBuffer::default();
    let first = range.start - range.start % BLOCK as u64;
    for offset in (first..range.end).step_by(READ_AHEAD_MAX) {
        let length = READ_AHEAD_MAX.min((range.end - offset) as usize);
        blocks.resize(length.next_multiple_of(BLOCK));
        blocks = file.read_aligned_at(blocks, offset).await?;
        blocks.resize(length);
        blocks.pad();
        blocks = file.write_aligned_at(blocks, offset).await?;
    }
    file.set_len(range.end.next_multiple_of(BLOCK as u64)).await?;
    file.sync_all().await?;
    let mut tail = AlignedBuffer::default();
    tail.extend_from_slice(&blocks[blocks.len().saturating_sub(BLOCK)..][..range.end as usize % BLOCK]);
    Ok(tail)
}
