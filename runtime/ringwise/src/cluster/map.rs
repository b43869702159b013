//! The map of the cluster: its nodes, its sets, and the copies of their partitions.
//!
//! The map is itself replicated, as the only key of a partition with a copy on every node. That partition's group has an
//! [identity](consensus::Group::with_founders), so it handles the founding of the cluster and the loss of a disk by itself.

use super::config::NODES_MAX;
use super::error::invalid_input;
use super::placement::{PartitionCopy, Placement, Status, place};
use super::store::State;
use rkyv::{Archive, Deserialize, Serialize};
use std::io;

/// The name of the map's own set. The name of another set has no dot.
pub(super) const MAP_SET: &str = "cluster.map";
/// The maximum number of partitions in all sets together. The map must fit into one message.
pub const PARTITIONS_MAX: usize = 16_384;
/// A node's `disk` until it has joined for the first time.
pub(super) const NO_DISK: u64 = 0;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Map {
    /// A random number that identifies the cluster, or 0 until a node has joined.
    pub(super) cluster: u64,
    /// Counts the changes.
    pub(super) version: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) removed: Vec<u16>,
    pub(super) sets: Vec<Set>,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) number: u16,
    pub(super) address: String,
    /// The random ID of the node's directory. A process runs the node's copies only if it has that directory.
    pub(super) disk: u64,
    pub(super) is_leaving: bool,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(super) struct Set {
    pub(super) name: String,
    pub(super) copies: u8,
    /// The sizes of the archived state, command and reply. An archive cannot be read as a type of another size.
    pub(super) sizes: [u32; 3],
    pub(super) partitions: Vec<Placement>,
}

/// A change that is not possible has no effect. Its sender finds that out by reading the map.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub(super) enum Change {
    /// Adds a node, or updates its address and disk. `replaces` keeps a late request from a lost disk from displacing its successor.
    Join {
        node: Node,
        replaces: u64,
        founders: Vec<Node>,
    },
    Leave(u16),
    Create(Set),
    Settle(Vec<Settled>),
}

/// A leader's report that its group consists of exactly the wanted copies of a placement.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub(super) struct Settled {
    pub(super) set: String,
    pub(super) partition: u16,
    pub(super) placement: Placement,
}

impl State for Map {
    /// The number is the cluster that the sender knows, or 0.
    type Write = (u64, Change);
    type Read = ();
    type Reply = Option<Self>;

    fn write(&mut self, (cluster, change): (u64, Change)) -> Option<Self> {
        if cluster != 0 && cluster != self.cluster {
            return None;
        }
        let before = self.clone();
        match change {
            Change::Join { node, replaces, founders } => self.join(node, replaces, founders),
            Change::Leave(number) => {
                if self.has_staying_node_besides(number) {
                    self.nodes.iter_mut().for_each(|node| node.is_leaving |= node.number == number);
                    self.place_all();
                }
            }
            Change::Create(set) => {
                if self.set(&set.name).is_none() && set.partitions.len() <= self.free_partitions() {
                    self.sets.push(set);
                    self.place_all();
                }
            }
            Change::Settle(reports) => reports.into_iter().for_each(|report| self.settle(report)),
        }
        self.version += u64::from(*self != before);
        None
    }

    fn read(&self, (): ()) -> Option<Self> {
        Some(self.clone())
    }
}

impl Set {
    /// Fails unless a program with these settings can use the set.
    pub(super) fn check(&self, partitions: usize, sizes: [u32; 3]) -> io::Result<()> {
        let Self { name, sizes: stored, .. } = self;
        if self.partitions.len() != partitions {
            return Err(invalid_input(format!(
                "the set {name} has {} partitions, not {partitions}",
                self.partitions.len()
            )));
        }
        if *stored != sizes {
            return Err(invalid_input(format!(
                "the set {name} was created with other types: its state, command and reply have {stored:?} bytes, not {sizes:?}"
            )));
        }
        Ok(())
    }
}

impl Map {
    pub(super) fn succeeds(&self, other: &Self) -> bool {
        self.version > other.version && (other.cluster == 0 || other.cluster == self.cluster)
    }

    /// Logs how the nodes differ from those of an earlier map.
    pub(super) fn log_changes(&self, earlier: &Self) {
        for node in self.nodes.iter().filter(|node| node.disk != NO_DISK) {
            let event = match earlier.node(node.number).filter(|old| old.disk != NO_DISK) {
                None => "has joined",
                Some(old) if old.disk != node.disk => "has a new disk",
                Some(old) if old.is_leaving != node.is_leaving => "is leaving",
                Some(_) => continue,
            };
            log::info!("node {} at {:?} {event}", node.number, node.address);
        }
        for node in earlier.nodes.iter().filter(|node| self.node(node.number).is_none()) {
            log::info!("node {} has been removed, and can be switched off", node.number);
        }
    }

    pub(super) fn free_partitions(&self) -> usize {
        PARTITIONS_MAX - self.sets.iter().map(|set| set.partitions.len()).sum::<usize>()
    }

    pub(super) fn has_staying_node_besides(&self, number: u16) -> bool {
        self.nodes.iter().any(|node| node.number != number && !node.is_leaving)
    }

    pub(super) fn node(&self, number: u16) -> Option<&Node> {
        self.nodes.iter().find(|node| node.number == number)
    }

    pub(super) fn set(&self, name: &str) -> Option<&Set> {
        self.sets.iter().find(|set| set.name == name)
    }

    /// Describes one thing that has yet to happen before all copies are in place, or before those of one node are gone.
    pub(super) fn next_step(&self, of_node: Option<u16>) -> Option<String> {
        let is_meant = |node: u16| of_node.is_none_or(|meant| meant == node);
        let mut placements =
            self.sets.iter().flat_map(|set| set.partitions.iter().enumerate().map(move |it| (set, it)));
        let is_moving = |placement: &Placement| {
            !placement.is_settled() && placement.copies.iter().any(|copy| is_meant(copy.node))
        };
        if let Some((Set { name, .. }, (partition, placement))) =
            placements.find(|(_, (_, placement))| is_moving(placement))
        {
            let nodes = Vec::from_iter(placement.running().map(|copy| copy.node));
            return Some(format!(
                "partition {partition} of the set {name} to move, which needs that set open on the nodes {nodes:?}"
            ));
        }
        let node = self
            .nodes
            .iter()
            .find(|node| is_meant(node.number) && (node.is_leaving || node.disk == NO_DISK))?;
        Some(format!("node {} to {}", node.number, if node.is_leaving { "leave" } else { "join" }))
    }

    /// Returns the placement of the map itself, in which a copy's ID is its node. A node leaves it last, after all its other copies.
    pub(super) fn own_placement(&self) -> Placement {
        let copies =
            || self.sets.iter().flat_map(|set| &set.partitions).flat_map(|placement| &placement.copies);
        let copy = |&Node { number, is_leaving, .. }: &Node| {
            let is_free = is_leaving && copies().all(|copy| copy.node != number);
            PartitionCopy {
                id: number,
                node: number,
                status: if is_free { Status::Leaving } else { Status::Voting },
            }
        };
        Placement { copies: self.nodes.iter().map(copy).collect(), ..Placement::default() }
    }

    fn join(&mut self, node: Node, replaces: u64, founders: Vec<Node>) {
        if self.cluster == 0 {
            (self.cluster, self.nodes) = (node.disk, founders);
        }
        let is_full = self.nodes.len() >= NODES_MAX;
        match self.nodes.iter_mut().find(|known| known.number == node.number) {
            Some(known) if known.disk == replaces => {
                if known.disk != NO_DISK && known.disk != node.disk {
                    let placements = self.sets.iter_mut().flat_map(|set| &mut set.partitions);
                    let copies = placements.flat_map(|placement| &mut placement.copies);
                    copies
                        .filter(|copy| copy.node == node.number)
                        .for_each(|copy| copy.status = Status::Lost);
                }
                (known.address, known.disk) = (node.address, node.disk);
            }
            None if !is_full && !self.removed.contains(&node.number) => self.nodes.push(node),
            Some(_) | None => return,
        }
        self.place_all();
    }

    fn place_all(&mut self) {
        let staying: Vec<_> =
            self.nodes.iter().filter(|node| !node.is_leaving).map(|node| node.number).collect();
        self.sets.iter_mut().for_each(|set| place(&set.name, &mut set.partitions, set.copies, &staying));
    }

    /// A report counts only if the placement has not changed since.
    fn settle(&mut self, Settled { set, partition, placement }: Settled) {
        if set == MAP_SET {
            for copy in placement.copies.iter().filter(|copy| !copy.status.is_wanted()) {
                self.removed.extend(
                    self.nodes.extract_if(.., |node| node.number == copy.node).map(|node| node.number),
                );
            }
        } else if let Some(set) = self.sets.iter_mut().find(|known| known.name == set)
            && let Some(current) =
                set.partitions.get_mut(usize::from(partition)).filter(|it| **it == placement)
        {
            current.copies.retain(|copy| copy.status.is_wanted());
            current.copies.iter_mut().for_each(|copy| copy.status = Status::Voting);
        }
    }
}
