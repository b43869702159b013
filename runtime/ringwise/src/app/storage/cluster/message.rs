//! The messages between the nodes of a replicated app. Add new variants at the end, because nodes are upgraded one at a time.

use crate::raft;

/// A message between the nodes of a replicated app.
#[derive(rkyv::Archive, rkyv::Serialize, Debug)]
pub struct NodeMessage(pub(super) Kind);

#[derive(rkyv::Archive, rkyv::Serialize, Debug)]
pub(super) enum Kind {
    Raft(raft::Message),
    Step(Step),
}

/// A step of the protocol with which a node submits a batch.
#[derive(rkyv::Archive, rkyv::Serialize, Debug)]
pub(super) enum Step {
    /// A node asks the leader for a turn. If another node has overtaken its last batch, it gets a longer turn.
    Ask { has_lost: bool },
    /// The leader lets a node run its transactions, as soon as the node has this version of the data.
    Turn { version: u64 },
    /// A node ends its turn without a batch.
    Pass,
    /// A node ends its turn with a command for the state machine.
    Batch(Vec<u8>),
}

impl From<&ArchivedStep> for Step {
    fn from(step: &ArchivedStep) -> Self {
        match step {
            ArchivedStep::Ask { has_lost } => Self::Ask { has_lost: *has_lost },
            ArchivedStep::Turn { version } => Self::Turn { version: version.to_native() },
            ArchivedStep::Pass => Self::Pass,
            ArchivedStep::Batch(command) => Self::Batch(command.to_vec()),
        }
    }
}

impl From<raft::Message> for NodeMessage {
    fn from(message: raft::Message) -> Self {
        Self(Kind::Raft(message))
    }
}
