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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::members::member::{Member, NodeKind};
    use crate::node::CORE;
    use crate::state_machine::LEVEL;
    use machine::{Address, NodeId, Seed, ShardInfo};

    #[test]
    fn a_feature_is_refused_until_every_member_has_announced_its_level() {
        let kind = NodeKind::Server;
        let member = |id| Member {
            node: NodeId(id),
            name: kind.node_name(id).into(),
            kind,
            http: Address::Ip(([127, 0, 0, 1], 3000 + id).into()),
        };
        let shard = ShardInfo { node: NodeId(1), core: CORE, cores: 1 };
        let mut node = Node::new(&Config::new(vec![member(1), member(2)]), shard, Seed::new(1));
        for (announced, expected) in [
            (None, Err(Reply::error(503, "mail must wait until node-2 has reported its release"))),
            (Some(LEVEL - 1), Err(Reply::error(409, "mail needs a newer release on node-2"))),
            (Some(LEVEL), Ok(())),
        ] {
            node.peers.entry(2).or_default().level = announced;
            assert_eq!(node.require_level(LEVEL, "mail"), expected);
        }
    }
}
