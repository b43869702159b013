//! Random matchings (Ghosh and Muthukrishnan 1994; Boyd et al. 2006). Neighbours form random pairs, and each pair evens
//! out its load.

use super::{Load, Move, Round};
use crate::topology::UnitId;
use machine::Rng;

/// Forms random pairs of neighbours and plans a move within each.
pub(super) fn plan(loads: &[Load], links: &[(UnitId, UnitId)], rng: &mut Rng) -> Round {
    let (pairs, messages) = pairs(loads.len(), links, rng);
    let moves = pairs.into_iter().filter_map(|(one, other)| even_out(one, other, loads, rng)).collect();
    Round { moves, messages }
}

/// Returns a random matching and the number of messages needed to find it. With probability 1/2, a unit picks a random
/// neighbour and proposes to form a pair with it. A unit that does not propose accepts the first proposal that it receives.
pub(super) fn pairs(units: usize, links: &[(UnitId, UnitId)], rng: &mut Rng) -> (Vec<(UnitId, UnitId)>, u64) {
    let mut neighbours: Vec<Vec<u32>> = vec![Vec::new(); units];
    for (a, b) in links {
        neighbours[a.index()].push(b.0);
        neighbours[b.index()].push(a.0);
    }
    let proposes: Vec<bool> = (0..units).map(|_| rng.below(2) == 0).collect();
    let mut order: Vec<u32> = (0..units as u32).filter(|unit| proposes[*unit as usize]).collect();
    for index in (1..order.len()).rev() {
        order.swap(index, rng.below(index as u64 + 1) as usize);
    }
    let mut is_taken = vec![false; units];
    let (mut pairs, mut messages) = (Vec::new(), 0);
    for unit in order {
        let Some(&other) = rng.pick(&neighbours[unit as usize]) else { continue };
        // One proposal and one reply.
        messages += 2;
        if !proposes[other as usize] && !is_taken[other as usize] {
            is_taken[other as usize] = true;
            pairs.push((UnitId(unit), UnitId(other)));
        }
    }
    (pairs, messages)
}

/// Evens out the loads of two units as far as whole tasks allow. A leftover task goes to one of the two units at random.
pub(super) fn even_out(one: UnitId, other: UnitId, loads: &[Load], rng: &mut Rng) -> Option<Move> {
    let (a, b) = (loads[one.index()], loads[other.index()]);
    let fair = f64::from(a.tasks + b.tasks) * f64::from(a.cpu) / f64::from(a.cpu + b.cpu);
    let surplus = f64::from(a.tasks) - fair;
    let count = (surplus.abs() + rng.unit()).floor() as u32;
    let (from, to) = if surplus > 0.0 { (one, other) } else { (other, one) };
    let count = count.min(loads[from.index()].tasks);
    (count > 0).then_some(Move { from, to, count })
}
