//! Writes values in the RDB format, for DUMP and for files.
//!
//! Every value gets the oldest and plainest encoding that can hold it, so that as many servers as possible can read it. Redis converts
//! values to its own compact encodings while loading them. Only dumps are [compressed](compression), in a second pass.

pub mod compression;
mod encoder;
pub mod file;
mod listpack;
mod stream;

use crate::keyspace::export::{Encodings, LargeKey};
use crate::keyspace::libraries::Libraries;
use crate::rdb::format::{crc64, opcode, value_type};
use crate::values::ValueRef;
use crate::values::element::Element;
use crate::values::hash::HashRef;
use core::fmt::NumBuffer;
use core::panic::AssertUnwindSafe;
use core::pin::Pin;
use encoder::{Encoder, StepOutput, run_step, write_at_once};
use file::{FIELD_EXPIRY_VERSION, PRODUCERS_VERSION, STREAM_VERSION};
use machine::WallTime;
use state::Entry;
use std::sync::Arc;

/// The RDB version of Redis 2.6, which introduced DUMP.
const DUMP_VERSION: u16 = 6;
/// The RDB version of Redis 4.0, which is the first to have binary scores.
const SORTED_SET_VERSION: u16 = 8;
/// The initial capacity of a payload in bytes, which spares small values all reallocations.
const PAYLOAD_CAPACITY: usize = 256;

/// Returns the payload of DUMP: the type, the value, the version and a checksum.
pub fn dump(value: ValueRef<'_>) -> Vec<u8> {
    let (kind, version) = encoding_of(value);
    let mut payload = Vec::with_capacity(PAYLOAD_CAPACITY);
    payload.push(kind);
    write_at_once(&mut payload, async |encoder| write_value(value, Encodings::default(), encoder).await);
    with_footer(payload, version)
}

/// Returns the payload of FUNCTION DUMP. It uses the same RDB version as streams, because that version also introduced functions.
pub(crate) fn dump_libraries(libraries: &Libraries) -> Vec<u8> {
    with_footer(encode_libraries(libraries), STREAM_VERSION)
}

/// Returns the records of function libraries, which are the same in a payload and in a file.
pub fn encode_libraries(libraries: &Libraries) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_at_once(&mut bytes, async |encoder| {
        for library in libraries.iter() {
            encoder.raw(&[opcode::FUNCTION]);
            encoder.string(&library.code).await;
        }
    });
    bytes
}

fn with_footer(mut payload: Vec<u8>, version: u16) -> Vec<u8> {
    payload.extend(version.to_le_bytes());
    payload.extend(crc64(0, &payload).to_le_bytes());
    payload
}

/// Appends a key with its expiry and value, in the format of an RDB file.
pub fn write_entry(entry: &Entry<'_>, encodings: Encodings, into: &mut Vec<u8>) {
    write_at_once(into, async |encoder| {
        write_key(entry.key, entry.expiry, ValueRef::of(entry), encodings, encoder).await
    });
}

/// Writes the same bytes as [`write_entry`], but in bounded steps, so that a large key does not stall the core.
pub struct LargeKeyWriter {
    key: Arc<LargeKey>,
    output: Arc<StepOutput>,
    writer: AssertUnwindSafe<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl LargeKeyWriter {
    pub fn new(key: LargeKey, encodings: Encodings) -> Self {
        let key = Arc::new(key);
        let output = Arc::<StepOutput>::default();
        let (shared_key, shared_output) = (Arc::clone(&key), Arc::clone(&output));
        let writer = Box::pin(async move {
            let mut bytes = Vec::new();
            let mut encoder = Encoder::new(&mut bytes, Some(&shared_output));
            write_key(&shared_key.name, shared_key.expiry, shared_key.value(), encodings, &mut encoder).await;
            shared_output.replace(bytes);
        });
        Self { key, output, writer: AssertUnwindSafe(writer) }
    }

    pub fn database(&self) -> u8 {
        self.key.database
    }

    /// Returns the next bytes (possibly none), and whether the key is now complete. It must not be called again once the key is complete.
    pub fn step(&mut self) -> (Vec<u8>, bool) {
        let is_complete = run_step(self.writer.as_mut());
        (self.output.replace(Vec::new()), is_complete)
    }

    /// Returns the key, so that the caller can free it in steps.
    pub fn into_key(self) -> LargeKey {
        drop(self.writer);
        Arc::into_inner(self.key).expect("only the writer shared the key")
    }
}

impl core::fmt::Debug for LargeKeyWriter {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("LargeKeyWriter").field("name", &self.key.name).finish_non_exhaustive()
    }
}

/// Returns the RDB type that is written for a value, and the first version that has this type.
fn encoding_of(value: ValueRef<'_>) -> (u8, u16) {
    match value {
        ValueRef::String(_) => (value_type::STRING, DUMP_VERSION),
        ValueRef::List(_) => (value_type::LIST, DUMP_VERSION),
        ValueRef::Set(_) => (value_type::SET, DUMP_VERSION),
        ValueRef::Hash(hash) if hash.next_expiry().is_none() => (value_type::HASH, DUMP_VERSION),
        ValueRef::Hash(_) => (value_type::HASH_EXPIRING, FIELD_EXPIRY_VERSION),
        ValueRef::SortedSet(_) => (value_type::SORTED_SET, SORTED_SET_VERSION),
        ValueRef::Stream(stream) if stream.producers().is_some() => (value_type::STREAM_4, PRODUCERS_VERSION),
        ValueRef::Stream(_) => (value_type::STREAM_2, STREAM_VERSION),
    }
}

async fn write_key(
    name: &[u8],
    expiry: Option<WallTime>,
    value: ValueRef<'_>,
    encodings: Encodings,
    encoder: &mut Encoder<'_>,
) {
    if let Some(expiry) = expiry {
        encoder.raw(&[opcode::EXPIRY_MS]);
        encoder.raw(&expiry.millis().to_le_bytes());
    }
    let (kind, _) = encoding_of(value);
    let is_valkey_hash = encodings.has_valkey_hashes && kind == value_type::HASH_EXPIRING;
    encoder.raw(&[if is_valkey_hash { value_type::VALKEY_HASH_EXPIRING } else { kind }]);
    encoder.string(name).await;
    write_value(value, encodings, encoder).await;
}

async fn write_value(value: ValueRef<'_>, encodings: Encodings, encoder: &mut Encoder<'_>) {
    match value {
        ValueRef::String(string) => encoder.string(string.as_bytes()).await,
        ValueRef::Hash(hash) => write_hash(hash, encodings, encoder).await,
        ValueRef::List(list) => {
            encoder.count(list.len());
            for element in list.iter() {
                if !encoder.try_element(element) {
                    write_element(element, encoder).await;
                }
            }
        }
        ValueRef::Set(set) => {
            encoder.count(set.len());
            for member in set.iter() {
                if !encoder.try_element(member) {
                    write_element(member, encoder).await;
                }
            }
        }
        ValueRef::SortedSet(set) => {
            encoder.count(set.len());
            for element in set.iter() {
                if !encoder.try_element(element.member) {
                    write_element(element.member, encoder).await;
                }
                encoder.raw(&element.score.to_le_bytes());
            }
        }
        ValueRef::Stream(stream) => stream::write(stream, encodings, encoder).await,
    }
}

async fn write_element(element: Element<'_>, encoder: &mut Encoder<'_>) {
    match element {
        Element::Text(bytes) => encoder.string(bytes).await,
        Element::Integer(number) => {
            encoder.string(number.format_into(&mut NumBuffer::new()).as_bytes()).await
        }
    }
}

/// Redis has the expiry of a field before its name, relative to the earliest one. Valkey has it after the value, with -1 for none.
async fn write_hash(hash: HashRef<'_>, encodings: Encodings, encoder: &mut Encoder<'_>) {
    let earliest = hash.next_expiry();
    let has_trailing_expiries = earliest.is_some() && encodings.has_valkey_hashes;
    let earliest = earliest.filter(|_| !has_trailing_expiries);
    if let Some(earliest) = earliest {
        encoder.raw(&earliest.to_le_bytes());
    }
    encoder.count(hash.len());
    for field in hash.iter() {
        if let Some(earliest) = earliest {
            encoder.number(field.expiry.map_or(0, |expiry| expiry - earliest + 1));
        }
        if !encoder.try_element(field.name) {
            write_element(field.name, encoder).await;
        }
        if !encoder.try_element(field.value) {
            write_element(field.value, encoder).await;
        }
        if has_trailing_expiries {
            encoder.raw(&field.expiry.unwrap_or(u64::MAX).to_le_bytes());
        }
    }
}
