//! Validates messages against this node's state. The Raft library panics on inconsistent messages, so they are rejected
//! here first.

use crate::group::Group;
use crate::message::{Body, Message, ParseError};
use raft::StateRole;

impl Group {
    /// Returns whether the message should be processed, or an error if it is inconsistent with this node's log.
    pub(crate) fn is_wanted(&mut self, message: &Message) -> Result<bool, ParseError> {
        // A node gets a new member ID when it restarts with an empty disk. Ignore messages that are addressed to its
        // old ID, because their sender assumes that the node still has the entries and votes of the old disk.
        let route = message.route;
        if route.to != self.id || !self.cluster_id().is_some_and(|ours| ours.matches(route.cluster)) {
            return Ok(false);
        }
        let raft = &self.raft().raft;
        let last = raft.raft_log.last_index();
        let is_leader = raft.state == StateRole::Leader;
        let is_stale = message.term < raft.term;
        match &message.body {
            // The commit index in a heartbeat never exceeds the last entry that this node has acknowledged. If the
            // index is beyond the end of the log, this node has lost entries.
            Body::Heartbeat { commit, .. } if !is_stale && *commit > last => Err(ParseError::Contradiction),
            Body::Append { index, log_term, commit, entries } if !is_stale => {
                let committed = raft.raft_log.committed;
                let ours = |index: u64| raft.raft_log.term(index).ok();
                let differs = |index: u64, term: u64| {
                    index <= committed && ours(index).is_some_and(|ours| ours != 0 && ours != term)
                };
                let previous_conflicts = *index <= *commit && differs(*index, *log_term);
                let entry_conflicts =
                    entries.iter().any(|entry| entry.index <= *commit && differs(entry.index, entry.term));
                if previous_conflicts || entry_conflicts { Err(ParseError::Contradiction) } else { Ok(true) }
            }
            Body::Appended { index, .. } if is_leader && !is_stale && *index > last => {
                Err(ParseError::Malformed)
            }
            Body::TimeoutNow => Ok(raft.leader_id == route.from && message.term == raft.term && !is_leader),
            Body::ReadIndex { .. } => Ok(is_leader),
            Body::Part { .. } => Ok(!(is_stale || is_leader && message.term == raft.term)),
            Body::PartArrived { .. } => Ok(is_leader && !is_stale),
            _ => Ok(true),
        }
    }
}
