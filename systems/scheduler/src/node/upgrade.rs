//! Rolling upgrades. Nodes of two releases must apply the log in the same way, so a release behaves like its predecessor until the log
//! raises the *feature level*. Each node announces the highest level that it supports, and the leader raises the level once all do.
//!
//! Any new operation, snapshot part or effect of an entry needs a new [`LEVEL`](crate::state_machine::LEVEL).

use super::Node;
use crate::members::ListedNode;
use crate::state_machine::{Operation, Reply};
use machine::Instant;

impl Node {
    /// Returns a member that may not support the level `needed`. A node that has never joined counts only if it is running.
    pub(crate) fn outdated_member(&self, needed: u32) -> Option<&ListedNode> {
        let mut members = self.member_list().nodes.iter();
        members.find(|member| {
            self.peers
                .get(&member.id)
                .is_some_and(|peer| peer.level.map_or(member.has_joined, |level| level < needed))
        })
    }

    pub(super) fn raise_level(&mut self, now: Instant) {
        for (level, operation) in [(1, Operation::RaiseLevel(1)), (2, Operation::Level2)] {
            if !self.store.has_level(level) && self.is_leader() && self.outdated_member(level).is_none() {
                self.propose_operation(now, &operation);
            }
        }
    }

    /// Fails with a reply for the user if some node might not understand `feature`, which needs `level`. The refusal is temporary if that
    /// node has not announced its level yet, as just after the start of a cluster.
    pub(crate) fn require_level(&self, level: u32, feature: &str) -> Result<(), Reply> {
        let outdated = self.outdated_member(level).filter(|_| !self.store.has_level(level));
        let Some(ListedNode { id, name, .. }) = outdated else { return Ok(()) };
        Err(if self.peers[id].level.is_some() {
            Reply::error(409, format!("{feature} needs a newer release on {name}"))
        } else {
            Reply::error(503, format!("{feature} must wait until {name} has reported its release"))
        })
    }
}
