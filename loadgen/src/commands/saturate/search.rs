//! Searches for the highest rate at which a trial succeeds. A trial is one run at a fixed rate, and succeeds if the server meets the
//! latency objective. The rate is doubled until a trial fails, and then the interval between the highest successful rate and the lowest
//! failed rate is bisected. Finally, the highest successful rate is tried several times, because the outcome of a single trial near the
//! limit is random.

const TRIALS_MAX: usize = 64;
/// The bisection ends when the lowest failed rate is within this factor of the highest successful rate.
const PRECISION: f64 = 1.03;
/// The number of successful trials needed to confirm a rate.
const CONFIRMATIONS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trial {
    Kept,
    /// The server was too slow.
    Missed,
    /// The generator or its machine was the bottleneck, so the trial does not show whether the server could have met the objective.
    Unsure,
}

/// The state of a search. [`next`](Self::next) returns the rate to try, and [`record`](Self::record) takes the result.
#[derive(Clone, Debug)]
pub(super) struct Search {
    rate: f64,
    highest_kept: Option<f64>,
    lowest_failed: Option<f64>,
    /// Whether the failure at `lowest_failed` was caused by the generator rather than the server.
    is_unsure: bool,
    confirmations: usize,
    trials: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Found {
    /// A lower and a higher rate. All trials at the lower rate met the objective, and a trial at the higher rate missed it.
    Between(f64, f64),
    /// This rate met the objective. At higher rates the generator was the bottleneck, so the server's limit is unknown.
    AtLeast(f64),
    Nothing,
}

impl Search {
    pub(super) fn from(rate: f64) -> Self {
        Self { rate, highest_kept: None, lowest_failed: None, is_unsure: false, confirmations: 0, trials: 0 }
    }

    /// Returns the next rate to try, or `None` when the search is over.
    pub(super) fn next(&self) -> Option<f64> {
        let is_over = self.is_confirmed() || self.rate < 1.0 || self.trials >= TRIALS_MAX;
        (!is_over).then_some(self.rate)
    }

    pub(super) fn record(&mut self, trial: Trial) {
        self.trials += 1;
        if self.confirmations > 0 || self.is_narrow() {
            return self.confirm(trial);
        }
        match trial {
            Trial::Kept => self.highest_kept = Some(self.rate),
            Trial::Missed | Trial::Unsure => self.record_failure(trial),
        }
        self.choose_rate();
    }

    /// Records a confirmation trial at the best rate. If the trial failed, the search continues below that rate.
    fn confirm(&mut self, trial: Trial) {
        if trial == Trial::Kept {
            self.confirmations += 1;
            return;
        }
        self.confirmations = 0;
        self.record_failure(trial);
        self.rate /= PRECISION;
        self.highest_kept = Some(self.rate);
    }

    fn record_failure(&mut self, trial: Trial) {
        self.lowest_failed = Some(self.rate);
        self.is_unsure = trial == Trial::Unsure;
    }

    fn is_confirmed(&self) -> bool {
        self.confirmations >= CONFIRMATIONS
    }

    fn is_narrow(&self) -> bool {
        let ratio = self.highest_kept.zip(self.lowest_failed).map(|(kept, failed)| failed / kept);
        ratio.is_some_and(|ratio| ratio <= PRECISION * 1.001)
    }

    fn choose_rate(&mut self) {
        self.rate = match (self.highest_kept, self.lowest_failed) {
            (Some(kept), None) => kept * 2.0,
            (None, Some(failed)) => failed / 2.0,
            (Some(kept), Some(_)) if self.is_narrow() => kept,
            (Some(kept), Some(failed)) => (kept * failed).sqrt().max(kept * PRECISION),
            (None, None) => self.rate,
        };
    }

    pub(super) fn found(&self) -> Found {
        match (self.is_confirmed(), self.lowest_failed) {
            (true, Some(failed)) if !self.is_unsure => Found::Between(self.rate, failed),
            (true, _) => Found::AtLeast(self.rate),
            (false, _) => Found::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    fn search(start: f64, judge: impl Fn(f64, usize) -> Trial) -> (Found, usize) {
        let mut search = Search::from(start);
        let mut trials = 0;
        while let Some(rate) = search.next() {
            search.record(judge(rate, trials));
            trials += 1;
        }
        (search.found(), trials)
    }

    #[test]
    fn the_limit_is_found_from_below_and_from_above() {
        for start in [1_000.0, 1_000_000.0] {
            let limit = 123_456.0;
            let (found, trials) =
                search(start, |rate, _| if rate <= limit { Trial::Kept } else { Trial::Missed });
            let Found::Between(kept, failed) = found else { panic!("{found:?}") };
            assert!(kept <= limit && failed > limit && failed / kept < 1.04, "{found:?}");
            assert!(trials < 25, "{trials}");
        }
    }

    #[test]
    fn rate_that_succeeds_only_intermittently_is_rejected() {
        let limit = 10_000.0;
        // Near the limit every third trial fails.
        let (found, _) = search(1_000.0, |rate, trial| match rate {
            rate if rate < limit * 0.8 => Trial::Kept,
            rate if rate < limit && trial % 3 > 0 => Trial::Kept,
            _ => Trial::Missed,
        });
        let Found::Between(kept, _) = found else { panic!("{found:?}") };
        assert!((limit * 0.7..limit * 0.85).contains(&kept), "{kept}");
    }

    #[test]
    fn a_generator_limit_gives_only_a_lower_bound() {
        let (found, _) = search(1_000.0, |rate, _| if rate < 50_000.0 { Trial::Kept } else { Trial::Unsure });
        assert_matches!(found, Found::AtLeast(rate) if rate > 45_000.0, "{found:?}");
        assert_eq!(search(1_000.0, |_, _| Trial::Missed).0, Found::Nothing);
    }
}
