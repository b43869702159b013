//! Replays a group's records one at a time, so that a long log never has to be in memory as a whole.

use crate::members::{ChangeKind, MemberChange, raft_id};
use crate::message::{Entry, EntryKind, Meta};
use crate::record::{Record, Unreadable};
use crate::store::Store;
use machine::NodeId;

/// The state of a group while its records are read. [`Group::resume`](crate::Group::resume) starts a group from it.
///
/// The default is the state of a node that joins an existing group. That node does not know the group's members until it gets its first
/// snapshot.
#[derive(Debug, Default)]
pub struct Replay {
    pub(crate) store: Store,
}

impl Replay {
    /// Returns the initial state of a node that creates a group and is its only voter. The log begins as if entry 1 had
    /// already been compacted into a snapshot, so every node that joins needs a snapshot first. Any data that the
    /// service had before it created the group therefore reaches the joining nodes too.
    #[must_use]
    pub fn of_founder(me: NodeId) -> Self {
        let mut store = Store::default();
        store.restore(Meta { index: 1, term: 1, voters: vec![raft_id(me)], learners: Vec::new() });
        store.hard.term = 1;
        Self { store }
    }

    /// Reads the next record.
    ///
    /// # Errors
    /// Returns an error if the record is malformed, has a newer format, or does not follow the earlier records.
    pub fn push(&mut self, record: &[u8]) -> Result<(), Unreadable> {
        self.store.replay(Record::read(record)?)
    }

    /// Takes the snapshot that the node has received from a leader, if it is newer than the service's own snapshot.
    pub fn take_received_snapshot(&mut self) -> Option<Vec<u8>> {
        self.store.replayed.take()
    }

    /// Treats all entries as committed. Use this when a node leaves its group permanently. Such a node can no longer
    /// learn which of its entries were committed, so it must apply all of them.
    pub fn commit_all(&mut self) {
        self.store.hard.commit = self.store.last();
    }

    /// Returns the index, the term and the bytes of the next proposal that is known to be committed. The oldest applied entries are dropped
    /// until the remaining entries use at most `tail_bytes` bytes.
    pub fn next_committed(&mut self, tail_bytes: usize) -> Option<(u64, u64, Vec<u8>)> {
        let store = &mut self.store;
        while store.base.index < store.hard.commit {
            let Entry { index, term, kind } = Entry::from_raft(store.get(store.base.index + 1)?);
            (store.base.index, store.base.term) = (index, term);
            store.trim_to_size(tail_bytes, index);
            match kind {
                EntryKind::Nothing => {}
                EntryKind::Bytes(payload) => return Some((index, term, payload.0.into())),
                EntryKind::Change(change) => change_members(&mut store.base, change),
            }
        }
        None
    }
}

/// Applies a membership change in the same way as the Raft library: a change that would remove the last voter is ignored.
fn change_members(meta: &mut Meta, MemberChange { kind, member }: MemberChange) {
    if meta.voters == [member] {
        return;
    }
    meta.voters.retain(|voter| *voter != member);
    meta.learners.retain(|learner| *learner != member);
    match kind {
        ChangeKind::AddVoter => meta.voters.push(member),
        ChangeKind::AddLearner => meta.learners.push(member),
        ChangeKind::Remove => {}
    }
}
