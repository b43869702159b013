//! Keeps the file of a log's [watermark](super::watermark) up to date.

use super::calls::Call;
use super::directory::LogDirectory;
use super::file_names::watermark_name;
use super::operation::Operation;
use super::watermark::{NONE, Watermark};
use crate::files::private_file;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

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
