//! Remembers the steps that did not pay, and decides when they are tried again.

use super::load::{Load, Workload};
use super::{Arrangement, Reason};
use core::time::Duration;
use machine::Instant;

/// The pauses between trials. Noise or a change of the load can spoil a trial, so the first repetition follows soon. The long pause limits
/// the changes under a steady load to a few per minute.
pub(super) const SHORT_PAUSE: Duration = Duration::from_secs(2);
pub(super) const LONG_PAUSE: Duration = Duration::from_secs(60);
/// The length of each list of results. The oldest results are forgotten.
const REMEMBERED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Failures(Vec<Failure>);

/// The steps from one arrangement that did not pay for one workload.
#[derive(Debug)]
struct Failure {
    from: Arrangement,
    workload: Workload,
    /// Whether a core had no idle time at all. If it had some, the steps may have failed only because the clients had no more to send.
    was_overloaded: bool,
    /// The target of each step, and the gain in its first trial.
    tried: Vec<(Arrangement, f64)>,
    repetitions: usize,
    at: Instant,
}

impl Failure {
    fn applies_to(&self, from: Arrangement, load: &Load) -> bool {
        self.from == from
            && self.workload.resembles(load.workload())
            && (self.was_overloaded || !load.is_overloaded())
    }

    fn has_tried(&self, to: Arrangement) -> bool {
        self.tried.iter().any(|(tried, _)| *tried == to)
    }
}

impl Failures {
    /// Records a trial. `load` was measured in the arrangement `from`.
    pub(super) fn record(&mut self, at: Instant, from: Arrangement, load: &Load, to: Arrangement, gain: f64) {
        let earlier = self.0.extract_if(.., |failure| failure.applies_to(from, load)).last();
        let was_overloaded =
            earlier.as_ref().is_some_and(|failure| failure.was_overloaded) || load.is_overloaded();
        let (tried, repetitions) =
            earlier.map(|failure| (failure.tried, failure.repetitions)).unwrap_or_default();
        let mut failure = Failure { from, workload: load.workload(), was_overloaded, tried, repetitions, at };
        if failure.has_tried(to) {
            failure.repetitions += 1;
        } else {
            remember(&mut failure.tried, (to, gain));
        }
        remember(&mut self.0, failure);
    }

    pub(super) fn forget(&mut self, from: Arrangement, load: &Load) {
        self.0.retain(|failure| !failure.applies_to(from, load));
    }

    /// Returns the first of `steps` that has not been tried. If all have failed, they take turns after a pause, beginning with the best.
    pub(super) fn next_trial(
        &self,
        now: Instant,
        from: Arrangement,
        load: &Load,
        steps: &[(Arrangement, Reason)],
    ) -> Option<(Arrangement, Reason)> {
        let Some(failure) = self.0.iter().rfind(|failure| failure.applies_to(from, load)) else {
            return steps.first().copied();
        };
        let Failure { tried, repetitions, at, .. } = failure;
        if let Some(step) = steps.iter().find(|(to, _)| !failure.has_tried(*to)) {
            return Some(*step);
        }
        let mut ranked: Vec<_> = tried
            .iter()
            .filter_map(|(to, gain)| Some((*steps.iter().find(|step| step.0 == *to)?, *gain)))
            .collect();
        ranked.sort_by(|one, other| other.1.total_cmp(&one.1));
        let (step, gain) = ranked[repetitions.checked_rem(ranked.len())?];
        // Several steps that were all slower are unlikely to be noise.
        let is_in_doubt = *repetitions == 0 && (gain > 0.0 || ranked.len() == 1);
        (now >= *at + if is_in_doubt { SHORT_PAUSE } else { LONG_PAUSE }).then_some(step)
    }
}

pub(super) fn remember<T>(list: &mut Vec<T>, entry: T) {
    list.drain(..(list.len() + 1).saturating_sub(REMEMBERED_MAX));
    list.push(entry);
}
