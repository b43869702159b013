//! Determines what clients saw after each event of a scenario, such as a killed node, and when the service was normal again.
//!
//! A second is disturbed if it has errors, or if its rate is well below the rate before the first event. The disturbed seconds
//! between one event and the next are attributed to the earlier event. The service has recovered when the last of these seconds
//! ends. If the disturbance continues past the next event without a break, the recovery time of the earlier event runs until
//! the disturbance ends.

use super::super::findings::{ErrorCount, Event, Step};
use super::chart::figure;
use crate::record::{Table, counted};
use std::collections::BTreeMap;
use std::ops::Range;

/// A second is disturbed if its rate is below this fraction of the baseline, which is the median rate before the first event.
const NORMAL_RATE_MIN: f64 = 0.9;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Recovery {
    /// No per-second rates were recorded for the time of the event.
    Unknown,
    Undisturbed,
    /// The service was normal after this many seconds.
    After(f64),
    Never,
}

/// The period from one event to the next.
struct Impact<'a> {
    step: &'a Step,
    event: &'a Event,
    /// The time of the next event that begins after this one has finished.
    until: f64,
}

fn impacts(step: &Step) -> Vec<Impact<'_>> {
    let impacts = step.events.iter().map(|event| {
        let next = step.events.iter().find(|next| next.second > event.finished.unwrap_or(event.second));
        Impact { step, event, until: next.map_or(f64::INFINITY, |next| next.second) }
    });
    impacts.collect()
}

/// Returns the index of the timeline entry that contains `time`. If `time` is after the end of the timeline, returns the length
/// of the timeline.
fn index_at(step: &Step, time: f64) -> usize {
    ((time - step.timeline_start) as usize).min(step.timeline.len())
}

/// Returns the median rate before the first event. If that event is in the first second, returns the median rate of the whole measurement.
fn baseline(step: &Step) -> f64 {
    let before = step.events.first().map_or(0, |event| index_at(step, event.second));
    let mut rates = if before == 0 { step.timeline.clone() } else { step.timeline[..before].to_vec() };
    rates.sort_by(f64::total_cmp);
    rates.get(rates.len() / 2).copied().unwrap_or(0.0)
}

impl Impact<'_> {
    /// Returns the indices of the period's seconds. The second in which the next event occurs belongs to the next event's
    /// period.
    fn seconds(&self) -> Range<usize> {
        let first = index_at(self.step, self.event.second);
        first..index_at(self.step, self.until).max(first + 1).min(self.step.timeline.len())
    }

    fn errors(&self) -> impl Iterator<Item = &ErrorCount> {
        self.step.errors.iter().filter(|errors| (self.event.second..self.until).contains(&errors.last))
    }

    fn slowest_ms(&self, seconds: Range<usize>) -> Option<f64> {
        self.step.slowest_ms.get(seconds)?.iter().copied().reduce(f64::max)
    }

    fn recovery(&self) -> Recovery {
        let (step, seconds) = (self.step, self.seconds());
        if seconds.is_empty() {
            return Recovery::Unknown;
        }
        let last_error = |second: usize| {
            let errors = step.errors.iter().filter(|errors| errors.second == second);
            errors.map(|errors| errors.last).reduce(f64::max)
        };
        let rate_min = baseline(step) * NORMAL_RATE_MIN;
        let is_disturbed =
            |second: &usize| step.timeline[*second] < rate_min || last_error(*second).is_some();
        let Some(disturbed) = seconds.clone().rfind(is_disturbed) else { return Recovery::Undisturbed };
        let Some(normal) = (disturbed..step.timeline.len()).find(|second| !is_disturbed(second)) else {
            return Recovery::Never;
        };
        // If the last disturbed second had errors, the disturbance ended with the last error. Otherwise it ended with that
        // second. The slowest request may have waited longer than the disturbance lasted. In that case its wait counts as the
        // recovery time, but the recovery never extends beyond the end of the first normal second.
        let end_of_second = step.timeline_start + normal as f64;
        let waited = self.slowest_ms(seconds.start..normal + 1).unwrap_or(0.0) / 1000.0;
        let end = last_error(normal - 1).unwrap_or(end_of_second);
        Recovery::After((end - self.event.second).max(waited.min(end_of_second + 1.0 - self.event.second)))
    }

    fn recovery_text(&self) -> String {
        match self.recovery() {
            Recovery::Unknown => "not measured".to_owned(),
            Recovery::Undisturbed => "no interruption".to_owned(),
            Recovery::After(seconds) => format!("recovered after {seconds:.1} s"),
            Recovery::Never => "not recovered by the end".to_owned(),
        }
    }

    fn description(&self) -> String {
        let Event { second, what, finished } = self.event;
        finished.map_or_else(|| what.clone(), |finished| format!("{what} in {:.1} s", finished - second))
    }
}

/// Returns the number of errors of each kind.
pub(super) fn by_kind<'a>(errors: impl IntoIterator<Item = &'a ErrorCount>) -> BTreeMap<&'a str, u64> {
    let mut counts = BTreeMap::new();
    errors.into_iter().for_each(|errors| *counts.entry(errors.kind.as_str()).or_default() += errors.count);
    counts
}

/// Builds one row per event.
pub(super) fn table(step: &Step) -> Table {
    let errors = |impact: &Impact<'_>| {
        let counts: Vec<_> =
            by_kind(impact.errors()).iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        if counts.is_empty() { "none".to_owned() } else { counts.join(", ") }
    };
    let lowest =
        |impact: &Impact<'_>| step.timeline[impact.seconds()].iter().copied().fold(f64::INFINITY, f64::min);
    let rows: Vec<(Impact<'_>, usize)> = impacts(step).into_iter().zip(1..).collect();
    Table::of(
        &rows,
        &[
            ("#", &|(_, number)| number.to_string()),
            ("second", &|(impact, _)| format!("{:.1}", impact.event.second)),
            ("event", &|(impact, _)| impact.description()),
            ("service", &|(impact, _)| impact.recovery_text()),
            ("lowest operations/s", &|(impact, _)| figure(lowest(impact))),
            ("slowest request ms", &|(impact, _)| {
                figure(impact.slowest_ms(impact.seconds()).unwrap_or(f64::NAN))
            }),
            ("errors", &|(impact, _)| errors(impact)),
        ],
    )
}

/// Summarizes each event in one line.
pub(super) fn summary(step: &Step) -> Vec<String> {
    let line = |impact: &Impact<'_>| {
        let errors = counted(impact.errors().map(|errors| errors.count as usize).sum(), "error");
        format!(
            "At {:.1} s, {}: {errors}, {}.",
            impact.event.second,
            impact.description(),
            impact.recovery_text()
        )
    };
    impacts(step).iter().map(line).collect()
}

/// Returns one note for each kind of error that occurred: how many errors there were, when they occurred and what they mean.
pub(super) fn error_notes(step: &Step) -> Vec<String> {
    let note = |(kind, count): (&str, u64)| {
        let meaning = match (kind, &step.first_refusal) {
            ("dial_refused", _) => " No process was listening on the node's port.",
            ("dial_timeout" | "dial_failed", _) => " The node's machine was unreachable.",
            ("reset" | "closed" | "broken" | "lost", _) => {
                " A connection ended, so its requests may or may not have been executed."
            }
            ("timeout", _) => {
                " No reply arrived in time. Without a `rate`, an unresponsive node blocks all load."
            }
            ("missing", _) => {
                " A written key was missing. Static nodes store nothing here, so a restart loses their keys."
            }
            ("unsent", _) => " Requests were still waiting for a connection at the end.",
            ("refused", Some(message)) => &format!(" The first error reply was \"{message}\"."),
            _ => "",
        };
        let all = || step.errors.iter().filter(|errors| errors.kind == kind);
        let from = step.timeline_start + all().map(|errors| errors.second).min().unwrap_or(0) as f64;
        let to = all().map(|errors| errors.last).fold(from, f64::max);
        let [from, to] = [from, to].map(|time| format!("{time:.1}"));
        let period = if from == to { format!("at {to}") } else { format!("between {from} and {to}") };
        format!("{kind}: {count} {period} s.{meaning}")
    };
    by_kind(&step.errors).into_iter().map(note).collect()
}

#[cfg(test)]
mod tests {
    use super::Recovery::{After, Never, Undisturbed, Unknown};
    use super::*;

    fn step(events: &[f64], rates: &[u8], errors: &[f64]) -> Step {
        let error =
            |last: &f64| ErrorCount { second: *last as usize, kind: "reset".into(), count: 2, last: *last };
        Step {
            events: events.iter().map(|second| Event { second: *second, ..Event::default() }).collect(),
            timeline: rates.iter().copied().map(f64::from).collect(),
            errors: errors.iter().map(error).collect(),
            ..Step::default()
        }
    }

    fn check(step: &Step, expected: &[Recovery]) {
        assert_eq!(impacts(step).iter().map(Impact::recovery).collect::<Vec<_>>(), expected);
        assert_eq!(table(step).rows.len(), expected.len());
    }

    #[test]
    fn recovery_ends_with_the_last_error_or_slow_second() {
        check(&step(&[1.0, 3.0], &[99, 70, 99, 99, 99], &[1.25]), &[After(0.25), Undisturbed]);
        check(&step(&[1.0, 3.0], &[99, 99, 99, 70, 99], &[3.5]), &[Undisturbed, After(0.5)]);
        check(&step(&[1.0, 3.0], &[99, 66, 66, 95, 99], &[1.9, 2.9, 3.25]), &[After(2.25), After(0.25)]);
        check(&step(&[1.5], &[99, 50, 0, 200, 99], &[]), &[After(1.5)]);
        check(&step(&[1.0], &[99, 99, 99, 99], &[1.5, 3.5]), &[Never]);
        check(&step(&[1.0], &[], &[]), &[Unknown]);
    }

    #[test]
    fn recovery_includes_requests_that_waited_after_the_last_error() {
        check(&Step { slowest_ms: vec![1.0, 500.0, 1.0], ..step(&[1.0], &[99; 3], &[1.01]) }, &[After(0.5)]);
    }
}
