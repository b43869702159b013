//! The error of a request to a node, for as long as a caller may still act on the reply.

use crate::exchange::refusal::Refusal;
use reactor::ExitError;
use std::borrow::Borrow;

/// A failed request to a node.
pub(super) struct NodeError {
    pub(super) exit: ExitError,
    /// `None` if the node has not sent an error reply.
    pub(super) refusal: Option<Refusal>,
}

impl From<ExitError> for NodeError {
    fn from(exit: ExitError) -> Self {
        Self { exit, refusal: None }
    }
}

impl From<NodeError> for ExitError {
    fn from(error: NodeError) -> Self {
        error.exit
    }
}

impl Borrow<ExitError> for NodeError {
    fn borrow(&self) -> &ExitError {
        &self.exit
    }
}
