//! Group membership, which changes by one member at a time. The majorities of two configurations that differ by one
//! member always overlap, so no joint configuration is needed (Ongaro's thesis, section 4.1).

use machine::{NodeId, Rng};
use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};
use rkyv::{Archive, Deserialize, Serialize};

/// The Raft library's ID of a member. The low 16 bits are the node's number plus one, and the other bits are its incarnation: a
/// random number that is generated whenever the node starts with an empty disk. Groups that do not store their member ID, such as those
/// made by `Group::new`, use incarnation 0.
pub(crate) type MemberId = u64;

const NODE_BITS: u32 = 16;

/// The form of a [`Change`] that is stored in the log. It refers to a member ID instead of a node.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemberChange {
    pub(crate) kind: ChangeKind,
    pub(crate) member: MemberId,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    AddVoter,
    AddLearner,
    Remove,
}

/// A change of one member.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Makes the node a voter. Add it as a learner first, or commits may stall while it catches up.
    Voter(#[rkyv(with = Number)] NodeId),
    /// Makes the node a learner, which receives all entries but does not vote.
    Learner(#[rkyv(with = Number)] NodeId),
    /// Removes the node.
    Leaves(#[rkyv(with = Number)] NodeId),
}

/// The members of a group.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Members {
    /// The voting members, in ascending order.
    pub voters: Vec<NodeId>,
    /// The members that receive all entries but do not vote, in ascending order.
    pub learners: Vec<NodeId>,
}

/// An rkyv adapter that archives a `NodeId` as a `u16`.
pub(crate) struct Number;

impl rkyv::with::ArchiveWith<NodeId> for Number {
    type Archived = rkyv::Archived<u16>;
    type Resolver = ();
    fn resolve_with(node: &NodeId, (): (), out: rkyv::Place<Self::Archived>) {
        rkyv::Archive::resolve(&node.0, (), out);
    }
}

impl<S: rkyv::rancor::Fallible + ?Sized> rkyv::with::SerializeWith<NodeId, S> for Number {
    fn serialize_with(_: &NodeId, _: &mut S) -> Result<(), S::Error> {
        Ok(())
    }
}

impl<D: rkyv::rancor::Fallible + ?Sized> rkyv::with::DeserializeWith<rkyv::Archived<u16>, NodeId, D>
    for Number
{
    fn deserialize_with(number: &rkyv::Archived<u16>, _: &mut D) -> Result<NodeId, D::Error> {
        Ok(NodeId(number.to_native()))
    }
}

impl Members {
    pub(crate) fn from_raft(state: &ConfState) -> Self {
        let nodes = |ids: &[u64]| {
            let mut nodes: Vec<NodeId> = ids.iter().filter_map(|id| node_id(*id)).collect();
            nodes.sort_unstable();
            nodes
        };
        Self { voters: nodes(state.get_voters()), learners: nodes(state.get_learners()) }
    }
}

impl Change {
    /// Returns the node that the change affects.
    #[must_use]
    pub fn node(self) -> NodeId {
        match self {
            Self::Voter(node) | Self::Learner(node) | Self::Leaves(node) => node,
        }
    }
}

impl From<Change> for MemberChange {
    fn from(change: Change) -> Self {
        let kind = match change {
            Change::Voter(_) => ChangeKind::AddVoter,
            Change::Learner(_) => ChangeKind::AddLearner,
            Change::Leaves(_) => ChangeKind::Remove,
        };
        Self { kind, member: raft_id(change.node()) }
    }
}

impl MemberChange {
    pub(crate) fn as_raft(self) -> ConfChange {
        let kind = match self.kind {
            ChangeKind::AddVoter => ConfChangeType::AddNode,
            ChangeKind::AddLearner => ConfChangeType::AddLearnerNode,
            ChangeKind::Remove => ConfChangeType::RemoveNode,
        };
        let mut change = ConfChange { node_id: self.member, ..Default::default() };
        change.set_change_type(kind);
        change
    }

    /// Encodes the change as the protobuf message that the library expects in an entry. Field 2 is the kind, which is
    /// omitted if 0, and field 3 is the member ID. The encoding is written by hand to avoid a protobuf parser.
    pub(crate) fn to_raft(self) -> Vec<u8> {
        let kind = self.as_raft().get_change_type() as u8;
        let mut bytes = if kind == 0 { Vec::new() } else { vec![2 << 3, kind] };
        bytes.push(3 << 3);
        let mut id = self.member;
        while id >= 0x80 {
            bytes.push((id & 0x7f) as u8 | 0x80);
            id >>= 7;
        }
        bytes.push(id as u8);
        bytes
    }

    /// Decodes a result of [`to_raft`](Self::to_raft).
    ///
    /// # Panics
    /// Panics on any other input. These bytes are always produced within this process.
    pub(crate) fn from_raft(bytes: &[u8]) -> Self {
        let (kind, rest) = match bytes {
            [0x10, kind, rest @ ..] => (*kind, rest),
            rest => (0, rest),
        };
        let [0x18, number @ ..] = rest else { panic!("malformed membership change") };
        let member = number.iter().rev().fold(0u64, |id, byte| id << 7 | u64::from(byte & 0x7f));
        let kind = match kind {
            0 => ChangeKind::AddVoter,
            1 => ChangeKind::Remove,
            2 => ChangeKind::AddLearner,
            other => panic!("unknown membership change kind {other}"),
        };
        Self { kind, member }
    }
}

/// Returns the member ID of incarnation 0 of a node.
pub(crate) fn raft_id(node: NodeId) -> MemberId {
    u64::from(node.0) + 1
}

/// Generates a random member ID for a new incarnation of a node.
pub(crate) fn member_id(node: NodeId, rng: &mut Rng) -> MemberId {
    rng.between(1, u64::MAX >> NODE_BITS) << NODE_BITS | raft_id(node)
}

/// Returns the node of a member, or `None` for the library's invalid ID 0.
pub(crate) fn node_id(member: MemberId) -> Option<NodeId> {
    (member as u16).checked_sub(1).map(NodeId)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_round_trips_and_matches_the_library_encoding() {
        let mut rng = machine::Seed::new(1).stream("members");
        for node in [0, 1, 126, 127, 128, 16_383, 65_534].map(NodeId) {
            for member in [raft_id(node), member_id(node, &mut rng)] {
                assert_eq!(node_id(member), Some(node));
                for kind in [ChangeKind::AddVoter, ChangeKind::AddLearner, ChangeKind::Remove] {
                    let change = MemberChange { kind, member };
                    assert_eq!(MemberChange::from_raft(&change.to_raft()), change);
                    assert_eq!(raft_bytes(change.as_raft()), change.to_raft(), "{change:?}");
                }
            }
        }
    }

    /// Returns the library's own encoding of a change, by proposing it in a group of one.
    fn raft_bytes(change: ConfChange) -> Vec<u8> {
        use raft::storage::MemStorage;
        let config = raft::Config { id: 1, election_tick: 10, heartbeat_tick: 1, ..Default::default() };
        let store = MemStorage::new_with_conf_state((vec![1], vec![]));
        let mut node =
            raft::RawNode::new(&config, store, &slog::Logger::root(slog::Discard, slog::o!())).unwrap();
        node.campaign().unwrap();
        node.propose_conf_change(Vec::new(), change).unwrap();
        node.raft.raft_log.unstable_entries().last().unwrap().data.to_vec()
    }
}
