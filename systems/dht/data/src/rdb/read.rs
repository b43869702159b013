//! Reads the RDB format of Redis and Valkey: snapshots, and the payloads of DUMP.
//!
//! Reading has two steps. A value is first decoded and checked, and only then [stored](store). A payload is decoded completely, so a damaged
//! one never changes a key. A large collection in a file takes both steps in pieces, so that only the stored value is in memory as a whole.
//! No length in the input is trusted as the size of an allocation: memory grows only with the bytes that were read or decompressed.

mod block;
mod collections;
pub mod file;
mod groups;
pub mod input;
mod packed;
pub mod pieces;
pub mod store;
mod stream;
#[cfg(test)]
mod tests;
mod types;
pub mod value;

use crate::rdb::format::{crc64, opcode};
use input::{Dialect, Input, ReadError, invalid};
use pieces::PieceLimit;
use std::borrow::Cow;
use types::ValueReader;
use value::Decoded;

/// A DUMP payload whose version and checksum have been verified.
#[derive(Clone, Copy, Debug)]
pub struct Payload<'a> {
    body: &'a [u8],
    dialect: Dialect,
}

impl<'a> Payload<'a> {
    /// Checks the footer, which has a two-byte version and a checksum.
    pub fn verify(bytes: &'a [u8]) -> Option<Self> {
        let (covered, checksum) = bytes.split_last_chunk()?;
        let (body, version) = covered.split_last_chunk()?;
        let dialect = Dialect::of(u16::from_le_bytes(*version).into()).ok()?;
        (crc64(0, covered) == u64::from_le_bytes(*checksum)).then_some(Self { body, dialect })
    }

    /// Decodes the value. Fails if its compressed parts expand to more than `expansion_max` bytes in total.
    pub fn decode(self, expansion_max: usize) -> Result<Decoded<'a>, ReadError> {
        let mut input = Input { bytes: self.body, expansion_max };
        let mut value_type = input.byte()?;
        if value_type == opcode::KEY_METADATA_OR_SLOT_IMPORT && self.dialect == Dialect::Redis {
            input.skip_key_metadata()?;
            value_type = input.byte()?;
        }
        let (value, _) = ValueReader::new(value_type, self.dialect)?.read(&mut input, PieceLimit::NONE)?;
        if value.is_empty_collection() || !input.bytes.is_empty() {
            return invalid("the payload is not exactly one value");
        }
        Ok(value)
    }

    /// Decodes a payload of FUNCTION DUMP into the code of its libraries. On failure, returns the text of the error reply.
    pub(crate) fn decode_libraries(self, expansion_max: usize) -> Result<Vec<Cow<'a, [u8]>>, &'static str> {
        let mut input = Input { bytes: self.body, expansion_max };
        let mut libraries = Vec::new();
        while let Ok(kind) = input.byte() {
            match kind {
                opcode::FUNCTION => {
                    libraries.push(input.string().map_err(|_| "ERR Failed loading library payload")?)
                }
                opcode::FUNCTION_RC => return Err("ERR Pre-GA function format not supported"),
                _ => return Err("ERR given type is not a function"),
            }
        }
        Ok(libraries)
    }
}
