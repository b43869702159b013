//! Tracks the run times of functions. Tasks of a quick function may be sent to a slot that is still busy.

use crate::dispatch::protocol::RESERVED_RUN_MAX_US;
use crate::uuid::Uuid;
use core::time::Duration;
use std::collections::BTreeMap;

/// The maximum number of tracked functions. Exceeding it resets the counts of all functions.
const FUNCTIONS_MAX: usize = 4096;

/// A function counts as quick after this many consecutive quick runs.
const RUNS: u32 = 8;

/// Run time statistics, per function and overall.
#[derive(Debug, Default)]
pub(super) struct RunTimes {
    quick_runs: BTreeMap<Uuid, u32>,
    /// An exponential moving average of all runs, in microseconds.
    mean_us: u64,
    runs: u32,
}

impl RunTimes {
    /// A run that is shorter than this is quick. Making a task wait behind such a run costs less than leaving the slot
    /// idle between tasks.
    pub(super) const QUICK: Duration = Duration::from_millis(1);

    const QUICK_US: u64 = 1000;

    /// A run that takes longer than this many microseconds enters the average as this value, so that one long run is soon forgotten.
    const SLOW_US: u64 = 20 * RESERVED_RUN_MAX_US;

    pub(super) fn record(&mut self, function: Uuid, run_us: u64) {
        if self.quick_runs.len() >= FUNCTIONS_MAX && !self.quick_runs.contains_key(&function) {
            self.quick_runs.clear();
        }
        let runs = self.quick_runs.entry(function).or_default();
        *runs = if run_us < Self::QUICK_US { runs.saturating_add(1) } else { 0 };
        self.mean_us = (7 * self.mean_us + run_us.min(Self::SLOW_US)) / 8;
        self.runs = self.runs.saturating_add(1);
    }

    /// Whether the next run of a function is expected to be quick.
    pub(super) fn is_quick_function(&self, function: Uuid) -> bool {
        self.quick_runs.get(&function).is_some_and(|runs| *runs >= RUNS)
    }

    /// Whether runs are quick enough on average for the worker to request a reserve, that is, more tasks than it has slots. The service
    /// chooses the size of the reserve.
    pub(super) fn are_quick(&self) -> bool {
        self.runs >= RUNS && self.mean_us < RESERVED_RUN_MAX_US
    }

    /// Raises the average run time. Call this when no task has finished for a while, which shows that the running tasks are not quick.
    pub(super) fn on_stall(&mut self) {
        self.mean_us = self.mean_us.max(Self::SLOW_US);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Uuid = Uuid(1);
    const SLOW: Uuid = Uuid(2);

    #[test]
    fn a_function_is_quick_after_enough_quick_runs_and_until_a_slow_one() {
        let mut times = RunTimes::default();
        for run in 0..RUNS {
            assert!(!times.is_quick_function(QUICK) && !times.are_quick(), "run {run}");
            times.record(QUICK, 5);
        }
        assert!(times.is_quick_function(QUICK) && times.are_quick());
        times.record(QUICK, 1000);
        assert!(
            !times.is_quick_function(QUICK) && times.are_quick(),
            "one slow run barely moves the average"
        );
    }

    #[test]
    fn long_run_or_stall_temporarily_marks_runs_as_slow() {
        let mut times = RunTimes::default();
        for halt in [true, false] {
            (0..64).for_each(|_| times.record(QUICK, 5));
            assert!(times.are_quick());
            if halt {
                times.on_stall();
            } else {
                times.record(SLOW, 60_000_000);
            }
            assert!(!times.are_quick());
        }
        (0..64).for_each(|_| times.record(QUICK, 5));
        assert!(times.are_quick() && !times.is_quick_function(SLOW));
    }

    #[test]
    fn the_number_of_known_functions_is_bounded() {
        let mut times = RunTimes::default();
        for number in 0..3 * FUNCTIONS_MAX as u32 {
            times.record(Uuid(number.into()), 5);
        }
        assert!(times.quick_runs.len() <= FUNCTIONS_MAX);
    }
}
