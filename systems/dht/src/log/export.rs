//! Export and import: every key as the RESP requests that rebuild it, which `dht import` and `redis-cli --pipe` both read. An expiry is
//! exported as an absolute time, so a key expires at the same time wherever it is imported.

use crate::keyspace::databases::visit_slot;
use crate::keyspace::store::Store;
use crate::log::recovery::Recovery;
use crate::values::ValueRef;
use machine::{CoreId, Recovered, Seed, WallTime};
use state::{Entry, Slot};
pub use wire::Outcome;
use wire::resp::Limits;
pub use wire::resp::{Reader, Replies, Reply, ReplyLimits, write_request};

/// Appends the request that sets a key.
pub fn write_set(into: &mut Vec<u8>, key: &[u8], value: &[u8], expiry: Option<WallTime>) {
    match expiry {
        None => write_request(into, &[b"SET", key, value]),
        Some(at) => {
            let mut digits = itoa::Buffer::new();
            let millis = digits.format(at.millis());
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

/// A request for a collection is ended once it has this many words or bytes.
const REQUEST_WORDS: usize = 1024;
const REQUEST_BYTES: usize = 1024 * 1024;

/// All keys of a node, recovered from its snapshots and logs.
#[derive(Debug)]
pub struct Restored {
    store: Box<Store>,
    recovery: Recovery,
    last_snapshot: u64,
}

impl Default for Restored {
    fn default() -> Self {
        let store = Box::new(Store::new(CoreId(0), Slot::all().collect(), Seed::new(0)));
        Self { store, recovery: Recovery::default(), last_snapshot: 0 }
    }
}

impl Restored {
    /// Reads a record or a part of a snapshot. They must be passed in the order in which the runtime delivers them.
    pub fn take(&mut self, stored: Recovered<'_>) {
        self.recovery.read(stored, &mut self.store);
    }

    /// Finishes the recovery. Returns the number of records and snapshot parts that could not be parsed.
    pub fn end(&mut self) -> u64 {
        let summary = core::mem::take(&mut self.recovery).finish(&mut self.store);
        self.last_snapshot = summary.last_snapshot;
        summary.unreadable
    }

    /// After [`end`](Self::end), the number of the last snapshot, if there is one.
    #[must_use]
    pub fn last_snapshot(&self) -> Option<u64> {
        (self.last_snapshot > 0).then_some(self.last_snapshot)
    }

    /// The number of keys, including expired ones.
    #[must_use]
    pub fn len(&self) -> usize {
        self.store.databases.len()
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Calls `visit` with the database, key, value and expiry of every string, in the order of databases, until it returns false.
    pub fn each(&self, mut visit: impl FnMut(u8, &[u8], &[u8], Option<WallTime>) -> bool) {
        self.each_entry(|database, entry| match ValueRef::of(entry) {
            ValueRef::String(value) => visit(database, entry.key, value.as_bytes(), entry.expiry),
            _ => true,
        });
    }

    /// Calls `visit` with the database and the words of each request that rebuilds a key of any type, in the order of databases,
    /// until it returns false. The requests of a key begin with exactly one SET or DEL.
    pub fn each_request(&self, mut visit: impl FnMut(u8, &[&[u8]]) -> bool) {
        self.each_entry(|database, entry| rebuild(entry, &mut |words| visit(database, words)));
    }

    fn each_entry(&self, mut visit: impl FnMut(u8, &Entry<'_>) -> bool) {
        let mut goes_on = true;
        for (database, table) in self.store.databases.iter() {
            for slot in Slot::all() {
                visit_slot(table, slot, |entry| goes_on = goes_on && visit(database, &entry));
                if !goes_on {
                    return;
                }
            }
        }
    }
}

type Visit<'a> = dyn FnMut(&[&[u8]]) -> bool + 'a;

fn rebuild(entry: &Entry<'_>, visit: &mut Visit<'_>) -> bool {
    let key = entry.key;
    let expiry = entry.expiry.map(|expiry| expiry.millis().to_string());
    let is_written = match (ValueRef::of(entry), &expiry) {
        (ValueRef::String(value), None) => return visit(&[b"SET", key, value.as_bytes()]),
        (ValueRef::String(value), Some(at)) => {
            return visit(&[b"SET", key, value.as_bytes(), b"PXAT", at.as_bytes()]);
        }
        _ if !visit(&[b"DEL", key]) => false,
        (ValueRef::List(list), _) => add_elements(b"RPUSH", key, list.iter().map(|element| [element]), visit),
        (ValueRef::Set(_) | ValueRef::SortedSet(_) | ValueRef::Stream(_), _) => unimplemented!(),
        (ValueRef::Hash(hash), _) => {
            let mut expiring = hash.iter().filter_map(|field| Some((field.name, field.expiry?.to_string())));
            add_elements(b"HSET", key, hash.iter().map(|field| [field.name, field.value]), visit)
                && expiring
                    .all(|(name, at)| visit(&[b"HPEXPIREAT", key, at.as_bytes(), b"FIELDS", b"1", name]))
        }
    };
    is_written && expiry.is_none_or(|at| visit(&[b"PEXPIREAT", key, at.as_bytes()]))
}

fn add_elements<'a, const N: usize>(
    command: &'a [u8],
    key: &'a [u8],
    elements: impl Iterator<Item = [&'a [u8]; N]>,
    visit: &mut Visit<'_>,
) -> bool {
    let mut words = vec![command, key];
    let mut bytes = 0;
    for element in elements {
        words.extend(element);
        bytes += element.iter().map(|word| word.len()).sum::<usize>();
        if words.len() >= REQUEST_WORDS || bytes >= REQUEST_BYTES {
            if !visit(&words) {
                return false;
            }
            words.truncate(2);
            bytes = 0;
        }
    }
    words.len() == 2 || visit(&words)
}
