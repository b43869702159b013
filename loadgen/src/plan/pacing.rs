//! Computes when each request is due.
//!
//! At a fixed rate, due times depend only on the start of the run, so neither a slow server nor a late generator shifts them. A request
//! that cannot be sent on time keeps its due time, and its wait counts towards its response time. This avoids *coordinated omission*: if
//! a generator stops sending while the server stalls, its results omit the requests that would have waited. In a closed loop, a request
//! is due whenever a connection is free.
//!
//! Arrivals at a fixed rate are either evenly spaced or a Poisson process, which models many independent users. The
//! Poisson processes of all cores add up to a single Poisson process with the total rate.

use super::load::Load;
use super::redis::Schedule;
use crate::options::{Arrival, Rate};
use machine::{Instant, Rng, Seed};

/// The number of nanoseconds in 1,000 seconds. [`Rate::milli`] is the number of requests in 1,000 seconds, so dividing this constant by it
/// gives the interval between requests in nanoseconds.
const MILLI_NANOS: u128 = 1_000_000_000_000;

#[derive(Clone, Debug)]
pub(crate) enum Pacing {
    /// A request is due whenever a connection is free.
    Closed,
    Constant(Constant),
    Poisson(Poisson),
    /// Requests are due at the times of a capture.
    Captured(Schedule),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextRequest {
    Due(Instant),
    NotBefore(Instant),
    /// No more requests are due before the end.
    Never,
}

impl Pacing {
    pub(crate) fn of_load(load: &Load, core: u16, cores: u16, start: Instant) -> Self {
        if let Some(schedule) = load.redis.as_ref().and_then(|redis| Schedule::new(redis, start)) {
            return Self::Captured(schedule);
        }
        match (load.rate, load.arrival) {
            (Some(rate), Arrival::Poisson) => {
                let seed = Seed::new(load.seed).derive("core", u64::from(core));
                Self::Poisson(Poisson::new(rate, cores, start, seed.stream("arrivals")))
            }
            (rate, Arrival::Constant | Arrival::Poisson) => Self::new(rate, core, cores, start),
        }
    }

    /// Creates evenly spaced arrivals, or a closed loop if there is no rate. Across all cores, requests are due
    /// `1/rate` apart. This core gets every `cores`th request, starting at request `core`.
    pub(crate) fn new(rate: Option<Rate>, core: u16, cores: u16, start: Instant) -> Self {
        rate.map_or(Self::Closed, |rate| Self::Constant(Constant::new(rate, core, cores, start)))
    }

    /// Takes the next request if it is due. Call this only when a connection is free.
    pub(crate) fn next(&mut self, now: Instant, until: Option<Instant>) -> NextRequest {
        let due = match self {
            Self::Closed => now,
            Self::Constant(constant) => constant.at,
            Self::Poisson(poisson) => poisson.at,
            Self::Captured(schedule) => schedule.at,
        };
        if until.is_some_and(|until| until <= due) {
            return NextRequest::Never;
        }
        match self {
            Self::Constant(constant) if due <= now => NextRequest::Due(constant.take()),
            Self::Poisson(poisson) if due <= now => NextRequest::Due(poisson.take()),
            Self::Captured(schedule) if due <= now => NextRequest::Due(schedule.take()),
            Self::Constant(_) | Self::Poisson(_) | Self::Captured(_) => NextRequest::NotBefore(due),
            Self::Closed => NextRequest::Due(now),
        }
    }

    /// Counts the requests that are due in `[from, until)` and that `next` has not returned yet.
    pub(crate) fn untaken(&self, from: Instant, until: Instant) -> u64 {
        match self {
            Self::Closed => 0,
            Self::Constant(constant) => {
                constant.before(until).saturating_sub(constant.before(from.max(constant.at)))
            }
            Self::Poisson(poisson) => poisson.untaken(from, until),
            Self::Captured(schedule) => schedule.untaken(from, until),
        }
    }

    /// Returns whether requests become due independently of the server's responses.
    pub(crate) fn is_open_loop(&self) -> bool {
        !matches!(self, Self::Closed)
    }
}

/// A Poisson process: the gaps are exponentially distributed.
#[derive(Clone, Debug)]
pub(crate) struct Poisson {
    /// When the next request is due.
    at: Instant,
    /// The same time as `at`, in nanoseconds since the start. It keeps fractions of a nanosecond, so that rounding errors do not
    /// accumulate.
    since_start: f64,
    gap_nanos: f64,
    start: Instant,
    rng: Rng,
}

impl Poisson {
    /// Creates this core's share of the arrivals. `rate` is the total of all cores, and each core must have its own
    /// `rng`.
    fn new(rate: Rate, cores: u16, start: Instant, rng: Rng) -> Self {
        let gap_nanos = 1e9 * f64::from(cores) / rate.per_second();
        let mut poisson = Self { at: start, since_start: 0.0, gap_nanos, start, rng };
        poisson.take();
        poisson
    }

    fn take(&mut self) -> Instant {
        let due = self.at;
        self.since_start += -(1.0 - self.rng.unit()).ln() * self.gap_nanos;
        self.at = Instant::from_nanos(self.start.nanos() + self.since_start as u64);
        due
    }

    /// Counts the requests that are due but have not been taken. Counting has to generate the due time of each request, which takes about
    /// 20 ns per request. This cost is acceptable, because the count is large only if the server has fallen far behind.
    fn untaken(&self, from: Instant, until: Instant) -> u64 {
        let mut ahead = self.clone();
        let mut count = 0;
        while ahead.at < until {
            count += u64::from(ahead.take() >= from);
        }
        count
    }
}

/// Evenly spaced requests. Fractions of a nanosecond are carried over to the next interval, so the due times do not
/// drift.
#[derive(Clone, Debug)]
pub(crate) struct Constant {
    /// When the next request is due.
    at: Instant,
    /// `at` is rounded down to a whole nanosecond. The exact due time is `remainder / milli` nanoseconds later.
    remainder: u64,
    /// The interval between two requests of this core.
    step_nanos: u64,
    step_remainder: u64,
    milli: u64,
    start: Instant,
    core: u16,
    cores: u16,
}

impl Constant {
    fn new(rate: Rate, core: u16, cores: u16, start: Instant) -> Self {
        let milli = u128::from(rate.milli);
        let split = |requests: u16| {
            let scaled = u128::from(requests) * MILLI_NANOS;
            ((scaled / milli) as u64, (scaled % milli) as u64)
        };
        let (step_nanos, step_remainder) = split(cores);
        let (first_nanos, remainder) = split(core);
        let at = Instant::from_nanos(start.nanos() + first_nanos);
        Self { at, remainder, step_nanos, step_remainder, milli: rate.milli, start, core, cores }
    }

    fn take(&mut self) -> Instant {
        let due = self.at;
        self.remainder += self.step_remainder;
        let carry = u64::from(self.remainder >= self.milli);
        self.remainder -= carry * self.milli;
        self.at = Instant::from_nanos(due.nanos() + self.step_nanos + carry);
        due
    }

    /// Returns how many requests of this core are due before `then`.
    fn before(&self, then: Instant) -> u64 {
        // Across all cores, request i is due at floor(i * 10^12 / milli). That is before `then` if i is less than
        // ceil(span * milli / 10^12).
        let span = u128::from(then.nanos_since(self.start));
        let all = (span * u128::from(self.milli)).div_ceil(MILLI_NANOS) as u64;
        let (core, cores) = (u64::from(self.core), u64::from(self.cores));
        if all <= core { 0 } else { (all - core).div_ceil(cores) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(nanos: u64) -> Instant {
        Instant::from_nanos(nanos)
    }

    fn rate(milli: u64) -> Option<Rate> {
        Some(Rate { milli })
    }

    fn due_times(pacing: &mut Pacing, until: u64) -> Vec<u64> {
        let mut all = Vec::new();
        while let NextRequest::Due(due) = pacing.next(at(until - 1), None) {
            all.push(due.nanos());
        }
        all
    }

    #[test]
    fn due_times_are_exact_when_polled_late() {
        // At three requests per second, the due times are thirds of a second, rounded down, and never drift.
        let mut pacing = Pacing::new(rate(3_000), 0, 1, at(100));
        let expected: Vec<u64> = (0..3_000_u64).map(|i| 100 + i * 1_000_000_000 / 3).collect();
        assert_eq!(due_times(&mut pacing, 1_000_000_000_100), expected);
        assert_eq!(pacing.next(at(1_000_000_000_099), None), NextRequest::NotBefore(at(1_000_000_000_100)));
        assert_eq!(pacing.next(at(1_000_000_000_100), Some(at(1_000_000_000_100))), NextRequest::Never);
    }

    #[test]
    fn due_times_of_all_cores_together_match_those_of_a_single_core() {
        for milli in [7_000, 1_234_567, 199_999_999, 250] {
            let until = 4_000_000_000_000 / milli;
            let mut whole = Pacing::new(rate(milli), 0, 1, at(0));
            let mut shared: Vec<u64> = (0..3)
                .flat_map(|core| due_times(&mut Pacing::new(rate(milli), core, 3, at(0)), until))
                .collect();
            shared.sort_unstable();
            assert_eq!(shared, due_times(&mut whole, until), "{milli}");
        }
    }

    #[test]
    fn untaken_count_matches_the_number_of_due_requests() {
        for milli in [1_000, 333_333, 7_777_777] {
            for core in 0..2 {
                let mut pacing = Pacing::new(rate(milli), core, 2, at(50));
                for until in [50, 51, 1_000_050, 2_500_000_000] {
                    let left = pacing.untaken(at(0), at(until));
                    assert_eq!(left, due_times(&mut pacing, until).len() as u64, "{milli} {core} {until}");
                    assert_eq!(pacing.untaken(at(0), at(until)), 0);
                }
            }
        }
    }

    #[test]
    fn a_closed_loop_is_always_due_now() {
        let mut pacing = Pacing::new(None, 0, 1, at(0));
        assert_eq!(pacing.next(at(7), Some(at(8))), NextRequest::Due(at(7)));
        assert_eq!(pacing.next(at(8), Some(at(8))), NextRequest::Never);
        assert_eq!(pacing.untaken(at(0), at(100)), 0);
    }

    #[test]
    fn poisson_arrivals_have_exponential_gaps() {
        let second = 1_000_000_000;
        let poisson = || {
            Pacing::Poisson(Poisson::new(
                Rate { milli: 10_000_000 },
                1,
                at(7),
                Seed::new(5).stream("arrivals"),
            ))
        };
        let mut pacing = poisson();
        assert_eq!(pacing.untaken(at(0), at(7)), 0);
        let left = pacing.untaken(at(7 + 10 * second), at(7 + 20 * second));
        let all = due_times(&mut pacing, 7 + 20 * second);
        assert_eq!(left as usize, all.iter().filter(|due| **due >= 7 + 10 * second).count());
        // The expected count is 200,000, and its standard deviation is the square root of that.
        assert!(all.len().abs_diff(200_000) < 2_000, "{}", all.len());
        let gaps: Vec<f64> = all.windows(2).map(|pair| (pair[1] - pair[0]) as f64).collect();
        let mean = gaps.iter().sum::<f64>() / gaps.len() as f64;
        let deviation = (gaps.iter().map(|gap| (gap - mean).powi(2)).sum::<f64>() / gaps.len() as f64).sqrt();
        assert!(
            (deviation / mean - 1.0).abs() < 0.02,
            "the standard deviation of exponential gaps should equal their mean"
        );
        assert_eq!(
            due_times(&mut poisson(), 7 + second),
            all[..all.partition_point(|due| *due < 7 + second)]
        );
    }
}
