//! The output of an export: the commands of each key, between a begin marker and an end marker, which let an import detect a truncated
//! file.

use crate::exchange::marker::Marker;
use dht::export::write_request;
use dht::rdb::crc64;
use reactor::ExitError;
use std::io::{self, Write};

pub(super) struct Output<W> {
    writer: W,
    has_begun: bool,
    keys: u64,
    /// The database that the last `SELECT` in the output has selected, or 0 if no `SELECT` has been written.
    database: u64,
    checksum: u64,
}

impl<W: Write> Output<W> {
    pub(super) fn new(writer: W) -> Self {
        Self { writer, has_begun: false, keys: 0, database: 0, checksum: 0 }
    }

    /// Writes the commands that create one key.
    pub(super) fn key(&mut self, database: u64, commands: &[u8]) -> Result<(), ExitError> {
        let mut select = Vec::new();
        if database != self.database {
            self.database = database;
            write_request(&mut select, &[b"SELECT", database.to_string().as_bytes()]);
        }
        self.keys += 1;
        self.checksum = crc64(crc64(self.checksum, &select), commands);
        self.write(&select).and_then(|()| self.write(commands)).map_err(unwritable)
    }

    /// Writes the command that loads a function library.
    pub(super) fn library(&mut self, code: &[u8]) -> Result<(), ExitError> {
        let mut command = Vec::new();
        write_request(&mut command, &[b"FUNCTION", b"LOAD", b"REPLACE", code]);
        self.checksum = crc64(self.checksum, &command);
        self.write(&command).map_err(unwritable)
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

pub(super) fn unwritable(error: io::Error) -> ExitError {
    ExitError::unreadable(format!("cannot write the keys, so the export is incomplete: {error}"))
}
