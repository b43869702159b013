//! Adds slots to a store and removes them, as its [ownership](super::ownership) changes.
//!
//! Keys that are being imported from another shard are kept in a second store, the staging store, where no command, expiry or eviction
//! reaches them. Both stores use the same hash function, so a slot moves between them without any of its keys being copied.

use super::Keyspace;
use crate::config::DATABASES;
use crate::keyspace::effect::Effect;
use crate::keyspace::ownership::Ownership;
use crate::keyspace::snapshot::{Effects, Snapshot};
use crate::keyspace::store::Store;
use crate::sharding::slot_ranges::SlotRanges;
use core::mem::{replace, take};
use machine::Seed;
use state::Slot;
use std::sync::Arc;

impl Keyspace<'_> {
    /// Whether this shard serves a slot.
    pub(crate) fn serves(&self, slot: Slot) -> bool {
        self.stores[0].ownership.serves(slot)
    }

    #[inline]
    pub fn serves_keys<'k>(&self, mut keys: impl Iterator<Item = &'k [u8]>) -> bool {
        self.serves_all_slots() || keys.all(|key| self.serves(Slot::of(key)))
    }

    #[inline]
    pub fn serves_all_slots(&self) -> bool {
        self.stores.first().is_none_or(|store| store.ownership.absent.is_empty())
    }
}

impl Store {
    /// Installs a new ownership. If that ends an import and the shard now serves the import's slots, the imported keys join this store. If
    /// the import ends in any other way, its keys are discarded.
    pub(super) fn set_ownership(&mut self, new: Ownership) {
        let new = Arc::new(new);
        let old = replace(&mut self.ownership, new.clone());
        let gained = old.absent.without(&new.absent);
        let lost = new.absent.without(&old.absent);
        if !lost.is_empty() {
            self.drop_slots(&lost);
        }
        for slots in [&gained, &lost].into_iter().filter(|slots| !slots.is_empty()) {
            self.skip_in_snapshots(slots);
            self.watches.touch_in_all_databases(|key| slots.contains_key(key));
        }
        let number = |ownership: &Ownership| ownership.import.as_ref().map(|import| import.number);
        if number(&old) != number(&new) {
            if let Some(import) = &old.import {
                self.end_import((import.slots == gained).then_some(&gained));
            }
            self.moving.staging = new.import.is_some().then(|| self.new_staging());
            self.moving.imported_bytes = 0;
        }
    }

    fn new_staging(&mut self) -> Box<Self> {
        Box::new(Self {
            databases: self.databases.new_sibling(),
            stream_chunk_max: self.stream_chunk_max,
            ..Self::new(self.id, self.slots.clone(), Seed::new(self.random.next_u64()))
        })
    }

    fn drop_slots(&mut self, slots: &SlotRanges) {
        for database in self.databases.numbers() {
            let mut dropped = self.databases.new_table();
            slots.slots().for_each(|slot| self.databases.table_mut(database).move_slot(slot, &mut dropped));
            if !dropped.is_empty() {
                self.retire_slots(database, dropped);
                self.reindex(database);
            }
        }
        self.pending_jobs.remove_keys(|key| slots.contains_key(key));
    }

    /// Removes the staging store. If `activated` is given, these slots become part of this store.
    fn end_import(&mut self, activated: Option<&SlotRanges>) {
        let mut staging = self.moving.staging.take().expect("an import has a staging store");
        if let Some(slots) = activated {
            for database in staging.databases.numbers() {
                let table = staging.databases.table_mut(database);
                slots.slots().for_each(|slot| table.move_slot(slot, self.databases.table_mut(database)));
                assert!(table.is_empty(), "an import has keys only in its own slots");
                self.garbage.add_index(take(&mut staging.field_expiries[usize::from(database)]));
            }
            self.pending_jobs.inherit(take(&mut staging.pending_jobs));
        } else {
            (0..DATABASES).for_each(|database| staging.flush(database));
        }
        if let Some(snapshot) = staging.snapshot.take() {
            assert!(self.moving.import_copy.replace(snapshot).is_none(), "a snapshot has at most one import");
        }
        self.garbage.append(take(&mut staging.garbage));
    }

    /// Begins the copy of a batch of slots for another shard.
    pub fn begin_outgoing(&mut self, attempt: u64, slots: &SlotRanges) {
        self.end_outgoing();
        self.moving.attempt = attempt;
        self.moving.outgoing_slots = slots.clone();
        self.moving.outgoing = Some(self.new_copy(slots));
    }

    fn new_copy(&self, slots: &SlotRanges) -> Box<Snapshot<Effects>> {
        let mut output = Effects::default();
        self.pending_jobs.write(|key| slots.contains_key(key), &mut output.effects);
        Box::new(Snapshot::of_slots(output, slots))
    }

    /// Writes the ownership at the start of a new snapshot of the node, and begins to copy the keys that are being imported. Every core
    /// writes the ownership, because the cores' chunks reach the snapshot in any order, and the ownership must come first.
    pub fn begin_ownership_copy(&mut self, into: &mut Vec<u8>) {
        if self.ownership.is_logged {
            self.ownership.write(into);
        }
        if let (Some(import), Some(staging)) = (&self.ownership.import, &mut self.moving.staging) {
            staging.snapshot = Some(staging.new_copy(&import.slots));
            self.moving.imported_bytes_at_snapshot = self.moving.imported_bytes;
        }
    }

    /// Whether the node's snapshot has yet to copy some of the keys that were being imported when it began.
    pub fn is_copying_import(&self) -> bool {
        self.moving.import_copy.is_some()
            || self.moving.staging.as_ref().is_some_and(|staging| staging.snapshot.is_some())
    }

    /// Adds a part of the import to the snapshot of the node. The limits are those of [`Snapshot::copy_some`].
    pub fn copy_import(&mut self, entries_max: usize, bytes_max: usize) {
        let (copy, databases) = match (&mut self.moving.import_copy, self.moving.staging.as_deref_mut()) {
            (Some(copy), _) => (copy, &self.databases),
            (None, Some(Self { snapshot: Some(copy), databases, .. })) => (copy, &*databases),
            (None, _) => return,
        };
        self.garbage.add(copy.copy_some(databases, entries_max, bytes_max));
        let snapshot = self.snapshot.as_mut().expect("an import is copied only for a snapshot");
        Effect::Import {
            total: self.moving.imported_bytes_at_snapshot,
            effects: &take(&mut copy.output.effects),
        }
        .write(&mut snapshot.output.effects);
        if copy.is_complete() {
            self.end_import_copy();
        }
    }
}

#[cfg(test)]
mod tests;
