//! The keys that an import has loaded. They can be converted into requests for a server, or into a snapshot for a data directory.

use crate::log::export;
use crate::log::record;
use dht_data::keyspace::effect::{self, Effect};
use dht_data::rdb::write::dump;
use dht_data::values::ValueRef;
use machine::WallTime;
use scripting::Library;
use state::table::ENTRY_OVERHEAD;
use state::{Entry, Slot, View};
use std::sync::Arc;

/// Once a part of a snapshot has this many bytes, it ends after the current element.
const PART_BYTES: usize = 64 * 1024;
/// A part with a very long element is split into pieces of this size.
const PIECE_MAX: usize = 512 * 1024;

/// The outcome for one key.
#[derive(Debug)]
pub enum Loaded<'a> {
    /// The key exists.
    Key(LoadedKey<'a>),
    /// The key has a type that dht does not have.
    Unsupported {
        /// The name of the key.
        name: &'a [u8],
        /// The name of the value's type in the plural, such as "arrays".
        description: &'a str,
    },
    /// The key has expired, or it is a hash whose fields have all expired.
    Expired,
}

impl<'a> Loaded<'a> {
    pub(in crate::log) fn of(database: u64, entry: Entry<'a>, placeholder: Option<&str>) -> Self {
        if let (ValueRef::String(value), Some(prefix)) = (ValueRef::of(&entry), placeholder)
            && let Some(Ok(description)) =
                value.as_bytes().strip_prefix(prefix.as_bytes()).map(str::from_utf8)
        {
            return Self::Unsupported { name: entry.key, description };
        }
        let (name, value, expiry, bytes) = (entry.key, ValueRef::of(&entry), entry.expiry, entry.cost());
        Self::Key(LoadedKey { database, name, value, expiry, bytes })
    }

    pub(super) fn string(database: u64, name: &'a [u8], value: &'a [u8], expiry: Option<WallTime>) -> Self {
        let bytes = name.len() + value.len() + ENTRY_OVERHEAD;
        Self::Key(LoadedKey { database, name, value: ValueRef::String(View::Bytes(value)), expiry, bytes })
    }
}

/// A key with its value.
#[derive(Debug)]
pub struct LoadedKey<'a> {
    /// The number of the key's database. It may be higher than any database number that dht supports.
    pub database: u64,
    name: &'a [u8],
    value: ValueRef<'a>,
    expiry: Option<WallTime>,
    bytes: usize,
}

impl LoadedKey<'_> {
    /// The name of the key.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        self.name
    }

    /// The key's hash slot, which is below 16,384.
    #[must_use]
    pub fn slot(&self) -> u16 {
        Slot::of(self.name()).number()
    }

    /// The time at which the key expires.
    #[must_use]
    pub fn expiry(&self) -> Option<WallTime> {
        self.expiry
    }

    /// The name of the value's type, in the plural.
    #[must_use]
    pub fn plural(&self) -> &'static str {
        match self.value {
            ValueRef::String(_) => "strings",
            ValueRef::Hash(_) => "hashes",
            ValueRef::List(_) => "lists",
            ValueRef::Set(_) => "sets",
            ValueRef::SortedSet(_) => "sorted sets",
            ValueRef::Stream(_) => "streams",
        }
    }

    /// The memory that the key uses, in bytes. This is also an upper bound on the length of each element.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Calls `visit` with each request that rebuilds the key, until `visit` returns false. The first request is a SET or a DEL.
    pub fn each_request(&self, mut visit: impl FnMut(&[&[u8]]) -> bool) -> bool {
        export::rebuild(self.name, self.value, self.expiry, &mut visit)
    }

    /// Whether the key is a stream with consumer groups. Only RESTORE can recreate the times at which consumers were last seen.
    #[must_use]
    pub fn has_groups(&self) -> bool {
        matches!(self.value, ValueRef::Stream(stream) if stream.groups().next().is_some())
    }

    /// Whether the key is a stream with idempotent producers. Only RESTORE can recreate the messages whose entries were deleted.
    #[must_use]
    pub fn has_producers(&self) -> bool {
        matches!(self.value, ValueRef::Stream(stream) if stream.producers().is_some_and(|all| all.iter().next().is_some()))
    }

    /// Returns the value serialized as by DUMP.
    #[must_use]
    pub fn payload(&self) -> Vec<u8> {
        dump(self.value)
    }
}

/// A library of functions.
#[derive(Clone, Debug)]
pub struct LoadedLibrary(pub(in crate::log) Arc<Library>);

impl LoadedLibrary {
    /// The name of the library.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        self.0.name.as_bytes()
    }

    /// The argument for FUNCTION LOAD.
    #[must_use]
    pub fn code(&self) -> &[u8] {
        &self.0.code
    }
}

/// Encodes keys as the parts of a snapshot of dht.
#[derive(Debug, Default)]
pub struct SnapshotWriter {
    effects: Vec<u8>,
    has_begun: bool,
}

impl SnapshotWriter {
    /// Adds a key, whose database number must be below 16. Passes any complete parts to `write`.
    pub fn add(&mut self, key: &LoadedKey<'_>, mut write: impl FnMut(&[u8])) {
        let selection =
            Effect::Key { database: key.database as u8, slot: Slot::of(key.name), name: key.name };
        selection.write(&mut self.effects);
        // Every part repeats the name, so a long name must not use up the part.
        let part_bytes = PART_BYTES + 2 * key.name.len();
        // The input may contain a key twice. A short string replaces any earlier value by itself.
        if !matches!(key.value, ValueRef::String(value) if value.as_bytes().len() <= part_bytes) {
            Effect::Delete.write(&mut self.effects);
        }
        effect::write_value_in_parts(key.value, key.expiry, part_bytes, &mut self.effects, |effects| {
            write_part(effects, &mut self.has_begun, &mut write);
            selection.write(effects);
        });
        if self.effects.len() >= PART_BYTES {
            self.flush(write);
        }
    }

    /// Adds a library to the current part.
    pub fn add_library(&mut self, library: &LoadedLibrary) {
        effect::write_library(&library.0, &mut self.effects);
    }

    /// Passes the remaining parts to `write`.
    pub fn flush(&mut self, write: impl FnMut(&[u8])) {
        write_part(&mut self.effects, &mut self.has_begun, write);
    }
}

fn write_part(effects: &mut Vec<u8>, has_begun: &mut bool, mut write: impl FnMut(&[u8])) {
    if !core::mem::replace(has_begun, true) {
        write(&record::snapshot_start(1));
    }
    record::write_pieces(&[&effects], PIECE_MAX, |parts| write(&parts.concat()));
    effects.clear();
}
