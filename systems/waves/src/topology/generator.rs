//! Generates graphs of ten families from a seed, for `waves generate` and for the comparison of balancers.
//!
//! Every generated graph is connected, because a wave reaches one component only. Some of the published models can produce several
//! components. In that case, the lowest-numbered unit of each additional component is linked to a random unit with a lower number.

use super::partition::{leader, leaders};
use machine::{Rng, Seed};
use std::collections::BTreeSet;

/// A family of graphs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Family {
    /// A random recursive tree, in which each unit's parent is a random earlier unit.
    Tree,
    /// A balanced tree, filled level by level.
    Balanced {
        /// The number of children per unit.
        children: u32,
    },
    /// A grid, as square as the number of units allows.
    Grid,
    /// A ring.
    Ring,
    /// A line.
    Line,
    /// One unit linked to all others.
    Star,
    /// All units linked to each other.
    Complete,
    /// Erdős–Rényi, G(n, m): random links (Erdős and Rényi 1959).
    ErdosRenyi {
        /// The number of links per unit, which is half of the mean degree.
        links: f64,
    },
    /// Barabási–Albert: a new unit links to others with a probability in proportion to their degree (Barabási and
    /// Albert 1999).
    BarabasiAlbert {
        /// The number of existing units to which each new unit is linked.
        links: u32,
    },
    /// Watts–Strogatz: a ring lattice of which some links are rewired (Watts and Strogatz 1998).
    WattsStrogatz {
        /// The number of neighbours that a unit has on each side in the ring, before any link is rewired.
        near: u32,
        /// The probability that a link is rewired.
        rewired: f64,
    },
}

impl Family {
    /// Every family by its name, with default parameters.
    pub const ALL: [(&'static str, Self); 10] = [
        ("tree", Self::Tree),
        ("balanced", Self::Balanced { children: 2 }),
        ("grid", Self::Grid),
        ("ring", Self::Ring),
        ("line", Self::Line),
        ("star", Self::Star),
        ("complete", Self::Complete),
        ("erdos-renyi", Self::ErdosRenyi { links: 3.0 }),
        ("barabasi-albert", Self::BarabasiAlbert { links: 2 }),
        ("watts-strogatz", Self::WattsStrogatz { near: 2, rewired: 0.1 }),
    ];

    /// The links of a graph of `count` units.
    #[must_use]
    pub fn links(self, count: u32, seed: Seed) -> Vec<(u32, u32)> {
        let mut rng = seed.stream("links");
        let links = match self {
            Self::Tree => (1..count).map(|unit| (rng.below(u64::from(unit)) as u32, unit)).collect(),
            Self::Balanced { children } => {
                (1..count).map(|unit| ((unit - 1) / children.max(1), unit)).collect()
            }
            Self::Grid => grid(count),
            Self::Ring => ring(count, 1),
            Self::Line => (1..count).map(|unit| (unit - 1, unit)).collect(),
            Self::Star => (1..count).map(|unit| (0, unit)).collect(),
            Self::Complete => complete(count),
            Self::ErdosRenyi { links } => erdos_renyi(count, links, &mut rng),
            Self::BarabasiAlbert { links } => barabasi_albert(count, links.max(1), &mut rng),
            Self::WattsStrogatz { near, rewired } => watts_strogatz(count, near.max(1), rewired, &mut rng),
        };
        connected(count, links, &mut rng)
    }
}

fn complete(count: u32) -> Vec<(u32, u32)> {
    (0..count).flat_map(|a| (a + 1..count).map(move |b| (a, b))).collect()
}

fn grid(count: u32) -> Vec<(u32, u32)> {
    let width = (f64::from(count).sqrt().ceil() as u32).max(1);
    let right = (0..count).filter(|at| at % width + 1 < width && at + 1 < count).map(|at| (at, at + 1));
    let down = (0..count.saturating_sub(width)).map(|at| (at, at + width));
    right.chain(down).collect()
}

/// Links each unit to `near` neighbours on each side. Each link appears once, with the lower unit first.
fn ring(count: u32, near: u32) -> Vec<(u32, u32)> {
    let far = near.min(count.saturating_sub(1) / 2).max(u32::from(count > 1));
    let all = (0..count).flat_map(|unit| (1..=far).map(move |step| (unit, (unit + step) % count)));
    let found: BTreeSet<(u32, u32)> = all.map(|(a, b)| (a.min(b), a.max(b))).collect();
    found.into_iter().collect()
}

fn erdos_renyi(count: u32, links: f64, rng: &mut Rng) -> Vec<(u32, u32)> {
    let n = u64::from(count);
    let most = n * n.saturating_sub(1) / 2;
    let wanted = ((f64::from(count) * links.max(0.0)).round() as u64).min(most);
    // If more than half of all possible links are wanted, it is faster to start with the complete graph and remove random links.
    if wanted > most / 2 {
        let mut all = complete(count);
        while all.len() as u64 > wanted {
            all.swap_remove(rng.below(all.len() as u64) as usize);
        }
        return all;
    }
    let mut found = BTreeSet::new();
    while (found.len() as u64) < wanted {
        let (a, b) = (rng.below(n) as u32, rng.below(n) as u32);
        if a != b {
            found.insert((a.min(b), a.max(b)));
        }
    }
    found.into_iter().collect()
}

fn barabasi_albert(count: u32, links: u32, rng: &mut Rng) -> Vec<(u32, u32)> {
    let first = (links + 1).min(count);
    let mut made = complete(first);
    // `ends` lists each unit once for each of its links. Picking a random element therefore picks a unit with a
    // probability proportional to its degree.
    let mut ends: Vec<u32> = made.iter().flat_map(|(a, b)| [*a, *b]).collect();
    for unit in first..count {
        let mut chosen = BTreeSet::new();
        while chosen.len() < links as usize {
            chosen.insert(ends[rng.below(ends.len() as u64) as usize]);
        }
        for other in chosen {
            made.push((other, unit));
            ends.extend([other, unit]);
        }
    }
    made
}

fn watts_strogatz(count: u32, near: u32, rewired: f64, rng: &mut Rng) -> Vec<(u32, u32)> {
    let links = ring(count, near);
    let mut made: BTreeSet<(u32, u32)> = links.iter().copied().collect();
    for (a, b) in links {
        let far = rng.below(u64::from(count.max(1))) as u32;
        let moved = (a.min(far), a.max(far));
        if rng.unit() < rewired && far != a && !made.contains(&moved) {
            made.remove(&(a, b));
            made.insert(moved);
        }
    }
    made.into_iter().collect()
}

/// Makes the graph connected by linking each additional component to a random earlier unit.
fn connected(count: u32, mut links: Vec<(u32, u32)>, rng: &mut Rng) -> Vec<(u32, u32)> {
    let mut leaders = leaders(count, links.iter().copied());
    // A component's leader is its lowest-numbered unit. When the loop reaches a leader, all earlier units are already
    // connected to each other, so one link to any of them is enough.
    for unit in 1..count {
        if leader(&mut leaders, unit) == unit {
            links.push((rng.below(u64::from(unit)) as u32, unit));
        }
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::partition::{Partition, Placement};
    use crate::topology::{Network, UnitId, plain_units};
    use machine::{CoreId, NodeId, ShardInfo};

    #[test]
    fn every_graph_is_connected_simple_and_deterministic() {
        for (name, family) in Family::ALL {
            for count in [1, 2, 3, 8, 50, 121] {
                let links = family.links(count, Seed::new(7));
                assert_eq!(links, family.links(count, Seed::new(7)), "{name}");
                let network = Network::new(plain_units(count as usize, 1), &links)
                    .unwrap_or_else(|why| panic!("{name} {count}: {why}"));
                assert_eq!(network.links().len(), links.len(), "{name} {count}: a duplicate link");
                let shard = ShardInfo { node: NodeId(0), core: CoreId(0), cores: 1 };
                let partition = Partition::new(&network, shard, &Placement::hash_ring(shard));
                assert_eq!(partition.component_size(UnitId(0)).units, count, "{name} {count}");
            }
        }
    }

    #[test]
    fn each_family_generates_the_expected_number_of_links() {
        #[track_caller]
        fn check(family: Family, count: u32, expected: usize) {
            assert_eq!(family.links(count, Seed::new(1)).len(), expected, "{family:?} of {count}");
        }
        check(Family::Grid, 9, 12);
        check(Family::Grid, 7, 8);
        check(Family::Ring, 5, 5);
        check(Family::Ring, 2, 1);
        check(Family::Complete, 6, 15);
        check(Family::BarabasiAlbert { links: 2 }, 10, 3 + 2 * 7);
        check(Family::WattsStrogatz { near: 2, rewired: 0.0 }, 10, 20);
        check(Family::ErdosRenyi { links: 9.0 }, 10, 45);
    }
}
