//! Forms a cluster of nodes that all have the same `--join`, which names every one of them.
//!
//! An empty node cannot distinguish a first start from the loss of its disk. The nodes therefore form a cluster only when every one of them
//! answers and is empty. A majority would not be enough, because the missing node may hold the last copy of the data. The node with the
//! first address creates the cluster, and the others [join](super) it as usual.
//!
//! One of the nodes may hold the keys of an unreplicated server. That node makes no offer, so the others wait, and it creates the cluster.

use super::Joining;
use crate::membership::member_list::FOUNDER;
use crate::replication::{Links, Raft, START_UP_TICKS, Shards};
use std::collections::BTreeSet;

impl Joining {
    /// Returns this node's seeds as text, if the node is empty and knows of no cluster. Each node reports this in its status.
    pub(crate) fn offer_to_form(&self, raft: &Raft, shards: &Shards) -> Option<String> {
        self.seeds_to_form(raft, shards).filter(|_| !self.has_data)
    }

    /// Returns this node's seeds as text, if they name all members and the node knows of no cluster.
    pub(super) fn seeds_to_form(&self, raft: &Raft, shards: &Shards) -> Option<String> {
        let is_new = self.newest_member_list(raft).is_empty() && !shards.knows_a_cluster();
        (is_new && self.seeds.name_all_members()).then(|| self.seeds.describe())
    }

    /// Whether this node may still form a cluster. During start-up, it may not have found itself among its seeds yet.
    pub(super) fn may_form(&self, raft: &Raft, shards: &Shards) -> bool {
        self.seeds_to_form(raft, shards).is_some()
            || (self.seeds.all.len() > 1 && self.ticks < START_UP_TICKS)
    }

    /// Returns the reason why the nodes in `offer` cannot form a cluster yet.
    pub(super) fn obstacle_to_forming(&self, offer: &str, links: &Links) -> Option<String> {
        let seeds = &self.seeds;
        if seeds.own.len() > 1 {
            return Some("several of these addresses lead to this node".to_owned());
        }
        let mut processes = BTreeSet::from([links.process]);
        seeds.others().find_map(|seed| {
            let Some((.., status)) = links.dialled().find(|(_, address, _)| *address == seed) else {
                return Some(format!("{seed} does not answer"));
            };
            match status.offer_to_form() {
                _ if !processes.insert(status.process) => {
                    Some(format!("{seed} leads to the same node as another address"))
                }
                Some(theirs) => (theirs != offer).then(|| {
                    format!("{seed} has the addresses {theirs}, and all nodes must spell them alike")
                }),
                None => Some(format!("{seed} has data, or its --join does not name itself and the others")),
            }
        })
    }

    /// Whether this node must now create the cluster for all its seeds.
    pub(super) fn must_form(&self, raft: &Raft, links: &Links, shards: &Shards) -> bool {
        let seeds = &self.seeds;
        (self.has_data || seeds.all.first() == seeds.own.first())
            && self
                .seeds_to_form(raft, shards)
                .is_some_and(|offer| self.obstacle_to_forming(&offer, links).is_none())
    }

    /// Whether this node has created a cluster for its seeds, and they are not voters yet. The node serves no clients in that time, because
    /// their writes would be on too few disks.
    pub(crate) fn is_forming(&self, raft: &Raft, shards: &Shards) -> bool {
        let voters_wanted = self.seeds.all.len().saturating_sub(1) | 1;
        self.may_be_forming
            && raft.me() == FOUNDER
            && raft.member_list().predecessor.is_none()
            && !shards.maps.has_grown()
            && raft.group.members().voters.len() < voters_wanted
    }
}
