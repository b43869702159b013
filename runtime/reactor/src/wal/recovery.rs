//! Recovery reads the last snapshot and then the later records, up to the first invalid one. If that record was never durable, it is a
//! *torn tail*: an incomplete last write, which is normal after a power cut. If a later record or the [watermark](super::watermark)
//! shows that it was durable, the log is damaged and recovery fails, after it has delivered everything before the damage.

use super::disk_format::{self, FileKind, HEADER, Header, Kind, NAME_MAX, NOTICE, PREFIX, ReadHeader};
use super::errors::{LogError, damaged, unreadable, unusable};
use super::file_names::{segment_names, serial_of, snapshot_name};
use super::record_reader::{READ_AHEAD, RecordReader};
use super::watermark::Watermark;
use machine::file_io::BLOCK;
use machine::{Recovered, ShardInfo};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

const SECTOR: u64 = 512;
const UNSUPPORTED: &str = "it is in a format that this program does not support";

/// A summary of the data that recovery found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// The number of snapshot parts.
    pub parts: u64,
    /// The number of records after the snapshot.
    pub records: u64,
    /// Whether the last record was followed by an incomplete write, as after a power cut. That write was never durable
    /// and has been discarded.
    pub is_torn: bool,
}

/// A callback for each recovered snapshot part and record. Returning an error stops the recovery.
pub(crate) type OnRecovered<'a> = dyn FnMut(Recovered<'_>) -> Result<(), LogError> + 'a;

/// A log's location, owner (system, node and core) and version. File headers are checked against the owner and the
/// version.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(super) scans: Arc<Scans>,
    pub(super) path: PathBuf,
    pub(super) shard: ShardInfo,
    pub(super) system: String,
    pub(super) version: u32,
    /// Whether one reader serves all cores, and therefore gets a second thread.
    pub(super) is_shared: bool,
}

#[derive(Debug, Default)]
pub(super) struct FoundLog {
    /// The position up to which the snapshot covers the log.
    pub(super) upto: u64,
    /// The size of the snapshot's file, or 0 if there is none.
    pub(super) snapshot_bytes: u64,
    /// Whether a salt has shown that the log must have a watermark.
    is_watermarked: bool,
    pub(super) watermark: Option<Watermark>,
    /// The position after the last record.
    pub(super) end: u64,
    /// The segments that are still needed, in order.
    pub(super) segments: Vec<FoundSegment>,
    /// The number for a new segment. It exceeds the numbers of obsolete segments too, because a power cut can undo their removal.
    pub(super) next_number: u32,
    /// The log's other files, whose contents are not needed.
    pub(super) spares: Vec<String>,
    /// Files whose header cannot be read, and why.
    pub(super) broken: Vec<(String, LogError)>,
    /// The serial numbers of the files whose records were rewritten to another file after a failed write or sync.
    replaced: Vec<u32>,
    pub(super) replayed: Replayed,
}

impl FoundLog {
    /// Whether a truncation of the `last` segment may have lost records. It has lost none if zeros follow the last record.
    fn is_cut(&self, last: &FoundSegment) -> bool {
        self.replayed.is_torn || last.size < last.length + PREFIX as u64
    }
}

/// A segment file that recovery has read, and the extent of its valid data.
#[derive(Debug)]
pub(super) struct FoundSegment {
    pub(super) name: String,
    pub(super) header: Header,
    /// The number of valid bytes, including the header.
    pub(super) length: u64,
    /// The offset of the first record that overlaps the last block, or 0 if the header is in that block.
    pub(super) last_from: u64,
    pub(super) size: u64,
    /// The checksum salt that was in effect at the end of the valid data.
    pub(super) salt: u64,
}

/// The results of searching one log's files. All cores that read the log share them, so that each search runs only once.
#[derive(Debug, Default)]
pub(super) struct Scans {
    names: OnceLock<Result<Vec<String>, LogError>>,
    tail: OnceLock<Result<(), LogError>>,
}

impl Source {
    pub(crate) fn new(directory: &Path, shard: ShardInfo, system: &str, version: u32) -> Self {
        let length = (0..=NAME_MAX).rfind(|length| system.is_char_boundary(*length)).unwrap_or(0);
        Self {
            path: directory.to_owned(),
            shard,
            system: system[..length].to_owned(),
            version,
            scans: Arc::default(),
            is_shared: false,
        }
    }

    /// Reads the log without modifying it. The log must not be appended to meanwhile.
    pub(crate) fn read(&self, on_recovered: &mut OnRecovered<'_>) -> Result<Replayed, LogError> {
        self.recover(on_recovered).map(|found| found.replayed)
    }

    /// Like `read`, but also returns the files that make up the log.
    pub(super) fn recover(&self, on_recovered: &mut OnRecovered<'_>) -> Result<FoundLog, LogError> {
        let mut found = FoundLog::default();
        found.upto = self.snapshot(on_recovered, &mut found)?;
        let headers = self.headers(&mut found)?;
        found.next_number = headers.last().map_or(0, |(_, last)| last.number + 1);
        let read = self.segments(&headers, on_recovered, &mut found);
        let is_replaced = |name: &str| serial_of(name).is_some_and(|serial| found.replaced.contains(&serial));
        if let Some((_, why)) = found.broken.iter().find(|(name, _)| !is_replaced(name)) {
            return Err(why.clone());
        }
        read?;
        found.watermark = Watermark::read(&self.path, self.shard.core.0, found.is_watermarked)?;
        if let Some(watermark) = found.watermark {
            self.refuse_if_short(&found, watermark)?;
        } else if let Some(last) = found.segments.last().filter(|_| !found.is_watermarked)
            && !last.size.is_multiple_of(SECTOR)
            && found.is_cut(last)
        {
            // The log of an earlier release has no watermark, but no crash leaves a part of a sector at the end of a file.
            return Err(truncated(&self.path.join(&last.name), last.size));
        }
        Ok(found)
    }

    /// Fails if the log lacks data that it had when `watermark` was written.
    fn refuse_if_short(&self, found: &FoundLog, watermark: Watermark) -> Result<(), LogError> {
        let core = self.shard.core.0;
        if watermark.has_snapshot && found.snapshot_bytes == 0 {
            return Err(damaged(&self.path.join(snapshot_name(core, false)), "it is missing"));
        }
        let is_short = found.end < watermark.durable;
        let Some(last) = found.segments.last().filter(|last| last.header.salt == watermark.segment) else {
            let problem = format!(
                "the file core-{core}-*.log with the latest records is missing, empty or damaged at its start"
            );
            return if is_short { Err(damaged(&self.path, problem)) } else { Ok(()) };
        };
        let path = self.path.join(&last.name);
        // After a crash, records may have followed the watermark.
        if last.size < watermark.segment_bytes && (is_short || found.is_cut(last)) {
            return Err(truncated(&path, last.size));
        }
        if is_short { Err(damaged_at(&path, last.length)) } else { Ok(()) }
    }

    /// Reads the records that the snapshot does not cover.
    fn segments(
        &self,
        headers: &[(String, Header)],
        on_recovered: &mut OnRecovered<'_>,
        found: &mut FoundLog,
    ) -> Result<(), LogError> {
        let needed = headers.windows(2).take_while(|pair| pair[1].1.base <= found.upto).count();
        found.spares.extend(headers[..needed].iter().map(|(name, _)| name.clone()));
        let needed = &headers[needed..];
        if let Some((name, first)) = needed.first()
            && first.base > found.upto
        {
            return Err(damaged(&self.path.join(name), "the log records before it are missing"));
        }
        found.end = found.upto;
        for (index, (name, header)) in needed.iter().enumerate() {
            let next = needed.get(index + 1).map(|(_, next)| next.base);
            let segment = self.segment(name, header, next, on_recovered, found)?;
            found.end = found.end.max(header.base + segment.length - HEADER as u64);
            found.is_watermarked |= disk_format::is_watermarked(segment.salt);
            found.segments.push(segment);
        }
        // A snapshot can become durable before the records that it replaces, so it may cover positions beyond the end of the last segment.
        // No segment is needed in that case.
        if found
            .segments
            .last()
            .is_some_and(|last| last.header.base + last.length - (HEADER as u64) < found.upto)
        {
            found.spares.extend(found.segments.drain(..).map(|segment| segment.name));
        }
        Ok(())
    }

    /// Returns the headers of this core's segments, in sequence order.
    fn headers(&self, found: &mut FoundLog) -> Result<Vec<(String, Header)>, LogError> {
        let list = || {
            segment_names(&self.path, self.shard.core.0).map_err(|error| unusable(&self.path, error).into())
        };
        let names = self.scans.names.get_or_init(list).clone()?;
        let mut headers = Vec::new();
        for name in names {
            let path = self.path.join(&name);
            let bytes = File::open(&path).and_then(RecordReader::new).and_then(|mut reader| reader.header());
            match bytes.map(|bytes| Header::read(&bytes, FileKind::Segment)) {
                Ok(ReadHeader::Header(header)) => {
                    self.check_owner(&path, &header)?;
                    found.is_watermarked |= disk_format::is_watermarked(header.salt);
                    headers.push((name, header));
                }
                Ok(ReadHeader::Torn) => found.spares.push(name),
                Ok(ReadHeader::Foreign(what)) => {
                    found.broken.push((name, damaged(&path, format!("it is {what}"))));
                }
                Ok(ReadHeader::Unsupported) => found.broken.push((name, unusable(&path, UNSUPPORTED).into())),
                Err(error) => found.broken.push((name, unreadable(&path, &error))),
            }
        }
        headers.sort_by_key(|(_, header)| header.number);
        Ok(headers)
    }

    fn check_owner(&self, path: &Path, header: &Header) -> Result<(), LogError> {
        let (ours, theirs) = (self.shard, header.shard);
        let problem = if header.system != self.system {
            let (writer, reader) = (header.system.clone(), self.system.clone());
            return Err(LogError::Foreign { path: path.to_owned(), writer, reader });
        } else if header.version > self.version {
            let (theirs, ours) = (header.version, self.version);
            format!(
                "it was written by {} in data format {theirs}, but this program supports only up to {ours}: run a newer release",
                self.system
            )
        } else if theirs.node != ours.node {
            format!("it belongs to node {}, not to node {}", theirs.node.0, ours.node.0)
        } else if theirs.cores != ours.cores {
            format!(
                "it was written by a server with {} cores, but this server has {}",
                theirs.cores, ours.cores
            )
        } else if theirs.core != ours.core {
            "it was renamed or moved: its header names a different core".to_owned()
        } else {
            return Ok(());
        };
        Err(unusable(path, problem).into())
    }

    /// Reads the snapshot's parts and returns the position that it covers, or 0 if there is no snapshot.
    fn snapshot(&self, on_recovered: &mut OnRecovered<'_>, found: &mut FoundLog) -> Result<u64, LogError> {
        let path = self.path.join(snapshot_name(self.shard.core.0, false));
        let at = |error: io::Error| unreadable(&path, &error);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            Err(error) => return Err(at(error)),
        };
        let mut reader = RecordReader::open(file, self.is_shared).map_err(at)?;
        let bytes = reader.header().map_err(at)?;
        let header = match Header::read(&bytes, FileKind::Snapshot) {
            ReadHeader::Header(header) => header,
            ReadHeader::Unsupported => return Err(unusable(&path, UNSUPPORTED).into()),
            ReadHeader::Torn => return Err(damaged_at(&path, 0)),
            ReadHeader::Foreign(what) => return Err(damaged(&path, format!("it is {what}"))),
        };
        self.check_owner(&path, &header)?;
        found.snapshot_bytes = reader.size;
        found.is_watermarked = disk_format::is_watermarked(header.salt);
        let replayed = &mut found.replayed;
        loop {
            let begin = reader.offset;
            match reader.record(header.salt, 0, u64::MAX).map_err(at)? {
                Some(Kind::Data) => {
                    replayed.parts += 1;
                    on_recovered(Recovered::SnapshotPart(&reader.payload))?;
                }
                Some(Kind::SnapshotEnd) => match disk_format::snapshot_end(&reader.payload) {
                    Some((upto, parts)) if parts == replayed.parts => return Ok(upto),
                    _ => return Err(damaged_at(&path, begin)),
                },
                Some(Kind::Notice | Kind::Reopened) | None => return Err(damaged_at(&path, begin)),
            }
        }
    }

    /// Reads a segment and delivers the records that the snapshot does not cover. If another segment follows, `next` is the log position at
    /// which that segment begins. The records of this segment must then reach exactly `next`, and any data beyond that position is ignored.
    fn segment(
        &self,
        name: &str,
        header: &Header,
        next: Option<u64>,
        on_recovered: &mut OnRecovered<'_>,
        found: &mut FoundLog,
    ) -> Result<FoundSegment, LogError> {
        let path = self.path.join(name);
        let at = |error: io::Error| unreadable(&path, &error);
        let mut reader = RecordReader::open(File::open(&path).map_err(at)?, self.is_shared).map_err(at)?;
        reader.header().map_err(at)?;
        // A log position is a file offset plus `shift`.
        let shift = header.base.wrapping_sub(HEADER as u64);
        let limit = next.unwrap_or(u64::MAX);
        let (mut salt, mut last_from) = (header.salt, 0);
        loop {
            let begin = reader.offset;
            let kind = reader.record(salt, shift, limit).map_err(at)?;
            let in_block = reader.offset % BLOCK as u64;
            if reader.offset - in_block > begin {
                last_from = if in_block == 0 { reader.offset } else { begin };
            }
            match kind {
                Some(Kind::Data) if reader.offset.wrapping_add(shift) > found.upto => {
                    found.replayed.records += 1;
                    on_recovered(Recovered::Record(&reader.payload))?;
                }
                Some(Kind::Reopened) => match disk_format::parse_u64(&reader.payload) {
                    Some(new) => salt = new,
                    None => return Err(damaged_at(&path, reader.offset)),
                },
                Some(Kind::Notice) => found.replaced.extend(disk_format::replaced_serial(&reader.payload)),
                Some(Kind::Data) => {}
                Some(Kind::SnapshotEnd) | None => break,
            }
        }
        let (length, size) = (reader.offset, reader.size);
        match next {
            Some(next) if length.wrapping_add(shift) != next => return Err(damaged_at(&path, length)),
            Some(_) => {}
            None => {
                found.replayed.is_torn |= is_torn_at(&path, length, size).map_err(at)?;
                let search = || refuse_if_was_durable(&path, length, size, shift, salt);
                self.scans.tail.get_or_init(search).clone()?;
            }
        }
        Ok(FoundSegment { name: name.into(), header: header.clone(), length, last_from, size, salt })
    }
}

/// Whether the last block contains non-zero bytes after the last valid record.
fn is_torn_at(path: &Path, length: u64, size: u64) -> io::Result<bool> {
    let end = length.next_multiple_of(BLOCK as u64).min(size);
    let mut rest = vec![0; (end - length) as usize];
    File::open(path)?.read_exact_at(&mut rest, length)?;
    Ok(rest.iter().any(|byte| *byte != 0))
}

/// Fails if the invalid record at the offset `length` is damage and not a torn tail. Records are written in batches. A batch usually ends
/// with a *notice*, which holds the position up to which the log was durable at that time. This function searches the rest of the file for
/// a notice that reports a durable position beyond the invalid record. Such a notice proves that the record had been durable.
fn refuse_if_was_durable(path: &Path, length: u64, size: u64, shift: u64, salt: u64) -> Result<(), LogError> {
    let at = |error: io::Error| unreadable(path, &error);
    let file = File::open(path).map_err(at)?;
    let end = length.wrapping_add(shift);
    let mut window = vec![0; READ_AHEAD];
    let mut from = length;
    while from + NOTICE as u64 <= size {
        let wanted = window.len().min((size - from) as usize);
        file.read_exact_at(&mut window[..wanted], from).map_err(at)?;
        if disk_format::proves_durable(&window[..wanted], from.wrapping_add(shift), salt, end) {
            return Err(damaged_at(path, length));
        }
        // Overlap the windows, so that a notice on the boundary is not missed.
        from += (wanted - NOTICE + 1) as u64;
    }
    Ok(())
}

fn truncated(path: &Path, size: u64) -> LogError {
    damaged(path, format!("it has been truncated to {size} bytes"))
}

fn damaged_at(path: &Path, at: u64) -> LogError {
    damaged(path, format!("it is damaged at byte {at}, in data that had been synced"))
}
