//! A segment is a file of lines with checksums. Its first line is the *mark*, and each other line is a record.
//!
//! The mark is a length up to which the file has been synced. A bad line before the mark is damage. One after it is a torn write.

use ringwise::fs::{self, File};
use std::{cell::Cell, io, ops::Range, path::Path, path::PathBuf};

/// The mark has a fixed size and lies within one sector, so that a power cut cannot tear it.
pub(crate) const MARK_BYTES: u64 = 30;

pub(crate) struct Record {
    pub(crate) offset: u64,
    pub(crate) topic: String,
    pub(crate) key: String,
    pub(crate) value: String,
}

/// A record, and the bytes that it occupies in its segment.
pub(crate) type Stored = (Record, Range<u64>);

pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) path: PathBuf,
    pub(crate) length: Cell<u64>,
    file: File,
}

impl Segment {
    pub(crate) async fn create(directory: &Path, number: u64) -> io::Result<Self> {
        replace_file(&directory.join(format!("{number}.log")), &mark(MARK_BYTES)).await?;
        Self::open(directory, number).await
    }

    pub(crate) async fn open(directory: &Path, number: u64) -> io::Result<Self> {
        let path = directory.join(format!("{number}.log"));
        let file = File::options().read(true).write(true).open(&path).await?;
        Ok(Self { number, path, length: Cell::new(MARK_BYTES), file })
    }

    /// Returns the records, and cuts off a torn tail. Fails without a change if a synced line is damaged or missing.
    pub(crate) async fn recover(&self) -> io::Result<Vec<Stored>> {
        let mark = self.file.read_owned_at(Vec::new(), MARK_BYTES as usize, 0).await?;
        let synced = verify(&mark).and_then(|text| text.parse().ok()).ok_or_else(|| self.damaged(0))?;
        let records = self.read(MARK_BYTES..self.file.metadata().await?.len(), synced).await?;
        let end = records.last().map_or(MARK_BYTES, |(_, bytes)| bytes.end);
        self.file.set_len(end).await?;
        // After a failed sync, the kernel may return bytes that it will never store, unless they are written again.
        let unsynced = self.file.read_owned_at(Vec::new(), (end - synced) as usize, synced).await?;
        self.commit(unsynced, synced).await?;
        Ok(records)
    }

    /// Returns the records in a range, up to the first bad line. Fails if they end before `synced`.
    pub(crate) async fn read(&self, range: Range<u64>, synced: u64) -> io::Result<Vec<Stored>> {
        let length = range.end.saturating_sub(range.start) as usize;
        let bytes = self.file.read_owned_at(Vec::new(), length, range.start).await?;
        let mut records = Vec::new();
        let mut end = range.start;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let Some(record) = verify(line).and_then(parse) else { break };
            records.push((record, end..end + line.len() as u64));
            end += line.len() as u64;
            if records.len().is_multiple_of(64) {
                ringwise::task::yield_now().await;
            }
        }
        if end < synced { Err(self.damaged(end)) } else { Ok(records) }
    }

    /// Makes records durable with one sync. Calls must not overlap, and none may follow a failed one.
    pub(crate) async fn append(&self, records: Vec<Record>) -> io::Result<Vec<Stored>> {
        let start = self.length.get();
        let mut lines = String::new();
        let mut stored = Vec::new();
        for record in records {
            let position = start + lines.len() as u64;
            lines += &seal(&format!("{} {} {} {}", record.offset, record.topic, record.key, record.value));
            stored.push((record, position..start + lines.len() as u64));
        }
        self.commit(lines.into_bytes(), start).await.map(|()| stored)
    }

    async fn commit(&self, lines: Vec<u8>, position: u64) -> io::Result<()> {
        let end = position + lines.len() as u64;
        self.file.write_owned_at(lines, position).await?;
        self.file.sync_data().await?;
        self.length.set(end);
        // The mark is written after the sync, so it never covers bytes that a power cut can lose. The next sync stores it.
        self.file.write_all_at(mark(end).as_bytes(), 0).await
    }

    fn damaged(&self, position: u64) -> io::Error {
        io::Error::other(format!("{:?} is damaged at byte {position}; restore it from a backup", self.path))
    }
}

/// Returns the numbers of the segments in order. Fails if one is missing between two others.
pub(crate) async fn segment_numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    let mut entries = fs::read_dir(directory).await?;
    while let Some(entry) = entries.next_entry().await? {
        let name = entry.file_name();
        numbers.extend(name.to_str().and_then(|name| name.strip_suffix(".log")?.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    match numbers.windows(2).find(|pair| pair[0] + 1 < pair[1]) {
        Some(gap) => Err(io::Error::other(format!("{directory:?} lacks the segment {}.log", gap[0] + 1))),
        None => Ok(numbers),
    }
}

/// Creates or replaces a file, so that a power cut leaves all of the new text or none of it.
pub(crate) async fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let file = File::create(&temporary).await?;
    file.write_all_at(text.as_bytes(), 0).await?;
    file.sync_data().await?;
    fs::rename(&temporary, path).await?;
    fs::sync_dir(path.with_file_name(".")).await
}

fn mark(length: u64) -> String {
    seal(&format!("{length:020}"))
}

fn seal(text: &str) -> String {
    format!("{:08x} {text}\n", crc32fast::hash(text.as_bytes()))
}

fn verify(line: &[u8]) -> Option<&str> {
    let (_checksum, text) = str::from_utf8(line).ok()?.strip_suffix('\n')?.split_once(' ')?;
    (seal(text).as_bytes() == line).then_some(text)
}

fn parse(text: &str) -> Option<Record> {
    let [offset, topic, key, value] = text.splitn(4, ' ').collect::<Vec<_>>()[..] else { return None };
    Some(Record { offset: offset.parse().ok()?, topic: topic.into(), key: key.into(), value: value.into() })
}
