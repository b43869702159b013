//! The trait for replicated data.

/// The data of which every node has a copy. A new cluster starts with the default value.
///
/// Commands and snapshots are stored on disk, so later versions of a program must still understand their formats.
pub trait StateMachine: Default {
    /// The result of a command or query.
    type Output;

    /// Executes a committed command. Every node executes the same commands in the same order, and executes them again
    /// after a restart.
    ///
    /// The new state must depend only on the old state and the command. If a command is invalid, return an error as the output and do not
    /// panic. A panic would stop every node, and would recur at every restart.
    fn apply(&mut self, command: &[u8]) -> Self::Output;

    /// Executes a read-only query, on the node that received it.
    fn query(&self, query: &[u8]) -> Self::Output;

    /// Serializes the whole state. The result must be smaller than 4 GiB.
    fn snapshot(&self) -> Vec<u8>;

    /// Parses a [snapshot](Self::snapshot), which this node or another node may have written. Returning `None` stops this node with an
    /// error message.
    fn restore(snapshot: &[u8]) -> Option<Self>;
}
