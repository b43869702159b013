//! The *watermark* is a small file that records how far a log is known to be durable.
//!
//! A log that has lost its end is still a valid log, so its own files cannot reveal a truncated or deleted last segment. Recovery therefore
//! compares the log with the watermark.
//!
//! The watermark is written only after the data that it describes are durable, and lies within one sector. Whichever version of it survives
//! a crash is thus true, although it may be old. No client waits for it. It is synced when the log has moved to another file and at exit,
//! and is otherwise written to the page cache at most once in each [`RETRY_MS`](super::RETRY_MS).

use super::calls::Call;
use super::directory::LogDirectory;
use super::file_names::{damaged, unreadable, watermark_name};
use super::operation::Operation;
use crate::files::private_file;
use crate::lifecycle::fatal::ExitError;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The contents of a file that makes no claim about its log. A new file has them, and an operator can write them to accept a loss.
const NONE: &str = "none";

/// The state that a log has reached on the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Watermark {
    /// The position up to which the log is durable.
    pub(super) durable: u64,
    /// The salt in the header of the newest segment, which identifies that segment.
    pub(super) segment: u64,
    /// The size to which that segment was prewritten.
    pub(super) segment_bytes: u64,
    pub(super) has_snapshot: bool,
}

impl Watermark {
    /// Reads the watermark of a core's log. If `is_required` is set, a missing or invalid file is an error.
    pub(super) fn read(directory: &Path, core: u16, is_required: bool) -> Result<Option<Self>, ExitError> {
        let path = directory.join(watermark_name(core));
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(unreadable(&path, &error)),
            bytes => bytes.unwrap_or_default(),
        };
        let text = String::from_utf8_lossy(&bytes);
        let watermark = Self::decode(&text);
        if is_required && watermark.is_none() && text.trim() != NONE {
            return Err(damaged(&path, "it is missing or damaged, so the log may be incomplete"));
        }
        Ok(watermark)
    }

    /// Returns a line of fixed length with the fields and their checksum.
    pub(super) fn encode(self) -> String {
        let Self { durable, segment, segment_bytes, has_snapshot } = self;
        let fields = format!("{durable:016x} {segment:016x} {segment_bytes:016x} {}", u8::from(has_snapshot));
        format!("{fields} {:08x}\n", crc32fast::hash(fields.as_bytes()))
    }

    fn decode(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let mut next = || u64::from_str_radix(words.next()?, 16).ok();
        let found =
            Self { durable: next()?, segment: next()?, segment_bytes: next()?, has_snapshot: next()? == 1 };
        (found.encode().trim_end() == text.trim_end()).then_some(found)
    }
}

/// Keeps the watermark's file up to date.
#[derive(Debug)]
pub(super) struct WatermarkWriter {
    name: String,
    file: File,
    /// The watermark of the latest write, and its encoding, which must stay unchanged while that write is in flight.
    written: Option<Watermark>,
    line: String,
    is_synced: bool,
    /// Whether the latest write was made during the exit.
    is_final: bool,
    /// While this is set, only a change that must be synced is written.
    pub(super) is_paused: bool,
}

impl WatermarkWriter {
    /// Opens the file, and initializes it unless it holds the watermark `found`. The caller must then sync the directory.
    pub(super) fn open(directory: &LogDirectory, found: Option<Watermark>) -> io::Result<Self> {
        let name = watermark_name(directory.source.shard.core.0);
        let path = directory.source.path.join(&name);
        if !path.exists() {
            directory.note(&Call::Make(&name));
        }
        let file = private_file().create(true).truncate(false).write(true).open(path)?;
        let length = Watermark::default().encode().len();
        let line = format!("{NONE:length$}");
        if found.is_none() {
            directory.note(&Call::Write(&name, 0, line.as_bytes()));
            file.write_all_at(line.as_bytes(), 0)?;
            file.set_len(length as u64)?;
            file.sync_all()?;
            directory.note(&Call::Wrote(&name, length as u64, true));
        }
        Ok(Self { name, file, written: None, line, is_synced: false, is_final: false, is_paused: false })
    }

    /// Returns the write that stores `current`, if one is due. No write may be in flight.
    pub(super) fn next_operation(
        &mut self,
        current: Watermark,
        is_exiting: bool,
        directory: &LogDirectory,
    ) -> Option<Operation<'_>> {
        let is_unchanged = self.written == Some(current);
        let has_same_files =
            self.written.is_some_and(|old| Watermark { durable: current.durable, ..old } == current);
        let must_sync = !has_same_files || (is_exiting && !(is_unchanged && self.is_final));
        if !must_sync && (is_unchanged || self.is_paused) {
            return None;
        }
        self.written = Some(current);
        self.line = current.encode();
        self.is_synced = must_sync;
        self.is_final = is_exiting;
        self.is_paused = true;
        let bytes = self.line.as_bytes();
        directory.note(&Call::Write(&self.name, 0, bytes));
        Some(Operation::Write { fd: self.file.as_raw_fd(), offset: 0, bytes, is_synced: must_sync })
    }

    /// Handles the result of the write. A failed write is repeated only at exit, because the older watermark is still true.
    pub(super) fn completed(&self, result: i32, directory: &LogDirectory) {
        if let Ok(count) = u64::try_from(result) {
            directory.note(&Call::Wrote(&self.name, count, self.is_synced));
        }
    }
}
