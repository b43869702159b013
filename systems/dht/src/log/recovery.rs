//! Reads the stored snapshots and records: joins their pieces, follows the Raft group, and passes the resulting changes to a [`Target`].
//! Effects name slots and not cores, so the number of cores may change between restarts.

use crate::log::history::History;
use crate::log::loader::Target;
use crate::log::marks::MarkReader;
use crate::log::record::{self, Record, RecordReader};
use crate::log::replicated::{Committed, EntryReader, Membership, Placement, Stored};
use machine::{Recovered, WallTime};

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Set while formats 1 and 2 are being read. The runtime delivers all records of those formats before any record of format 3.
    is_legacy: bool,
    reader: RecordReader,
    /// Present once the membership record of a replicated node has been read.
    replicated: Option<Stored>,
    /// Up to this many bytes of applied Raft entries stay in memory, so that they can be sent to nodes that lag behind.
    pub(crate) tail_bytes: usize,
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

/// The result of a recovery for one core.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) summary: Summary,
    pub(crate) is_replicated: bool,
    /// The state from which the node's Raft group continues. Only core 0 has it.
    pub(crate) stored: Option<Stored>,
}

impl Recovery {
    pub(crate) fn read(&mut self, stored: Recovered<'_>, target: &mut impl Target) {
        if target.has_stopped() {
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
            self.is_legacy = true;
            return target.apply_legacy(stored);
        }
        if core::mem::take(&mut self.is_legacy) {
            self.settle(target);
        }
        match bytes {
            [record::MEMBERSHIP | record::PLACED_MEMBERSHIP, ..] => self.read_membership(bytes, target),
            [record::GROUP, record @ ..] => {
                let is_read =
                    self.replicated.as_mut().is_some_and(|stored| stored.group.push(record).is_ok());
                self.summary.unreadable += u64::from(!is_read);
                // Raft entries that are stored in a snapshot must be applied after the snapshot's data, which may not have been read yet.
                if matches!(stored, Recovered::Record(_)) {
                    self.apply_committed(target);
                }
            }
            _ => self.read_effects(bytes, target),
        }
    }

    fn read_effects(&mut self, record: &[u8], target: &mut impl Target) {
        match self.reader.read(record) {
            Some(Record::Effects(effects)) => {
                self.summary.has_data |= !effects.is_empty();
                target.apply(effects);
            }
            Some(Record::Incomplete) => {}
            Some(Record::SnapshotStart(number)) => {
                self.summary =
                    Summary { last_snapshot: number, snapshot_bytes: 0, log_bytes: 0, ..self.summary };
                self.replicated = None;
                target.clear(true);
            }
            None => self.summary.unreadable += 1,
        }
    }

    /// Reads a membership record. If the log already has a Raft group, the record starts a new group in its place. That happens when the
    /// operator recovers a cluster that has lost its majority. The new cluster keeps every entry of the old one, committed or not. A record
    /// whose node number is 0 means that the node has left a shard in which it never held keys.
    fn read_membership(&mut self, bytes: &[u8], target: &mut impl Target) {
        self.apply_all_entries(target);
        if target.has_stopped() {
            return;
        }
        let earlier = self.replicated.take().and_then(|stored| stored.entries.placement);
        let Some((membership, mut placement)) = Membership::read(bytes) else {
            self.summary.unreadable += 1;
            return;
        };
        if membership.node == 0 {
            self.summary.has_data = false;
            return target.clear(false);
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

    fn apply_committed(&mut self, target: &mut impl Target) {
        let Some(Stored { entries, group }) = &mut self.replicated else { return };
        while let Some((index, term, entry)) = group.next_committed(self.tail_bytes) {
            match entries.read(index, term, &entry) {
                Some(Committed::Effects(effects)) => {
                    self.summary.has_data |= !effects.is_empty();
                    target.apply(effects);
                }
                other => self.summary.unreadable += u64::from(other.is_none()),
            }
        }
    }

    fn apply_all_entries(&mut self, target: &mut impl Target) {
        self.replicated.iter_mut().for_each(|stored| stored.group.commit_all());
        self.apply_committed(target);
    }

    /// Ends the recovery of a node that is about to start. Only the entries that are known to be committed are applied.
    pub(crate) fn finish_for_start(mut self, target: &mut impl Target) -> Outcome {
        self.apply_committed(target);
        self.settle(target);
        Outcome { summary: self.summary, is_replicated: self.replicated.is_some(), stored: self.replicated }
    }

    /// Applies all entries, as [`finish`](Self::finish) does, and returns the node's shard and its last shard map.
    pub(super) fn last_placement(&mut self, target: &mut impl Target) -> Option<Placement> {
        self.apply_all_entries(target);
        self.replicated.as_ref()?.entries.placement.clone()
    }

    /// Ends an offline recovery. If the log has a Raft group, all entries of the group are
    /// applied, committed or not. The reason is that the last acknowledged writes are usually not yet marked as committed in the log.
    pub(crate) fn finish(mut self, target: &mut impl Target) -> Summary {
        self.apply_all_entries(target);
        self.settle(target);
        self.summary
    }

    fn settle(&mut self, target: &mut impl Target) {
        let findings = target.settle();
        self.summary.undone += findings.undone;
        self.summary.unreadable += findings.unreadable;
        self.summary.last_snapshot = findings.last_snapshot.unwrap_or(self.summary.last_snapshot);
    }
}
