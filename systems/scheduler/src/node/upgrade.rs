//! Rolling upgrades. Nodes of two releases must apply the log in the same way, so a release behaves like its predecessor until the log
//! raises the *feature level*. Each node announces the highest level that it supports, and the leader raises the level once all do.
//!
//! Any new operation, snapshot part or effect of an entry needs a new [`LEVEL`](crate::state_machine::LEVEL).

use super::Node;
use crate::state_machine::Operation;
use machine::Instant;

impl Node {
    /// Returns the name of a member that may not support the level `needed`. A node that has never joined counts only if it is running.
    pub(crate) fn outdated_member(&self, needed: u32) -> Option<&str> {
        let mut members = self.member_list().nodes.iter();
        let outdated = members.find(|member| {
            self.peers
                .get(&member.id)
                .is_some_and(|peer| peer.level.map_or(member.has_joined, |level| level < needed))
        });
        outdated.map(|member| &*member.name)
    }

    pub(super) fn raise_level(&mut self, now: Instant) {
        for (level, operation) in [(1, Operation::RaiseLevel(1)), (2, Operation::Level2)] {
            if !self.store.has_level(level) && self.is_leader() && self.outdated_member(level).is_none() {
                self.propose_operation(now, &operation);
            }
        }
    }

    /// Fails with a message for the user if some node might not understand `feature`.
    pub(crate) fn require_upgrade(&self, feature: &str) -> Result<(), String> {
        let outdated = (!self.store.is_upgraded()).then(|| self.outdated_member(1)).flatten();
        outdated.map_or(Ok(()), |name| Err(format!("{feature} needs a newer release on {name}")))
    }
}
