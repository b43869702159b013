//! Fixes (determines) the point of a snapshot on a replicated node. The point is the moment at which the snapshot captures the data.
//! Besides the data, the snapshot stores the node's membership and the state of the Raft group.
//!
//! On the leader, a transaction on all stores fixes the point, as on a node without a cluster. On a follower, the point is a position in
//! the sequence of directives (the instructions that the replica sends to all cores). A new leader that has not committed an entry yet uses
//! the follower's method. It cannot wait for its first commit, because that commit may be impossible until a follower has received a
//! snapshot from this leader.

use super::{PIECE_MAX, Replica};
use crate::log::record;
use crate::log::replicated;
use crate::message::DhtContext;
use crate::replication::directive::Directive;

#[derive(Clone, Copy, Debug)]
pub(super) enum SnapshotPoint {
    None,
    /// A long log record arrives in pieces. A follower waits until it has read the last piece of the current record, so that the snapshot
    /// need not include a partial record.
    Wanted {
        number: u64,
        is_urgent: bool,
    },
    /// The leader waits for the transaction that fixes the point. It began that transaction in `term`.
    Travelling {
        term: u64,
    },
    /// The snapshot includes the entries up to this index, and cannot be committed to disk until Raft has committed all these entries.
    Unconfirmed {
        index: u64,
    },
}

impl Replica {
    /// Begins a snapshot. Returns true if the caller must start the transaction that fixes its point.
    pub(crate) fn begin_snapshot(&mut self, number: u64, is_urgent: bool) -> bool {
        self.has_work = true;
        self.point = match &self.leadership {
            Some(leadership) if leadership.is_settled(self.cores) => {
                SnapshotPoint::Travelling { term: leadership.term }
            }
            Some(_) | None => SnapshotPoint::Wanted { number, is_urgent },
        };
        matches!(self.point, SnapshotPoint::Travelling { .. })
    }

    pub(super) fn on_leader_point(&mut self, number: u64, cx: &mut impl DhtContext) {
        let SnapshotPoint::Travelling { term } = self.point else { return };
        if self.snapshots.current() != Some(number) {
            return;
        }
        self.point = SnapshotPoint::None;
        if self.leadership.as_ref().is_some_and(|leadership| !leadership.is_behind()) {
            self.propose_records(true, cx);
            self.drive(cx);
        }
        if self.has_ended
            || !self
                .leadership
                .as_ref()
                .is_some_and(|leadership| leadership.term == term && leadership.has_proposed_all())
        {
            return self.snapshots.interrupt(cx);
        }
        self.write_point(number, cx);
        self.snapshots.set_confirmed(false, cx);
        self.point = SnapshotPoint::Unconfirmed { index: self.entries.membership.checkpoint.data_index };
    }

    /// Starts the snapshot's file. `drive` must have handled all pending output of the Raft group.
    fn write_point(&mut self, number: u64, cx: &mut impl DhtContext) {
        let position = cx.append_record(record::EMPTY);
        self.snapshots.on_point(number, Ok(position), cx);
        self.entries.incomplete_pieces(PIECE_MAX).iter().for_each(|piece| cx.write_snapshot(piece));
        let membership = self.entries.membership.record(self.entries.placement.as_ref());
        cx.write_snapshot(&self.entries.history.insert_into(membership));
        cx.write_snapshot(&replicated::group_record(&self.group.keep()));
        self.begin_transfers(number, cx);
    }

    pub(super) fn continue_snapshots(&mut self, snapshot_after: u64, cx: &mut impl DhtContext) {
        match self.point {
            _ if self.has_ended => return,
            SnapshotPoint::Wanted { number, is_urgent } => self.fix_follower_point(number, is_urgent, cx),
            // If this node loses the leadership before the entries are committed, it restarts. The entries applied up to `index` are
            // therefore those in the snapshot, and not another leader's.
            SnapshotPoint::Unconfirmed { index } if index <= self.group.applied() => {
                self.point = SnapshotPoint::None;
                self.snapshots.set_confirmed(true, cx);
            }
            SnapshotPoint::None | SnapshotPoint::Travelling { .. } | SnapshotPoint::Unconfirmed { .. } => {}
        }
        if self.has_data() && !self.is_disk_full {
            self.snapshots.begin_if_due(snapshot_after, cx);
        }
        self.continue_transfers(cx);
    }

    fn fix_follower_point(&mut self, number: u64, is_urgent: bool, cx: &mut impl DhtContext) {
        if self.snapshots.current() != Some(number) {
            self.point = SnapshotPoint::None;
        } else if self.leadership.is_some() || !self.has_data() || self.is_disk_full {
            self.point = SnapshotPoint::None;
            self.snapshots.interrupt(cx);
        } else if !self.entries.is_inside_record() || self.group.role() == consensus::Role::Leader {
            self.point = SnapshotPoint::None;
            self.write_point(number, cx);
            self.directives.push(Directive::BeginSnapshot { number, is_urgent });
        }
    }
}
