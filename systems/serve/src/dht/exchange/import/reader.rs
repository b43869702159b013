//! Reads the records of one file: an RDB snapshot, RESP commands, or a snapshot followed by commands.
//!
//! A file that ends between two commands can still be truncated: within a transaction, or before the end marker of an
//! export. The reader tracks both, and fails at the end of the file if either is open.

use super::command::{self, Command};
use super::cursor::{Cursor, invalid};
use super::exported::ExportedKey;
use super::extent::Extent;
use super::rdb::{self, Snapshot};
use super::record::Record;
use crate::dht::exchange::marker::Marker;
use std::io::{self, ErrorKind, Read as _};

/// `redis-cli --rdb -` leaves the delimiter of the transfer after the snapshot: this many hexadecimal digits.
const DELIMITER_LENGTH: u64 = 40;

enum State {
    Start,
    Snapshot(Snapshot),
    Commands,
    /// After a `MULTI` at this position.
    Transaction(u64),
    /// Between the markers of an export.
    Export,
}

pub(super) struct Reader {
    cursor: Cursor,
    state: State,
    /// The position of the record that is being read.
    record_position: u64,
    /// The exported hash or list that is being read. The next command may add elements to it.
    collection: Option<ExportedKey>,
    /// The record of the command that ended a collection. It follows the record of that collection.
    queued: Option<Record>,
}

impl Reader {
    pub(super) fn new(content: Extent) -> Self {
        Self {
            cursor: Cursor::new(content),
            state: State::Start,
            record_position: 0,
            collection: None,
            queued: None,
        }
    }

    /// Like `next`, for a file that was verified. It may have been shortened, so an export needs no end marker.
    pub(super) fn next_verified(&mut self) -> io::Result<Option<Record>> {
        if self.cursor.remaining() == 0 && self.queued.is_none() {
            return Ok(self.collection.take().map(ExportedKey::into_record));
        }
        self.next()
    }

    /// Returns the next record, or `None` at the end of a complete file. The first record selects database 0.
    pub(super) fn next(&mut self) -> io::Result<Option<Record>> {
        if let Some(record) = self.queued.take() {
            return Ok(Some(record));
        }
        self.record_position = self.cursor.position();
        let record = match self.state {
            State::Start => {
                self.state = State::Commands;
                if rdb::has_magic(self.cursor.peek()?) {
                    self.state = State::Snapshot(Snapshot::default());
                }
                Record::Select(0)
            }
            State::Snapshot(ref mut snapshot) => match snapshot.next(&mut self.cursor)? {
                Some(record) => record,
                None => {
                    self.state = State::Commands;
                    self.skip_delimiter()?;
                    Record::Select(0)
                }
            },
            State::Commands if self.cursor.remaining() == 0 => return Ok(None),
            State::Commands | State::Transaction(_) | State::Export => self.next_command()?,
        };
        Ok(Some(record))
    }

    /// After an error, returns the length of the part that has only complete commands, transactions and exported keys.
    /// A snapshot has no such part, because its checksum is at its end.
    pub(super) fn complete_length(&self) -> Option<u64> {
        match self.state {
            State::Start | State::Snapshot(_) => None,
            State::Transaction(position) => Some(position),
            State::Commands | State::Export => {
                Some(self.collection.as_ref().map_or(self.record_position, |collection| collection.position))
            }
        }
    }

    /// Describes an error that `next` returned for the file `name`.
    pub(super) fn describe(&self, name: &str, error: &io::Error) -> String {
        let position = self.record_position;
        match (error.kind(), &self.state) {
            (ErrorKind::UnexpectedEof, State::Export) => {
                format!("{name} is truncated: the export that wrote it has no end marker")
            }
            (ErrorKind::UnexpectedEof, State::Transaction(position)) => {
                format!("{name} is truncated: the transaction at byte {position} has no EXEC")
            }
            (ErrorKind::UnexpectedEof, _) => {
                format!("{name} is truncated: the record at byte {position} is incomplete")
            }
            _ => format!("{name} cannot be read at byte {position}: {error}"),
        }
    }

    fn skip_delimiter(&mut self) -> io::Result<()> {
        if self.cursor.remaining() == DELIMITER_LENGTH {
            let mut rest = [0; DELIMITER_LENGTH as usize];
            self.cursor.ahead(DELIMITER_LENGTH)?.read_exact(&mut rest)?;
            if rest.iter().all(u8::is_ascii_hexdigit) {
                self.cursor.skip(DELIMITER_LENGTH)?;
            }
        }
        Ok(())
    }

    fn next_command(&mut self) -> io::Result<Record> {
        let checksum = self.cursor.checksum;
        let Some(command) = command::read(&mut self.cursor)? else { return Ok(Record::Nothing) };
        if let Some(collection) = self.collection.as_mut().filter(|_| ExportedKey::is_continued_by(&command))
        {
            return collection.add(&command).map(|()| Record::Nothing);
        }
        let completed = self.collection.take();
        let record = self.convert(command, checksum)?;
        let Some(completed) = completed else { return Ok(record) };
        self.queued = Some(record);
        Ok(completed.into_record())
    }

    /// Converts a command into a record. `checksum` covers the bytes before the command.
    fn convert(&mut self, command: Command, checksum: u64) -> io::Result<Record> {
        if let ("ECHO", [text]) = (&*command.name, &*command.arguments)
            && let Some(marker) = Marker::parse(text.short())
        {
            return self.on_marker(marker, checksum);
        }
        match (&*command.name, &*command.arguments, &self.state) {
            ("SELECT", [number], _) => match number.integer().and_then(|number| number.try_into().ok()) {
                Some(database) => return Ok(Record::Select(database)),
                None => return invalid("SELECT has an invalid database number"),
            },
            (_, _, State::Export) => match ExportedKey::begin(&command)? {
                key if key.is_collection() => self.collection = Some(key),
                key => return Ok(key.into_record()),
            },
            ("MULTI", [], State::Commands) => self.state = State::Transaction(command.position),
            ("EXEC", [], State::Transaction(_)) => self.state = State::Commands,
            ("MULTI" | "EXEC", ..) => return invalid("MULTI and EXEC do not alternate"),
            _ => return Ok(Record::Command(command)),
        }
        Ok(Record::Nothing)
    }

    /// `actual` is the checksum of the bytes before the marker.
    fn on_marker(&mut self, marker: Marker, actual: u64) -> io::Result<Record> {
        match (marker, &self.state) {
            (Marker::Begin, State::Commands) => {
                self.state = State::Export;
                self.cursor.checksum = 0;
                Ok(Record::Select(0))
            }
            (Marker::Begin, _) => invalid("an export begins here, but the preceding part is truncated"),
            (Marker::End { left_out, checksum }, State::Export) if checksum == actual => {
                self.state = State::Commands;
                Ok(match left_out {
                    0 => Record::Nothing,
                    _ => Record::Note(format!("the export does not contain {left_out} keys of its source")),
                })
            }
            (Marker::End { .. }, State::Export) => invalid("the export does not match its checksum"),
            (Marker::End { .. }, _) => invalid("an export ends here, but its beginning is missing"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dht::exchange::checksum::crc64;

    /// Saved by real servers; see the README beside them.
    const SNAPSHOTS: [&[u8]; 3] = [
        include_bytes!("../../../../tests/exchange/redis-7.rdb"),
        include_bytes!("../../../../tests/exchange/redis-8/appendonly.aof.2.base.rdb"),
        include_bytes!("../../../../tests/exchange/valkey-9/appendonly.aof.2.base.rdb"),
    ];

    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";

    fn verify(content: Extent) -> Result<(), String> {
        let mut reader = Reader::new(content);
        while reader.next().map_err(|error| reader.describe("file", &error))?.is_some() {}
        Ok(())
    }

    #[track_caller]
    fn check_error(parts: &[&[u8]], expected: &str) {
        let error = verify(Extent::of(&parts.concat())).expect_err("the file is invalid");
        assert!(error.contains(expected), "{error}");
    }

    fn export() -> Vec<u8> {
        let mut keys = Vec::new();
        let lines =
            "SET k v;DEL h;HSET h f v;HPEXPIREAT h 9 FIELDS 1 f;SELECT 5;DEL l;RPUSH l a;PEXPIREAT l 9";
        for line in lines.split(';') {
            dht::export::write_request(&mut keys, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        let end = Marker::End { left_out: 0, checksum: crc64(0, &keys) };
        [Marker::Begin.to_command(), keys, end.to_command()].concat()
    }

    #[test]
    fn truncation_is_detected_at_every_offset() {
        for file in SNAPSHOTS.into_iter().chain([&*export()]) {
            let whole = Extent::of(file);
            assert_eq!(verify(whole.clone()), Ok(()));
            for length in 1..whole.len() {
                let error = verify(whole.slice(0, length)).expect_err("the file is truncated");
                assert!(length < 6 || error.contains("is truncated"), "{length}: {error}");
            }
        }
    }

    #[test]
    fn a_changed_byte_is_detected_at_every_offset() {
        // A changed header can name one of the first versions, which have no checksum.
        for (file, start) in [(SNAPSHOTS[1], 9), (SNAPSHOTS[2], 9), (&*export(), 0)] {
            for offset in start..file.len() {
                let mut changed = file.to_vec();
                changed[offset] ^= 1 << (offset % 5);
                // The count of keys that were left out is only informative.
                let is_count = file[..offset].ends_with(b"left-out=");
                assert!(is_count || verify(Extent::of(&changed)).is_err(), "byte {offset}");
            }
        }
    }

    #[test]
    fn exports_can_be_concatenated_only_if_complete() {
        let export = export();
        let begin = Marker::Begin.to_command();
        assert_eq!(verify(Extent::of(&export.repeat(2))), Ok(()));
        check_error(&[&begin, SET, &export], "the preceding part is truncated");
        check_error(&[&export[begin.len()..]], "its beginning is missing");
    }

    #[test]
    fn only_a_transfer_delimiter_or_commands_may_follow_a_snapshot() {
        assert_eq!(verify(Extent::of(&[SNAPSHOTS[0], &[b'e'; 40]].concat())), Ok(()));
        check_error(&[SNAPSHOTS[0], &[0; 40]], "a RESP command should begin here");
        check_error(&[SNAPSHOTS[0], SNAPSHOTS[0]], "a RESP command should begin here");
    }

    #[test]
    fn malformed_files_are_refused_with_the_reason() {
        let multi = b"*1\r\n$5\r\nMULTI\r\n";
        check_error(&[SET, multi, SET], "the transaction at byte 27 has no EXEC");
        check_error(&[multi, SET, multi], "do not alternate");
        check_error(&[SET, b"#TS:17"], "the record at byte 27 is incomplete");
        check_error(&[b"*1\n$4\nPING\n"], "LF instead of CRLF");
        check_error(&[b"*1\r\n$3\r\nPING\r\n"], "announced length");
        check_error(&[b"*1\r\n$9223372036854775807\r\n"], "is truncated");
        check_error(&[b"*2\r\n$6\r\nSELECT\r\n$2\r\n-1\r\n"], "invalid database");
        check_error(&[b"REDIS0099\xff"], "RDB version 99");
        check_error(&[b"VALKEY099\xff"], "RDB version 99");
        check_error(&[b"REDIS0011\x63\x01k"], "type 99");
        check_error(&[b"VALKEY080\xf3"], "slot migration");
    }
}
