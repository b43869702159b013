//! Estimates whether two latency distributions differ, and by how much, with a block bootstrap.
//!
//! Requests within a second are correlated, so the unit of sampling is the second, not the request. Seconds are
//! resampled in blocks (Künsch 1989), because a slow second is often followed by another slow second. The spread of the
//! resampled percentiles estimates the error.
//!
//! Latency varies more between runs than between the seconds of one run, for example because of memory layout or
//! temperature. Each of the two compared *sides*, A and B, may therefore consist of several runs, and each percentile is also computed
//! separately for each run. The side's error is the larger of the bootstrap estimate and the standard error of these per-run values.
//!
//! With few seconds, the bootstrap underestimates the spread. The interval is therefore widened with Student's t
//! quantile. The number of blocks determines the degrees of freedom. A test on generated pairs of runs checks that the
//! false alarm rate matches the confidence level.

use hdrhistogram::Histogram;
use machine::Rng;
use std::ops::Range;

/// The minimum number of seconds needed to estimate the variation between seconds.
pub(super) const SECONDS_MIN: usize = 8;
pub(super) const RESAMPLES: usize = 1_000;
/// The joint confidence level of all intervals.
const CONFIDENCE: f64 = 0.95;
/// The quantiles that are compared. Higher quantiles are left out, because a typical run has too few requests per
/// second to estimate them.
const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

/// The histograms of consecutive seconds, stored as prefix sums. The cost of adding up a block of seconds therefore
/// does not depend on the length of the block.
#[derive(Clone, Debug)]
struct Seconds {
    /// Row `n` has one count for each latency in the [`Scale`]: the number of requests in the first `n` seconds that had
    /// this latency. To save memory, the counts have only 32 bits and may wrap around, so only the difference between two nearby rows is
    /// meaningful.
    rows: Vec<Vec<u32>>,
}

/// All distinct latencies that occur on either side, in µs and in ascending order.
#[derive(Clone, Debug)]
struct Scale {
    values: Vec<u64>,
}

impl Scale {
    fn of<'a>(seconds: impl Iterator<Item = &'a Histogram<u64>>) -> Self {
        let recorded = seconds.flat_map(|second| second.iter_recorded());
        let mut values: Vec<u64> = recorded.map(|at| at.value_iterated_to()).collect();
        values.sort_unstable();
        values.dedup();
        Self { values }
    }

    /// Returns the number of requests in one second for each latency.
    fn counts(&self, second: &Histogram<u64>) -> Vec<u64> {
        let mut counts = vec![0; self.values.len()];
        for at in second.iter_recorded() {
            let index = self.values.binary_search(&at.value_iterated_to());
            counts[index.expect("the scale contains every recorded value")] +=
                at.count_since_last_iteration();
        }
        counts
    }

    /// Returns a quantile of the counts in `sum`, or 0 if there are no values.
    fn quantile(&self, sum: &[u64], quantile: f64) -> f64 {
        let all: u64 = sum.iter().sum();
        let wanted = ((all as f64 * quantile).ceil() as u64).max(1);
        let mut below = 0;
        for (value, count) in self.values.iter().zip(sum) {
            below += count;
            if below >= wanted {
                return *value as f64;
            }
        }
        0.0
    }
}

impl Seconds {
    fn count(&self) -> usize {
        self.rows.len() - 1
    }

    fn push(&mut self, counts: &[u64]) {
        let before = &self.rows[self.count()];
        let row = before.iter().zip(counts).map(|(before, count)| before.wrapping_add(*count as u32));
        self.rows.push(row.collect());
    }

    /// Adds the counts of a range of seconds to `sum`.
    fn add_to(&self, sum: &mut [u64], seconds: Range<usize>) {
        let (start, end) = (&self.rows[seconds.start][..], &self.rows[seconds.end][..]);
        for (index, sum) in sum.iter_mut().enumerate() {
            *sum += u64::from(end[index].wrapping_sub(start[index]));
        }
    }

    /// Draws a resample with the same number of seconds as the original, and stores its total counts in `sum`. The
    /// seconds are drawn in blocks of `block` consecutive seconds. Each block starts at a random second, and wraps
    /// around if it passes the last second.
    fn resample(&self, block: usize, rng: &mut Rng, sum: &mut [u64]) {
        sum.fill(0);
        let count = self.count();
        let mut left = count;
        while left > 0 {
            let first = rng.below(count as u64) as usize;
            let end = first + block.min(left);
            self.add_to(sum, first..end.min(count));
            if end > count {
                self.add_to(sum, 0..end - count);
            }
            left -= block.min(left);
        }
    }

    /// Returns the number of seconds in a block. A block should be long enough to contain a whole period of slow
    /// seconds, but short enough that the run has several blocks.
    fn block_size(&self) -> usize {
        (2.0 * (self.count() as f64).cbrt()).ceil() as usize
    }
}

fn add(sum: &mut [u64], counts: &[u64]) {
    for (sum, more) in sum.iter_mut().zip(counts) {
        *sum += more;
    }
}

/// All runs of one side.
struct Side {
    seconds: Seconds,
    /// For each run, the number of requests for each latency in the scale.
    runs: Vec<Vec<u64>>,
}

impl Side {
    fn new(scale: &Scale, runs: &[Vec<Histogram<u64>>]) -> Self {
        let mut seconds = Seconds { rows: vec![vec![0; scale.values.len()]] };
        let add_run = |run: &Vec<Histogram<u64>>| {
            let mut sum = vec![0; scale.values.len()];
            for counts in run.iter().map(|second| scale.counts(second)) {
                seconds.push(&counts);
                add(&mut sum, &counts);
            }
            sum
        };
        let runs = runs.iter().map(add_run).collect();
        Self { seconds, runs }
    }

    /// Returns the number of requests in all runs for each latency in the scale.
    fn sum(&self) -> Vec<u64> {
        let mut sum = vec![0; self.runs.first().map_or(0, Vec::len)];
        self.runs.iter().for_each(|run| add(&mut sum, run));
        sum
    }

    /// Returns two values: the variance of a percentile's logarithm, and this side's term in the denominator of the
    /// Welch-Satterthwaite degrees of freedom. `resampled` is the bootstrap variance of that logarithm.
    fn error(&self, scale: &Scale, quantile: f64, resampled: f64) -> (f64, f64) {
        let blocks = self.seconds.count() as f64 / self.seconds.block_size() as f64;
        // Correct the bias of the bootstrap variance, which is too small by a factor of (blocks - 1) / blocks.
        let of_seconds = resampled * blocks / (blocks - 1.0).max(1.0);
        let logs: Vec<f64> =
            self.runs.iter().map(|run| scale.quantile(run, quantile).max(1.0).ln()).collect();
        let runs = logs.len() as f64;
        let of_runs = variance(&logs) / runs;
        match of_runs > of_seconds {
            true => (of_runs, of_runs * of_runs / (runs - 1.0)),
            false => (of_seconds, of_seconds * of_seconds / (blocks * 1.5 - 1.0).max(1.0)),
        }
    }
}

/// How a percentile of B differs from the same percentile of A.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Difference {
    pub(super) quantile: f64,
    /// The percentile of A, in µs.
    pub(super) a: f64,
    pub(super) b: f64,
    /// The percentile of B divided by the percentile of A. `from` and `to` are the bounds of this ratio's confidence interval.
    pub(super) ratio: f64,
    pub(super) from: f64,
    pub(super) to: f64,
}

/// Returns the difference at each quantile. `a` and `b` hold the per-second histograms of each run.
pub(super) fn differences(
    a: &[Vec<Histogram<u64>>],
    b: &[Vec<Histogram<u64>>],
    resamples: usize,
    rng: &mut Rng,
) -> Vec<Difference> {
    let scale = Scale::of(a.iter().chain(b).flatten());
    let (a, b) = (&Side::new(&scale, a), &Side::new(&scale, b));
    let spread = |Side { seconds: side, .. }: &Side, rng: &mut Rng| {
        let mut sum = vec![0; scale.values.len()];
        let mut logs = vec![Vec::with_capacity(resamples); QUANTILES.len()];
        for _ in 0..resamples {
            side.resample(side.block_size(), rng, &mut sum);
            for (log, quantile) in logs.iter_mut().zip(QUANTILES) {
                log.push(scale.quantile(&sum, quantile).max(1.0).ln());
            }
        }
        logs.iter().map(|log| variance(log)).collect::<Vec<_>>()
    };
    let (spread_a, spread_b) = (spread(a, rng), spread(b, rng));
    let (sum_a, sum_b) = (a.sum(), b.sum());
    // Apply the Bonferroni correction for the number of intervals.
    let tail = (1.0 - CONFIDENCE) / 2.0 / QUANTILES.len() as f64;
    let difference = |(index, quantile): (usize, f64)| {
        let [at_a, at_b] = [&sum_a, &sum_b].map(|sum| scale.quantile(sum, quantile).max(1.0));
        // A histogram cannot distinguish values that are closer than its resolution, so the resolution is added to the error.
        let digits = (1.0 / 2048.0_f64).max(0.5 / at_a.min(at_b));
        let (error_a, freedom_a) = a.error(&scale, quantile, spread_a[index]);
        let (error_b, freedom_b) = b.error(&scale, quantile, spread_b[index]);
        let error = (error_a + error_b + digits * digits).sqrt();
        let freedom = freedom_a + freedom_b;
        let freedom = if freedom > 0.0 { (error_a + error_b).powi(2) / freedom } else { f64::INFINITY };
        let margin = student(tail, freedom) * error;
        let log = (at_b / at_a).ln();
        Difference {
            quantile,
            a: at_a,
            b: at_b,
            ratio: log.exp(),
            from: (log - margin).exp(),
            to: (log + margin).exp(),
        }
    };
    QUANTILES.into_iter().enumerate().map(difference).collect()
}

fn variance(values: &[f64]) -> f64 {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (count - 1.0).max(1.0)
}

/// Returns the quantile of Student's t distribution for the tail probability `tail`, using the Cornish-Fisher expansion
/// around the normal quantile.
fn student(tail: f64, freedom: f64) -> f64 {
    let z = normal(tail);
    let (z3, z5, z7) = (z.powi(3), z.powi(5), z.powi(7));
    let first = (z3 + z) / 4.0;
    let second = (5.0 * z5 + 16.0 * z3 + 3.0 * z) / 96.0;
    let third = (3.0 * z7 + 19.0 * z5 + 17.0 * z3 - 15.0 * z) / 384.0;
    z + first / freedom + second / freedom.powi(2) + third / freedom.powi(3)
}

/// Returns the normal quantile for the tail probability `tail`, using formula 26.2.23 of Abramowitz and Stegun. The
/// error is below 0.00045.
fn normal(tail: f64) -> f64 {
    let t = (-2.0 * tail.ln()).sqrt();
    t - (2.515_517 + 0.802_853 * t + 0.010_328 * t * t)
        / (1.0 + 1.432_788 * t + 0.189_269 * t * t + 0.001_308 * t * t * t)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn student_quantiles_match_published_tables() {
        for (tail, freedom, expected) in
            [(0.025, 10.0, 2.228), (0.025, 1e9, 1.960), (0.005, 20.0, 2.845), (0.025, 5.0, 2.571)]
        {
            let found = student(tail, freedom);
            assert!((found - expected).abs() < 0.02, "{tail} {freedom}: {found}");
        }
    }

    #[test]
    fn counts_of_a_block_are_exact_after_the_prefix_sums_wrap_around() {
        let mut seconds = Seconds { rows: vec![vec![0]] };
        [3_000_000_000, 2_000_000_000, 7].into_iter().for_each(|count| seconds.push(&[count]));
        let mut sum = [0];
        seconds.add_to(&mut sum, 1..3);
        assert_eq!(sum, [2_000_000_007]);
    }

    #[test]
    fn percentiles_of_merged_seconds_cover_all_requests() {
        let mut one = crate::measurement::histogram();
        let mut two = crate::measurement::histogram();
        (1..=90).for_each(|value| one.record(value).unwrap());
        (91..=100).for_each(|value| two.record(value).unwrap());
        let run = vec![one, two];
        let scale = Scale::of(run.iter());
        let sum = Side::new(&scale, &[run]).sum();
        assert_eq!(
            (scale.quantile(&sum, 0.5), scale.quantile(&sum, 0.99), scale.quantile(&sum, 1.0)),
            (50.0, 99.0, 100.0)
        );
    }
}
