//! Rebuilds a store from the stored snapshots and records. Each core reads all of them and keeps its own slots, so the number of cores
//! may change between restarts.

use crate::log::SEQUENCER;
use crate::log::flushes::Flushes;
use crate::log::history::History;
use crate::log::legacy;
use crate::log::marks::MarkReader;
use crate::log::piece_filter::PieceFilter;
use crate::log::record::{self, Record, RecordReader};
use crate::log::replicated::{Committed, EntryReader, Membership, Placement, Stored};
use dht_data::keyspace::apply::apply;
use dht_data::keyspace::store::Store;
use dht_data::keyspace::stores::Stores;
use machine::{Recovered, WallTime};

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Present while formats 1 and 2 are being read. The runtime delivers all records of those formats before any record of format 3.
    legacy: Option<legacy::recovery::Recovery>,
    reader: RecordReader,
    /// Present once the membership record of a replicated node has been read.
    replicated: Option<Stored>,
    /// Up to this many bytes of applied Raft entries stay in memory, so that they can be sent to nodes that lag behind.
    pub(crate) tail_bytes: usize,
    /// Present only in the offline commands that list or undo flushes.
    pub(super) flushes: Option<Flushes>,
    summary: Summary,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Summary {
    /// The number of records and snapshot parts that were read.
    pub(crate) pieces: u64,
    /// The size of the last snapshot in bytes. `log_bytes` is the size of the records after that snapshot.
    pub(crate) snapshot_bytes: u64,
    pub(crate) log_bytes: u64,
    /// The number of the last snapshot, or 0 if there is none.
    pub(crate) last_snapshot: u64,
    /// Has the mark at which the log ends.
    pub(crate) end: MarkReader,
    /// The number of incomplete transactions of format 1 or 2 that were undone.
    pub(crate) undone: u64,
    /// Whether any effects were read.
    pub(crate) has_data: bool,
    /// The number of records that this program does not understand.
    pub(crate) unreadable: u64,
}

impl Summary {
    /// Whether the data directory has neither a log nor a snapshot.
    pub(crate) fn is_first_start(&self) -> bool {
        self.log_bytes == 0 && self.last_snapshot == 0
    }
}

fn replay(effects: &[u8], store: &mut Stores, flushes: Option<&mut Flushes>) -> Option<()> {
    match flushes {
        Some(flushes) => flushes.apply(effects, store),
        None => apply(effects, store),
    }
}

impl Recovery {
    pub(crate) fn read(&mut self, stored: Recovered<'_>, store: &mut Stores) {
        if self.has_stopped() {
            return;
        }
        let (Recovered::Record(bytes) | Recovered::SnapshotPart(bytes)) = stored;
        let summary = &mut self.summary;
        summary.pieces += 1;
        summary.end.read(stored);
        match stored {
            Recovered::Record(_) => summary.log_bytes += bytes.len() as u64,
            Recovered::SnapshotPart(_) => summary.snapshot_bytes += bytes.len() as u64,
        }
        if record::is_legacy(bytes) {
            summary.has_data = true;
            let Store { slots, databases, .. } = &mut store[0];
            return self.legacy.get_or_insert_default().read(stored, |slot| slots.contains(slot), databases);
        }
        self.finish_legacy(&mut store[0]);
        // The sequencer needs all effects, because its replica may complete a record for all cores after the recovery.
        if store[0].id.0 != SEQUENCER.0 {
            self.reader.filter.get_or_insert_with(|| PieceFilter::new(store[0].slots.clone()));
        }
        match bytes {
            [record::MEMBERSHIP | record::PLACED_MEMBERSHIP, ..] => self.read_membership(bytes, store),
            [record::GROUP, record @ ..] => {
                let is_read =
                    self.replicated.as_mut().is_some_and(|stored| stored.group.push(record).is_ok());
                self.summary.unreadable += u64::from(!is_read);
                // Raft entries that are stored in a snapshot must be applied after the snapshot's data, which may not have been read yet.
                if matches!(stored, Recovered::Record(_)) {
                    self.apply_committed(store);
                }
            }
            _ => self.read_effects(bytes, store),
        }
    }

    fn has_stopped(&self) -> bool {
        self.flushes.as_ref().is_some_and(|flushes| flushes.has_stopped)
    }

    fn read_effects(&mut self, record: &[u8], store: &mut Stores) {
        match self.reader.read(record) {
            Some(Record::Effects(effects)) => {
                self.summary.has_data |= !effects.is_empty();
                self.summary.unreadable += u64::from(replay(effects, store, self.flushes.as_mut()).is_none())
            }
            Some(Record::Incomplete) => {}
            Some(Record::SnapshotStart(number)) => {
                self.summary =
                    Summary { last_snapshot: number, snapshot_bytes: 0, log_bytes: 0, ..self.summary };
                self.replicated = None;
                store[0].clear();
            }
            None => self.summary.unreadable += 1,
        }
    }

    /// Reads a membership record. If the log already has a Raft group, the record starts a new group in its place. That happens when the
    /// operator recovers a cluster that has lost its majority. The new cluster keeps every entry of the old one, committed or not. A record
    /// whose node number is 0 means that the node has left a shard in which it never held keys.
    fn read_membership(&mut self, bytes: &[u8], store: &mut Stores) {
        self.apply_all_entries(store);
        if self.has_stopped() {
            return;
        }
        let earlier = self.replicated.take().and_then(|stored| stored.entries.placement);
        let Some((membership, mut placement)) = Membership::read(bytes) else {
            self.summary.unreadable += 1;
            return;
        };
        if membership.node == 0 {
            self.summary.has_data = false;
            store[0].settings = None;
            return store[0].clear();
        }
        // `apply_all_entries` has also applied the old group's uncommitted entries, which may have held a newer shard map than the map in
        // this record.
        if let Some(earlier) = earlier {
            let time = WallTime::from_micros(membership.checkpoint.time_us);
            let placement = placement.get_or_insert_with(|| earlier.clone().next_generation(time));
            if earlier.map.supersedes(&placement.map) {
                placement.map = earlier.map;
            }
        }
        let group = membership.initial_group();
        let mut entries = EntryReader::new(membership, placement, core::mem::take(&mut self.reader));
        entries.history = History::of_record(bytes).unwrap_or_default();
        self.replicated = Some(Stored { entries, group });
    }

    fn apply_committed(&mut self, store: &mut Stores) {
        let Some(Stored { entries, group }) = &mut self.replicated else { return };
        while let Some((index, term, entry)) = group.next_committed(self.tail_bytes) {
            let is_valid = match entries.read(index, term, &entry) {
                Some(Committed::Effects(effects)) => {
                    self.summary.has_data |= !effects.is_empty();
                    replay(effects, store, self.flushes.as_mut()).is_some()
                }
                other => other.is_some(),
            };
            self.summary.unreadable += u64::from(!is_valid);
        }
    }

    fn apply_all_entries(&mut self, store: &mut Stores) {
        self.replicated.iter_mut().for_each(|stored| stored.group.commit_all());
        self.apply_committed(store);
    }

    /// Applies the entries that are known to be committed, and returns the state from which the node's Raft group continues.
    pub(crate) fn take_replicated(&mut self, store: &mut Stores) -> Option<Stored> {
        self.apply_committed(store);
        self.replicated.take()
    }

    /// Applies all entries, as [`finish`](Self::finish) does, and returns the node's shard and its last shard map.
    pub(super) fn last_placement(&mut self, store: &mut Stores) -> Option<Placement> {
        self.apply_all_entries(store);
        self.replicated.as_ref()?.entries.placement.clone()
    }

    /// Ends the recovery. If the log has a Raft group that the caller has not [taken](Self::take_replicated), all entries of the group are
    /// applied, committed or not. The reason is that the last acknowledged writes are usually not yet marked as committed in the log.
    pub(crate) fn finish(mut self, store: &mut Stores) -> Summary {
        self.apply_all_entries(store);
        self.finish_legacy(&mut store[0]);
        self.summary
    }

    /// Ends the recovery of formats 1 and 2, which undoes their incomplete transactions. This need not be logged, because a later recovery
    /// would read the same records and undo the same transactions.
    fn finish_legacy(&mut self, store: &mut Store) {
        if let Some(recovered) = self.legacy.take().map(|legacy| legacy.finish(&mut store.databases)) {
            self.summary.undone += recovered.undone.len() as u64;
            self.summary.unreadable += recovered.unreadable;
            self.summary.last_snapshot = recovered.last_snapshot;
        }
    }
}
