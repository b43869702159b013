//! Response times and errors per second. A request belongs to the second in which its reply was read or its failure was
//! detected.

use super::errors::ErrorKind;
use super::percentiles::histogram;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum length of the timeline, which is four hours. Requests after that time count towards the run's totals, but do not appear in
/// the timeline.
pub(crate) const TIMELINE_SECONDS_MAX: usize = 14_400;

/// The errors of one kind in one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ErrorTally {
    pub(crate) count: u64,
    /// The time of the last error, in milliseconds since the start of the run.
    pub(crate) last_ms: u64,
}

impl ErrorTally {
    fn add(&mut self, other: Self) {
        self.count += other.count;
        self.last_ms = self.last_ms.max(other.last_ms);
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Second {
    /// Seconds since the start of the run, including the warm-up.
    second: u64,
    errors: u64,
    /// The errors by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    kinds: BTreeMap<String, ErrorTally>,
    /// The number of entries in `response` that belong to failed requests.
    failed: u64,
    /// Pairs of response time in µs and count, in ascending order.
    response: Vec<(u32, u32)>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Timeline {
    pub(super) seconds: Vec<Second>,
    /// The time since the start of the run, as of the last tick.
    #[serde(skip)]
    pub(crate) elapsed: Duration,
    #[serde(skip)]
    current: CountedSecond,
    #[serde(skip)]
    last: CountedSecond,
}

#[derive(Clone, Debug)]
struct CountedSecond {
    number: u64,
    errors: u64,
    kinds: BTreeMap<&'static str, ErrorTally>,
    failed: u64,
    response: Histogram<u64>,
}

/// One second of the run, summed over all cores.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TimelineRow {
    /// Seconds since the start of the run, including the warm-up.
    pub(crate) second: u64,
    pub(crate) errors: u64,
    pub(crate) kinds: BTreeMap<String, ErrorTally>,
    failed: u64,
    /// The response times, including those of failed requests.
    pub(crate) response: Histogram<u64>,
}

impl TimelineRow {
    pub(crate) fn answered(&self) -> u64 {
        self.response.len() - self.failed
    }
}

impl Default for CountedSecond {
    fn default() -> Self {
        Self { number: 0, errors: 0, kinds: BTreeMap::new(), failed: 0, response: histogram() }
    }
}

impl Timeline {
    #[inline]
    pub(super) fn record(&mut self, response_us: u64) {
        self.current.response.saturating_record(response_us);
    }

    pub(super) fn record_failed(&mut self, response_us: u64) {
        self.record(response_us);
        self.current.failed += 1;
    }

    pub(super) fn record_errors(&mut self, kind: ErrorKind, count: u64) {
        self.current.errors += count;
        if count > 0 {
            let last_ms = self.elapsed.as_millis() as u64;
            self.current.kinds.entry(kind.name()).or_default().add(ErrorTally { count, last_ms });
        }
    }

    /// Moves on to `second`. Call this before recording anything for that second.
    #[inline]
    pub(crate) fn advance_to(&mut self, second: u64) {
        if second != self.current.number {
            self.finish_second(second);
        }
    }

    pub(crate) fn finish(&mut self) {
        self.finish_second(self.current.number + 1);
    }

    #[cold]
    fn finish_second(&mut self, next: u64) {
        if self.seconds.len() < TIMELINE_SECONDS_MAX {
            let response = self.current.response.iter_recorded();
            let narrow = |wide: u64| u32::try_from(wide).unwrap_or(u32::MAX);
            self.seconds.push(Second {
                second: self.current.number,
                errors: self.current.errors,
                kinds: self.current.kinds.iter().map(|(kind, tally)| ((*kind).to_owned(), *tally)).collect(),
                failed: self.current.failed,
                response: response
                    .map(|at| (narrow(at.value_iterated_to()), narrow(at.count_since_last_iteration())))
                    .collect(),
            });
        }
        core::mem::swap(&mut self.current, &mut self.last);
        self.current.response.reset();
        self.current.errors = 0;
        self.current.kinds.clear();
        self.current.failed = 0;
        self.current.number = next;
    }

    /// Returns the index, error count and response times of the last complete second.
    pub(crate) fn last_second(&self) -> (u64, u64, &Histogram<u64>) {
        (self.last.number, self.last.errors, &self.last.response)
    }

    /// Returns the number of successful replies in the last complete second.
    pub(crate) fn last_answered(&self) -> u64 {
        self.last.response.len() - self.last.failed
    }

    /// Returns one row per second, summed over all merged cores.
    pub(crate) fn rows(&self) -> Vec<TimelineRow> {
        let mut rows = BTreeMap::new();
        for of_core in &self.seconds {
            let second = of_core.second;
            let empty = || TimelineRow {
                second,
                errors: 0,
                kinds: BTreeMap::new(),
                failed: 0,
                response: histogram(),
            };
            let row = rows.entry(second).or_insert_with(empty);
            row.errors += of_core.errors;
            for (kind, tally) in &of_core.kinds {
                row.kinds.entry(kind.clone()).or_default().add(*tally);
            }
            row.failed += of_core.failed;
            for (value, count) in &of_core.response {
                row.response.saturating_record_n(u64::from(*value), u64::from(*count));
            }
        }
        rows.into_values().collect()
    }
}
