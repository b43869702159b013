//! The graph: units, and the links between them, in the order in which they were added.
//!
//! Units and links are never removed from a graph. A unit keeps its number when it is killed, and a link stays in the graph when
//! it is cut, so a wave that runs during a change cannot confuse two units. A link (a, b) makes b a child of a. All algorithms
//! except `Directed` use links in both directions.

pub(crate) mod change;
pub(crate) mod file;
pub(crate) mod generator;
pub(crate) mod partition;
pub(crate) mod request;
pub(crate) mod state;

pub(crate) use change::NetworkChange;
pub(crate) use state::NetworkState;

use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of units. At this limit, a unit's number still fits in two bytes, and a bitmap of all units takes 8 KiB.
pub const UNITS_MAX: usize = 65_536;

/// The maximum number of links.
pub(crate) const LINKS_MAX: usize = 1 << 20;

/// The maximum number of CPUs of a unit.
pub(crate) const CPU_MAX: u32 = 4096;

/// The maximum length of a unit's name in bytes.
pub(crate) const NAME_MAX: usize = 64;

/// A unit, by its position in [`Network::units`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnitId(pub u32);

impl UnitId {
    /// Returns the id as a `usize`.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// A unit's properties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitSpec {
    /// The unit's display name.
    pub name: String,
    /// The port that identifies the unit in requests, even if the unit does not listen on it.
    pub port: u16,
    /// The number of tasks that the unit runs concurrently.
    pub cpu: u32,
}

/// The reason why units and links do not form a valid network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetworkError {
    /// The network has no units.
    Empty,
    /// More than [`UNITS_MAX`] units or [`LINKS_MAX`] links.
    TooLarge,
    /// A link refers to a unit that does not exist, or links a unit to itself.
    BadLink(u32, u32),
    /// Two units have this port.
    DuplicatePort(u16),
    /// The unit with this name has no CPUs, or more than [`CPU_MAX`].
    BadCpu(String),
    /// This name is empty or longer than [`NAME_MAX`] bytes.
    BadName(String),
}

impl std::error::Error for NetworkError {}

impl core::fmt::Display for NetworkError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Empty => f.write_str("a network must have at least one unit"),
            Self::TooLarge => write!(f, "a network may have at most {UNITS_MAX} units and {LINKS_MAX} links"),
            Self::BadLink(a, b) => {
                write!(f, "the link from {a} to {b} does not join two units of the network")
            }
            Self::DuplicatePort(port) => write!(f, "two units have port {port}"),
            Self::BadCpu(name) => write!(f, "unit {name:?} must have between 1 and {CPU_MAX} CPUs"),
            Self::BadName(name) => write!(f, "a unit's name must have 1 to {NAME_MAX} bytes: {name:?}"),
        }
    }
}

/// A graph of units and links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    units: Vec<UnitSpec>,
    links: Vec<(UnitId, UnitId)>,
    by_port: BTreeMap<u16, UnitId>,
}

impl Network {
    /// Creates a network. A link that is listed twice, in either direction, counts once.
    ///
    /// # Errors
    /// Returns the first [`NetworkError`] found.
    pub fn new(units: Vec<UnitSpec>, links: &[(u32, u32)]) -> Result<Self, NetworkError> {
        if units.is_empty() {
            return Err(NetworkError::Empty);
        }
        if units.len() > UNITS_MAX || links.len() > LINKS_MAX {
            return Err(NetworkError::TooLarge);
        }
        let mut network = Self::default();
        for spec in units {
            network.push(spec)?;
        }
        let mut seen = BTreeSet::new();
        for &(a, b) in links {
            let count = network.units.len() as u32;
            if a == b || a >= count || b >= count {
                return Err(NetworkError::BadLink(a, b));
            }
            if seen.insert((a.min(b), a.max(b))) {
                network.links.push((UnitId(a), UnitId(b)));
            }
        }
        Ok(network)
    }

    fn push(&mut self, spec: UnitSpec) -> Result<UnitId, NetworkError> {
        if spec.name.is_empty() || spec.name.len() > NAME_MAX {
            return Err(NetworkError::BadName(spec.name));
        }
        if spec.cpu == 0 || spec.cpu > CPU_MAX {
            return Err(NetworkError::BadCpu(spec.name));
        }
        if self.by_port.contains_key(&spec.port) {
            return Err(NetworkError::DuplicatePort(spec.port));
        }
        let id = UnitId(self.units.len() as u32);
        self.by_port.insert(spec.port, id);
        self.units.push(spec);
        Ok(id)
    }

    /// Adds a unit with links to the units in `linked_to`.
    ///
    /// # Errors
    /// Returns a [`NetworkError`] and leaves the network unchanged if the unit or a link is invalid.
    pub(crate) fn add(&mut self, spec: UnitSpec, linked_to: &[UnitId]) -> Result<UnitId, NetworkError> {
        if self.units.len() >= UNITS_MAX || self.links.len() + linked_to.len() > LINKS_MAX {
            return Err(NetworkError::TooLarge);
        }
        if let Some(wrong) = linked_to.iter().find(|unit| unit.index() >= self.units.len()) {
            return Err(NetworkError::BadLink(wrong.0, self.units.len() as u32));
        }
        let id = self.push(spec)?;
        for (index, unit) in linked_to.iter().enumerate() {
            if !linked_to[..index].contains(unit) {
                self.links.push((*unit, id));
            }
        }
        Ok(id)
    }

    /// All units, by id.
    #[must_use]
    pub fn units(&self) -> &[UnitSpec] {
        &self.units
    }

    /// All links, in the order in which they were added.
    #[must_use]
    pub fn links(&self) -> &[(UnitId, UnitId)] {
        &self.links
    }

    /// The properties of a unit.
    #[must_use]
    pub(crate) fn spec(&self, unit: UnitId) -> Option<&UnitSpec> {
        self.units.get(unit.index())
    }

    /// Returns the units that can be reached from the unit `from` over links for which `is_open` is true. The result includes `from`.
    pub(crate) fn reachable(
        &self,
        from: UnitId,
        is_open: impl Fn(UnitId, UnitId) -> bool,
    ) -> BTreeSet<UnitId> {
        let mut neighbours: BTreeMap<UnitId, Vec<UnitId>> = BTreeMap::new();
        for (a, b) in self.links.iter().filter(|(a, b)| is_open(*a, *b)) {
            neighbours.entry(*a).or_default().push(*b);
            neighbours.entry(*b).or_default().push(*a);
        }
        let (mut reached, mut queue) = (BTreeSet::new(), vec![from]);
        while let Some(unit) = queue.pop() {
            if reached.insert(unit) {
                queue.extend(neighbours.get(&unit).into_iter().flatten());
            }
        }
        reached
    }

    pub(crate) fn by_port(&self, port: u16) -> Option<UnitId> {
        self.by_port.get(&port).copied()
    }

    /// Returns the port after the highest one in use, or `None` if port 65535 is in use.
    pub(crate) fn next_port(&self) -> Option<u16> {
        self.by_port.last_key_value().and_then(|(port, _)| port.checked_add(1))
    }

    /// The ports of a unit's children.
    pub(crate) fn children(&self, unit: UnitId) -> Vec<u16> {
        let children = self.links.iter().filter(|(a, _)| *a == unit);
        children.map(|(_, b)| self.units[b.index()].port).collect()
    }
}

/// Returns `count` units named `unit-0`, `unit-1` and so on, with `cpu` CPUs each. Their ports start at 8000, or at 0 if there are more
/// than 57,000 units, so that no port exceeds 65,535.
#[must_use]
pub fn plain_units(count: usize, cpu: u32) -> Vec<UnitSpec> {
    let first = if count <= 57_000 { 8000 } else { 0 };
    (0..count.min(UNITS_MAX))
        .map(|index| UnitSpec { name: format!("unit-{index}"), port: (first + index) as u16, cpu })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_link_counts_once() {
        let network = Network::new(plain_units(3, 1), &[(0, 1), (1, 0), (1, 2)]).unwrap();
        assert_eq!(network.links(), [(UnitId(0), UnitId(1)), (UnitId(1), UnitId(2))]);
        assert_eq!(network.children(UnitId(1)), [8002]);
    }

    #[test]
    fn errors_name_the_cause() {
        #[track_caller]
        fn check(units: Vec<UnitSpec>, links: &[(u32, u32)], expected: NetworkError) {
            assert_eq!(Network::new(units, links), Err(expected));
        }
        check(Vec::new(), &[], NetworkError::Empty);
        check(plain_units(2, 1), &[(0, 2)], NetworkError::BadLink(0, 2));
        check(plain_units(2, 1), &[(1, 1)], NetworkError::BadLink(1, 1));
        check(plain_units(1, 0), &[], NetworkError::BadCpu("unit-0".into()));
        let twice = vec![plain_units(1, 1)[0].clone(); 2];
        check(twice, &[], NetworkError::DuplicatePort(8000));
        let unnamed = UnitSpec { name: String::new(), port: 1, cpu: 1 };
        check(vec![unnamed], &[], NetworkError::BadName(String::new()));
    }

    #[test]
    fn add_appends_a_unit_or_leaves_the_network_unchanged_on_error() {
        let mut network = Network::new(plain_units(2, 1), &[(0, 1)]).unwrap();
        let spec = UnitSpec { name: "new".into(), port: network.next_port().unwrap(), cpu: 2 };
        let added = network.add(spec.clone(), &[UnitId(1), UnitId(1)]).unwrap();
        assert_eq!((added, network.links().len(), network.by_port(8002)), (UnitId(2), 2, Some(added)));
        let before = network.clone();
        assert_eq!(network.add(spec, &[]), Err(NetworkError::DuplicatePort(8002)));
        let other = UnitSpec { name: "other".into(), port: 1, cpu: 2 };
        assert_eq!(network.add(other, &[UnitId(9)]), Err(NetworkError::BadLink(9, 3)));
        assert_eq!(network, before);
    }
}
