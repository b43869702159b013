//! Loans of keys. A key's owner lends the key to the core that executes a command, and gets it back afterwards.
//!
//! A loan has the key's entries in all databases, because MOVE, COPY and a SELECT inside MULTI can use any of them. The executing core
//! stores the entries temporarily in its own tables, so a command function cannot tell them from local keys.

use crate::keyspace::pending_jobs::KeyJobs;
use crate::keyspace::store::Store;
use crate::keyspace::tracked_keys::Trackers;
use crate::keyspace::waiters::Queue;
use crate::keyspace::watches::KeyWatch;
use machine::WallTime;
use smallvec::SmallVec;
use state::Slot;
use state::table::Detached;

/// One key of a command that involves several cores.
#[derive(Debug)]
pub struct Loan {
    pub slot: Slot,
    pub key: SmallVec<[u8; 32]>,
    entries: SmallVec<[(u8, Detached); 1]>,
    watches: Vec<KeyWatch>,
    waiters: Option<Queue>,
    pending_jobs: Option<Box<KeyJobs>>,
    trackers: Trackers,
}

impl Loan {
    /// Returns an empty loan for a key.
    pub fn new(slot: Slot, key: &[u8]) -> Self {
        Self {
            slot,
            key: SmallVec::from_slice(key),
            entries: SmallVec::new(),
            watches: Vec::new(),
            waiters: None,
            pending_jobs: None,
            trackers: Trackers::new(),
        }
    }
}

impl Store {
    /// Moves a key's entries, watches, waiters, pending jobs and list of CLIENT TRACKING clients into its loan. The data do not change, so
    /// nothing is logged.
    pub fn lend(&mut self, loan: &mut Loan) {
        let location = self.locate(loan.slot, &loan.key);
        for database in self.databases.numbers() {
            if let Some(place) = self.databases.table(database).place_of(location, &loan.key) {
                self.preserve(database, location);
                loan.entries.push((database, self.detach(database, &loan.key, place)));
            }
        }
        loan.watches = self.watches.take(&loan.key);
        loan.waiters = self.waiters.take(&loan.key);
        loan.pending_jobs = self.pending_jobs.take(&loan.key);
        loan.trackers = self.tracked.take(&loan.key);
    }

    /// Copies a key's entries into its loan, for a command that only reads.
    pub fn lend_copy(&mut self, loan: &mut Loan, now: WallTime) {
        let location = self.locate(loan.slot, &loan.key);
        for database in self.databases.numbers() {
            let table = self.databases.table_mut(database);
            if let Some(place) = table.place_of(location, &loan.key) {
                table.touch(place, now);
                loan.entries.push((database, table.duplicate(place)));
            }
        }
    }

    /// Moves the contents of a loan into this store, which either borrows the key or gets it back. A snapshot in progress ignores borrowed
    /// keys. A key that comes back may have been created during the loan, after the snapshot began, and the snapshot must not include it.
    /// `preserve` is therefore called while the key is still absent, which makes the snapshot skip the key.
    pub fn accept(&mut self, loan: &mut Loan) {
        let location = self.locate(loan.slot, &loan.key);
        for (database, entry) in loan.entries.drain(..) {
            self.preserve(database, location);
            self.attach(database, location, &loan.key, entry);
        }
        self.watches.restore(&loan.key, core::mem::take(&mut loan.watches));
        self.waiters.restore(&loan.key, loan.waiters.take());
        self.pending_jobs.restore(&loan.key, loan.pending_jobs.take());
        self.tracked.restore(&loan.key, loan.trackers.drain(..));
    }
}
