//! Load balancing. A balancer takes the loads of all units and plans which tasks to move.
//!
//! There are three balancers: greedy, diffusion and random matchings. [`compare`] runs them side by side.

pub(crate) mod chart;
pub(crate) mod compare;
mod diffusion;
mod greedy;
mod matching;
pub(crate) mod matching_bound;

use crate::topology::UnitId;
use machine::Rng;

/// The load of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) tasks: u32,
    /// The number of CPUs, at least 1.
    pub(crate) cpu: u32,
}

impl Load {
    /// Returns the number of tasks per CPU.
    pub(crate) fn per_cpu(self) -> f64 {
        f64::from(self.tasks) / f64::from(self.cpu)
    }

    /// Returns the number of idle CPUs, which is negative if tasks are waiting.
    pub(crate) fn free_cpu(self) -> i64 {
        i64::from(self.cpu) - i64::from(self.tasks)
    }
}

/// Returns the difference between the highest and the lowest load, in tasks per CPU.
pub(crate) fn discrepancy(loads: &[Load]) -> f64 {
    let all = || loads.iter().map(|load| load.per_cpu());
    let highest = all().fold(0.0, f64::max);
    all().fold(highest, f64::min).max(0.0).mul_add(-1.0, highest)
}

/// Returns the average number of tasks per CPU, which `/imbalance` reports.
pub(crate) fn mean_load(loads: impl Iterator<Item = Load>) -> f64 {
    let sum =
        |(tasks, cpu): (u64, u64), load: Load| (tasks + u64::from(load.tasks), cpu + u64::from(load.cpu));
    let (tasks, cpu) = loads.fold((0, 0), sum);
    if cpu == 0 { 0.0 } else { tasks as f64 / cpu as f64 }
}

/// A planned move of `count` tasks from one unit to another.
pub(crate) struct Move {
    pub(crate) from: UnitId,
    pub(crate) to: UnitId,
    pub(crate) count: u32,
}

/// The plan of a balancer for one round.
pub(crate) struct Round {
    /// The moves. No unit gives away more tasks than it has.
    pub(crate) moves: Vec<Move>,
    /// The number of messages that the units need to exchange to arrive at this plan.
    pub(crate) messages: u64,
}

/// A load balancing algorithm.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Balancer {
    /// Moves tasks from the most loaded units to the least loaded.
    Greedy {
        /// Only units with at least this CPU utilization, in per cent, give tasks away.
        max_cpu: f64,
    },
    /// Each pair of neighbours moves enough tasks to remove a part of the difference between their loads.
    Diffusion,
    /// Random pairs of neighbours even out their whole load difference.
    Matching,
}

impl Balancer {
    /// Returns the balancer with this name, if there is one.
    pub(crate) fn named(name: &str, max_cpu: f64) -> Option<Self> {
        let all = [Self::Greedy { max_cpu }, Self::Diffusion, Self::Matching];
        all.into_iter().find(|balancer| balancer.name() == name)
    }

    /// Returns the name used in options and reports.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Greedy { .. } => "greedy",
            Self::Diffusion => "diffusion",
            Self::Matching => "matching",
        }
    }

    /// Plans one round. The unit IDs in `links` and in the planned moves are indices into `loads`.
    pub(crate) fn round(self, loads: &[Load], links: &[(UnitId, UnitId)], rng: &mut Rng) -> Round {
        match self {
            Self::Greedy { max_cpu } => {
                Round { moves: greedy::plan(loads, max_cpu), messages: 2 * links.len() as u64 }
            }
            Self::Diffusion => diffusion::plan(loads, links, rng),
            Self::Matching => matching::plan(loads, links, rng),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::generator::Family;
    use machine::Seed;

    fn loads(tasks: &[(u32, u32)]) -> Vec<Load> {
        tasks.iter().map(|(tasks, cpu)| Load { tasks: *tasks, cpu: *cpu }).collect()
    }

    #[test]
    fn discrepancy_is_the_highest_load_minus_the_lowest() {
        assert_eq!(discrepancy(&loads(&[(8, 4), (1, 2), (3, 1)])), 2.5);
        assert_eq!(discrepancy(&loads(&[(4, 1)])), 0.0);
        assert_eq!(discrepancy(&[]), 0.0);
    }

    #[test]
    fn mean_load_is_per_cpu_not_per_unit() {
        assert_eq!(mean_load(loads(&[(3, 1), (0, 3)]).into_iter()), 0.75);
        assert_eq!(mean_load([].into_iter()), 0.0);
    }

    #[test]
    fn no_unit_gives_more_tasks_than_it_has() {
        for number in 0..300 {
            let seed = Seed::new(number);
            let mut rng = seed.stream("loads");
            let (_, family) = *rng.pick(&Family::ALL).unwrap();
            let count = rng.between(1, 30) as u32;
            let links: Vec<_> =
                family.links(count, seed).into_iter().map(|(a, b)| (UnitId(a), UnitId(b))).collect();
            let mut now: Vec<Load> = (0..count)
                .map(|_| Load { tasks: rng.below(20) as u32, cpu: rng.between(1, 8) as u32 })
                .collect();
            let all: u32 = now.iter().map(|load| load.tasks).sum();
            for name in ["greedy", "diffusion", "matching"] {
                let balancer = Balancer::named(name, 75.0).unwrap();
                for _ in 0..5 {
                    let mut given = vec![0; now.len()];
                    let round = balancer.round(&now, &links, &mut rng);
                    for each in &round.moves {
                        given[each.from.index()] += each.count;
                        assert!(each.count > 0 && each.from != each.to);
                    }
                    assert!(
                        given.iter().zip(&now).all(|(given, load)| *given <= load.tasks),
                        "{name} {number}"
                    );
                    for each in round.moves {
                        now[each.from.index()].tasks -= each.count;
                        now[each.to.index()].tasks += each.count;
                    }
                    assert_eq!(now.iter().map(|load| load.tasks).sum::<u32>(), all);
                }
            }
        }
    }
}
