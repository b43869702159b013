//! Writes the framing of an RDB file: the header, the opcodes that select a database, and the checksum.

use crate::config::REDIS_VERSION;
use crate::keyspace::effect::translation::Requirement;
use crate::keyspace::export::Encodings;
use crate::keyspace::store::Store;
use crate::rdb::format::{DUMP_FIELD, crc64, crc64_zeros, opcode};
use crate::rdb::write::compression::Patch;
use crate::rdb::write::encoder::write_at_once;
use machine::WallTime;

/// The RDB version of Redis 7.0, which is the first to store all of a stream's counters, such as `entries_added`. Valkey reads this version
/// too.
pub(super) const STREAM_VERSION: u16 = 10;
/// The RDB version of Redis 7.4, which is the first to have fields that expire. Valkey has another format for them.
pub(super) const FIELD_EXPIRY_VERSION: u16 = 12;
/// The RDB version of Redis 8.6, which is the first to have idempotent producers.
pub(super) const PRODUCERS_VERSION: u16 = 13;
/// The RDB version of Valkey 9, which is the first to have fields that expire.
const VALKEY_VERSION: u16 = 80;

/// Returns the oldest RDB version that can hold the keys of these stores.
pub fn version_for<'a>(stores: impl IntoIterator<Item = &'a Store>) -> u16 {
    let version_of = |store: &Store| match (store.has_producers(), store.has_field_expiries()) {
        (true, _) => PRODUCERS_VERSION,
        (false, true) => FIELD_EXPIRY_VERSION,
        (false, false) => STREAM_VERSION,
    };
    stores.into_iter().map(version_of).fold(STREAM_VERSION, u16::max)
}

/// Returns the server that a result of [`version_for`] needs.
pub fn requirement_of(version: u16) -> Requirement {
    match version {
        PRODUCERS_VERSION => Requirement::Producers,
        FIELD_EXPIRY_VERSION => Requirement::FieldExpiry,
        _ => Requirement::Redis7,
    }
}

/// Returns the RDB version that only servers which meet a requirement can load.
pub fn version_of(requirement: Requirement, encodings: Encodings) -> u16 {
    match requirement {
        Requirement::Redis7 => STREAM_VERSION,
        _ if encodings.has_valkey_hashes => VALKEY_VERSION,
        Requirement::FieldExpiry => FIELD_EXPIRY_VERSION,
        Requirement::Producers => PRODUCERS_VERSION,
    }
}

/// If Redis 7.0 and Valkey cannot load this version, returns which servers can, and which data need it.
pub fn newer_version_note(version: u16) -> Option<&'static str> {
    match version {
        PRODUCERS_VERSION => {
            Some("a stream has idempotent producers, so only dht and Redis 8.6 or later can load it")
        }
        FIELD_EXPIRY_VERSION => {
            Some("fields of a hash expire, so only dht and Redis 7.4 or later can load it")
        }
        _ => None,
    }
}

/// The state of a file that is being written.
#[derive(Debug, Default)]
pub struct FileWriter {
    database: Option<u8>,
    checksum: u64,
    is_dump: bool,
}

impl FileWriter {
    pub fn for_dump() -> Self {
        Self { is_dump: true, ..Self::default() }
    }

    /// Returns the first bytes of the file, which end with the [encoded](super::encode_libraries) `libraries`.
    pub fn begin(&mut self, version: u16, libraries: &[u8], now: WallTime) -> Vec<u8> {
        let name = if version == VALKEY_VERSION { "VALKEY" } else { "REDIS0" };
        let mut header = format!("{name}{version:03}").into_bytes();
        write_at_once(&mut header, async |encoder| {
            let second = (now.millis() / 1000).to_string();
            let fields = [("redis-ver", REDIS_VERSION), ("ctime", &second)];
            for (name, value) in fields.into_iter().chain(self.is_dump.then_some((DUMP_FIELD, "yes"))) {
                encoder.raw(&[opcode::AUX]);
                encoder.string(name.as_bytes()).await;
                encoder.string(value.as_bytes()).await;
            }
        });
        header.extend_from_slice(libraries);
        self.checksum = crc64(0, &header);
        header
    }

    /// Adds encoded keys, or a part of one key, to the checksum. Returns the bytes that must precede `keys` in the file: a SELECT record if
    /// the database changes, and otherwise nothing.
    pub fn add(&mut self, database: u8, keys: &[u8]) -> Vec<u8> {
        let is_selected = self.database.replace(database) == Some(database);
        let select = if is_selected { Vec::new() } else { vec![opcode::SELECT, database] };
        self.checksum = crc64(crc64(self.checksum, &select), keys);
        select
    }

    /// Corrects the checksum for bytes that replace zeros. The checksum is linear, so the change does not depend on the other bytes.
    pub fn patch(&mut self, patch: &Patch) {
        self.checksum ^= crc64_zeros(crc64(0, &patch.bytes), patch.distance - patch.bytes.len() as u64);
    }

    /// Returns the last bytes of the file.
    pub fn end(&self) -> Vec<u8> {
        [&[opcode::END][..], &crc64(self.checksum, &[opcode::END]).to_le_bytes()].concat()
    }
}
