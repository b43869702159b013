//! The numbered databases of a core, each with its own table. The slot of a key does not depend on its database, so one core owns
//! a key in all databases.

use crate::config::DATABASES;
use machine::{Rng, WallTime};
use state::{Entry, Slot, Table, Tracking};

/// A time at which nothing has expired. Snapshots and recovery use it, because they must see every stored entry.
pub const BEFORE_ANY_EXPIRY: WallTime = WallTime::from_micros(0);

/// The tables of all databases. An unused table costs almost nothing.
#[derive(Debug)]
pub struct Databases {
    tables: [Table; DATABASES as usize],
    /// Only databases whose number is below this value have ever been used.
    used: usize,
    /// The source of the hash seeds. All tables use the same seeds, so a key has the same location in every database.
    hash_keys: Rng,
    track: Tracking,
}

impl Databases {
    pub(crate) fn new(hash_keys: Rng) -> Self {
        let tables = core::array::from_fn(|_| Table::new(&mut hash_keys.clone()));
        Self { tables, used: 1, hash_keys, track: Tracking::default() }
    }

    #[inline]
    pub fn table(&self, database: u8) -> &Table {
        &self.tables[usize::from(database)]
    }

    #[inline]
    pub fn table_mut(&mut self, database: u8) -> &mut Table {
        self.used = self.used.max(usize::from(database) + 1);
        &mut self.tables[usize::from(database)]
    }

    /// The numbers of the databases that may have keys.
    pub fn numbers(&self) -> core::ops::Range<u8> {
        0..self.used as u8
    }

    pub fn iter(&self) -> impl Iterator<Item = (u8, &Table)> {
        self.numbers().zip(&self.tables)
    }

    /// Replaces a table with an empty one, and returns the old table.
    pub(super) fn take(&mut self, database: u8) -> Table {
        let empty = self.new_table();
        core::mem::replace(self.table_mut(database), empty)
    }

    /// Returns an empty table in which keys have the same locations as in these databases.
    pub(super) fn new_table(&self) -> Table {
        let mut empty = Table::new(&mut self.hash_keys.clone());
        empty.set_tracking(self.track);
        empty
    }

    /// Like [`new_table`](Self::new_table), for all databases.
    pub(super) fn new_sibling(&self) -> Self {
        let mut sibling = Self::new(self.hash_keys.clone());
        sibling.track(self.track);
        sibling
    }

    pub(super) fn swap(&mut self, one: u8, other: u8) {
        self.used = self.used.max(usize::from(one.max(other)) + 1);
        self.tables.swap(usize::from(one), usize::from(other));
    }

    /// Sets which access statistic the tables update whenever a key is used: recency or frequency.
    pub fn track(&mut self, track: Tracking) {
        self.track = track;
        self.tables.iter_mut().for_each(|table| table.set_tracking(track));
    }

    /// The memory that all entries use, in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.tables[..self.used].iter().map(Table::bytes).sum()
    }

    pub fn len(&self) -> usize {
        self.iter().map(|(_, table)| table.len()).sum()
    }
}

/// Visits all entries of a slot, including expired ones.
pub fn visit_slot(table: &Table, slot: Slot, mut visit: impl FnMut(Entry<'_>)) {
    let mut cursor = table.scan(slot, 0, BEFORE_ANY_EXPIRY, &mut visit);
    while cursor > 0 {
        cursor = table.scan(slot, cursor, BEFORE_ANY_EXPIRY, &mut visit);
    }
}
