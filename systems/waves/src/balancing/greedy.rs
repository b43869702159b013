//! The greedy balancer, which knows all loads and moves tasks from the most loaded units to the least loaded.

use super::{Load, Move};
use crate::topology::UnitId;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of tasks moved per round. The next round moves the rest.
const MOVES_MAX: usize = 65_536;

/// Moves tasks from the unit with the fewest idle CPUs to the unit with the most, until a further move would not
/// improve the balance. Only units with a utilization of at least `max_cpu` per cent give tasks away.
pub(super) fn plan(loads: &[Load], max_cpu: f64) -> Vec<Move> {
    let mut loads = loads.to_vec();
    let is_full =
        |load: Load| f64::from(load.tasks) >= f64::from(load.cpu) * max_cpu / 100.0 && load.tasks > 0;
    let mut by_free: BTreeSet<(i64, u32)> =
        loads.iter().enumerate().map(|(unit, load)| (load.free_cpu(), unit as u32)).collect();
    let mut full: BTreeSet<(i64, u32)> =
        by_free.iter().filter(|(_, unit)| is_full(loads[*unit as usize])).copied().collect();
    let mut moves: BTreeMap<(u32, u32), u32> = BTreeMap::new();
    for _ in 0..MOVES_MAX {
        let (Some(&(least, from)), Some(&(most, to))) = (full.first(), by_free.last()) else { break };
        // If the numbers of idle CPUs differ by less than two, moving a task cannot reduce the difference.
        if most - least < 2 {
            break;
        }
        *moves.entry((from, to)).or_default() += 1;
        for (unit, free) in [(from, least), (to, most)] {
            by_free.remove(&(free, unit));
            full.remove(&(free, unit));
        }
        loads[from as usize].tasks -= 1;
        loads[to as usize].tasks += 1;
        for unit in [from, to] {
            let load = loads[unit as usize];
            by_free.insert((load.free_cpu(), unit));
            if is_full(load) {
                full.insert((load.free_cpu(), unit));
            }
        }
    }
    moves.into_iter().map(|((from, to), count)| Move { from: UnitId(from), to: UnitId(to), count }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_move_to_the_least_loaded_unit_while_the_balance_improves() {
        #[track_caller]
        fn check(tasks: &[(u32, u32)], expected: &[(u32, u32, u32)]) {
            let loads: Vec<Load> =
                tasks.iter().map(|(tasks, cpu)| Load { tasks: *tasks, cpu: *cpu }).collect();
            let found = plan(&loads, 75.0);
            let found: Vec<_> = found.iter().map(|found| (found.from.0, found.to.0, found.count)).collect();
            assert_eq!(found, expected, "{tasks:?}");
        }
        check(&[(3, 4), (0, 4)], &[(0, 1, 1)]);
        check(&[(2, 4), (0, 4)], &[]);
        check(&[(4, 4), (3, 4)], &[]);
        check(&[(10, 4), (0, 4), (0, 4)], &[(0, 1, 3), (0, 2, 3)]);
        check(&[(1, 1), (0, 8)], &[(0, 1, 1)]);
        check(&[(0, 1), (0, 1)], &[]);
    }
}
