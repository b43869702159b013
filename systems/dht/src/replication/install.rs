//! Receives a snapshot from the leader. Each part is written to disk and applied to the stores as it arrives.
//!
//! The old snapshot and log stay valid until the new snapshot is durable. The Raft group learns of the new snapshot only then, so a crash
//! at any moment leaves either the old state or the new one.

use super::Replica;
use crate::log::history::History;
use crate::log::record::{self, Record, RecordReader};
use crate::log::replicated::{self, Checkpoint, EntryReader, Membership, Placement};
use crate::message::DhtContext;
use crate::replication::directive::Directive;
use crate::replication::protocol::{Control, SnapshotPart};
use consensus::SnapshotPosition;
use core::time::Duration;
use dht_data::protocol::archive;
use machine::{ConnId, LogPosition, NodeId, StorageEvent};

/// Receiving a snapshot clears the data, but a read that began under a lease (the right to answer reads locally) might still be running.
/// The node therefore declines snapshots until this long after its last lease has ended.
const READ_TIME: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Install {
    leader: u16,
    pub(super) link: ConnId,
    pub(super) term: u64,
    /// The leader's number for the snapshot.
    number: u64,
    position: SnapshotPosition,
    checkpoint: Checkpoint,
    placement: Option<Placement>,
    history: History,
    records: RecordReader,
    /// The number of bytes of records that have been received. `reported` is how many of them have been acknowledged to the leader.
    received: u64,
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

impl Install {
    pub(super) fn is_complete(&self) -> bool {
        self.stage != Stage::Receiving
    }
}

impl Replica {
    pub(super) fn on_snapshot_part(
        &mut self,
        link: ConnId,
        number: u64,
        part: SnapshotPart,
        cx: &mut impl DhtContext,
    ) {
        let is_current = |install: &&mut Install| {
            install.link == link && install.number == number && !install.is_complete()
        };
        match (part, self.install.as_mut().filter(is_current)) {
            (SnapshotPart::Begin { term, position, checkpoint }, _) => {
                let leader = self.links.node_of(link).unwrap_or(0);
                let records = RecordReader::default();
                let install = Install {
                    leader,
                    link,
                    term,
                    number,
                    position,
                    checkpoint,
                    placement: None,
                    history: History::default(),
                    records,
                    received: 0,
                    reported: 0,
                    stage: Stage::Receiving,
                };
                if !self.begin_install(install, cx) {
                    self.links.send(link, &Control::SnapshotDeclined { number }, cx);
                }
            }
            (_, None) => {}
            (SnapshotPart::Record(bytes), Some(install)) if bytes.first() == Some(&record::PLACEMENT) => {
                match archive::decode(&bytes[1..]) {
                    Some(placement) => install.placement = Some(placement),
                    None => self.close_link(link, cx),
                }
            }
            (SnapshotPart::Record(bytes), Some(install)) if bytes.first() == Some(&record::MEMBERSHIP) => {
                install.history = History::of_record(&bytes).unwrap_or_default();
            }
            (SnapshotPart::Record(bytes), Some(install)) => {
                install.received += bytes.len() as u64;
                cx.write_snapshot(&bytes);
                match install.records.read(&bytes) {
                    Some(Record::Effects(effects)) => self.directives.push(Directive::Apply {
                        effects: effects.into(),
                        time: machine::WallTime::default(),
                    }),
                    Some(Record::Incomplete) => {}
                    Some(Record::SnapshotStart(_)) | None => self.close_link(link, cx),
                }
            }
            (SnapshotPart::End, Some(_)) => self.complete_install(cx),
            (SnapshotPart::Abort, Some(_)) => self.abort_install("the leader has abandoned it", cx),
        }
    }

    /// Returns false if the snapshot is declined.
    fn begin_install(&mut self, install: Install, cx: &mut impl DhtContext) -> bool {
        if self.is_suspended() {
            return false;
        }
        self.drive(cx);
        if self.has_ended
            || (self.group.leader(), self.group.term()) != (Some(NodeId(install.leader)), install.term)
        {
            return false;
        }
        if self.group.restoration(&install.position).is_none() {
            self.group.restore_streamed(NodeId(install.leader), install.position);
            return false;
        }
        if self.is_disk_full
            || self.snapshots.is_committing()
            || (self.has_data() && cx.now() < self.leases.granted_until + READ_TIME)
        {
            return false;
        }
        self.snapshots.interrupt(cx);
        cx.abort_snapshot();
        cx.write_snapshot(&record::snapshot_start(self.snapshots.take_number()));
        self.directives.push(Directive::Clear);
        self.inform(&format!("receiving a snapshot from node {}", install.leader));
        self.install = Some(install);
        self.publish_view(cx);
        true
    }

    /// Acknowledges the received parts if the disk and the cores can accept more. Returns whether this must be tried again soon.
    pub(super) fn continue_install(&mut self, cx: &mut impl DhtContext) -> bool {
        let Some(install) = self.install.as_mut().filter(|install| install.reported < install.received)
        else {
            return false;
        };
        if cx.snapshot_bytes_free() == 0 || self.directives.is_full() {
            return true;
        }
        install.reported = install.received;
        self.links.send(
            install.link,
            &Control::SnapshotReceived { number: install.number, bytes: install.received },
            cx,
        );
        false
    }

    fn complete_install(&mut self, cx: &mut impl DhtContext) {
        self.drive(cx);
        let Some(install) = self.install.as_mut().filter(|_| !self.has_ended) else { return };
        let Some(restoration) = self.group.restoration(&install.position) else {
            return self.abort_install("the log has caught up with it", cx);
        };
        let membership = Membership { checkpoint: install.checkpoint.clone(), ..self.entries.membership };
        cx.write_snapshot(&install.history.insert_into(membership.record(install.placement.as_ref())));
        cx.write_snapshot(&replicated::group_record(&restoration));
        install.stage = Stage::AwaitingLog(cx.append_record(record::EMPTY));
    }

    pub(super) fn on_install_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        let Some(install) = self.install.as_mut().filter(|_| !self.has_ended) else { return };
        match (event, install.stage) {
            (StorageEvent::LogDurable(durable), Stage::AwaitingLog(position)) if position <= durable => {
                install.stage = Stage::Committing;
                cx.commit_snapshot(position);
            }
            (StorageEvent::SnapshotCommitted(_), Stage::Committing) => self.finish_install(cx),
            (StorageEvent::SnapshotAborted, _) => {
                install.stage = Stage::Receiving;
                self.abort_install("the disk is full", cx);
            }
            _ => {}
        }
    }

    fn finish_install(&mut self, cx: &mut impl DhtContext) {
        let Some(install) = self.install.take() else { return };
        let membership = Membership { checkpoint: install.checkpoint, ..self.entries.membership };
        self.entries = EntryReader::new(membership, install.placement, install.records);
        self.entries.history = install.history;
        self.on_placement_stored(cx);
        self.group.restore_streamed(NodeId(install.leader), install.position);
        self.snapshots.on_installed(install.received);
        self.apply_effects(&[]);
        self.inform(&format!("received a snapshot of {} bytes", install.received));
        self.drive(cx);
        self.on_member_list_changed(cx);
    }

    /// Abandons the snapshot, unless all of it has arrived.
    pub(super) fn abort_install(&mut self, why: &str, cx: &mut impl DhtContext) {
        let Some(install) = self.install.take_if(|install| !install.is_complete()) else { return };
        cx.abort_snapshot();
        self.links.send(install.link, &Control::SnapshotDeclined { number: install.number }, cx);
        let sentence = format!("the snapshot from node {} is incomplete, because {why}", install.leader);
        // A node that has never had data has nothing to reload, and waits for the next snapshot.
        if self.group.applied() > 0 { self.restart(&sentence, cx) } else { self.inform(&sentence) }
    }
}
