//! Receives a snapshot from the leader. Each part is written to disk and applied to the stores as it arrives.
//!
//! The old snapshot and log stay valid until the new snapshot is durable. The Raft group learns of the new snapshot only then, so a crash
//! at any moment leaves either the old state or the new one.

use super::protocol::Control;
use super::{Directive, Directives, Links, Raft};
use crate::log::history::History;
use crate::log::record::{self, Record, RecordReader};
use crate::log::replicated::{self, Checkpoint, EntryReader, Membership, Placement};
use crate::message::DhtContext;
use consensus::SnapshotPosition;
use dht_data::protocol::archive;
use machine::{ConnId, LogPosition, NodeId, StorageEvent, WallTime};

#[derive(Debug)]
pub(super) struct Install {
    pub(super) leader: u16,
    pub(super) link: ConnId,
    pub(super) term: u64,
    /// The leader's number for the snapshot.
    pub(super) number: u64,
    position: SnapshotPosition,
    checkpoint: Checkpoint,
    placement: Option<Placement>,
    history: History,
    records: RecordReader,
    /// The number of bytes of records that have been received. `reported` is how many of them have been acknowledged to the leader.
    pub(super) received: u64,
    reported: u64,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Receiving,
    /// The snapshot is complete, and will replace the log up to this position. It is committed once the log is durable up to there.
    AwaitingLog(LogPosition),
    Committing,
}

/// The result of writing the snapshot to disk.
pub(super) enum Written {
    Durable,
    Aborted,
}

impl Install {
    pub(super) fn new(
        leader: u16,
        link: ConnId,
        term: u64,
        number: u64,
        position: SnapshotPosition,
        checkpoint: Checkpoint,
    ) -> Self {
        Self {
            leader,
            link,
            term,
            number,
            position,
            checkpoint,
            placement: None,
            history: History::default(),
            records: RecordReader::default(),
            received: 0,
            reported: 0,
            stage: Stage::Receiving,
        }
    }

    pub(super) fn is_receiving(&self, link: ConnId, number: u64) -> bool {
        self.link == link && self.number == number && !self.is_complete()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.stage != Stage::Receiving
    }

    /// Offers the snapshot to the Raft group. Returns whether the group needs the snapshot's data.
    pub(super) fn offer(&self, raft: &mut Raft) -> bool {
        if raft.has_ended()
            || (raft.group.leader(), raft.group.term()) != (Some(NodeId(self.leader)), self.term)
        {
            return false;
        }
        if raft.group.restoration(&self.position).is_none() {
            raft.group.restore_streamed(NodeId(self.leader), self.position.clone());
            return false;
        }
        true
    }

    /// Returns `None` if the record is malformed.
    pub(super) fn on_record(
        &mut self,
        bytes: &[u8],
        directives: &mut Directives,
        cx: &mut impl DhtContext,
    ) -> Option<()> {
        assert_eq!(self.stage, Stage::Receiving, "a complete snapshot must not grow");
        match bytes {
            [record::PLACEMENT, placement @ ..] => self.placement = Some(archive::decode(placement)?),
            [record::MEMBERSHIP, ..] => self.history = History::of_record(bytes).unwrap_or_default(),
            _ => {
                self.received += bytes.len() as u64;
                cx.write_snapshot(bytes);
                match self.records.read(bytes)? {
                    Record::Effects(effects) => directives.push(Directive::Apply {
                        effects: effects.to_vec().into(),
                        time: WallTime::default(),
                    }),
                    Record::Incomplete => {}
                    Record::SnapshotStart(_) => return None,
                }
            }
        }
        Some(())
    }

    /// Acknowledges the received parts if the disk and the cores can accept more. Returns whether this must be tried again soon.
    pub(super) fn acknowledge(
        &mut self,
        links: &mut Links,
        directives: &Directives,
        cx: &mut impl DhtContext,
    ) -> bool {
        if self.reported >= self.received {
            return false;
        }
        if cx.snapshot_bytes_free() == 0 || directives.is_full() {
            return true;
        }
        self.reported = self.received;
        links.send(self.link, &Control::SnapshotReceived { number: self.number, bytes: self.received }, cx);
        false
    }

    /// Ends the snapshot's file. Returns false if the Raft group no longer needs the snapshot.
    pub(super) fn complete(&mut self, raft: &Raft, cx: &mut impl DhtContext) -> bool {
        assert_eq!(self.term, raft.group.term(), "a new term must abort an incomplete snapshot");
        let Some(restoration) = raft.group.restoration(&self.position) else { return false };
        let membership = Membership { checkpoint: self.checkpoint.clone(), ..raft.entries.membership };
        cx.write_snapshot(&self.history.insert_into(membership.record(self.placement.as_ref())));
        cx.write_snapshot(&replicated::group_record(&restoration));
        self.stage = Stage::AwaitingLog(cx.append_record(record::EMPTY));
        true
    }

    pub(super) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) -> Option<Written> {
        match (event, self.stage) {
            (StorageEvent::LogDurable(durable), Stage::AwaitingLog(position)) if position <= durable => {
                self.stage = Stage::Committing;
                cx.commit_snapshot(position);
                None
            }
            (StorageEvent::SnapshotCommitted(_), Stage::Committing) => Some(Written::Durable),
            (StorageEvent::SnapshotAborted, _) => {
                self.stage = Stage::Receiving;
                Some(Written::Aborted)
            }
            _ => None,
        }
    }

    /// Replaces the replicated state with that of the durable snapshot. Returns the position of which the Raft group has yet to learn.
    pub(super) fn finish(self, entries: &mut EntryReader) -> SnapshotPosition {
        assert_eq!(self.stage, Stage::Committing, "a snapshot must be stored before it takes effect");
        let membership = Membership { checkpoint: self.checkpoint, ..entries.membership };
        *entries = EntryReader::new(membership, self.placement, self.records);
        entries.history = self.history;
        self.position
    }
}
