//! Replicates a state machine on several nodes with Raft. Start with the [guide](crate::guide::replication).

mod replica;
mod requests;
mod state_machine;
mod stored;

#[cfg(feature = "http")]
pub(crate) use replica::Sizes;
pub use replica::{ArchivedMessage, COMMAND_BYTES_MAX, Config, Message, Replica, TIMER};
pub use requests::{Error, Outcome, PENDING_MAX};
pub use state_machine::StateMachine;
#[cfg(feature = "http")]
pub(crate) use stored::{PIECE_BYTES_MAX, state_of_survivor};
