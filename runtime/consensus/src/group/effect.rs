//! The results that a group reports to its caller.

use crate::members::Members;
use crate::message::Message;
use machine::NodeId;

/// Identifies a proposal of this node. Ids are unique until the node restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProposalId(pub u64);

/// Identifies a read of this node. Ids are unique until the node restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// The Raft role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The node accepts proposals and orders them.
    Leader,
    /// The node follows a leader or is waiting for one.
    Follower,
    /// The node is running an election or a pre-vote.
    Candidate,
}

/// The reason why a proposal or a membership change was refused. Nothing was added to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// This node is not the leader.
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
    },
    /// The leader is transferring leadership, has reached its limit of uncommitted entries, or has a pending membership
    /// change. Retry soon.
    Busy,
    /// The entry is longer than [`Config::entry_max`](crate::Config::entry_max).
    TooLong,
}

/// An action that the caller must perform. Effects must be handled in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a message to the core that owns the group on another node. Delivery need not be reliable.
    Send {
        /// The destination node.
        to: NodeId,
        /// The message to send.
        message: Message,
    },
    /// Apply a committed entry. Every node commits the same entries in the same order.
    Committed {
        /// The entry's log index. Indexes increase, with gaps for the group's internal entries.
        index: u64,
        /// The term of the leader that appended the entry.
        term: u64,
        /// The proposed bytes.
        bytes: Box<[u8]>,
        /// The proposal's id, if this node proposed the entry. The proposal can now be acknowledged.
        ours: Option<ProposalId>,
    },
    /// A proposal of this node will never be reported as committed. Usually the proposal was discarded. However, if this effect directly
    /// follows an [`Effect::Restore`], the proposal may be part of the restored snapshot, so check the restored state.
    ProposalLost {
        /// The proposal's id.
        id: ProposalId,
    },
    /// A read can now be served from the local state, which includes every write that was acknowledged before the read began.
    ReadReady {
        /// The read's id.
        id: ReadId,
    },
    /// Replace the local state with a snapshot that another node offered ([`Group::offer_snapshot`](crate::Group::offer_snapshot)).
    Restore {
        /// The index of the last entry that the snapshot includes.
        index: u64,
        /// The serialized state.
        bytes: Box<[u8]>,
    },
    /// The role, the leader or the term has changed.
    Role {
        /// This node's role.
        role: Role,
        /// The current leader, if known.
        leader: Option<NodeId>,
        /// The current term.
        term: u64,
    },
    /// This node is the leader and has applied every entry that was committed before its election. Wait for this effect
    /// before making decisions from the local state. Until then, the state may lack writes that an earlier leader
    /// acknowledged.
    Leads {
        /// The term of this leadership.
        term: u64,
    },
    /// The membership has changed.
    Members(Members),
    /// A follower needs a snapshot. Serialize the current state and pass it to [`Group::offer_snapshot`](crate::Group::offer_snapshot). This effect
    /// is repeated whenever another snapshot is needed.
    SnapshotWanted,
}
