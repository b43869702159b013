//! Streams the leader's snapshot to followers that are too far behind to catch up from the log.
//!
//! The leader takes an ordinary snapshot, and sends each chunk to those followers as it writes the chunk to its own disk. The slowest
//! follower limits the speed at which the snapshot is taken, so the memory that a transfer needs does not depend on the size of the data.

use super::protocol::{Control, SnapshotPart};
use super::{Links, PIECE_MAX, Raft, Reporter};
use crate::log::record::{self, write_pieces};
use crate::log::snapshots::Snapshots;
use crate::message::DhtContext;
use consensus::Group;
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
/// For a follower that is catching up, the leader keeps more than `tail_bytes` of its log in memory. It keeps at most this factor times
/// `tail_bytes`, or the size of a snapshot if that is larger.
const TAIL_FACTOR_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Transfers {
    transfers: Vec<Transfer>,
    /// The number of transfers since this node's start.
    pub(super) begun: u64,
}

#[derive(Debug)]
struct Transfer {
    node: u16,
    link: ConnId,
    /// The number of the snapshot.
    number: u64,
    /// The log index of the snapshot. After the transfer, the follower continues with the entries after this index.
    index: u64,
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

impl Transfers {
    pub(super) fn is_empty(&self) -> bool {
        self.transfers.is_empty()
    }

    pub(super) fn uses(&self, link: ConnId) -> bool {
        self.transfers.iter().any(|transfer| transfer.link == link)
    }

    pub(super) fn forget(&mut self, link: ConnId) {
        self.transfers.retain(|transfer| transfer.link != link);
    }

    /// Returns the reachable followers that need a snapshot and have no transfer.
    fn waiting_for_snapshot(&self, raft: &Raft, links: &Links) -> Vec<u16> {
        let nodes = raft.group.needing_snapshots().into_iter().map(|node| node.0);
        nodes
            .filter(|node| {
                links.can_store(*node) && self.transfers.iter().all(|transfer| transfer.node != *node)
            })
            .collect()
    }

    /// Returns the bytes that a follower has received, if a snapshot is being sent to it.
    pub(super) fn transferred_bytes(&self, node: u16) -> Option<u64> {
        let transfer =
            self.transfers.iter().find(|transfer| transfer.node == node && transfer.stage != Stage::Ended);
        transfer.map(|transfer| transfer.received)
    }

    /// Drops the transfers that are over. Returns whether a follower waits for a new snapshot.
    pub(super) fn tick(&mut self, raft: &Raft, links: &mut Links, cx: &mut impl DhtContext) -> bool {
        let progress = raft.group.progress();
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
            transfer.send(SnapshotPart::Abort, links, cx);
        }
        !self.waiting_for_snapshot(raft, links).is_empty()
    }

    /// Offers the snapshot that has just begun to the followers that need one.
    pub(super) fn begin(
        &mut self,
        number: u64,
        raft: &mut Raft,
        links: &mut Links,
        reporter: &Reporter,
        cx: &mut impl DhtContext,
    ) {
        for node in self.waiting_for_snapshot(raft, links) {
            let Some(link) = links.to(node) else { continue };
            let position = raft.group.snapshot_position();
            self.transfers.push(Transfer {
                node,
                link,
                number,
                index: position.index(),
                stage: Stage::Copying,
                queue: VecDeque::new(),
                incomplete: raft.entries.incomplete_pieces(PIECE_MAX),
                queued: 0,
                sent: 0,
                received: 0,
                deadline: cx.now() + SILENCE_MAX,
            });
            let mut send = |part| links.send(link, &Control::Snapshot { number, part }, cx);
            let checkpoint = raft.entries.membership.checkpoint.clone();
            send(SnapshotPart::Begin { term: raft.group.term(), position, checkpoint });
            raft.entries
                .placement
                .iter()
                .for_each(|placement| send(SnapshotPart::Record(placement.record())));
            send(SnapshotPart::Record(raft.entries.history.insert_into(vec![record::MEMBERSHIP])));
            self.begun += 1;
            reporter.inform(&format!("sending a snapshot to node {node}"));
        }
    }

    pub(super) fn on_chunk(&mut self, number: u64, effects: &[u8]) {
        let is_receiving = |transfer: &&mut Transfer| {
            transfer.number == number && transfer.stage == Stage::Copying && !effects.is_empty()
        };
        for transfer in self.transfers.iter_mut().filter(is_receiving) {
            write_pieces(&[effects], PIECE_MAX, |parts| {
                let piece = parts.concat();
                transfer.queued += piece.len() as u64;
                transfer.queue.push_back(piece);
            });
        }
    }

    /// Sends as much as each follower accepts, and throttles the snapshot while any follower still has records queued.
    pub(super) fn advance(&mut self, links: &mut Links, snapshots: &mut Snapshots, cx: &mut impl DhtContext) {
        let mut is_throttled = false;
        for transfer in self.transfers.iter_mut().filter(|transfer| transfer.is_running()) {
            let is_current = snapshots.current() == Some(transfer.number);
            if is_current && snapshots.is_committing() {
                transfer.stage = Stage::Copied;
                transfer.queue.extend(core::mem::take(&mut transfer.incomplete));
            }
            if transfer.stage == Stage::Copying
                && (!is_current || transfer.queued - transfer.sent > QUEUED_MAX)
            {
                transfer.send(SnapshotPart::Abort, links, cx);
                transfer.end(cx.now() + RETRY_AFTER);
                continue;
            }
            while transfer.sent < transfer.received + WINDOW
                && let Some(record) = transfer.queue.pop_front()
            {
                transfer.sent += record.len() as u64;
                transfer.send(SnapshotPart::Record(record), links, cx);
            }
            match (transfer.stage, transfer.queue.is_empty()) {
                (Stage::Copying, false) => is_throttled = true,
                (Stage::Copied, true) => {
                    assert!(
                        transfer.sent >= transfer.queued && transfer.incomplete.is_empty(),
                        "all records of a snapshot must be sent before its end"
                    );
                    transfer.send(SnapshotPart::End, links, cx);
                    transfer.end(cx.now() + COMPLETION_MAX);
                }
                _ => {}
            }
        }
        snapshots.set_throttled(is_throttled, cx);
    }

    fn transfer(&mut self, link: ConnId, number: u64) -> Option<&mut Transfer> {
        self.transfers.iter_mut().find(|transfer| transfer.link == link && transfer.number == number)
    }

    pub(super) fn on_received(&mut self, link: ConnId, number: u64, bytes: u64, cx: &impl DhtContext) {
        if let Some(transfer) = self.transfer(link, number) {
            transfer.received = bytes.min(transfer.sent);
            transfer.deadline = cx.now() + SILENCE_MAX;
        }
    }

    pub(super) fn on_declined(&mut self, link: ConnId, number: u64, cx: &impl DhtContext) {
        self.transfer(link, number).into_iter().for_each(|transfer| transfer.end(cx.now() + RETRY_AFTER));
    }

    pub(super) fn abort(&mut self, links: &mut Links, cx: &mut impl DhtContext) {
        for transfer in self.transfers.drain(..).filter(|transfer| transfer.is_running()) {
            transfer.send(SnapshotPart::Abort, links, cx);
        }
    }

    /// Drops old entries from memory, but keeps those that a reachable follower still needs, up to a size limit.
    pub(super) fn trim_log(
        &self,
        tail_bytes: usize,
        group: &mut Group,
        links: &Links,
        snapshots: &Snapshots,
        reporter: &mut Reporter,
    ) {
        let mut needed_after = self.transfers.iter().map(|transfer| transfer.index).min().unwrap_or(u64::MAX);
        if group.role() == consensus::Role::Leader {
            let too_far_behind = group.needing_snapshots();
            for (node, index) in group.progress() {
                // An index of 0 means that the follower has not answered this leader yet.
                if index > 0 && !too_far_behind.contains(&node) && links.can_store(node.0) {
                    needed_after = needed_after.min(index);
                }
            }
        }
        group.trim(tail_bytes, needed_after);
        let bytes_max = tail_bytes.saturating_mul(TAIL_FACTOR_MAX).max(snapshots.size() as usize);
        group.trim(bytes_max, u64::MAX);
        let dropped = group.last_index() - group.held();
        if self.transfers.iter().any(|transfer| transfer.is_running() && transfer.index < dropped) {
            let sentence = "writes arrive too fast for a node to catch up after its snapshot: raise --replication-backlog, or write less";
            reporter.warn_once(sentence.to_owned());
        }
    }
}

impl Transfer {
    fn is_running(&self) -> bool {
        self.stage != Stage::Ended
    }

    fn send(&self, part: SnapshotPart, links: &mut Links, cx: &mut impl DhtContext) {
        links.send(self.link, &Control::Snapshot { number: self.number, part }, cx);
    }

    fn end(&mut self, deadline: Instant) {
        (self.stage, self.deadline, self.queue) = (Stage::Ended, deadline, VecDeque::new());
    }
}
