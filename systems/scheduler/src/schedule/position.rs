//! An *occurrence* is a time that matches a schedule's cron expression. A schedule's *position* is the time up to which its occurrences
//! have been processed. A *step* moves the position to the present, and returns the occurrences that are due.
//!
//! If a position could only move forward, no occurrence would ever run twice. However, a clock that was a year ahead for a moment would
//! then stop the schedule for a year. A position is therefore rewound when the clock jumps far back. So that a rewind does not repeat runs,
//! the position remembers the periods whose occurrences it has already returned (its *handled* periods), and never returns an occurrence in
//! those periods again.

use super::spec::{MissedPolicy, ScheduleSpec};
use serde::{Deserialize, Serialize};
use timetable::{DAY_MS, Timetable};

/// The maximum number of occurrences that one step starts. If more are due, the older ones are reported as missed.
pub(crate) const CATCH_UP_MAX: usize = 100;

/// A position is rewound if the clock is more than this far behind it. After a smaller jump, the position waits for the
/// clock to catch up.
pub(crate) const REWIND_AFTER_MS: u64 = 5 * 60 * 1000;

/// The maximum number of handled periods, and of rewinds, that a position remembers.
const PERIODS_MAX: usize = 8;

/// If the leader's time-zone database lacks the schedule's zone, the leader tries again after this many milliseconds.
const RETRY_MS: u64 = 60 * 1000;

/// A time span `(start, end)` in Unix milliseconds. It excludes `start` and includes `end`.
type Period = (u64, u64);

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Occurrence {
    pub(crate) at_ms: u64,
    /// The same time in RFC 3339, in the schedule's zone.
    pub(crate) time: String,
}

/// Consecutive occurrences of one schedule.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Occurrences {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) count: u64,
}

impl Occurrences {
    pub(crate) fn one(at_ms: u64) -> Self {
        Self { first_ms: at_ms, last_ms: at_ms, count: 1 }
    }
}

#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// All occurrences up to this time are accounted for.
    pub(crate) at_ms: u64,
    /// When the leader must take the next step. The next occurrence is not before this time.
    pub(crate) due_ms: u64,
    /// The sorted, disjoint periods whose occurrences earlier steps have already returned.
    handled: Vec<Period>,
    /// The times from which the position was rewound. If the clock later jumps forward to such a time again, the earlier backward jump must
    /// have been a clock error. The occurrences that the forward jump skips were then not really missed, and are not reported as missed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rewound_from: Vec<u64>,
}

/// A new position, and the occurrences between the old position and the new one.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) position: Position,
    pub(crate) missed: Vec<Occurrences>,
    /// The occurrences to start, oldest first. `OverlapPolicy` may still skip or queue them, if an earlier run has not ended.
    pub(crate) due: Vec<Occurrence>,
    /// Whether `due` includes an occurrence that is at least `missed_after_s` seconds late.
    pub(crate) is_late: bool,
}

impl Step {
    /// Estimates how many searches for a next occurrence were needed to compute this step.
    pub(crate) fn cost(&self) -> usize {
        let days = |missed: &Occurrences| missed.count.min((missed.last_ms - missed.first_ms) / DAY_MS);
        1 + self.due.len() + self.missed.iter().map(|missed| 20 + days(missed) as usize).sum::<usize>()
    }
}

impl Position {
    /// Skips all occurrences up to `now_ms` without reporting them. It also makes a step due at once, so that the leader computes the time
    /// of the next occurrence.
    pub(crate) fn start_at(&mut self, now_ms: u64) {
        self.at_ms = self.at_ms.max(now_ms);
        self.due_ms = self.at_ms + 1;
    }

    /// Adjusts the position after the schedule's cron expression or time zone has changed. An occurrence that is due under both the old and
    /// the new timetable still starts exactly once.
    pub(crate) fn change_timetable(&mut self, now_ms: u64) {
        self.start_at(now_ms.min(self.due_ms.saturating_sub(1)));
        self.handled.retain_mut(|(after_ms, until_ms)| {
            *until_ms = self.at_ms.min(*until_ms);
            after_ms < until_ms
        });
    }

    /// Returns the occurrences after `after_ms` that are outside the handled periods.
    pub(crate) fn upcoming(&self, timetable: &Timetable, after_ms: u64) -> impl Iterator<Item = u64> {
        self.unhandled((after_ms, u64::MAX)).into_iter().flat_map(|period| occurrences(timetable, period))
    }

    /// Computes the step from this position to `now_ms`.
    pub(crate) fn step(&self, spec: &ScheduleSpec, now_ms: u64) -> Step {
        let mut step = Step { position: self.clone(), ..Step::default() };
        let is_rewind = self.at_ms > now_ms + REWIND_AFTER_MS;
        if is_rewind {
            step.position.rewound_from.insert(0, self.at_ms);
            step.position.rewound_from.truncate(PERIODS_MAX);
            step.position.at_ms = now_ms;
        }
        let Ok(timetable) = spec.timetable() else {
            step.position.due_ms = now_ms + RETRY_MS;
            return step;
        };
        if now_ms >= self.due_ms {
            advance(&mut step, spec, &timetable, now_ms);
        }
        let next_ms = step.position.upcoming(&timetable, step.position.at_ms).next();
        step.position.due_ms = next_ms.unwrap_or(u64::MAX);
        step
    }

    /// Returns the parts of a period that are not handled, oldest first.
    fn unhandled(&self, (mut after_ms, until_ms): Period) -> Vec<Period> {
        let mut periods = Vec::new();
        for handled in &self.handled {
            periods.push((after_ms, until_ms.min(handled.0)));
            after_ms = after_ms.max(handled.1);
        }
        periods.push((after_ms, until_ms));
        periods.retain(|(after_ms, until_ms)| after_ms < until_ms);
        periods
    }

    /// Records a handled period. If there are then more than `PERIODS_MAX` periods, the two closest are merged. The gap between them then
    /// counts as handled, so merging can skip an occurrence but never repeat one.
    fn add_handled(&mut self, period: Period) {
        let handled = &mut self.handled;
        handled.push(period);
        handled.sort_unstable();
        while let Some((gap_ms, index)) = (1..handled.len())
            .map(|index| (handled[index].0.saturating_sub(handled[index - 1].1), index))
            .min()
            && (gap_ms == 0 || handled.len() > PERIODS_MAX)
        {
            let (_, until_ms) = handled.remove(index);
            handled[index - 1].1 = handled[index - 1].1.max(until_ms);
        }
    }
}

/// Moves the step's position forward to `now_ms`, and classifies each occurrence that it passes as either missed or due.
fn advance(step: &mut Step, spec: &ScheduleSpec, timetable: &Timetable, now_ms: u64) {
    let position = &mut step.position;
    let from_ms =
        position.rewound_from.extract_if(.., |at_ms| *at_ms <= now_ms).fold(position.at_ms, u64::max);
    let count_after = |after_ms: u64| -> u64 {
        let periods = position.unhandled((after_ms, now_ms));
        periods.into_iter().map(|(after_ms, until_ms)| timetable.count(after_ms, until_ms)).sum()
    };
    let late_ms = now_ms.saturating_sub(spec.missed_after_s * 1000).max(from_ms);
    let starts_max = (CATCH_UP_MAX as u64).min(match spec.missed {
        MissedPolicy::Skip => count_after(late_ms),
        MissedPolicy::Latest => count_after(late_ms).max(1),
        MissedPolicy::All => u64::MAX,
    });
    let missed_until_ms = earliest((from_ms, now_ms), |after_ms| count_after(after_ms) <= starts_max);
    let missed = position.unhandled((from_ms, missed_until_ms));
    step.missed = missed.into_iter().filter_map(|period| summarize(timetable, period)).collect();
    let due = position.upcoming(timetable, missed_until_ms).take_while(|at_ms| *at_ms <= now_ms);
    step.due = due.map(|at_ms| Occurrence { at_ms, time: timetable.format(at_ms) }).collect();
    step.is_late = step.due.first().is_some_and(|first| first.at_ms <= late_ms);
    position.add_handled((missed_until_ms, now_ms));
    position.at_ms = now_ms;
}

fn occurrences(timetable: &Timetable, (mut after_ms, until_ms): Period) -> impl Iterator<Item = u64> {
    core::iter::from_fn(move || {
        after_ms = timetable.next_after(after_ms).filter(|at_ms| *at_ms <= until_ms)?;
        Some(after_ms)
    })
}

fn summarize(timetable: &Timetable, (after_ms, until_ms): Period) -> Option<Occurrences> {
    let first_after = |at_ms| occurrences(timetable, (at_ms, until_ms)).next();
    let first_ms = first_after(after_ms)?;
    let last_ms = earliest((first_ms, until_ms), |at_ms| first_after(at_ms).is_none());
    Some(Occurrences { first_ms, last_ms, count: timetable.count(after_ms, until_ms) })
}

/// Finds by bisection the earliest time from which a condition holds. The condition must hold at `high`.
fn earliest((mut low, mut high): (u64, u64), holds: impl Fn(u64) -> bool) -> u64 {
    if holds(low) {
        return low;
    }
    while high - low > 1 {
        let middle = low.midpoint(high);
        if holds(middle) {
            high = middle;
        } else {
            low = middle;
        }
    }
    high
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3600 * 1000;

    fn created_at(now_ms: u64) -> Position {
        let mut position = Position::default();
        position.start_at(now_ms);
        position
    }

    /// Creates an hourly schedule at hour 1000. Each row is one step, and has the current time in hours, the hours of the occurrences that
    /// must start, and the expected number of missed occurrences.
    #[track_caller]
    fn check(missed: MissedPolicy, rows: &[(f64, &[u64], u64)]) {
        let spec = ScheduleSpec { cron: "@hourly".into(), missed, ..ScheduleSpec::default() };
        let mut position = created_at(1000 * HOUR_MS);
        for (hours, due, missed) in rows {
            let step = position.step(&spec, (hours * HOUR_MS as f64) as u64);
            let found: Vec<u64> = step.due.iter().map(|each| each.at_ms / HOUR_MS).collect();
            assert_eq!(found, *due, "at {hours}");
            assert_eq!(step.missed.iter().map(|each| each.count).sum::<u64>(), *missed, "at {hours}");
            position = step.position;
        }
    }

    #[test]
    fn policy_selects_the_late_occurrences_that_start() {
        check(MissedPolicy::Skip, &[(1001.01, &[1001], 0), (1004.5, &[], 3), (1007.0, &[1007], 2)]);
        check(MissedPolicy::Latest, &[(1001.5, &[1001], 0), (1004.5, &[1004], 2), (1007.0, &[1007], 2)]);
        let newest: Vec<u64> = (1901..=2000).collect();
        check(MissedPolicy::All, &[(1002.5, &[1001, 1002], 0), (2000.5, &newest, 898)]);
    }

    #[test]
    fn schedule_continues_after_the_clock_was_ahead() {
        check(
            MissedPolicy::Latest,
            &[
                (9000.5, &[9000], 7999),
                (1000.6, &[], 0),
                (1001.0, &[1001], 0),
                (8999.0, &[8999], 7997),
                (9000.0, &[], 0),
                (9001.0, &[9001], 0),
            ],
        );
    }

    #[test]
    fn clock_that_was_behind_repeats_and_misses_nothing() {
        check(
            MissedPolicy::All,
            &[(1001.0, &[1001], 0), (1000.5, &[], 0), (1001.0, &[], 0), (0.5, &[], 0), (1002.0, &[1002], 0)],
        );
    }

    #[test]
    fn year_of_missed_seconds_is_counted_exactly() {
        let spec = ScheduleSpec { cron: "* * * * * *".into(), ..ScheduleSpec::default() };
        let step = created_at(0).step(&spec, 365 * DAY_MS);
        let count = 365 * 86_400 - 60;
        assert_eq!(step.missed, [Occurrences { first_ms: 1000, last_ms: count * 1000, count }]);
        assert_eq!(step.due.len(), 60);
    }

    #[test]
    fn random_clock_never_starts_an_occurrence_twice() {
        let spec = ScheduleSpec { cron: "@hourly".into(), ..ScheduleSpec::default() };
        let mut rng = machine::Seed::new(1).stream("clock");
        let mut position = created_at(0);
        let mut started = std::collections::BTreeSet::new();
        for _ in 0..500 {
            let step = position.step(&spec, rng.below(300 * HOUR_MS));
            assert!(step.due.iter().all(|each| started.insert(each.at_ms)), "{position:?} {step:?}");
            position = step.position;
            assert!(position.handled.len() <= PERIODS_MAX && position.due_ms > position.at_ms);
        }
        assert!(started.len() > PERIODS_MAX);
    }
}
