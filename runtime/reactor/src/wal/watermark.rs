//! The *watermark* is a small file that records how far a log is known to be durable.
//!
//! A log that has lost its end is still a valid log, so its own files cannot reveal a truncated or deleted last segment. Recovery therefore
//! compares the log with the watermark.
//!
//! The watermark is written only after the data that it describes are durable, and lies within one sector. Whichever version of it survives
//! a crash is thus true, although it may be old. No client waits for it. It is synced when the log has moved to another file and at exit,
//! and is otherwise written to the page cache at most once in each [`RETRY_MS`](super::RETRY_MS).

use super::errors::{LogError, damaged, unreadable};
use super::file_names::watermark_name;
use std::path::Path;
use std::{fs, io};

/// The contents of a file that makes no claim about its log. A new file has them, and an operator can write them to accept a loss.
pub(super) const NONE: &str = "none";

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
    pub(super) fn read(directory: &Path, core: u16, is_required: bool) -> Result<Option<Self>, LogError> {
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
