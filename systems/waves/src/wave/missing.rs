//! Determines which units are missing from the result of a wave.
//!
//! During a wave, a unit gives up on a neighbour that does not answer. A list of these neighbours is not the list of missing
//! units, for two reasons. First, the wave may have reached such a neighbour by another path. Second, the list lacks the units
//! that can be reached only through such a neighbour. This module therefore compares the set of reached units with the whole
//! network.

use super::result::{Missing, MissingReason};
use crate::topology::{Network, UnitId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Returns all units that are not in `reached`, in order. In each entry, `by` is the unit from which the wave should have
/// continued towards the missing unit. `given_up` lists the known cases in which a unit gave up on a neighbour.
pub(super) fn find(
    network: &Network,
    initiator: UnitId,
    reached: &BTreeSet<UnitId>,
    given_up: &[Missing],
) -> Vec<Missing> {
    let mut neighbours: Vec<Vec<UnitId>> = vec![Vec::new(); network.units().len()];
    for (a, b) in network.links() {
        neighbours[a.index()].push(*b);
        neighbours[b.index()].push(*a);
    }
    let silent = |by: UnitId, unit: UnitId| Missing { by, unit, reason: MissingReason::Silent };
    // The `given_up` entries go first, because they carry the actual reason.
    let mut queue: VecDeque<Missing> = given_up.iter().copied().collect();
    for by in reached {
        let around = neighbours.get(by.index()).into_iter().flatten();
        queue.extend(around.map(|unit| silent(*by, *unit)));
    }
    queue.push_back(silent(initiator, initiator));
    let mut found: BTreeMap<UnitId, Missing> = BTreeMap::new();
    while let Some(missing) = queue.pop_front() {
        let Some(around) = neighbours.get(missing.unit.index()) else { continue };
        if !reached.contains(&missing.unit) && !found.contains_key(&missing.unit) {
            found.insert(missing.unit, missing);
            queue.extend(around.iter().map(|unit| Missing { unit: *unit, ..missing }));
        }
    }
    for unit in (0..network.units().len() as u32).map(UnitId).filter(|unit| !reached.contains(unit)) {
        found.entry(unit).or_insert(Missing { by: initiator, unit, reason: MissingReason::Apart });
    }
    found.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::plain_units;

    #[track_caller]
    fn check(links: &[(u32, u32)], reached: &[u32], given_up: &[(u32, u32)], expected: &[(u32, u32, &str)]) {
        let network = Network::new(plain_units(6, 1), links).unwrap();
        let reached = reached.iter().map(|unit| UnitId(*unit)).collect();
        let given_up: Vec<Missing> = given_up
            .iter()
            .map(|(by, unit)| Missing { by: UnitId(*by), unit: UnitId(*unit), reason: MissingReason::Late })
            .collect();
        let found = find(&network, UnitId(0), &reached, &given_up);
        let found: Vec<_> = found.iter().map(|each| (each.by.0, each.unit.0, each.reason.name())).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn missing_lists_exactly_the_unreached_units() {
        const LINE: &[(u32, u32)] = &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 5)];
        const RING: &[(u32, u32)] = &[(0, 1), (1, 2), (2, 3), (3, 4), (4, 5), (5, 0)];
        // All units behind a cut link are missing.
        check(LINE, &[0, 1, 2], &[], &[(2, 3, "silent"), (2, 4, "silent"), (2, 5, "silent")]);
        // A unit that was given up on may have been reached by another path.
        check(RING, &[0, 1, 2, 3, 4, 5], &[(2, 3), (3, 2)], &[]);
        check(RING, &[0, 1, 2, 4, 5], &[(2, 3)], &[(2, 3, "late")]);
        // No link leads to the other part.
        let parts = &[(0, 1), (1, 2), (3, 4), (4, 5)];
        check(parts, &[0, 1, 2], &[], &[(0, 3, "apart"), (0, 4, "apart"), (0, 5, "apart")]);
        // The initiator has died.
        check(
            &LINE[..1],
            &[],
            &[],
            &[
                (0, 0, "silent"),
                (0, 1, "silent"),
                (0, 2, "apart"),
                (0, 3, "apart"),
                (0, 4, "apart"),
                (0, 5, "apart"),
            ],
        );
    }
}
