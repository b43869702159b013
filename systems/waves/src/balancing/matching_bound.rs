//! Compares balancing by random matchings with the bound of Berenbrink et al. (2025, arXiv 2510.15473). In each round of this method,
//! random pairs of neighbours even out their loads.
//!
//! The bound applies to any connected graph. The *discrepancy* is the difference in tasks between the most and the least loaded
//! unit. Suppose that tasks could be divided arbitrarily, and that R rounds then brought the discrepancy down to 1. The bound
//! states that indivisible tasks reach a discrepancy of at most 3 within O(R) rounds, with high probability. This module
//! simulates divisible and indivisible tasks with the same matchings.

use super::Load;
use super::compare::{Scenario, initial_state};
use super::matching::{even_out, pairs};
use core::fmt;
use machine::Seed;

/// The bound on the difference in tasks between the most and the least loaded unit.
pub(crate) const DISCREPANCY_MAX: u32 = 3;

/// The target discrepancy for divisible tasks.
const FRACTIONAL_MAX: f64 = 1.0;

/// The number of rounds needed to reach each target, or `None` if it was not reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BoundCheck {
    /// Rounds until the discrepancy of whole tasks was at most [`DISCREPANCY_MAX`].
    pub whole: Option<usize>,
    /// Rounds until the discrepancy of divisible tasks was at most 1.
    pub fractional: Option<usize>,
    /// The discrepancy of whole tasks after the last round.
    pub last: u32,
}

/// Runs random matchings with whole and with divisible tasks.
#[must_use]
pub fn measure(scenario: &Scenario) -> BoundCheck {
    let (network, mut whole) = initial_state(scenario);
    let mut fractional: Vec<f64> = whole.iter().map(|load| f64::from(load.tasks)).collect();
    let mut rng = Seed::new(scenario.seed).stream("bound");
    let mut check = BoundCheck { whole: None, fractional: None, last: 0 };
    for round in 0..=scenario.rounds as usize {
        check.last = difference(&whole);
        if check.last <= DISCREPANCY_MAX {
            check.whole.get_or_insert(round);
        }
        let highest = fractional.iter().copied().fold(f64::MIN, f64::max);
        if highest - fractional.iter().copied().fold(f64::MAX, f64::min) <= FRACTIONAL_MAX {
            check.fractional.get_or_insert(round);
        }
        for (one, other) in pairs(whole.len(), network.links(), &mut rng).0 {
            if let Some(planned) = even_out(one, other, &whole, &mut rng) {
                whole[planned.from.index()].tasks -= planned.count;
                whole[planned.to.index()].tasks += planned.count;
            }
            let middle = f64::midpoint(fractional[one.index()], fractional[other.index()]);
            (fractional[one.index()], fractional[other.index()]) = (middle, middle);
        }
    }
    check
}

fn difference(loads: &[Load]) -> u32 {
    let tasks = || loads.iter().map(|load| load.tasks);
    tasks().max().unwrap_or(0) - tasks().min().unwrap_or(0)
}

impl fmt::Display for BoundCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when =
            |round: Option<usize>| round.map_or("never".to_owned(), |round| format!("after {round} rounds"));
        write!(
            f,
            "random matchings reach a difference of {DISCREPANCY_MAX} whole tasks: {}; of 1 with divisible tasks \
             and the same pairs: {}; final difference in whole tasks: {}",
            when(self.whole),
            when(self.fractional),
            self.last
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::generator::Family;

    /// A run counts as fast enough if whole tasks need at most `TIMES_MAX * R` rounds, where divisible tasks need R rounds.
    const TIMES_MAX: usize = 3;

    #[test]
    fn whole_tasks_reach_the_bound_soon_after_divisible_ones() {
        let mut reached = 0;
        let mut runs = 0;
        for (name, family) in Family::ALL {
            for seed in 0..5 {
                let scenario = Scenario { family, units: 64, tasks: 8, rounds: 4000, seed };
                let check = measure(&scenario);
                // Skip scenarios that have too few rounds even for divisible tasks.
                let Some(fractional) = check.fractional else { continue };
                runs += 1;
                let within = check.whole.is_some_and(|whole| whole <= TIMES_MAX * fractional.max(1));
                reached += u32::from(within);
                assert!(check.whole.is_some(), "{name}, seed {seed}: {check}");
            }
        }
        // The bound holds only with high probability.
        assert!(
            runs > 30 && reached * 100 >= runs * 95,
            "only {reached} of {runs} runs reached the bound in time"
        );
    }
}
