//! Tries the seeds of a test until one fails. Several threads may share a search. It reports the lowest failing seed, as one thread would.

use super::attempt::{Attempt, Outcome, Runner};
use super::explain::{CAUSES_OF_NONDETERMINISM, explain};
use crate::sandbox::{Output, install_logger};
use crate::seeds;
use core::ops::Range;
use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::{Mutex, MutexGuard};

pub(super) struct Search {
    /// The seed that runs twice.
    compared: Option<u64>,
    is_single_seed: bool,
    state: Mutex<State>,
}

struct State {
    seeds: Range<u64>,
    failed: Option<(u64, Verdict)>,
    reached: BTreeMap<&'static str, bool>,
}

enum Verdict {
    Failed(Box<Outcome>),
    /// Two runs differ in the described step.
    Differs(String),
}

impl Search {
    pub(super) fn new(count: u64, checks_determinism: bool) -> Self {
        let (seeds, is_single_seed) = (seeds::requested(count), seeds::is_single_seed());
        if is_single_seed {
            install_logger();
        }
        Self {
            compared: (checks_determinism && !is_single_seed).then_some(seeds.start),
            is_single_seed,
            state: Mutex::new(State { seeds, failed: None, reached: BTreeMap::new() }),
        }
    }

    pub(super) fn seeds_left(&self) -> usize {
        self.state().seeds.size_hint().0
    }

    /// Runs seeds until none is left.
    pub(super) fn work(&self, run: &mut Runner<'_>) {
        while let Some(seed) = self.next_seed() {
            let Err(verdict) = self.try_seed(seed, run) else { continue };
            let mut state = self.state();
            state.seeds.end = 0;
            if state.failed.as_ref().is_none_or(|(failed, _)| seed < *failed) {
                state.failed = Some((seed, verdict));
            }
        }
    }

    /// Fails the test if a seed has failed, or if a condition of `sometimes` has never held.
    pub(super) fn conclude(self, shrinks: bool, run: &mut Runner<'_>) {
        let State { failed, reached, .. } = self.state.into_inner().expect("nothing panics under the lock");
        match failed {
            Some((seed, Verdict::Failed(outcome))) => {
                resume_unwind(explain(seed, *outcome, self.is_single_seed, shrinks, run))
            }
            Some((seed, Verdict::Differs(difference))) => {
                panic!(
                    "the test is not deterministic: two runs of seed {seed} differ. {difference}{CAUSES_OF_NONDETERMINISM}"
                )
            }
            None => {
                let never = Vec::from_iter(
                    reached.into_iter().filter_map(|(name, has_held)| (!has_held).then_some(name)),
                );
                assert!(
                    never.is_empty() || self.is_single_seed,
                    "these conditions have held in no seed: {never:?}"
                );
            }
        }
    }

    fn try_seed(&self, seed: u64, run: &mut Runner<'_>) -> Result<(), Verdict> {
        let is_compared = self.compared == Some(seed);
        let attempt = if self.is_single_seed {
            Attempt { seed, selection: seeds::requested_faults(), output: Output::Shown, keeps_steps: true }
        } else {
            Attempt { seed, selection: None, output: Output::Plain, keeps_steps: is_compared }
        };
        let first = run(attempt.clone());
        if first.failure.is_some() {
            return Err(Verdict::Failed(Box::new(first)));
        }
        if is_compared {
            let second = run(attempt);
            if let Some(difference) = first.trace.first_difference(&second.trace, &first.names()) {
                return Err(Verdict::Differs(difference));
            }
            if second.failure.is_some() {
                return Err(Verdict::Failed(Box::new(second)));
            }
        }
        let mut state = self.state();
        first
            .reached
            .into_iter()
            .for_each(|(name, has_held)| *state.reached.entry(name).or_default() |= has_held);
        Ok(())
    }

    fn next_seed(&self) -> Option<u64> {
        self.state().seeds.next()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing panics under the lock")
    }
}
