//! The output of an export: the commands of each key, between a begin marker and an end marker, which let an import detect a truncated
//! file.

use crate::exchange::marker::Marker;
use dht::rdb::crc64;
use reactor::ExitError;
use std::io::{self, Write};
use wire::resp::write_request;

pub(super) struct Output<W> {
    writer: W,
    has_begun: bool,
    keys: u64,
    /// The database that the last `SELECT` in the output has selected, or 0 if no `SELECT` has been written.
    database: u64,
    checksum: u64,
    /// A buffer for encoding one request.
    request: Vec<u8>,
}

impl<W: Write> Output<W> {
    pub(super) fn new(writer: W) -> Self {
        Self { writer, has_begun: false, keys: 0, database: 0, checksum: 0, request: Vec::new() }
    }

    /// Writes the commands that create one key.
    pub(super) fn key(&mut self, database: u64, commands: &[u8]) -> Result<(), ExitError> {
        self.begin_key(database).and_then(|()| self.commands(commands))
    }

    /// Counts a key, whose [requests](Self::request) must follow.
    pub(super) fn begin_key(&mut self, database: u64) -> Result<(), ExitError> {
        self.keys += 1;
        if std::mem::replace(&mut self.database, database) != database {
            self.request(&[b"SELECT", database.to_string().as_bytes()])?;
        }
        Ok(())
    }

    /// Writes the command that loads a function library.
    pub(super) fn library(&mut self, code: &[u8]) -> Result<(), ExitError> {
        self.request(&[b"FUNCTION", b"LOAD", b"REPLACE", code])
    }

    pub(super) fn request(&mut self, words: &[&[u8]]) -> Result<(), ExitError> {
        let mut request = std::mem::take(&mut self.request);
        request.clear();
        write_request(&mut request, words);
        self.commands(&request).map(|()| self.request = request)
    }

    fn commands(&mut self, commands: &[u8]) -> Result<(), ExitError> {
        self.checksum = crc64(self.checksum, commands);
        self.write(commands).map_err(unwritable)
    }

    /// Marks the export as complete, and returns its number of keys.
    pub(super) fn finish(mut self, left_out: u64) -> Result<u64, ExitError> {
        let marker = Marker::End { left_out, checksum: self.checksum }.to_command();
        self.write(&marker).and_then(|()| self.writer.flush()).map_err(unwritable)?;
        Ok(self.keys)
    }

    fn write(&mut self, commands: &[u8]) -> io::Result<()> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.writer.write_all(&Marker::Begin.to_command())?;
        }
        self.writer.write_all(commands)
    }
}

/// Counts the keys that the export does not contain. Only the first key of each counter is reported on standard error.
#[derive(Default)]
pub(super) struct LeftOut {
    pub(super) other_types: u64,
    pub(super) unreadable: u64,
    has_reported_idempotence_ids: bool,
}

impl LeftOut {
    pub(super) fn add_other_type(&mut self, key: &[u8], reason: &str) {
        leave_out(&mut self.other_types, key, reason);
    }

    pub(super) fn add_unreadable(&mut self, key: &[u8], reason: &str) {
        leave_out(&mut self.unreadable, key, reason);
    }

    /// Notes that a stream is exported without an ID that `XADD IDMP` remembers. The export still counts as complete.
    pub(super) fn add_idempotence_id(&mut self) {
        if !std::mem::replace(&mut self.has_reported_idempotence_ids, true) {
            eprintln!(
                "left out the messages that XADD IDMP remembers, so a retry would add its entry again; --rdb keeps them"
            );
        }
    }
}

fn leave_out(count: &mut u64, key: &[u8], reason: &str) {
    *count += 1;
    if *count == 1 {
        eprintln!("left out {}: {reason}", key.escape_ascii());
    }
}

pub(super) fn unwritable(error: io::Error) -> ExitError {
    ExitError::unreadable(format!("cannot write the keys, so the export is incomplete: {error}"))
}
