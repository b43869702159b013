//! Rebuilds a store from the stored snapshots and records. Each core reads all of them and keeps its own slots, so the number of cores
//! may change between restarts.

use crate::keyspace::apply::apply;
use crate::keyspace::store::Store;
use crate::log::legacy;
use crate::log::record::{self, Record, RecordReader};
use machine::Recovered;

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Present while formats 1 and 2 are being read. The runtime delivers all of those before any record of format 3.
    legacy: Option<legacy::recovery::Recovery>,
    reader: RecordReader,
    summary: Summary,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Summary {
    /// The number of records and parts of snapshots.
    pub(crate) pieces: u64,
    /// The bytes of the last snapshot, and of the records after it.
    pub(crate) snapshot_bytes: u64,
    pub(crate) log_bytes: u64,
    /// The number of the last snapshot, or 0 if there is none.
    pub(crate) last_snapshot: u64,
    /// Incomplete transactions of format 1 or 2 that were undone.
    pub(crate) undone: u64,
    /// Records that this program does not understand.
    pub(crate) unreadable: u64,
}

impl Recovery {
    pub(crate) fn read(&mut self, stored: Recovered<'_>, store: &mut Box<Store>) {
        let (Recovered::Record(bytes) | Recovered::SnapshotPart(bytes)) = stored;
        let summary = &mut self.summary;
        summary.pieces += 1;
        match stored {
            Recovered::Record(_) => summary.log_bytes += bytes.len() as u64,
            Recovered::SnapshotPart(_) => summary.snapshot_bytes += bytes.len() as u64,
        }
        if record::is_legacy(bytes) {
            let Store { slots, databases, .. } = &mut **store;
            return self.legacy.get_or_insert_default().read(stored, |slot| slots.contains(slot), databases);
        }
        self.finish_legacy(store);
        match self.reader.read(bytes) {
            Some(Record::Effects(effects)) => {
                self.summary.unreadable += u64::from(apply(effects, store).is_none())
            }
            Some(Record::Incomplete) => {}
            Some(Record::SnapshotStart(number)) => {
                self.summary =
                    Summary { last_snapshot: number, snapshot_bytes: 0, log_bytes: 0, ..self.summary };
                store.databases.numbers().for_each(|database| store.flush(database));
                store.programs.clear_libraries();
            }
            None => self.summary.unreadable += 1,
        }
    }

    pub(crate) fn finish(mut self, store: &mut Store) -> Summary {
        self.finish_legacy(store);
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
