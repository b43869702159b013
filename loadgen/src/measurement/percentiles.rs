//! Latency histograms and their percentiles. The histograms of all cores are merged before percentiles are computed,
//! because percentiles cannot be merged.

use crate::options::format_micros;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

const TIME_MIN_US: u64 = 1;
/// The longest time that can be recorded, which is five minutes. Longer times are clamped to this value.
pub(super) const TIME_MAX_US: u64 = 300_000_000;
const SIGNIFICANT_DIGITS: u8 = 3;

/// Returns an empty histogram of times in µs. All histograms have the same bounds, so that they can be added.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(TIME_MIN_US, TIME_MAX_US, SIGNIFICANT_DIGITS).expect("the bounds are valid")
}

/// The summary of a histogram, in µs. All fields are 0 if it is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)] // files from earlier versions lack some fields
pub(crate) struct Percentiles {
    pub(crate) p50: u64,
    pub(crate) p90: u64,
    pub(crate) p95: u64,
    pub(crate) p99: u64,
    pub(crate) p99_9: u64,
    pub(crate) max: u64,
    pub(crate) mean: u64,
}

impl Percentiles {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        let at = |quantile| histogram.value_at_quantile(quantile);
        Self {
            p50: at(0.5),
            p90: at(0.9),
            p95: at(0.95),
            p99: at(0.99),
            p99_9: at(0.999),
            max: histogram.max(),
            mean: histogram.mean().round() as u64,
        }
    }

    /// Subtracts `other` field by field, saturating at 0.
    pub(crate) fn saturating_sub(self, other: Self) -> Self {
        Self {
            p50: self.p50.saturating_sub(other.p50),
            p90: self.p90.saturating_sub(other.p90),
            p95: self.p95.saturating_sub(other.p95),
            p99: self.p99.saturating_sub(other.p99),
            p99_9: self.p99_9.saturating_sub(other.p99_9),
            max: self.max.saturating_sub(other.max),
            mean: self.mean.saturating_sub(other.mean),
        }
    }

    /// Formats p50, p90, p99, p99.9 and the maximum for display.
    pub(crate) fn formatted(self) -> [String; 5] {
        [self.p50, self.p90, self.p99, self.p99_9, self.max].map(format_micros)
    }

    /// Formats all fields for display, in the order of [`HEADINGS`](Self::HEADINGS).
    pub(crate) fn formatted_all(self) -> [String; 7] {
        [self.mean, self.p50, self.p90, self.p95, self.p99, self.p99_9, self.max].map(format_micros)
    }

    pub(crate) const HEADINGS: [&str; 7] = ["mean", "p50", "p90", "p95", "p99", "p99.9", "max"];
}
