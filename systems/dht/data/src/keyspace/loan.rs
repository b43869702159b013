//! Loans of keys. A key's owner lends the key to the core that executes a command, and gets it back afterwards.
//!
//! A loan has the key's entries in all databases, because MOVE, COPY and a SELECT inside MULTI can use any of them. The executing core
//! stores the entries temporarily in its own tables, so a command function cannot tell them from local keys.
//!
//! A short value is copied into the loan. Its original stays in the owner's table, and is overwritten when the loan returns. The lock on
//! the slot keeps commands and eviction away from the original. Active expiry ignores locks, so an entry that can expire never stays.

use crate::keyspace::databases::BEFORE_ANY_EXPIRY;
use crate::keyspace::pending_jobs::KeyJobs;
use crate::keyspace::store::Store;
use crate::keyspace::stores::Stores;
use crate::keyspace::tracked_keys::Trackers;
use crate::keyspace::waiters::Queue;
use crate::keyspace::watches::KeyWatch;
use crate::values::{PartExpiry, ValueRef};
use machine::WallTime;
use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use state::table::{Attributes, Detached, PREFETCH_MAX, Warming};
use state::{Entry, Slot, View};

/// A value of up to this many bytes needs no allocation. A loan then has the size of three cache lines.
const INLINE_BYTES: usize = 104;
const CACHE_LINE_BYTES: usize = 64;

pub type KeyName = SmallVec<u8, 32>;

/// One key of a command that involves several cores.
#[derive(Debug)]
pub struct Loan {
    pub slot: Slot,
    pub key: KeyName,
    /// No command marks the key as used, so taking a copy must not do so either.
    pub is_only_inspected: bool,
    /// The database and the attributes of the entry whose value is in `short_value`.
    short: Option<(u8, Attributes)>,
    short_value: SmallVec<u8, INLINE_BYTES>,
    /// The database in which the owner has kept the original.
    kept_in: Option<u8>,
    rest: Option<Box<Rest>>,
}

/// The parts of a loan that most keys do not need.
#[derive(Debug, Default)]
struct Rest {
    entries: SmallVec<(u8, Detached), 1>,
    watches: Vec<KeyWatch>,
    waiters: Option<Queue>,
    pending_jobs: Option<Box<KeyJobs>>,
    trackers: Trackers,
}

impl Loan {
    /// Returns an empty loan for a key.
    #[inline]
    pub fn new(slot: Slot, key: KeyName, is_only_inspected: bool) -> Self {
        Self {
            slot,
            key,
            is_only_inspected,
            short: None,
            short_value: SmallVec::new(),
            kept_in: None,
            rest: None,
        }
    }

    /// Copies an entry if it is the first with a short value, and has no parts that expire. Returns whether it was copied.
    #[inline]
    fn copy_if_short(&mut self, database: u8, entry: &Entry<'_>) -> bool {
        let (None, None, View::Bytes(value)) = (self.short, entry.object(), entry.value) else {
            return false;
        };
        if PartExpiry::of(ValueRef::of(entry)).is_some() {
            return false;
        }
        self.short = Some((database, Attributes::of(entry)));
        self.short_value.clear();
        self.short_value.reserve_exact(value.len());
        self.short_value.extend_from_slice_copy(value);
        true
    }
}

/// Prefetches loans, and the table entries of their keys. Loans after the first [`PREFETCH_MAX`] are ignored.
pub fn prefetch<'l>(loans: impl Iterator<Item = &'l Loan>, stores: &Stores) {
    let loans: SmallVec<&Loan, PREFETCH_MAX> = loans.take(PREFETCH_MAX).collect();
    for loan in &loans {
        prefetch_index(core::slice::from_ref(&loan.slot), 0);
        prefetch_index(core::slice::from_ref(&loan.key), 0);
        prefetch_index(core::slice::from_ref(&loan.short), 0);
        prefetch_index(core::slice::from_ref(&loan.short_value), 0);
    }
    let mut keys = SmallVec::<_, PREFETCH_MAX>::new();
    for loan in loans {
        prefetch_index(&loan.short_value, CACHE_LINE_BYTES);
        if let Some(key) = stores.locate(0, loan.slot, &loan.key) {
            keys.push(key);
        }
    }
    Warming::default().finish(&keys);
}

impl Store {
    /// Moves a key's entries, watches, waiters, pending jobs and list of CLIENT TRACKING clients into its loan. This store either owns the
    /// key or gives it back. The data do not change, so nothing is logged.
    pub fn lend(&mut self, loan: &mut Loan) {
        let location = self.locate(loan.slot, &loan.key);
        for database in self.databases.numbers() {
            let table = self.databases.table(database);
            let Some(place) = table.place_of(location, &loan.key) else { continue };
            let entry = table.entry_at(place, BEFORE_ANY_EXPIRY);
            let is_short = loan.copy_if_short(database, &entry);
            if is_short && entry.expiry.is_none() && self.slots.contains(loan.slot) {
                loan.kept_in = Some(database);
                continue;
            }
            self.preserve(database, location);
            if is_short {
                self.remove(database, &loan.key, place);
            } else {
                let entry = self.detach(database, &loan.key, place);
                loan.rest.get_or_insert_default().entries.push((database, entry));
            }
        }
        let watches = self.watches.take(&loan.key);
        let waiters = self.waiters.take(&loan.key);
        let pending_jobs = self.pending_jobs.take(&loan.key);
        let trackers = self.tracked.take(&loan.key);
        if !watches.is_empty() || waiters.is_some() || pending_jobs.is_some() || !trackers.is_empty() {
            let rest = loan.rest.get_or_insert_default();
            **rest = Rest {
                entries: core::mem::take(&mut rest.entries),
                watches,
                waiters,
                pending_jobs,
                trackers,
            };
        }
    }

    /// Copies a key's entries into its loan, for a command that only reads.
    pub fn lend_copy(&mut self, loan: &mut Loan, now: WallTime) {
        let location = self.locate(loan.slot, &loan.key);
        for database in self.databases.numbers() {
            let table = self.databases.table_mut(database);
            let Some(place) = table.place_of(location, &loan.key) else { continue };
            if !loan.is_only_inspected {
                table.touch(place, now);
            }
            if !loan.copy_if_short(database, &table.entry_at(place, BEFORE_ANY_EXPIRY)) {
                loan.rest.get_or_insert_default().entries.push((database, table.duplicate(place)));
            }
        }
    }

    /// Moves the contents of a loan into this store, which either borrows the key or gets it back. A snapshot in progress ignores borrowed
    /// keys. A key that comes back may have been created during the loan, after the snapshot began, and the snapshot must not include it.
    /// `preserve` is therefore called while the key is still absent, which makes the snapshot skip the key.
    pub fn accept(&mut self, loan: &mut Loan) {
        let location = self.locate(loan.slot, &loan.key);
        let mut overwritten = None;
        if let Some(database) = loan.kept_in.take_if(|_| self.slots.contains(loan.slot))
            && let Some(place) = self.databases.table(database).place_of(location, &loan.key)
        {
            if loan.short.is_some_and(|(returned_to, _)| returned_to == database) {
                overwritten = Some(place);
            } else {
                self.preserve(database, location);
                self.remove(database, &loan.key, place);
            }
        }
        if let Some((database, attributes)) = loan.short.take() {
            self.preserve(database, location);
            let table = self.databases.table_mut(database);
            table.put_copy((location, &loan.key), overwritten, &loan.short_value, attributes);
        }
        let Some(rest) = loan.rest.take() else { return };
        for (database, entry) in rest.entries {
            self.preserve(database, location);
            self.attach(database, location, &loan.key, entry);
        }
        self.watches.restore(&loan.key, rest.watches);
        self.waiters.restore(&loan.key, rest.waiters);
        self.pending_jobs.restore(&loan.key, rest.pending_jobs);
        self.tracked.restore(&loan.key, rest.trackers);
    }
}
