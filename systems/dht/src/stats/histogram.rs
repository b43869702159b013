//! The distribution of the times of one command, for `INFO latencystats` and LATENCY HISTOGRAM.

use rkyv::{Archive, Deserialize, Serialize};
use wire::resp::Writer;

/// Times are counted in units of this many nanoseconds.
const UNIT_NANOS: u64 = 125;
/// Each doubling of the time has `2^PRECISION_BITS` buckets, so a bucket's bounds differ by at most an eighth.
const PRECISION_BITS: u32 = 3;

/// The counts by bucket, up to the last bucket that is used.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram(Vec<u64>);

impl Histogram {
    #[inline]
    pub(super) fn add(&mut self, nanos: u64, count: u64) {
        let units = nanos / UNIT_NANOS;
        let shift = (units | 1 << PRECISION_BITS).ilog2() - PRECISION_BITS;
        self.add_to_bucket(((u64::from(shift) << PRECISION_BITS) + (units >> shift)) as usize, count);
    }

    #[inline]
    fn add_to_bucket(&mut self, bucket: usize, count: u64) {
        if bucket >= self.0.len() {
            self.0.resize(bucket + 1, 0);
        }
        self.0[bucket] += count;
    }

    pub(super) fn merge(&mut self, other: &Self) {
        other.0.iter().enumerate().for_each(|(bucket, count)| self.add_to_bucket(bucket, *count));
    }

    /// Returns the sum of some histograms, or `None` if it is empty.
    pub(super) fn sum<'a>(parts: impl Iterator<Item = &'a Self>) -> Option<Self> {
        let mut sum = Self::default();
        parts.for_each(|part| sum.merge(part));
        (!sum.0.is_empty()).then_some(sum)
    }

    /// Iterates over the buckets' upper bounds in microseconds, each with the number of times below it.
    fn cumulative(&self) -> impl Iterator<Item = (f64, u64)> {
        (1u64..).zip(&self.0).scan(0, |below, (next, count)| {
            let shift = (next >> PRECISION_BITS).saturating_sub(1);
            let units = (next - (shift << PRECISION_BITS)) << shift;
            *below += count;
            Some((units as f64 * UNIT_NANOS as f64 / 1000.0, *below))
        })
    }

    fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns an upper bound on a percentile, in microseconds.
    pub(super) fn percentile_us(&self, percent: f64) -> f64 {
        let rank = self.count() as f64 * percent / 100.0;
        self.cumulative().find(|(_, below)| *below as f64 >= rank).map_or(0.0, |(bound, _)| bound)
    }

    /// Writes the number of calls, and the cumulative counts at those powers of two of microseconds at which they change.
    pub(super) fn write(&self, into: &mut Writer<'_>) {
        let mut points: Vec<(u64, u64)> = Vec::new();
        for (bound, below) in self.cumulative() {
            let power = (bound.ceil() as u64).next_power_of_two();
            if below > points.last().map_or(0, |(_, below)| *below) {
                points.pop_if(|(last, _)| *last == power);
                points.push((power, below));
            }
        }
        into.map(2);
        into.bulk(b"calls");
        into.integer(self.count() as i64);
        into.bulk(b"histogram_usec");
        into.map(points.len());
        points.into_iter().flat_map(<[u64; 2]>::from).for_each(|number| into.integer(number as i64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_at_most_an_eighth_too_high() {
        for nanos in (0..40).flat_map(|power| [1 << power, (3 << power) - 1, 1000 << power]) {
            let mut histogram = Histogram::default();
            histogram.add(0, 90);
            histogram.add(nanos, 10);
            let (exact, found) = (nanos as f64 / 1000.0, histogram.percentile_us(99.0));
            assert!(exact < found && found <= exact * 1.125 + 0.125, "{exact} µs became {found}");
            assert_eq!(histogram.percentile_us(50.0), 0.125);
        }
    }
}
