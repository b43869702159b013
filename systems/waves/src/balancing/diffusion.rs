//! Diffusion (Cybenko 1989): all pairs of neighbours even out part of their load difference at the same time.
//!
//! Tasks are indivisible, so a fractional number of tasks to move is rounded up or down at random. If it were always
//! rounded down, tasks would stop moving while the network was still far from balanced.

use super::{Load, Move, Round};
use crate::topology::UnitId;
use machine::Rng;

/// Moves `1 / (1 + d)` of the load difference over each link, where `d` is the larger of the degrees of the two linked units.
pub(super) fn plan(loads: &[Load], links: &[(UnitId, UnitId)], rng: &mut Rng) -> Round {
    let mut degrees = vec![0u32; loads.len()];
    for (a, b) in links {
        degrees[a.index()] += 1;
        degrees[b.index()] += 1;
    }
    let mut left: Vec<u32> = loads.iter().map(|load| load.tasks).collect();
    let mut moves = Vec::new();
    for (a, b) in links {
        let (one, other) = (loads[a.index()], loads[b.index()]);
        let share = 1.0 / f64::from(1 + degrees[a.index()].max(degrees[b.index()]));
        // Loads are compared in tasks per CPU. `size`, the harmonic mean of the two CPU counts, converts the difference back into
        // a number of tasks.
        let size = 2.0 * f64::from(one.cpu) * f64::from(other.cpu) / f64::from(one.cpu + other.cpu);
        let flow = share * size * (one.per_cpu() - other.per_cpu());
        let (from, to) = if flow > 0.0 { (*a, *b) } else { (*b, *a) };
        let wanted = (flow.abs() + rng.unit()).floor() as u32;
        let count = wanted.min(left[from.index()]);
        if count > 0 {
            left[from.index()] -= count;
            moves.push(Move { from, to, count });
        }
    }
    Round { moves, messages: 2 * links.len() as u64 }
}
