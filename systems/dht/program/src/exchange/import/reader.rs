//! Reads the records of one file: an RDB snapshot, RESP commands, or a snapshot followed by commands.
//!
//! A file that ends between two commands can still be truncated: within a transaction, or before the end marker of an export. The
//! reader therefore fails if the file ends inside a transaction or an export.
//!
//! In an export, a string is one `SET`, and a collection is a `DEL` followed by the commands that fill it. Nothing marks the end
//! of a collection, so a collection is known to be complete only when another key, a `SELECT` or the end marker follows.

use super::command::{self, invalid};
use super::input::InputFile;
use crate::exchange::marker::Marker;
use crate::exchange::window::Window;
use dht::import::{Piece, RdbKey, RdbReader, RdbRecord, ReadError};
use dht::rdb::crc64;
use reactor::ExitError;

/// `redis-cli --rdb -` writes the transfer's end delimiter after the snapshot. The delimiter has this many hexadecimal digits.
const DELIMITER_LENGTH: u64 = 40;

pub(super) enum Record<'a> {
    /// The following records belong to this database.
    Select(u64),
    Key(RdbKey<'a>, Piece),
    /// A command, and the position of its first byte.
    Command {
        words: Vec<&'a [u8]>,
        position: u64,
        role: Role,
    },
    /// The code of a library of functions.
    Library(Vec<u8>),
    /// A notice for the user. It does not make the import fail.
    Note(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The command is not part of an export, and may affect any key.
    Logged,
    BeginsKey,
    ContinuesKey,
}

/// The reason why reading ended early.
pub(super) struct Stop {
    pub(super) error: ExitError,
    /// If the file is truncated, the length of its longest prefix that has only complete commands, transactions and exported keys.
    /// A snapshot has no usable prefix, because its checksum is at its end.
    pub(super) complete_length: Option<u64>,
}

enum State {
    Snapshot(Box<RdbReader>),
    /// Directly after a snapshot, where the end delimiter of a `redis-cli --rdb -` transfer may follow.
    Delimiter,
    Commands,
    /// After a `MULTI` at this position.
    Transaction(u64),
    /// Between the markers of an export.
    Export {
        checksum: u64,
        /// The position and the name of the collection to which the next command may add.
        collection: Option<(u64, Vec<u8>)>,
    },
}

/// Passes each record of a file to `visit`. The first record selects database 0.
pub(super) fn read(
    input: &InputFile,
    mut visit: impl FnMut(Record<'_>) -> Result<(), ExitError>,
) -> Result<(), Stop> {
    let stop = |error| Stop { error, complete_length: None };
    let mut window = Window::new(&input.file, 0..input.length);
    let extend = |window: &mut Window<'_>, missing| {
        let unreadable = |error| stop(ExitError::unreadable(format!("cannot read {}: {error}", input.name)));
        window.extend(missing).map_err(unreadable)
    };
    extend(&mut window, 0)?;
    let mut state =
        if RdbReader::has_magic(window.unread()) { State::Snapshot(Box::default()) } else { State::Commands };
    visit(Record::Select(0)).map_err(stop)?;
    // A truncated export that has been shortened to its complete prefix needs no end marker.
    while window.remaining() > 0 || !(input.is_cut || matches!(state, State::Commands | State::Delimiter)) {
        let error = match state.next(&window) {
            Ok((record, length)) => {
                record.map_or(Ok(()), &mut visit).map_err(stop)?;
                window.consume(length);
                continue;
            }
            Err(error) => error,
        };
        if !matches!(error, ReadError::Truncated(missing) if extend(&mut window, missing)?) {
            return Err(state.describe(&input.name, window.position(), error));
        }
    }
    Ok(())
}

impl State {
    /// Parses the next part of the file, and returns its record and its length.
    fn next<'a>(&mut self, window: &'a Window<'_>) -> Result<(Option<Record<'a>>, usize), ReadError> {
        let bytes = window.unread();
        match self {
            Self::Snapshot(reader) => {
                let (record, piece, length) = reader.next_piece(bytes)?;
                Ok((self.on_rdb_record(record, piece), length))
            }
            Self::Delimiter
                if window.remaining() == DELIMITER_LENGTH && (bytes.len() as u64) < DELIMITER_LENGTH =>
            {
                Err(ReadError::Truncated(1))
            }
            Self::Delimiter => {
                *self = Self::Commands;
                let is_delimiter =
                    window.remaining() == DELIMITER_LENGTH && bytes.iter().all(u8::is_ascii_hexdigit);
                Ok((None, if is_delimiter { bytes.len() } else { 0 }))
            }
            Self::Commands | Self::Transaction(_) | Self::Export { .. } => {
                let (words, length) = command::parse(bytes, window.position() == 0)?;
                let was_in_export = matches!(self, Self::Export { .. });
                let record = self.on_command(words, window.position())?;
                if let (Self::Export { checksum, .. }, true) = (self, was_in_export) {
                    *checksum = crc64(*checksum, &bytes[..length]);
                }
                Ok((record, length))
            }
        }
    }

    fn on_rdb_record<'a>(&mut self, record: RdbRecord<'a>, piece: Piece) -> Option<Record<'a>> {
        Some(match record {
            RdbRecord::Select(database) => Record::Select(database),
            RdbRecord::Key(key) => Record::Key(key, piece),
            RdbRecord::Library(code) => Record::Library(code.into_owned()),
            RdbRecord::ModuleData => Record::Note(
                "data that modules store beside the keys, such as search indexes, is not imported".to_owned(),
            ),
            RdbRecord::Nothing => return None,
            RdbRecord::End => {
                *self = Self::Delimiter;
                Record::Select(0)
            }
        })
    }

    fn on_command<'a>(
        &mut self,
        words: Vec<&'a [u8]>,
        position: u64,
    ) -> Result<Option<Record<'a>>, ReadError> {
        let Some((name, arguments)) = words.split_first() else { return Ok(None) };
        let is = |wanted: &str| name.eq_ignore_ascii_case(wanted.as_bytes());
        if let (true, [text]) = (is("ECHO"), arguments)
            && let Some(marker) = Marker::parse(text)
        {
            return self.on_marker(marker);
        }
        let role = match (&mut *self, arguments) {
            (state, [number]) if is("SELECT") => {
                if let Self::Export { collection, .. } = state {
                    *collection = None;
                }
                let database = wire::resp::integer(number).and_then(|number| number.try_into().ok());
                return database.map_or_else(
                    || invalid("SELECT has an invalid database number"),
                    |number| Ok(Some(Record::Select(number))),
                );
            }
            (Self::Export { collection, .. }, [b"LOAD", b"REPLACE", code]) if is("FUNCTION") => {
                *collection = None;
                return Ok(Some(Record::Library(code.to_vec())));
            }
            (Self::Export { collection, .. }, [key, ..]) if is("SET") || is("DEL") => {
                *collection = is("DEL").then(|| (position, key.to_vec()));
                Role::BeginsKey
            }
            (Self::Export { collection, .. }, _) => {
                match (collection, arguments.get(usize::from(is("XGROUP")))) {
                    (Some((_, name)), Some(key)) if name == key => Role::ContinuesKey,
                    _ => return invalid("a command does not belong to the key before it"),
                }
            }
            (Self::Commands, []) if is("MULTI") => {
                *self = Self::Transaction(position);
                return Ok(None);
            }
            (Self::Transaction(_), []) if is("EXEC") => {
                *self = Self::Commands;
                return Ok(None);
            }
            _ if is("MULTI") || is("EXEC") => return invalid("MULTI and EXEC do not alternate"),
            _ => Role::Logged,
        };
        Ok(Some(Record::Command { words, position, role }))
    }

    fn on_marker(&mut self, marker: Marker) -> Result<Option<Record<'static>>, ReadError> {
        match (marker, &*self) {
            (Marker::Begin, Self::Commands) => {
                *self = Self::Export { checksum: 0, collection: None };
                Ok(Some(Record::Select(0)))
            }
            (Marker::Begin, _) => invalid("an export begins here, but the preceding part is truncated"),
            (Marker::End { left_out, checksum }, Self::Export { checksum: actual, .. })
                if checksum == *actual =>
            {
                *self = Self::Commands;
                Ok((left_out > 0).then(|| {
                    Record::Note(format!("the export does not contain {left_out} keys of its source"))
                }))
            }
            (Marker::End { .. }, Self::Export { .. }) => invalid("the export does not match its checksum"),
            (Marker::End { .. }, _) => invalid("an export ends here, but its beginning is missing"),
        }
    }

    /// Describes an error in the record at `position` of the file `name`.
    fn describe(&self, name: &str, position: u64, error: ReadError) -> Stop {
        let (sentence, complete_length) = match (error, self) {
            (ReadError::Invalid(reason), _) => {
                (format!("{name} cannot be read at byte {position}: {reason}"), None)
            }
            (ReadError::Truncated(_), Self::Export { collection, .. }) => (
                format!("{name} is truncated: the export that wrote it has no end marker"),
                Some(collection.as_ref().map_or(position, |(start, _)| *start)),
            ),
            (ReadError::Truncated(_), Self::Transaction(start)) => {
                (format!("{name} is truncated: the transaction at byte {start} has no EXEC"), Some(*start))
            }
            (ReadError::Truncated(_), _) => (
                format!("{name} is truncated: the record at byte {position} is incomplete"),
                matches!(self, Self::Commands).then_some(position),
            ),
        };
        Stop { error: ExitError::unreadable(sentence), complete_length }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    /// Saved by real servers; see the README beside them.
    const SNAPSHOTS: [&[u8]; 3] = [
        include_bytes!("../../../tests/exchange/redis-7.rdb"),
        include_bytes!("../../../tests/exchange/redis-8/appendonly.aof.2.base.rdb"),
        include_bytes!("../../../tests/exchange/valkey-9/appendonly.aof.2.base.rdb"),
    ];

    const SET: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";

    fn verify(bytes: &[u8]) -> Result<(), String> {
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(bytes).expect("the file is writable");
        let input = InputFile { name: "file".to_owned(), file, length: bytes.len() as u64, is_cut: false };
        read(&input, |_| Ok(())).map_err(|stop| stop.error.sentence)
    }

    #[track_caller]
    fn check_error(parts: &[&[u8]], expected: &str) {
        let error = verify(&parts.concat()).expect_err("the file is invalid");
        assert!(error.contains(expected), "{error}");
    }

    fn export() -> Vec<u8> {
        let mut keys = Vec::new();
        let lines =
            "SET k v;DEL h;HSET h f v;HPEXPIREAT h 9 FIELDS 1 f;SELECT 5;DEL l;RPUSH l a;PEXPIREAT l 9";
        for line in lines.split(';') {
            wire::resp::write_request(&mut keys, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        let end = Marker::End { left_out: 0, checksum: crc64(0, &keys) };
        [Marker::Begin.to_command(), keys, end.to_command()].concat()
    }

    #[test]
    fn truncation_is_detected_at_every_offset() {
        for file in SNAPSHOTS.into_iter().chain([&*export()]) {
            assert_eq!(verify(file), Ok(()));
            for length in 1..file.len() {
                let error = verify(&file[..length]).expect_err("the file is truncated");
                assert!(length < 6 || error.contains("is truncated"), "{length}: {error}");
            }
        }
    }

    #[test]
    fn a_changed_byte_is_detected_at_every_offset() {
        // Skip the header of a snapshot, because a changed header can specify an early RDB version that has no checksum.
        for (file, start) in [(SNAPSHOTS[1], 9), (SNAPSHOTS[2], 9), (&*export(), 0)] {
            for offset in start..file.len() {
                let mut changed = file.to_vec();
                changed[offset] ^= 1 << (offset % 5);
                // The checksum does not cover the number of keys that were left out, which is only informative.
                let is_count = file[..offset].ends_with(b"left-out=");
                assert!(is_count || verify(&changed).is_err(), "byte {offset}");
            }
        }
    }

    #[test]
    fn exports_can_be_concatenated_only_if_complete() {
        let export = export();
        let begin = Marker::Begin.to_command();
        assert_eq!(verify(&export.repeat(2)), Ok(()));
        check_error(&[&begin, SET, &export], "the preceding part is truncated");
        check_error(&[&export[begin.len()..]], "its beginning is missing");
    }

    #[test]
    fn only_a_transfer_delimiter_or_commands_may_follow_a_snapshot() {
        assert_eq!(verify(&[SNAPSHOTS[0], &[b'e'; 40]].concat()), Ok(()));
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
