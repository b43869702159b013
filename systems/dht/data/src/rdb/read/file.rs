//! Reads an RDB file, one record at a time. The caller supplies the bytes, so only the current record must be in memory.

use super::input::{Dialect, Input, ReadError, Result, ensure, invalid};
use super::pieces::{Piece, PieceLimit};
use super::types::ValueReader;
use super::value::Decoded;
use crate::rdb::format::opcode::*;
use crate::rdb::format::{DUMP_FIELD, crc64};
use std::borrow::Cow;

/// The first version whose files end with a checksum.
const CHECKSUM_VERSION: u32 = 5;

/// A piece of a collection ends after the element with which it reaches this many bytes.
const PIECE_BYTES: usize = 256 * 1024;

/// A part of an RDB file.
#[derive(Debug)]
pub enum RdbRecord<'a> {
    /// The following keys belong to this database.
    Select(u64),
    /// A key with its value.
    Key(RdbKey<'a>),
    /// The code of a library of functions.
    Library(Cow<'a, [u8]>),
    /// Data that a module stores beside the keys.
    ModuleData,
    /// A part that the caller can ignore, such as the header.
    Nothing,
    /// The end of the file. The file's checksum has been verified, if it has one.
    End,
}

/// A key of an RDB file, whose value has been checked.
#[derive(Debug)]
pub struct RdbKey<'a> {
    /// The name of the key.
    pub name: Cow<'a, [u8]>,
    pub value: Decoded<'a>,
    /// The expiry in Unix milliseconds. It may be in the past.
    pub expiry_ms: Option<i64>,
}

impl RdbKey<'_> {
    pub fn into_owned(self) -> RdbKey<'static> {
        RdbKey {
            name: self.name.into_owned().into(),
            value: self.value.into_owned(),
            expiry_ms: self.expiry_ms,
        }
    }
}

/// The state of reading an RDB file.
#[derive(Debug, Default)]
pub struct RdbReader {
    /// The version, once the header has been read.
    version: Option<u32>,
    /// The expiry of the next or the unfinished key.
    expiry_ms: Option<i64>,
    /// The name and the reader of the key whose next piece follows.
    unfinished: Option<(Vec<u8>, ValueReader)>,
    /// The checksum of the records so far.
    checksum: u64,
    /// Whether dht has written the file to its own disk. Such a file always has a checksum.
    is_dump: bool,
    /// When a primary sends a snapshot to a replica, a stream of commands follows. This is the database in which that stream begins.
    pub stream_database: u64,
}

impl RdbReader {
    /// Whether a file that begins with these bytes is an RDB file.
    #[must_use]
    pub fn has_magic(start: &[u8]) -> bool {
        start.starts_with(b"REDIS") || start.starts_with(b"VALKEY")
    }

    /// Returns the record at the start of `bytes`, and its length.
    ///
    /// # Errors
    /// Returns `ReadError::Truncated` if `bytes` ends within the record. The call can then be repeated with more bytes. Returns
    /// `ReadError::Invalid` if the record is damaged or not understood.
    pub fn next<'a>(&mut self, bytes: &'a [u8]) -> core::result::Result<(RdbRecord<'a>, usize), ReadError> {
        self.next_within(bytes, usize::MAX).map(|(record, _, length)| (record, length))
    }

    /// Like [`next`](Self::next), but returns a large collection as several consecutive records of the same key. An element that occurs
    /// in two pieces is detected only when they are stored.
    ///
    /// # Errors
    /// The errors of `next`.
    pub fn next_piece<'a>(
        &mut self,
        bytes: &'a [u8],
    ) -> core::result::Result<(RdbRecord<'a>, Piece, usize), ReadError> {
        self.next_within(bytes, PIECE_BYTES)
    }

    /// Like [`next_piece`](Self::next_piece), with another size of the pieces.
    ///
    /// # Errors
    /// The errors of `next`.
    pub fn next_within<'a>(
        &mut self,
        bytes: &'a [u8],
        piece_bytes: usize,
    ) -> Result<(RdbRecord<'a>, Piece, usize)> {
        let mut input = Input::new(bytes);
        let limit = PieceLimit { bytes: piece_bytes, is_first: self.unfinished.is_none() };
        let record = match (self.version, &mut self.unfinished) {
            (_, Some((name, reader))) => {
                let (value, piece) = reader.read(&mut input, limit)?;
                let name = name.clone().into();
                self.key_record(name, value, piece)
            }
            (Some(version), None) => self.read_record(&mut input, version, limit)?,
            (None, None) => {
                self.version = Some(read_header(&mut input)?);
                RdbRecord::Nothing
            }
        };
        let length = bytes.len() - input.bytes.len();
        self.checksum = crc64(self.checksum, &bytes[..length]);
        Ok((record, Piece { is_first: limit.is_first, is_last: self.unfinished.is_none() }, length))
    }

    fn key_record<'a>(&mut self, name: Cow<'a, [u8]>, value: Decoded<'a>, piece: Piece) -> RdbRecord<'a> {
        let key = RdbKey { name, value, expiry_ms: self.expiry_ms };
        if piece.is_last {
            self.expiry_ms = None;
            self.unfinished = None;
        }
        // Old servers could store an empty collection, which does not count as a key.
        if piece == Piece::WHOLE && key.value.is_empty_collection() {
            RdbRecord::Nothing
        } else {
            RdbRecord::Key(key)
        }
    }

    fn read_record<'a>(
        &mut self,
        input: &mut Input<'a>,
        version: u32,
        limit: PieceLimit,
    ) -> Result<RdbRecord<'a>> {
        let dialect = Dialect::of(version)?;
        match input.byte()? {
            KEY_METADATA_OR_SLOT_IMPORT if dialect == Dialect::Valkey => {
                return invalid(
                    "it was saved during a slot migration; finish or cancel that, and save again",
                );
            }
            KEY_METADATA_OR_SLOT_IMPORT => return input.skip_key_metadata().map(|()| RdbRecord::ModuleData),
            MODULE_AUX => {
                input.skip_lengths(3)?;
                return input.skip_module_data().map(|()| RdbRecord::ModuleData);
            }
            SLOT_INFO => input.skip_lengths(3)?,
            IDLE_TIME => input.skip_lengths(1)?,
            FREQUENCY => _ = input.byte()?,
            AUX => {
                let (name, value) = (input.string()?, input.string()?);
                self.is_dump |= *name == *DUMP_FIELD.as_bytes();
                if *name == *b"repl-stream-db" {
                    self.stream_database = wire::resp::integer(&value).unwrap_or(0).max(0) as u64;
                }
            }
            TABLE_SIZES => input.skip_lengths(2)?,
            EXPIRY_MS => self.expiry_ms = Some(input.time()?),
            EXPIRY_SECONDS => self.expiry_ms = Some(i64::from(u32::from_le_bytes(input.array()?)) * 1000),
            FUNCTION => return input.string().map(RdbRecord::Library),
            SELECT => return input.length().map(RdbRecord::Select),
            END => {
                // A Redis with `rdbchecksum no` writes 0. In a dump of dht, a 0 means that the end is torn.
                let stored = if version < CHECKSUM_VERSION { 0 } else { u64::from_le_bytes(input.array()?) };
                ensure(
                    stored == crc64(self.checksum, &[END]) || (stored == 0 && !self.is_dump),
                    "the data does not match its checksum",
                )?;
                return Ok(RdbRecord::End);
            }
            value_type => {
                let mut reader = ValueReader::new(value_type, dialect)?;
                let name = input.string()?;
                let (value, piece) = reader.read(input, limit)?;
                if !piece.is_last {
                    self.unfinished = Some((name.to_vec(), reader));
                }
                return Ok(self.key_record(name, value, piece));
            }
        }
        Ok(RdbRecord::Nothing)
    }
}

/// Returns the version from a header such as `REDIS0011` or `VALKEY080`.
fn read_header(input: &mut Input<'_>) -> Result<u32> {
    let header: [u8; 9] = input.array()?;
    let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
    let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    version.map_or_else(|| invalid("its RDB header has no version"), Ok)
}
