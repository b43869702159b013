//! Streams the leader's snapshot to followers that are too far behind to catch up from the log.
//!
//! The leader takes an ordinary snapshot, and sends each chunk to those followers as it writes the chunk to its own disk. The slowest
//! follower limits the speed at which the snapshot is taken, so the memory that a transfer needs does not depend on the size of the data.

use super::{PIECE_MAX, Replica};
use crate::log::record::{self, RecordWriter};
use crate::message::DhtContext;
use crate::replication::checkpoints::SnapshotPoint;
use crate::replication::protocol::{Control, SnapshotPart};
use core::time::Duration;
use machine::{ConnId, Instant, NodeId};
use std::collections::VecDeque;

/// The leader stops sending to a follower while this many bytes are unacknowledged. Heartbeats use the same link, so they can be delayed by
/// this much data.
const WINDOW: u64 = 2 * 1024 * 1024;
/// A write to a key that the snapshot has not copied yet forces that key to be copied at once, so chunks can be produced faster than a
/// follower accepts them. The transfer to a follower is abandoned when more than this many bytes are queued for it.
const QUEUED_MAX: u64 = 256 * 1024 * 1024;
/// A transfer is abandoned if the follower acknowledges nothing for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// After the end of a transfer, the follower has this long to make the snapshot durable before it is offered another one.
const COMPLETION_MAX: Duration = Duration::from_secs(10);
/// The delay before a follower that has declined a snapshot is offered another one.
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Transfer {
    node: u16,
    pub(super) link: ConnId,
    /// The number of the snapshot.
    number: u64,
    /// The log index of the snapshot. After the transfer, the follower continues with the entries after this index.
    pub(super) index: u64,
    stage: Stage,
    queue: VecDeque<Vec<u8>>,
    /// A long record is split into pieces over several log entries. If `index` falls inside such a record, these are the pieces up to
    /// `index`. They are sent after the rest of the snapshot.
    incomplete: Vec<Vec<u8>>,
    /// The bytes of records that were queued, sent and acknowledged so far.
    queued: u64,
    sent: u64,
    received: u64,
    deadline: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Copying,
    /// The leader's snapshot is complete, and all its unsent records are in the queue.
    Copied,
    /// Nothing more is sent. The transfer is kept until its deadline only so that the follower is not offered another snapshot too soon.
    Ended,
}

impl Replica {
    /// Returns the reachable followers that need a snapshot and have no transfer.
    fn waiting_for_snapshot(&self) -> Vec<u16> {
        let nodes = self.group.needing_snapshots().into_iter().map(|node| node.0);
        nodes
            .filter(|node| {
                self.can_store(*node) && self.transfers.iter().all(|transfer| transfer.node != *node)
            })
            .collect()
    }

    /// Returns the bytes that a follower has received, if a snapshot is being sent to it.
    pub(super) fn transferred_bytes(&self, node: u16) -> Option<u64> {
        let transfer =
            self.transfers.iter().find(|transfer| transfer.node == node && transfer.stage != Stage::Ended);
        transfer.map(|transfer| transfer.received)
    }

    /// Returns the reachable voters that need a snapshot.
    pub(super) fn voters_needing_snapshots(&self, voters: &[NodeId]) -> Vec<NodeId> {
        let mut nodes = self.group.needing_snapshots();
        nodes.retain(|node| voters.contains(node) && self.can_store(node.0));
        nodes
    }

    /// Resolves a deadlock. A snapshot is complete only when the writes in it are committed, but committing them may require a voter that
    /// is waiting for that same snapshot. In that case the leader steps down. It then restarts to discard the uncommitted writes from
    /// memory, is elected again, and sends a snapshot of the committed data.
    fn step_down_if_stuck(&mut self, cx: &mut impl DhtContext) {
        let Some(leadership) = &self.leadership else { return };
        let awaits_commit = matches!(self.point, SnapshotPoint::Unconfirmed { .. })
            || (self.transfers.is_empty() && leadership.uncommitted_bytes() > 0);
        let voters = self.group.members().voters;
        let behind = self.voters_needing_snapshots(&voters).len();
        let reachable = voters.iter().filter(|node| self.can_store(node.0)).count();
        if awaits_commit && behind > 0 && 2 * (reachable - behind) <= voters.len() {
            self.inform(
                "stepping down, because no write can be committed until a voter has received a snapshot",
            );
            self.snapshots.interrupt(cx);
            self.group.step_down();
        }
    }

    pub(super) fn tick_transfers(&mut self, cx: &mut impl DhtContext) {
        self.step_down_if_stuck(cx);
        let progress = self.group.progress();
        let has_restored = |transfer: &Transfer| {
            progress.iter().any(|(node, index)| *node == NodeId(transfer.node) && *index >= transfer.index)
        };
        for transfer in &mut self.transfers {
            if transfer.sent == transfer.received && transfer.stage == Stage::Copying {
                transfer.deadline = cx.now() + SILENCE_MAX;
            }
        }
        let now = cx.now();
        let is_over = |transfer: &mut Transfer| {
            now >= transfer.deadline || (transfer.stage == Stage::Ended && has_restored(transfer))
        };
        for transfer in self.transfers.extract_if(.., is_over).filter(|transfer| transfer.is_running()) {
            self.links.send(
                transfer.link,
                &Control::Snapshot { number: transfer.number, part: SnapshotPart::Abort },
                cx,
            );
        }
        if !self.waiting_for_snapshot().is_empty() {
            self.snapshots.begin_if_idle(cx);
        }
    }

    /// Offers the snapshot that has just begun to the followers that need one.
    pub(super) fn begin_transfers(&mut self, number: u64, cx: &mut impl DhtContext) {
        for node in self.waiting_for_snapshot() {
            let Some(link) = self.links.to(node) else { continue };
            let position = self.group.snapshot_position();
            self.transfers.push(Transfer {
                node,
                link,
                number,
                index: position.index(),
                stage: Stage::Copying,
                queue: VecDeque::new(),
                incomplete: self.entries.incomplete_pieces(PIECE_MAX),
                queued: 0,
                sent: 0,
                received: 0,
                deadline: cx.now() + SILENCE_MAX,
            });
            let part = SnapshotPart::Begin {
                term: self.group.term(),
                position,
                checkpoint: self.entries.membership.checkpoint.clone(),
            };
            self.links.send(link, &Control::Snapshot { number, part }, cx);
            if let Some(placement) = &self.entries.placement {
                let part = SnapshotPart::Record(placement.record());
                self.links.send(link, &Control::Snapshot { number, part }, cx);
            }
            // A release without histories reports no health either.
            if self.links.status_of(node).is_some_and(|status| status.health().links.is_some()) {
                let part = SnapshotPart::Record(self.entries.history.insert_into(vec![record::MEMBERSHIP]));
                self.links.send(link, &Control::Snapshot { number, part }, cx);
            }
            self.transfers_begun += 1;
            self.inform(&format!("sending a snapshot to node {node}"));
        }
    }

    pub(super) fn add_to_transfers(&mut self, number: u64, effects: &[u8]) {
        let is_receiving = |transfer: &&mut Transfer| {
            transfer.number == number && transfer.stage == Stage::Copying && !effects.is_empty()
        };
        for transfer in self.transfers.iter_mut().filter(is_receiving) {
            let mut record = RecordWriter::default();
            record.add(effects);
            record.finish_in_pieces(PIECE_MAX, |piece| {
                transfer.queued += piece.len() as u64;
                transfer.queue.push_back(piece.to_vec());
            });
        }
    }

    /// Sends as much as each follower accepts, and throttles the snapshot while any follower still has records queued.
    pub(super) fn continue_transfers(&mut self, cx: &mut impl DhtContext) {
        let mut is_throttled = false;
        for transfer in self.transfers.iter_mut().filter(|transfer| transfer.is_running()) {
            let mut send = |part, cx: &mut _| {
                self.links.send(transfer.link, &Control::Snapshot { number: transfer.number, part }, cx)
            };
            let is_current = self.snapshots.current() == Some(transfer.number);
            if is_current && self.snapshots.is_committing() {
                transfer.stage = Stage::Copied;
                transfer.queue.extend(core::mem::take(&mut transfer.incomplete));
            }
            if transfer.stage == Stage::Copying
                && (!is_current || transfer.queued - transfer.sent > QUEUED_MAX)
            {
                send(SnapshotPart::Abort, cx);
                transfer.end(cx.now() + RETRY_AFTER);
                continue;
            }
            while transfer.sent < transfer.received + WINDOW
                && let Some(record) = transfer.queue.pop_front()
            {
                transfer.sent += record.len() as u64;
                send(SnapshotPart::Record(record), cx);
            }
            match (transfer.stage, transfer.queue.is_empty()) {
                (Stage::Copying, false) => is_throttled = true,
                (Stage::Copied, true) => {
                    send(SnapshotPart::End, cx);
                    transfer.end(cx.now() + COMPLETION_MAX);
                }
                _ => {}
            }
        }
        self.snapshots.set_throttled(is_throttled, cx);
    }

    fn transfer(&mut self, link: ConnId, number: u64) -> Option<&mut Transfer> {
        self.transfers.iter_mut().find(|transfer| transfer.link == link && transfer.number == number)
    }

    pub(super) fn on_snapshot_received(
        &mut self,
        link: ConnId,
        number: u64,
        bytes: u64,
        cx: &impl DhtContext,
    ) {
        if let Some(transfer) = self.transfer(link, number) {
            transfer.received = bytes.min(transfer.sent);
            transfer.deadline = cx.now() + SILENCE_MAX;
        }
    }

    pub(super) fn on_snapshot_declined(&mut self, link: ConnId, number: u64, cx: &impl DhtContext) {
        self.transfer(link, number).into_iter().for_each(|transfer| transfer.end(cx.now() + RETRY_AFTER));
    }

    pub(super) fn abort_transfers(&mut self, cx: &mut impl DhtContext) {
        for transfer in self.transfers.drain(..).filter(|transfer| transfer.is_running()) {
            self.links.send(
                transfer.link,
                &Control::Snapshot { number: transfer.number, part: SnapshotPart::Abort },
                cx,
            );
        }
    }
}

impl Transfer {
    pub(super) fn is_running(&self) -> bool {
        self.stage != Stage::Ended
    }

    fn end(&mut self, deadline: Instant) {
        (self.stage, self.deadline, self.queue) = (Stage::Ended, deadline, VecDeque::new());
    }
}
