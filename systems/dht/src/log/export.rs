//! Exports each key as the RESP requests that rebuild it. Both `dht import` and `redis-cli --pipe` read this format. An expiry is
//! exported as an absolute time, so a key expires at the same time wherever it is imported. The keys of a data directory can
//! also be written as an RDB file.

pub(crate) mod rebuild;
mod salvage;
mod shards;

use crate::log::flushes::Flushes;
use crate::log::loader::Loader;
use crate::log::recovery::Recovery;
use crate::log::replicated::Placement;
use core::fmt::NumBuffer;
use dht_data::keyspace::databases::visit_slot;
pub use dht_data::keyspace::effect::translation::StreamRequests;
use dht_data::keyspace::export::Encodings;
use dht_data::keyspace::store::Store;
use dht_data::keyspace::stores::Stores;
use dht_data::rdb::write::file::{FileWriter, version_for};
use dht_data::rdb::write::{encode_libraries, write_entry};
use dht_data::values::ValueRef;
use machine::{Recovered, Seed, WallTime};
pub(super) use rebuild::rebuild;
use state::{Entry, Slot};
use wire::resp::Limits;
use wire::resp::{Reader, Replies, ReplyLimits, write_request};

/// Appends the request that sets a key.
pub fn write_set(into: &mut Vec<u8>, key: &[u8], value: &[u8], expiry: Option<WallTime>) {
    match expiry {
        None => write_request(into, &[b"SET", key, value]),
        Some(at) => {
            let mut digits = NumBuffer::new();
            let millis = at.millis().format_into(&mut digits);
            write_request(into, &[b"SET", key, value, b"PXAT", millis.as_bytes()]);
        }
    }
}

/// Returns a request parser that accepts the longest value that any server can store.
#[must_use]
pub fn requests() -> Reader {
    Reader::new(Limits { bulk_max: VALUE_MAX, request_max: 2 * VALUE_MAX, ..Limits::default() })
}

/// Returns a reply parser with the same limit on values as [`requests`].
#[must_use]
pub fn replies() -> Replies {
    Replies::new(ReplyLimits { bulk_max: VALUE_MAX, ..ReplyLimits::default() })
}

/// The maximum length of a value in Redis, in bytes.
const VALUE_MAX: usize = 512 * 1024 * 1024;

/// All keys of a node, recovered from its snapshots and logs.
#[derive(Debug)]
pub struct Restored {
    store: Stores,
    recovery: Recovery,
    loader: Loader,
    flushes: Flushes,
    last_snapshot: u64,
    placement: Option<Placement>,
    /// The stores of the other shards, after [`Self::join_shards`].
    other_shards: Vec<Store>,
}

impl Default for Restored {
    fn default() -> Self {
        let store = Store::whole(Seed::new(0)).into();
        Self {
            store,
            recovery: Recovery::default(),
            loader: Loader::default(),
            flushes: Flushes::default(),
            last_snapshot: 0,
            placement: None,
            other_shards: Vec::new(),
        }
    }
}

impl Restored {
    /// Reads a record or a part of a snapshot. Records and parts must be passed in the order in which the runtime delivers them.
    pub fn take(&mut self, stored: Recovered<'_>) {
        self.recovery.read(stored, &mut self.loader.with(&mut self.store));
    }

    /// Whether the directory has the keys of all slots, and not only those of one shard among several.
    #[must_use]
    pub fn has_all_slots(&self) -> bool {
        self.served_slots().complement().is_empty()
    }

    /// Finishes the recovery. Returns the number of records and snapshot parts that could not be parsed.
    pub fn end(&mut self) -> u64 {
        self.placement = self.recovery.last_placement(&mut self.loader.with(&mut self.store));
        self.flushes = self.loader.flushes.take().unwrap_or_default();
        let summary = core::mem::take(&mut self.recovery).finish(&mut self.loader.with(&mut self.store));
        self.last_snapshot = summary.last_snapshot;
        summary.unreadable
    }

    /// Returns the number of the last snapshot, if there is one. Call this only after [`end`](Self::end).
    #[must_use]
    pub fn last_snapshot(&self) -> Option<u64> {
        (self.last_snapshot > 0).then_some(self.last_snapshot)
    }

    /// The number of keys, including expired ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.stores().map(|store| store.databases.len()).sum()
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Calls `visit` with the database, key, value and expiry of every string, in the order of databases. Stops when `visit` returns false.
    pub fn each(&self, mut visit: impl FnMut(u8, &[u8], &[u8], Option<WallTime>) -> bool) {
        self.each_entry(|database, entry| match ValueRef::of(entry) {
            ValueRef::String(value) => visit(database, entry.key, value.as_bytes(), entry.expiry),
            _ => true,
        });
    }

    /// Generates the requests that rebuild the keys of all types, in the order of databases. Calls `visit` with the database and the words
    /// of each request, and stops when `visit` returns false. The requests of a key begin with exactly one SET or DEL.
    pub fn each_request(&self, mut visit: impl FnMut(u8, &[&[u8]]) -> bool) {
        self.each_entry(|database, entry| {
            rebuild(entry.key, ValueRef::of(entry), entry.expiry, &mut |words| visit(database, words))
        });
    }

    /// Returns the code of each function library.
    pub fn libraries(&self) -> impl Iterator<Item = &[u8]> {
        self.store[0].programs.libraries.iter().map(|library| &*library.code)
    }

    /// Encodes the keys that have not expired at `now` as an RDB file, and passes the file's bytes to `write`. Returns the number of keys.
    ///
    /// # Errors
    /// The first error of `write`.
    pub fn write_rdb<E>(
        &self,
        now: WallTime,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<u64, E> {
        let mut file = FileWriter::default();
        let libraries = encode_libraries(&self.store[0].programs.libraries);
        write(&file.begin(version_for(self.stores()), &libraries, now))?;
        let mut keys = Ok(0);
        let mut bytes = Vec::new();
        self.each_entry(|database, entry| {
            if let Ok(count) = keys
                && entry.expiry.is_none_or(|expiry| expiry > now)
            {
                bytes.clear();
                write_entry(entry, Encodings::default(), &mut bytes);
                keys = write(&file.add(database, &bytes)).and_then(|()| write(&bytes)).map(|()| count + 1);
            }
            keys.is_ok()
        });
        keys.and_then(|count| write(&file.end()).map(|()| count))
    }

    fn stores(&self) -> impl Iterator<Item = &Store> {
        self.store.iter().chain(&self.other_shards)
    }

    fn each_entry(&self, mut visit: impl FnMut(u8, &Entry<'_>) -> bool) {
        let mut goes_on = true;
        let mut tables: Vec<_> = self.stores().flat_map(|store| store.databases.iter()).collect();
        tables.sort_by_key(|(database, _)| *database);
        for (database, table) in tables {
            for slot in Slot::all() {
                visit_slot(table, slot, |entry| goes_on = goes_on && visit(database, &entry));
                if !goes_on {
                    return;
                }
            }
        }
    }
}
