//! Searches for a run of a seed that fails in the same way with fewer random faults, by delta debugging (Zeller and Hildebrandt, 2002).
//!
//! Removing a fault changes the timing of everything after it, so the failure often vanishes even if the fault was not its cause. When no
//! removal keeps the failure, the search therefore tries the largest removals again with other timings.

use super::attempt::{Attempt, Outcome, Runner};
use crate::faults::{FaultId, Selection};
use crate::sandbox::Output;
use std::collections::BTreeSet;

/// The search ends after this many runs or steps. It does not read the clock, so that its result depends only on the seed.
const RUNS_MAX: u64 = 1500;
const STEPS_MAX: u64 = 10_000_000;
/// It also ends after this many runs in a row have passed, or after fewer if only a few faults are left.
const MISSES_MAX: usize = 200;
const MISSES_PER_FAULT_MAX: usize = 20;
/// The faults are divided into at most this many parts, with the same timing and with other timings.
const PARTS_MAX: usize = 16;
const PARTS_RETIMED_MAX: usize = 4;

/// Returns `None` if no run with fewer faults has failed.
pub(super) fn shrink(seed: u64, original: &Outcome, run: &mut Runner<'_>) -> Option<Selection> {
    let failure = original.failure.as_ref()?;
    let (mut faults, mut timing) = (original.faults.clone(), 0);
    let (mut runs, mut steps) = (0, 0);
    let mut smallest = None;
    'smaller: while !faults.is_empty() {
        let same = subsets(&faults, PARTS_MAX).into_iter().map(|subset| (subset, Some(timing)));
        let retimed = subsets(&faults, PARTS_RETIMED_MAX).into_iter().cycle().map(|subset| (subset, None));
        for (subset, kept_timing) in
            same.chain(retimed).take(MISSES_MAX.min(MISSES_PER_FAULT_MAX * faults.len()))
        {
            runs += 1;
            if runs > RUNS_MAX || steps > STEPS_MAX {
                break;
            }
            let selection = Selection { timing: kept_timing.unwrap_or(runs), faults: subset };
            let outcome = run(Attempt {
                seed,
                selection: Some(selection.clone()),
                output: Output::Discarded,
                keeps_steps: false,
            });
            steps += outcome.trace.steps;
            if outcome.failure.is_some_and(|other| other.resembles(failure)) {
                (faults, timing) = (outcome.faults, selection.timing);
                smallest = Some(Selection { timing, faults: faults.iter().copied().collect() });
                continue 'smaller;
            }
        }
        break;
    }
    smallest
}

/// Returns proper subsets of the faults, the smallest first: each lacks one kind or one consecutive part, or has only one kind.
fn subsets(faults: &[FaultId], parts_max: usize) -> Vec<BTreeSet<FaultId>> {
    let mut subsets = BTreeSet::from([BTreeSet::new()]);
    for kind in BTreeSet::from_iter(faults.iter().map(|fault| fault.kind)) {
        let (only, others): (BTreeSet<FaultId>, _) = faults.iter().partition(|fault| fault.kind == kind);
        subsets.extend([only, others]);
    }
    for parts in (1..=parts_max.ilog2()).map(|power| 1 << power) {
        for part in faults.chunks(faults.len().div_ceil(parts)) {
            let part = BTreeSet::from_iter(part);
            subsets.insert(faults.iter().filter(|fault| !part.contains(fault)).copied().collect());
        }
    }
    let mut subsets = Vec::from_iter(subsets.into_iter().filter(|subset| subset.len() < faults.len()));
    subsets.sort_by_key(BTreeSet::len);
    subsets
}
