//! Fits the universal scalability law (Gunther 1993), under which N nodes perform `λN / (1 + σ(N−1) + κN(N−1))`
//! operations per second. σ is the serial fraction of the work, and κ is the coordination cost per pair of nodes.
//!
//! `N / throughput` is linear in 1/λ, σ/λ and κ/λ, so least squares has a unique solution and needs no iterative
//! search. Residuals are relative to the measured values, because the point with the largest N would otherwise dominate.

use std::array::from_fn;

/// A curve is fitted only if the points have at least this many distinct values of N. With fewer, three unknowns would fit the noise.
pub(super) const POINTS_MIN: usize = 5;
/// Unknowns: 1/λ, σ/λ, κ/λ.
const UNKNOWNS: usize = 3;
/// Each entry selects the unknowns that are free, and fixes the other unknowns at 0. A curve is fitted for each entry. Curves
/// with a negative unknown are discarded, and the best remaining curve is used.
const FREE: [[bool; UNKNOWNS]; 4] =
    [[true, true, true], [true, true, false], [true, false, true], [true, false, false]];
/// Student's t for a 95 % interval, for 1 to 10 degrees of freedom.
const T_95: [f64; 10] = [12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23];
const T_95_BEYOND_TABLE: f64 = 2.2;

type Sums = [[f64; UNKNOWNS]; UNKNOWNS];

/// The best-fitting curve.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fit {
    unknowns: [f64; UNKNOWNS],
    free: [bool; UNKNOWNS],
    sums: Sums,
    squares: f64,
    degrees_of_freedom: usize,
}

/// The prediction for an N that was not measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Prediction {
    pub(super) per_second: f64,
    /// The 95 % prediction interval. Its upper end may be infinite.
    pub(super) range: (f64, f64),
}

impl Fit {
    /// Fits pairs of N and operations per second.
    pub(super) fn of(points: &[(f64, f64)]) -> Option<Self> {
        let mut different: Vec<f64> = points.iter().map(|(n, _)| *n).collect();
        different.sort_by(f64::total_cmp);
        different.dedup();
        if different.len() < POINTS_MIN || points.iter().any(|(n, rate)| *n < 1.0 || *rate <= 0.0) {
            return None;
        }
        let rows: Vec<[f64; UNKNOWNS]> =
            points.iter().map(|(n, rate)| terms(*n).map(|term| term * rate / n)).collect();
        let fits = FREE.iter().filter_map(|free| Self::with(&rows, *free));
        fits.min_by(|one, other| one.squares.total_cmp(&other.squares))
    }

    /// Fits the `free` unknowns and fixes the other unknowns at 0. The rows are scaled so that, in a perfect fit, the
    /// dot product of each row and the unknowns is 1.
    fn with(rows: &[[f64; UNKNOWNS]], free: [bool; UNKNOWNS]) -> Option<Self> {
        let sums = from_fn(|i| from_fn(|j| rows.iter().map(|row| row[i] * row[j]).sum()));
        let unknowns = solve(sums, from_fn(|i| rows.iter().map(|row| row[i]).sum()), free)?;
        let squares = rows.iter().map(|row| (1.0 - product(row, &unknowns)).powi(2)).sum();
        let degrees_of_freedom = rows.len() - free.iter().filter(|free| **free).count();
        let is_possible = unknowns[0] > 0.0 && unknowns.iter().all(|unknown| *unknown >= 0.0);
        is_possible.then_some(Self { unknowns, free, sums, squares, degrees_of_freedom })
    }

    /// λ: the throughput at N = 1.
    pub(super) fn alone(&self) -> f64 {
        1.0 / self.unknowns[0]
    }

    /// σ: the serial fraction of the work.
    pub(super) fn contention(&self) -> f64 {
        self.unknowns[1] / self.unknowns[0]
    }

    /// κ: the coordination cost per pair.
    pub(super) fn crosstalk(&self) -> f64 {
        self.unknowns[2] / self.unknowns[0]
    }

    /// Returns the standard error, relative to the measured values.
    pub(super) fn error(&self) -> f64 {
        (self.squares / self.degrees_of_freedom as f64).sqrt()
    }

    /// Returns the N at which throughput peaks, or `None` if the curve has no peak.
    pub(super) fn peak_at(&self) -> Option<f64> {
        let most = ((1.0 - self.contention()) / self.crosstalk()).sqrt();
        (most.is_finite() && most >= 1.0).then_some(most)
    }

    pub(super) fn at(&self, n: f64) -> f64 {
        n / product(&terms(n), &self.unknowns)
    }

    pub(super) fn predict(&self, n: f64) -> Prediction {
        let terms = terms(n);
        let expected = product(&terms, &self.unknowns);
        let solution = solve(self.sums, terms, self.free).expect("the fit has solved the same equations");
        let spread = product(&terms, &solution).max(0.0);
        let t = T_95.get(self.degrees_of_freedom - 1).copied().unwrap_or(T_95_BEYOND_TABLE);
        // Combine the variance of the curve with the variance of a new measurement.
        let margin = t * self.error() * expected.mul_add(expected, spread).sqrt();
        let high = if margin < expected { n / (expected - margin) } else { f64::INFINITY };
        Prediction { per_second: n / expected, range: (n / (expected + margin), high) }
    }
}

/// Returns the coefficient of each unknown at `n`.
fn terms(n: f64) -> [f64; UNKNOWNS] {
    [1.0, n - 1.0, n * (n - 1.0)]
}

fn product(one: &[f64; UNKNOWNS], other: &[f64; UNKNOWNS]) -> f64 {
    one.iter().zip(other).map(|(one, other)| one * other).sum()
}

/// Gauss-Jordan elimination, with the unknowns that are not free fixed at 0. The normal equations need no pivoting.
fn solve(mut left: Sums, mut right: [f64; UNKNOWNS], free: [bool; UNKNOWNS]) -> Option<[f64; UNKNOWNS]> {
    for at in (0..UNKNOWNS).filter(|at| free[*at]) {
        let pivot = left[at][at];
        if pivot.abs() < f64::MIN_POSITIVE {
            return None;
        }
        for other in (0..UNKNOWNS).filter(|other| free[*other] && *other != at) {
            let times = left[other][at] / pivot;
            let row = left[at];
            left[other].iter_mut().zip(row).for_each(|(value, above)| *value -= times * above);
            right[other] -= times * right[at];
        }
    }
    Some(from_fn(|at| if free[at] { right[at] / left[at][at] } else { 0.0 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS: [f64; 5] = [1.0, 2.0, 4.0, 8.0, 16.0];

    /// Returns points on the curve with these coefficients, alternately too high and too low by the fraction `off`.
    fn points(alone: f64, contention: f64, crosstalk: f64, off: f64) -> Vec<(f64, f64)> {
        let rate = |n: f64| alone * n / (1.0 + contention * (n - 1.0) + crosstalk * n * (n - 1.0));
        let signs = [1.0, -1.0].into_iter().cycle();
        STEPS.iter().zip(signs).map(|(n, sign)| (*n, rate(*n) * (1.0 + sign * off))).collect()
    }

    fn near(found: f64, expected: f64) {
        assert!((found - expected).abs() <= 1e-6 * expected.abs().max(1e-3), "{found} is not {expected}");
    }

    #[test]
    fn known_coefficients_are_found() {
        for (alone, contention, crosstalk) in
            [(14_800.0, 0.05, 0.002), (2.0, 0.3, 0.0), (1e6, 0.0, 0.01), (1000.0, 0.0, 0.0)]
        {
            let fit = Fit::of(&points(alone, contention, crosstalk, 0.0)).expect("the fit should succeed");
            near(fit.alone(), alone);
            near(fit.contention(), contention);
            near(fit.crosstalk(), crosstalk);
            let next = alone * 32.0 / (1.0 + contention * 31.0 + crosstalk * 32.0 * 31.0);
            near(fit.predict(32.0).per_second, next);
            near(fit.at(32.0), next);
            assert!(fit.error() < 1e-6);
        }
    }

    #[test]
    fn error_reflects_the_noise_and_the_interval_contains_the_true_value() {
        let fit = Fit::of(&points(1000.0, 0.05, 0.002, 0.03)).expect("the fit should succeed");
        let error = fit.error();
        assert!((0.01..0.06).contains(&error), "{error}");
        let truth = 32_000.0 / (1.0 + 0.05 * 31.0 + 0.002 * 32.0 * 31.0);
        let (low, high) = fit.predict(32.0).range;
        assert!(low < truth && truth < high && low > 0.0, "{low} {truth} {high}");
    }

    #[test]
    fn superlinear_data_fits_a_straight_line_with_an_error() {
        let fit = Fit::of(&[(1.0, 100.0), (2.0, 220.0), (4.0, 500.0), (8.0, 1100.0), (16.0, 2400.0)])
            .expect("the fit should succeed");
        assert_eq!((fit.contention(), fit.crosstalk(), fit.peak_at()), (0.0, 0.0, None));
        assert!(fit.error() > 0.05);
    }

    #[test]
    fn peak_is_the_maximum_of_the_curve() {
        let fit = Fit::of(&points(1000.0, 0.0, 0.01, 0.0)).expect("the fit should succeed");
        near(fit.peak_at().expect("the curve should have a peak"), 10.0);
        assert!(fit.at(10.0) > fit.at(9.0) && fit.at(10.0) > fit.at(11.0));
    }

    #[test]
    fn fit_needs_five_different_sizes_with_a_rate() {
        let four = [(1.0, 10.0), (2.0, 18.0), (4.0, 29.0), (6.0, 36.0)];
        let with = |fifth| Fit::of(&[&four[..], &[fifth]].concat());
        assert!(Fit::of(&four).is_none());
        assert!(with((6.0, 37.0)).is_none());
        assert!(with((8.0, 0.0)).is_none());
        assert!(with((8.0, 40.0)).is_some());
    }
}
