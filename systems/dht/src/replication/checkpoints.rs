//! Fixes (determines) the point of a snapshot on a replicated node. The point is the moment at which the snapshot captures the data.
//! Besides the data, the snapshot stores the node's membership and the state of the Raft group.
//!
//! On the leader, a transaction on all stores fixes the point, as on a node without a cluster. On a follower, the point is a position in
//! the sequence of directives (the instructions that the replica sends to all cores). A new leader that has not committed an entry yet uses
//! the follower's method. It cannot wait for its first commit, because that commit may be impossible until a follower has received a
//! snapshot from this leader.

use super::{PIECE_MAX, Raft};
use crate::log::snapshots::Snapshots;
use crate::log::{record, replicated};
use crate::message::DhtContext;

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum SnapshotPoint {
    #[default]
    None,
    /// A long log record arrives in pieces. A follower waits until it has read the last piece of the current record, so that the snapshot
    /// need not include a partial record.
    Wanted { number: u64, is_urgent: bool },
    /// The leader waits for the transaction that fixes the point. It began that transaction in `term`.
    Travelling { term: u64 },
    /// The snapshot includes the entries up to this index, and cannot be committed to disk until Raft has committed all these entries.
    Unconfirmed { index: u64 },
}

impl SnapshotPoint {
    /// Begins a snapshot. Returns true if the caller must start the transaction that fixes its point.
    pub(super) fn begin(&mut self, number: u64, is_urgent: bool, raft: &Raft) -> bool {
        *self = match raft.leadership() {
            Some(leadership) if leadership.is_settled() => Self::Travelling { term: leadership.term },
            Some(_) | None => Self::Wanted { number, is_urgent },
        };
        matches!(*self, Self::Travelling { .. })
    }

    /// Handles the end of the leader's transaction. Returns the term in which it began, unless the snapshot has been abandoned.
    pub(super) fn on_leader_point(&mut self, number: u64, snapshots: &Snapshots) -> Option<u64> {
        let Self::Travelling { term } = *self else { return None };
        if snapshots.current() != Some(number) {
            return None;
        }
        *self = Self::None;
        Some(term)
    }

    /// Holds the leader's snapshot back until the entries that it includes are committed.
    pub(super) fn await_commit(&mut self, raft: &Raft, snapshots: &mut Snapshots, cx: &mut impl DhtContext) {
        snapshots.set_confirmed(false, cx);
        *self = Self::Unconfirmed { index: raft.entries.membership.checkpoint.data_index };
    }

    pub(super) fn awaits_commit(&self) -> bool {
        matches!(*self, Self::Unconfirmed { .. })
    }

    /// Advances the current snapshot. If a follower's point must be written now, returns the snapshot's number and whether it is urgent.
    pub(super) fn advance(
        &mut self,
        may_begin: bool,
        raft: &Raft,
        snapshots: &mut Snapshots,
        cx: &mut impl DhtContext,
    ) -> Option<(u64, bool)> {
        assert!(
            !(self.awaits_commit() && snapshots.is_committing()),
            "a snapshot with uncommitted writes must not replace the log"
        );
        match *self {
            Self::Wanted { number, is_urgent } => {
                if snapshots.current() != Some(number) {
                    *self = Self::None;
                } else if raft.leadership().is_some() || !may_begin {
                    *self = Self::None;
                    snapshots.interrupt(cx);
                } else if !raft.entries.is_inside_record() || raft.group.role() == consensus::Role::Leader {
                    *self = Self::None;
                    return Some((number, is_urgent));
                }
            }
            // If this node loses the leadership before the entries are committed, it restarts. The entries applied up to `index` are
            // therefore those in the snapshot, and not another leader's.
            Self::Unconfirmed { index } if index <= raft.group.applied() => {
                *self = Self::None;
                snapshots.set_confirmed(true, cx);
            }
            Self::None | Self::Travelling { .. } | Self::Unconfirmed { .. } => {}
        }
        None
    }
}

/// Starts the snapshot's file. All pending output of the Raft group must have been handled.
pub(super) fn write_point(number: u64, raft: &mut Raft, snapshots: &mut Snapshots, cx: &mut impl DhtContext) {
    assert_eq!(snapshots.current(), Some(number), "a point must belong to the snapshot in progress");
    assert!(
        raft.leadership().is_none_or(|leadership| leadership.has_proposed_all()),
        "every write in a snapshot must have a log index, or it would be applied twice"
    );
    let position = cx.append_record(record::EMPTY);
    snapshots.on_point(number, Ok(position), cx);
    raft.entries.incomplete_pieces(PIECE_MAX).iter().for_each(|piece| cx.write_snapshot(piece));
    let membership = raft.entries.membership.record(raft.entries.placement.as_ref());
    cx.write_snapshot(&raft.entries.history.insert_into(membership));
    cx.write_snapshot(&replicated::group_record(&raft.group.keep()));
}
