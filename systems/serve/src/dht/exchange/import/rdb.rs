//! Reads the RDB format of Redis and Valkey: snapshots, and the payloads of `RESTORE`.

mod collections;
mod layout;
mod packed;
mod parts;

use super::cursor::{Cursor, invalid};
use super::extent::Extent;
use super::record::{Entry, Opaque, Record, Value, library_name};
use layout::Dialect;
use parts::Part::{self, Bytes, Each, Lengths, Module, Strings};
use parts::{read_bytes, read_length, read_string, skip};
use std::io::{self, Read as _};

/// The first version whose files end with a checksum.
const CHECKSUM_VERSION: u32 = 5;

const STRING: u8 = 0;
/// Redis: metadata that modules attach to the next key. Valkey: a slot migration in progress.
const KEY_METADATA_OR_SLOT_IMPORT: u8 = 0xf3;
const SLOT_INFO: u8 = 0xf4;
const FUNCTION: u8 = 0xf5;
const MODULE_AUX: u8 = 0xf7;
const IDLE_TIME: u8 = 0xf8;
const FREQUENCY: u8 = 0xf9;
const AUX: u8 = 0xfa;
const TABLE_SIZES: u8 = 0xfb;
const EXPIRY_MS: u8 = 0xfc;
const EXPIRY_SECONDS: u8 = 0xfd;
const SELECT: u8 = 0xfe;
const END: u8 = 0xff;

const KEY_METADATA: &[Part] = &[Each(&[Bytes(4), Module])];

/// Whether a file that begins with these bytes is a snapshot.
pub(super) fn has_magic(start: &[u8]) -> bool {
    start.starts_with(b"REDIS") || start.starts_with(b"VALKEY")
}

/// The state of reading a snapshot.
#[derive(Default)]
pub(super) struct Snapshot {
    /// The version, once the header has been read.
    version: Option<u32>,
    /// The expiry of the next key.
    expiry: Option<i64>,
}

impl Snapshot {
    /// Returns the next record, or `None` after the end of the snapshot has been read and its checksum is right.
    pub(super) fn next(&mut self, cursor: &mut Cursor) -> io::Result<Option<Record>> {
        let version = match self.version {
            Some(version) => version,
            None => *self.version.insert(read_header(cursor)?),
        };
        let dialect = Dialect::of(version)?;
        let ignore = |cursor: &mut Cursor, parts: &[Part]| skip(cursor, parts).map(|()| Record::Nothing);
        let ignore_module_data = |cursor: &mut Cursor, parts: &[Part]| {
            let note = "data that modules store beside the keys, such as search indexes, is not imported";
            skip(cursor, parts).map(|()| Record::Note(note.to_owned()))
        };
        Ok(Some(match cursor.byte()? {
            KEY_METADATA_OR_SLOT_IMPORT if dialect == Dialect::Valkey => {
                return invalid(
                    "it was saved during a slot migration; finish or cancel that, and save again",
                );
            }
            KEY_METADATA_OR_SLOT_IMPORT => ignore_module_data(cursor, KEY_METADATA)?,
            MODULE_AUX => ignore_module_data(cursor, &[Lengths(3), Module])?,
            SLOT_INFO => ignore(cursor, &[Lengths(3)])?,
            IDLE_TIME => ignore(cursor, &[Lengths(1)])?,
            FREQUENCY => ignore(cursor, &[Bytes(1)])?,
            AUX => ignore(cursor, &[Strings(2)])?,
            TABLE_SIZES => ignore(cursor, &[Lengths(2)])?,
            FUNCTION => Record::Library(library_name(&read_string(cursor)?)?),
            EXPIRY_MS => {
                self.expiry = Some(i64::from_le_bytes(cursor.array()?));
                Record::Nothing
            }
            EXPIRY_SECONDS => {
                self.expiry = Some(i64::from(u32::from_le_bytes(cursor.array()?)) * 1000);
                Record::Nothing
            }
            SELECT => Record::Select(read_length(cursor)?),
            END if version < CHECKSUM_VERSION => return Ok(None),
            END => return verify_checksum(cursor).map(|()| None),
            value_type => {
                // An unknown type must be reported before bytes that may not be a key are read as one.
                if value_type != STRING && collections::reader(value_type, dialect).is_none() {
                    dialect.layout(value_type)?;
                }
                let key = read_bytes(cursor)?;
                let value = read_value(cursor, value_type, dialect)?;
                Record::of_key(key, Entry { value, expiry: self.expiry.take() })
            }
        }))
    }
}

/// Reads the payload of a `RESTORE` command: a type, a value, a two-byte version and a checksum.
pub(super) fn read_dump(payload: Extent) -> io::Result<Value> {
    let Some(value_length) = payload.len().checked_sub(2 + 8) else {
        return invalid("the payload is too short");
    };
    let mut version = [0; 2];
    payload.slice(value_length, 2).read_exact(&mut version)?;
    let dialect = Dialect::of(u16::from_le_bytes(version).into())?;
    let mut cursor = Cursor::new(payload);
    let mut value_type = cursor.byte()?;
    if value_type == KEY_METADATA_OR_SLOT_IMPORT {
        skip(&mut cursor, KEY_METADATA)?;
        value_type = cursor.byte()?;
    }
    let value = read_value(&mut cursor, value_type, dialect)?;
    if value.is_empty_collection() {
        return invalid("the payload is an empty collection");
    }
    cursor.skip(2)?;
    verify_checksum(&mut cursor).map(|()| value)
}

/// Returns the version from a header such as `REDIS0011` or `VALKEY080`.
fn read_header(cursor: &mut Cursor) -> io::Result<u32> {
    let header: [u8; 9] = cursor.array()?;
    let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
    let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    version.map_or_else(|| invalid("its RDB header has no version"), Ok)
}

fn read_value(cursor: &mut Cursor, value_type: u8, dialect: Dialect) -> io::Result<Value> {
    if value_type == STRING {
        return read_string(cursor).map(Value::String);
    }
    if let Some(read) = collections::reader(value_type, dialect) {
        return read(cursor);
    }
    let (kind, parts) = dialect.layout(value_type)?;
    skip(cursor, parts).map(|()| Value::Opaque(Opaque::new(kind)))
}

/// Reads the checksum of all preceding bytes. A server with `rdbchecksum no` writes 0.
fn verify_checksum(cursor: &mut Cursor) -> io::Result<()> {
    let actual = cursor.checksum;
    let stored = u64::from_le_bytes(cursor.array()?);
    if stored == 0 || stored == actual { Ok(()) } else { invalid("the data does not match its checksum") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dht::exchange::import::text::Text;

    fn show(text: &Text) -> String {
        text.to_vec().expect("the file is readable").escape_ascii().to_string()
    }

    /// Returns a line for each key of a snapshot that has no checksum.
    fn keys(parts: &[&[u8]]) -> Vec<String> {
        let mut cursor = Cursor::new(Extent::of(&[&parts.concat()[..], b"\xff\0\0\0\0\0\0\0\0"].concat()));
        let mut snapshot = Snapshot::default();
        let mut lines = Vec::new();
        while let Some(record) = snapshot.next(&mut cursor).expect("the snapshot is valid") {
            let Record::Key(key, Entry { value, expiry }) = record else { continue };
            let value = match value {
                Value::String(text) => show(&text),
                Value::List(list) => list.iter().map(show).collect::<Vec<_>>().join(","),
                Value::Hash(hash) => {
                    let fields = hash.into_live_fields(0).into_iter().map(|(name, field)| {
                        format!(
                            "{}={}@{}",
                            name.escape_ascii(),
                            show(&field.value),
                            field.expiry.unwrap_or(0)
                        )
                    });
                    fields.collect::<Vec<_>>().join(",")
                }
                Value::Opaque(opaque) => opaque.kind.plural().to_owned(),
                Value::Unknown(description) => description.to_owned(),
            };
            lines.push(format!("{} {value} {expiry:?}", key.escape_ascii()));
        }
        lines
    }

    #[test]
    fn an_expiry_applies_to_the_next_key_across_other_opcodes() {
        let found = keys(&[
            b"REDIS0013\xf7\x81modulenr\x02\x02\x01\x02\x00\xf4\x01\x02\x00",
            b"\xfc\x10\x27\0\0\0\0\0\0\xf9\x05\xf8\x05\xf3\x01meta\x05\x02xy\x00\x00\x01a\x011",
            b"\x00\x01b\x012\xfd\x0a\0\0\0\x00\x01c\x013",
        ]);
        assert_eq!(found, ["a 1 Some(10000)", "b 2 None", "c 3 Some(10000)"]);
    }

    #[test]
    fn strings_are_decoded_from_every_encoding() {
        for (encoded, expected) in [
            (&b"\x40\x03abc"[..], "abc"),
            (b"\x80\0\0\0\x03abc", "abc"),
            (b"\x81\0\0\0\0\0\0\0\x03abc", "abc"),
            (b"\xc0\xff", "-1"),
            (b"\xc1\x39\x30", "12345"),
            (b"\xc2\0\0\0\x80", "-2147483648"),
            (b"\xc3\x05\x0a\0a\xe0\0\0", "aaaaaaaaaa"),
        ] {
            assert_eq!(keys(&[b"REDIS0003\0", encoded, encoded]), [format!("{expected} {expected} None")]);
        }
    }

    #[test]
    fn hashes_and_lists_that_current_servers_do_not_write_are_read() {
        let found = keys(&[
            b"REDIS0012\x01\x06linked\x02\x01a\xc0\x07\x01\x05empty\x00",
            b"\x0a\x07ziplist\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf8\xff",
            b"\x09\x06zipmap\x07\x01\x01f\x01\0v\xff",
            b"\x16\x05table\x02\x09\x01f\x01v\x00\x01g\x01w",
            b"\x17\x06packed\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x09\x01\xff",
        ]);
        let expected = [
            "linked a,7 None",
            "ziplist a,7 None",
            "zipmap f=v@0 None",
            "table f=v@9,g=w@0 None",
            "packed f=v@9 None",
        ];
        assert_eq!(found, expected);
    }

    /// The snapshots in `tests/exchange` cover the types of current servers.
    #[test]
    fn types_of_older_servers_are_skipped() {
        const ID: &[u8] = b"0123456789abcdef";
        let found = keys(&[
            b"REDIS0009\x03\x01z\x02\x01m\x031.5\x01n\xfe",
            b"\x07\x01m\x81modulenr\x01\x05\x02\x06\x031234\x0412345678\x05\x03abc\x00",
            b"\x0f\x01s\x01\x10",
            ID,
            b"\x04pack\x07\x07\x07\x01\x05group\x07\x07\x01",
            ID,
            b"whenever\x01\x01\x03onewhenever\x01",
            ID,
            b"\x00\x01k\x01v",
        ]);
        let expected = ["z sorted sets None", "m values of modules None", "s streams None", "k v None"];
        assert_eq!(found, expected);
    }
}
