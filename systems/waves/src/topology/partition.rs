//! Assigns units to cores. A partition holds the units of one core, together with their neighbours.
//!
//! A partition is immutable. Adding a unit or replacing the network creates a new partition, and running waves keep the old
//! partition. An *edge* is one unit's end of a link. The edges of all units of the partition are stored in one array, so that a
//! wave over a hundred thousand links reads memory sequentially.

use super::{Network, UnitId};
use machine::{CoreId, NodeId, ShardInfo};
use state::hash::hash64;
use state::ring::Ring;

/// A unit, identified by its index among the units of its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LocalId(pub u32);

impl LocalId {
    /// Returns the id as a `usize`.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// Where a unit is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The unit's core.
    pub core: CoreId,
    /// The unit's index on that core.
    pub local: LocalId,
}

/// A unit's role in a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkRole {
    /// The unit is the neighbour's parent.
    Parent,
    /// The unit is the neighbour's child.
    Child,
}

/// The size of a connected component of the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ComponentSize {
    /// The number of units.
    pub units: u32,
    /// The number of links.
    pub links: u32,
}

/// The rule that assigns units to cores.
#[derive(Clone, Debug)]
pub enum Placement {
    /// Many units per core, assigned by consistent hashing of the unit's number.
    HashRing(Ring),
    /// One unit per process. Process `n + 1` has unit `n`, and process 0 has none.
    ProcessPerUnit,
}

impl Placement {
    /// Creates a placement over all cores of a node.
    #[must_use]
    pub fn hash_ring(shard: ShardInfo) -> Self {
        let members: Vec<_> = shard.all_cores().map(|core| (NodeId(0), core)).collect();
        Self::HashRing(Ring::new(&members))
    }

    pub(crate) fn core_of(&self, unit: UnitId) -> CoreId {
        match self {
            Self::HashRing(ring) => {
                ring.owner(hash64(&unit.0.to_le_bytes(), 0)).map_or(CoreId(0), |(_, core)| core)
            }
            Self::ProcessPerUnit => CoreId(unit.0 as u16 + 1),
        }
    }
}

/// One core's units with their neighbours, and the locations of all other units.
#[derive(Clone, Debug)]
pub struct Partition {
    core: CoreId,
    locations: Vec<Location>,
    units: Vec<UnitId>,
    /// The index of each local unit's first edge, followed by the total number of edges.
    offsets: Vec<u32>,
    /// The neighbour at the other end of each edge. Both this vector and `roles` are indexed by edge.
    neighbours: Vec<u32>,
    roles: Vec<LinkRole>,
    /// Each unit's index into `component_sizes`.
    components: Vec<u32>,
    component_sizes: Vec<ComponentSize>,
}

impl Partition {
    /// The partition of the core `shard.core`.
    #[must_use]
    pub fn new(network: &Network, shard: ShardInfo, placement: &Placement) -> Self {
        let mut counts = vec![0u32; usize::from(shard.cores)];
        let locations: Vec<Location> = (0..network.units().len() as u32)
            .map(|unit| {
                let core = placement.core_of(UnitId(unit));
                let local = LocalId(counts[core.index()]);
                counts[core.index()] += 1;
                Location { core, local }
            })
            .collect();
        let units: Vec<UnitId> = (0..locations.len() as u32)
            .map(UnitId)
            .filter(|unit| locations[unit.index()].core == shard.core)
            .collect();
        let (offsets, neighbours, roles) = edges(network, &locations, shard.core, units.len());
        let (components, component_sizes) = components(network);
        let core = shard.core;
        Self { core, locations, units, offsets, neighbours, roles, components, component_sizes }
    }

    pub(crate) fn network_len(&self) -> usize {
        self.locations.len()
    }

    /// Returns a unit's location, or `None` if the unit does not exist.
    #[must_use]
    pub fn location(&self, unit: UnitId) -> Option<Location> {
        self.locations.get(unit.index()).copied()
    }

    /// Returns a unit's local id, or `None` if the unit is not on this core.
    pub(crate) fn local(&self, unit: UnitId) -> Option<LocalId> {
        self.location(unit).filter(|location| location.core == self.core).map(|location| location.local)
    }

    pub(crate) fn unit(&self, local: LocalId) -> UnitId {
        self.units[local.index()]
    }

    /// The units of this core, in order.
    #[must_use]
    pub fn units(&self) -> &[UnitId] {
        &self.units
    }

    /// How many edges the units of this core have. An edge is one end of a link; edges are numbered from 0.
    pub(crate) fn edge_count(&self) -> usize {
        self.neighbours.len()
    }

    pub(crate) fn edges_of(&self, local: LocalId) -> core::ops::Range<usize> {
        self.offsets[local.index()] as usize..self.offsets[local.index() + 1] as usize
    }

    pub(crate) fn neighbour(&self, edge: usize) -> UnitId {
        UnitId(self.neighbours[edge])
    }

    /// Returns the role of the local unit at this edge.
    pub(crate) fn role(&self, edge: usize) -> LinkRole {
        self.roles[edge]
    }

    /// Returns the edge from the unit `local` to `neighbour`, or `None` if the two are not linked.
    pub(crate) fn edge_to(&self, local: LocalId, neighbour: UnitId) -> Option<usize> {
        let edges = self.edges_of(local);
        let neighbours = &self.neighbours[edges.clone()];
        // A short list fits in a cache line or two, where a linear search is faster than a binary search.
        let found = if neighbours.len() <= 16 {
            neighbours.iter().position(|unit| *unit == neighbour.0)
        } else {
            neighbours.binary_search(&neighbour.0).ok()
        };
        found.map(|index| edges.start + index)
    }

    /// The size of the connected component of a unit.
    #[must_use]
    pub fn component_size(&self, unit: UnitId) -> ComponentSize {
        let component = self.components.get(unit.index());
        component.map_or(ComponentSize::default(), |component| self.component_sizes[*component as usize])
    }

    /// Whether there is a path between two units.
    #[must_use]
    pub fn are_connected(&self, one: UnitId, other: UnitId) -> bool {
        self.components[one.index()] == self.components[other.index()]
    }
}

/// Builds the `offsets`, `neighbours` and `roles` arrays of a partition. The edges are sorted by unit, and then by
/// neighbour.
fn edges(
    network: &Network,
    locations: &[Location],
    core: CoreId,
    units: usize,
) -> (Vec<u32>, Vec<u32>, Vec<LinkRole>) {
    let mut found: Vec<(LocalId, u32, LinkRole)> = Vec::new();
    for (a, b) in network.links() {
        for (unit, neighbour, role) in [(a, b, LinkRole::Parent), (b, a, LinkRole::Child)] {
            let location = locations[unit.index()];
            if location.core == core {
                found.push((location.local, neighbour.0, role));
            }
        }
    }
    found.sort_unstable_by_key(|(local, neighbour, _)| (*local, *neighbour));
    let mut offsets = vec![0u32; units + 1];
    for (local, _, _) in &found {
        offsets[local.index() + 1] += 1;
    }
    for index in 0..units {
        offsets[index + 1] += offsets[index];
    }
    (offsets, found.iter().map(|found| found.1).collect(), found.iter().map(|found| found.2).collect())
}

/// Returns each unit's component and each component's size. A component is identified by its lowest-numbered unit.
fn components(network: &Network) -> (Vec<u32>, Vec<ComponentSize>) {
    let mut leaders = leaders(network.units().len() as u32, network.links().iter().map(|(a, b)| (a.0, b.0)));
    let mut sizes = vec![ComponentSize::default(); leaders.len()];
    for unit in 0..leaders.len() as u32 {
        let component = leader(&mut leaders, unit);
        sizes[component as usize].units += 1;
    }
    for (a, _) in network.links() {
        sizes[leaders[a.index()] as usize].links += 1;
    }
    (leaders, sizes)
}

/// Builds a union-find structure of the connected components. [`leader`] looks up a unit's component.
pub(super) fn leaders(count: u32, links: impl Iterator<Item = (u32, u32)>) -> Vec<u32> {
    let mut leaders: Vec<u32> = (0..count).collect();
    for (a, b) in links {
        let (a, b) = (leader(&mut leaders, a), leader(&mut leaders, b));
        leaders[a.max(b) as usize] = a.min(b);
    }
    leaders
}

/// Returns the lowest-numbered unit of `unit`'s component, and compresses the path for later calls.
pub(super) fn leader(leaders: &mut [u32], unit: u32) -> u32 {
    let mut at = unit;
    while leaders[at as usize] != at {
        leaders[at as usize] = leaders[leaders[at as usize] as usize];
        at = leaders[at as usize];
    }
    leaders[unit as usize] = at;
    at
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::plain_units;

    fn shard(core: u16, cores: u16) -> ShardInfo {
        ShardInfo { node: NodeId(0), core: CoreId(core), cores }
    }

    #[test]
    fn every_unit_has_one_location_and_all_its_links() {
        let links: Vec<(u32, u32)> = (1..200).map(|unit| (unit / 2, unit)).collect();
        let network = Network::new(plain_units(200, 1), &links).unwrap();
        for cores in [1, 3] {
            let placement = Placement::hash_ring(shard(0, cores));
            let partitions: Vec<Partition> =
                (0..cores).map(|core| Partition::new(&network, shard(core, cores), &placement)).collect();
            assert_eq!(partitions.iter().map(|partition| partition.units().len()).sum::<usize>(), 200);
            assert_eq!(partitions.iter().map(Partition::edge_count).sum::<usize>(), 2 * links.len());
            for (a, b) in &links {
                for (unit, neighbour, role) in [(*a, *b, LinkRole::Parent), (*b, *a, LinkRole::Child)] {
                    let location = partitions[0].location(UnitId(unit)).unwrap();
                    let partition = &partitions[location.core.index()];
                    assert_eq!(partition.unit(location.local), UnitId(unit));
                    let edge = partition.edge_to(location.local, UnitId(neighbour)).unwrap();
                    assert_eq!((partition.neighbour(edge), partition.role(edge)), (UnitId(neighbour), role));
                    assert!(partition.edge_to(location.local, UnitId(unit)).is_none());
                }
            }
        }
    }

    #[test]
    fn components_contain_the_units_connected_by_a_path() {
        let network = Network::new(plain_units(6, 1), &[(4, 2), (2, 0), (5, 3)]).unwrap();
        let partition = Partition::new(&network, shard(0, 1), &Placement::hash_ring(shard(0, 1)));
        assert_eq!(partition.component_size(UnitId(4)), ComponentSize { units: 3, links: 2 });
        assert_eq!(partition.component_size(UnitId(1)), ComponentSize { units: 1, links: 0 });
        assert!(
            partition.are_connected(UnitId(0), UnitId(4)) && !partition.are_connected(UnitId(0), UnitId(5))
        );
    }
}
