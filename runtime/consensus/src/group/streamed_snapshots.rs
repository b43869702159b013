//! Snapshots that the service streams itself, because its state is too large for [`Group::offer_snapshot`].
//!
//! The leader sends its [`SnapshotPosition`] and its state to each node that [needs a
//! snapshot](Group::needing_snapshots). During the transfer, the leader must not [trim](Group::trim) the entries after
//! that position. The receiver makes the state durable together with the record that
//! [`restoration`](Group::restoration) returns, and only then calls [`Group::restore_streamed`].

use crate::group::Group;
use crate::members::{node_id, raft_id};
use crate::message::Meta;
use crate::record::{Hard, Record};
use crate::store::Offer;
use machine::NodeId;
use raft::StateRole;
use rkyv::{Archive, Deserialize, Serialize};

/// The position of a snapshot in the log, with the members of the group at that position.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPosition(Meta);

impl SnapshotPosition {
    /// Returns the index of the last entry that the snapshot includes.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.0.index
    }
}

impl Group {
    /// Returns the position of the last applied entry.
    #[must_use]
    pub fn snapshot_position(&mut self) -> SnapshotPosition {
        SnapshotPosition(self.applied_meta().expect("the term of the last applied entry is retained"))
    }

    /// Like [`offer_snapshot`](Self::offer_snapshot), but `bytes` is the state at an earlier position. This lets the
    /// service serialize its state in several steps while further entries are applied. If the entries after that
    /// position have been dropped in the meantime, `SnapshotWanted` is repeated.
    pub fn offer_snapshot_at(&mut self, SnapshotPosition(meta): SnapshotPosition, bytes: Vec<u8>) {
        if meta.index > 0 {
            self.raft().mut_store().offer = Some(Offer { meta, bytes: bytes.into() });
        }
    }

    /// On the leader, returns the members that need a snapshot, because the next entry that they need has been dropped
    /// from the leader's memory.
    #[must_use]
    pub fn needing_snapshots(&self) -> Vec<NodeId> {
        let Some(node) = self.running_node().filter(|node| node.raft.state == StateRole::Leader) else {
            return Vec::new();
        };
        let behind = node
            .raft
            .prs()
            .iter()
            .filter(|(id, progress)| **id != self.id && progress.next_idx < node.store().first());
        let mut nodes: Vec<_> = behind.filter_map(|(id, _)| node_id(*id)).collect();
        nodes.sort_unstable();
        nodes
    }

    /// Drops the oldest applied entries until the remaining entries use at most `bytes_max` bytes. Entries after the
    /// index `kept_after` are not dropped.
    pub fn trim(&mut self, bytes_max: usize, kept_after: u64) {
        let last = self.applied().min(kept_after);
        self.raft().mut_store().trim_to_size(bytes_max, last);
    }

    /// Returns the record that this node must store when it restores the snapshot at the given position. The record
    /// replaces all earlier records of the group. Returns `None` if the node must not restore the snapshot, because it
    /// already has the entries or the position is invalid.
    ///
    /// After storing the record, pass no messages or timer events to the group until you have called
    /// [`restore_streamed`](Self::restore_streamed).
    #[must_use]
    pub fn restoration(&self, SnapshotPosition(meta): &SnapshotPosition) -> Option<Vec<u8>> {
        let node = self.running_node()?;
        let log = &node.raft.raft_log;
        let is_member = meta.voters.contains(&self.id) || meta.learners.contains(&self.id);
        let is_needed = meta.index > log.committed && !log.match_term(meta.index, meta.term);
        (meta.is_valid() && is_member && is_needed && meta.term <= node.raft.term).then(|| {
            let hard = Hard { term: node.raft.term, vote: node.raft.vote, commit: meta.index };
            let identity = self.membership.as_ref().map(|membership| membership.identity().clone());
            Record::Base { identity, hard, meta: meta.clone(), entries: Vec::new() }.write()
        })
    }

    /// Moves the group to the position of a snapshot that `leader` has sent in the current term, and reports this
    /// node's new position to the leader. Call this method even if [`restoration`](Self::restoration) returned `None`,
    /// so that the leader learns that the snapshot is not needed.
    pub fn restore_streamed(&mut self, leader: NodeId, SnapshotPosition(meta): SnapshotPosition) {
        if meta.is_valid() && meta.term <= self.term() {
            let known = Some(self.raft().raft.leader_id).filter(|member| node_id(*member) == Some(leader));
            self.take_part(known.unwrap_or(raft_id(leader)), self.term(), meta, 0, 0, &[]);
            self.reseed_election_timeout();
        }
    }
}
