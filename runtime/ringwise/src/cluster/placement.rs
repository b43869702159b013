//! The copies of one partition, and their places on the consistent-hash ring of the nodes.
//!
//! Raft is only safe if no member forgets a vote or an entry. A member is therefore not a node but a *copy*, whose ID the partition never
//! uses again. A node that has lost its disk, or has dropped its copy, gets a new ID, and catches up before it votes.

use machine::{CoreId, NodeId};
use rkyv::{Archive, Deserialize, Serialize};
use state::hash::hash64;
use state::ring::Ring;
use std::collections::BTreeMap;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Placement {
    /// The first copy is the preferred leader.
    pub(super) copies: Vec<PartitionCopy>,
    /// The copies with lower IDs than this one are the first voters.
    pub(super) founders: u16,
    pub(super) next_id: u16,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(super) struct PartitionCopy {
    pub(super) id: u16,
    pub(super) node: u16,
    pub(super) status: Status,
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// The leader adds the copy, and promotes it when it has caught up.
    Joining,
    Voting,
    /// The leader removes the copy once no other is joining. It runs until the leader has reported that.
    Leaving,
    /// The copy's disk is gone, so the leader removes it first.
    Lost,
}

impl Status {
    pub(super) fn is_wanted(self) -> bool {
        matches!(self, Self::Joining | Self::Voting)
    }
}

impl Placement {
    pub(super) fn copy(&self, id: u16) -> Option<&PartitionCopy> {
        self.copies.iter().find(|copy| copy.id == id)
    }

    /// Returns the copies whose disks exist. A node has at most one.
    pub(super) fn running(&self) -> impl Iterator<Item = &PartitionCopy> {
        self.copies.iter().filter(|copy| copy.status != Status::Lost)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.copies.iter().all(|copy| copy.status == Status::Voting)
    }

    /// Makes these nodes the wanted ones, with the first as the preferred leader.
    fn move_to(&mut self, nodes: &[u16]) {
        for copy in self.copies.iter_mut().filter(|copy| copy.status != Status::Lost) {
            copy.status = match (nodes.contains(&copy.node), copy.status) {
                (false, _) => Status::Leaving,
                (true, Status::Leaving) => Status::Joining,
                (true, status) => status,
            };
        }
        let is_new = self.next_id == 0;
        for node in nodes {
            // Raft has no member 65,535, so a partition can get that many copies in its life.
            if self.running().all(|copy| copy.node != *node) && self.next_id < u16::MAX {
                let status = if is_new { Status::Voting } else { Status::Joining };
                self.copies.push(PartitionCopy { id: self.next_id, node: *node, status });
                self.next_id += 1;
            }
        }
        if is_new {
            self.founders = self.next_id;
        }
        self.copies.sort_by_key(|copy| (!copy.status.is_wanted(), copy.node != nodes[0], copy.id));
    }
}

/// Places each partition on the first `copies` nodes after it on the ring. Of these, the one that leads the fewest partitions leads it.
pub(super) fn place(set: &str, partitions: &mut [Placement], copies: u8, nodes: &[u16]) {
    let ring = Ring::new(&nodes.iter().map(|node| (NodeId(*node), CoreId(0))).collect::<Vec<_>>());
    let count = usize::from(copies).min(nodes.len());
    let mut leaders = BTreeMap::<u16, usize>::new();
    for (partition, placement) in partitions.iter_mut().enumerate() {
        let mut chosen = Vec::new();
        for member in ring.walk(hash64(set.as_bytes(), partition as u64)) {
            let node = ring.members()[member].0.0;
            chosen.extend((!chosen.contains(&node)).then_some(node));
            if chosen.len() == count {
                break;
            }
        }
        chosen.sort_by_key(|node| leaders.get(node).copied());
        *leaders.entry(chosen[0]).or_default() += 1;
        placement.move_to(&chosen);
    }
}
