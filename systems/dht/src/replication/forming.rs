//! Forms a cluster of nodes that all have the same `--join`, which names every one of them.
//!
//! An empty node cannot distinguish a first start from the loss of its disk. The nodes therefore form a cluster only when every one of them
//! answers and is empty. A majority would not be enough, because the missing node may hold the last copy of the data. The node with the
//! first address creates the cluster, and the others [join](super::joining) it as usual.
//!
//! One of the nodes may hold the keys of an unreplicated server. That node makes no offer, so the others wait, and it creates the cluster.

use super::Replica;
use crate::membership::member_list::FOUNDER;
use crate::replication::links::process_id;
use std::collections::BTreeSet;

impl Replica {
    /// Returns this node's seeds as text, if the node is empty and knows of no cluster. Each node reports this in its status.
    pub(super) fn offer_to_form(&self) -> Option<String> {
        self.seeds_to_form().filter(|_| !self.joining.has_data)
    }

    /// Returns this node's seeds as text, if they name all members and the node knows of no cluster.
    pub(super) fn seeds_to_form(&self) -> Option<String> {
        let is_new = self.newest_member_list().is_empty() && !self.shards.knows_a_cluster();
        (is_new && self.joining.seeds.name_all_members()).then(|| self.joining.seeds.describe())
    }

    /// Whether this node may still form a cluster. During start-up, it may not have found itself among its seeds yet.
    pub(super) fn may_form(&self) -> bool {
        self.seeds_to_form().is_some() || (self.joining.seeds.all.len() > 1 && !self.is_past_start_up())
    }

    /// Returns the reason why the nodes in `offer` cannot form a cluster yet.
    pub(super) fn obstacle_to_forming(&self, offer: &str) -> Option<String> {
        let seeds = &self.joining.seeds;
        if seeds.own.len() > 1 {
            return Some("several of these addresses lead to this node".to_owned());
        }
        let mut processes = BTreeSet::from([process_id(&self.config)]);
        seeds.others().find_map(|seed| {
            let Some((.., status)) = self.links.dialled().find(|(_, address, _)| *address == seed) else {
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
    pub(super) fn must_form(&self) -> bool {
        let seeds = &self.joining.seeds;
        (self.joining.has_data || seeds.all.first() == seeds.own.first())
            && self.seeds_to_form().is_some_and(|offer| self.obstacle_to_forming(&offer).is_none())
    }

    /// Whether this node has created a cluster for its seeds, and they are not voters yet. The node serves no clients in that time, because
    /// their writes would be on too few disks.
    pub(super) fn is_forming(&self) -> bool {
        let voters_wanted = self.joining.seeds.all.len().saturating_sub(1) | 1;
        self.joining.may_be_forming
            && self.me() == FOUNDER
            && self.member_list().predecessor.is_none()
            && !self.shards.has_grown()
            && self.group.members().voters.len() < voters_wanted
    }
}
