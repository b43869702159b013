//! Decides whether a result is valid.
//!
//! If the generator cannot keep up or its machine stalls, the results reflect the generator rather than the server, yet
//! they still look plausible. The generator measures its own delay for each request, so it can compute what each
//! reported figure, such as the p99, would have been without these delays. The delays invalidate a run only if they
//! changed a figure. The verdict then shows that figure with and without the delays.

use super::server_stall::hidden_stall;
use crate::measurement::{ErrorKind, Statistics};
use crate::options::format_micros;
use crate::plan::Load;
use hdrhistogram::Histogram;
use std::time::Duration;

/// The exit status for an invalid result.
pub(crate) const STATUS_INVALID: u8 = 6;
/// The percentiles that are checked. Each entry has a name, a quantile and a tolerance in µs. If the generator's delays
/// raise the percentile by no more than the tolerance, they do not invalidate the run. For the median, the tolerance
/// covers the wake-up latency. For the higher percentiles, the tolerance covers the timer precision and the length of
/// an event loop turn.
const FIGURES: [(&str, f64, u64); 3] = [("p50", 0.5, 200), ("p90", 0.9, 500), ("p99", 0.99, 1_000)];
/// A delay in the generator invalidates the run only if it raises a percentile by more than both the tolerance in
/// `FIGURES` and this fraction of the measured percentile.
const CHANGE_MAX: f64 = 0.10;
/// A percentile is checked only if at least this many requests lie above it. With fewer requests the percentile is too
/// noisy, and a single late request would invalidate the run.
const SLOWER_MIN: f64 = 5.0;
/// A run at a fixed rate is invalid if a worker was busy for more than this fraction of the time, because the worker
/// may have been the bottleneck. The limit applies only if too many requests remained unsent, or if the *read delay* is unknown. The read
/// delay is the time from when the kernel receives a reply until the worker reads it.
const BUSY_MAX: f64 = 0.85;
/// Replaces `BUSY_MAX` in a closed loop. The limit applies only if the read delay is unknown. If a worker is never
/// idle, replies wait before it reads them, and that wait inflates the measured times.
const BUSY_MAX_CLOSED: f64 = 0.95;
/// A run is invalid if less than this fraction of the offered requests was sent.
const SENT_MIN: f64 = 0.99;
/// If loadgen was off the CPU for more than this fraction of the run, the verdict blames the delays on the machine
/// rather than on the generator.
const STALLED_MAX: f64 = 0.01;
/// A run is invalid if the wait for its first replies may have lowered the rate by more than this fraction.
const SHORTFALL_MAX: f64 = 0.05;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InvalidReason {
    /// Delays in the generator or its machine inflated the measured times. If the inflated times still meet a latency
    /// objective, the true times meet it too.
    Delayed,
    /// A worker was so busy that it may not have offered the requested load.
    Overloaded,
    /// Requests found no free connection, or no request succeeded. At a fixed rate, the free connections run out when
    /// the server is too slow.
    Unanswered,
    /// Some connections were not open, some keys were not preloaded, or the run ended early.
    Incomplete,
    /// The warm-up and the measurement were too short for the server's response time, so the rate is too low.
    Short,
    /// The percentiles of a closed loop omit a stall of the server.
    HiddenStall,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Why the result is invalid; empty when it is valid.
    reasons: Vec<(InvalidReason, String)>,
}

impl Verdict {
    pub(crate) fn is_valid(&self) -> bool {
        self.reasons.is_empty()
    }

    pub(crate) fn has(&self, reason: InvalidReason) -> bool {
        self.reasons.iter().any(|(of, _)| *of == reason)
    }

    pub(crate) fn word(&self) -> &'static str {
        if self.is_valid() { "VALID" } else { "INVALID" }
    }

    pub(crate) fn why(&self) -> String {
        self.reasons.iter().map(|(_, reason)| &reason[..]).collect::<Vec<_>>().join("; ")
    }

    /// Formats the verdict with one line per reason.
    pub(super) fn lines(&self) -> String {
        let line = |(_, reason): &(InvalidReason, String)| format!("{}: {reason}\n", self.word());
        if self.is_valid() { format!("{}\n", self.word()) } else { self.reasons.iter().map(line).collect() }
    }

    /// Judges a run. `busy` is the fraction of the time for which the busiest worker was busy, if known.
    pub(crate) fn of(load: &Load, stats: &Statistics, busy: Option<f64>) -> Self {
        let Some(measured) = stats.measured.filter(|_| stats.answered > 0) else {
            let why = if stats.answered == 0 && stats.arrived.replies > 0 {
                "no latency was measured: only requests of the warm-up succeeded"
            } else {
                "nothing was measured: no request succeeded"
            };
            return Self { reasons: vec![(InvalidReason::Unanswered, why.to_owned())] };
        };
        let mut reasons = Vec::new();
        if stats.arrived.replies == 0 {
            let why = "no rate was measured: every reply arrived after the end of the run";
            reasons.push((InvalidReason::Unanswered, why.to_owned()));
        } else if let Some(shortfall) = shortfall(load, stats, measured) {
            let why = format!(
                "too short: the rate may be too low by up to {:.0} %, because the measurement includes the wait for the \
                 first replies; raise --warm-up above the response time",
                shortfall * 100.0
            );
            reasons.push((InvalidReason::Short, why));
        }
        let stalled = (stats.stalled.as_secs_f64() / measured.as_secs_f64().max(1e-9)).min(1.0);
        let changed = changed_figures(load, stats, stalled).join(", ");
        if !changed.is_empty() {
            let cause = match stalled > STALLED_MAX {
                true => format!(
                    "machine stalled: loadgen was off the CPU for {:.1} % of the run",
                    stalled * 100.0
                ),
                false => {
                    "generator-limited: loadgen was late in sending requests or reading replies".to_owned()
                }
            };
            reasons.push((InvalidReason::Delayed, format!("{cause}, so {changed}")));
        }
        let offered = stats.offered.unwrap_or(0).max(1) as f64;
        let sent = (offered - stats.errors.of(ErrorKind::Unsent) as f64) / offered;
        let busy_max = match (load.rate, stats.latencies.read_delay.max()) {
            (_, 1..) if sent >= SENT_MIN => f64::INFINITY,
            (Some(_), _) => BUSY_MAX,
            (None, _) => BUSY_MAX_CLOSED,
        };
        if let Some(busy) = busy.filter(|busy| *busy > busy_max) {
            let busy = busy * 100.0;
            let why =
                format!("generator-limited: a worker was {busy:.0} % busy, so all latencies may be too high");
            reasons.push((InvalidReason::Overloaded, why));
        }
        if sent < SENT_MIN {
            let why = format!(
                "generator-limited: {:.1} % of the offered rate was sent, because no connection was free: the \
                 server is too slow or was down, or --connections is too low",
                sent * 100.0
            );
            reasons.push((InvalidReason::Unanswered, why));
        }
        reasons.extend(hidden_stall(load, stats).map(|why| (InvalidReason::HiddenStall, why)));
        reasons.extend(
            missing(load, stats).map(|why| (InvalidReason::Incomplete, format!("incomplete: {why}"))),
        );
        Self { reasons }
    }
}

/// Returns the fraction by which the rate may be too low because the measurement began before the replies had reached their steady
/// rate, if that fraction exceeds `SHORTFALL_MAX`.
fn shortfall(load: &Load, stats: &Statistics, measured: Duration) -> Option<f64> {
    let (warm_up, seconds) = (load.warm_up.as_secs_f64(), measured.as_secs_f64().max(1e-9));
    // No reply can arrive within the shortest service time.
    let silence = (stats.latencies.service.min() as f64 / 1e6 - warm_up) / seconds;
    let replies = stats.arrived.replies as f64;
    let late = 1.0 - replies / stats.answered as f64;
    // A run with `--requests` waits for its last replies. That costs a closed loop nothing, unless its start is spread out.
    let is_paced = load.rate.is_some() || !load.think_time.is_zero();
    if load.requests.is_some() && is_paced && silence > SHORTFALL_MAX {
        return Some(silence);
    }
    // The replies of a saturated server are late too, but they arrive at the same rate from the start, and that rate is correct.
    let has_risen = || {
        let half = (warm_up + seconds / 2.0).ceil() as u64..(warm_up + seconds) as u64;
        let rows = stats.timeline.rows();
        let later: u64 = rows.iter().filter(|row| half.contains(&row.second)).map(|row| row.answered()).sum();
        later as f64 * (1.0 - SHORTFALL_MAX) > replies / seconds * half.count() as f64
    };
    (late > SHORTFALL_MAX && (silence > SHORTFALL_MAX || has_risen())).then_some(late.max(silence))
}

/// Describes each figure that the generator or its machine distorted.
fn changed_figures(load: &Load, stats: &Statistics, stalled: f64) -> Vec<String> {
    let times = &stats.latencies;
    let describe = |name: &str, figure: u64, by: u64, allowed: u64| {
        let is_changed = by > allowed && by as f64 > figure as f64 * CHANGE_MAX;
        let [measured, undelayed] = [figure, figure.saturating_sub(by)].map(format_micros);
        is_changed.then(|| format!("{name} is {measured} instead of {undelayed}"))
    };
    let at = |times: &Histogram<u64>, quantile| times.value_at_quantile(quantile);
    let mut changed = Vec::new();
    for (name, quantile, allowed) in FIGURES {
        let figure = at(&times.response, quantile);
        let by = figure.saturating_sub(at(&times.undelayed, quantile));
        if times.response.len() as f64 * (1.0 - quantile) >= SLOWER_MIN {
            changed.extend(describe(name, figure, by, allowed));
        }
    }
    if changed.is_empty() {
        // If requests wait for a connection, their response times are so long that the read delay looks negligible. The service time starts
        // when a request is sent and thus excludes that wait, so compare the read delay with the service time too.
        let (service, by) = (at(&times.service, 0.5), at(&times.read_delay, 0.5));
        changed.extend(describe("p50 of the service time", service, by, FIGURES[0].2));
    }
    if load.rate.is_none() && stats.offered.is_none() && stalled > CHANGE_MAX {
        changed.push(format!("the rate may be too low by up to {:.1} %", stalled * 100.0));
    }
    changed
}

fn missing(load: &Load, stats: &Statistics) -> impl Iterator<Item = String> {
    let (open, asked) = (stats.connected, stats.connections);
    let (written, keys) = (stats.preloaded, load.keys);
    let connections = (open < asked).then(|| format!("{open} of {asked} connections were open"));
    let preload = (load.preload && written < keys)
        .then(|| format!("{written} of {keys} keys were written before the run"));
    let end = stats.cut_short.then(|| "the run ended early".to_owned());
    [connections, preload, end].into_iter().flatten()
}

/// `VALID`, or `INVALID: why`.
impl core::fmt::Display for Verdict {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self.is_valid() {
            true => write!(f, "{}", self.word()),
            false => write!(f, "{}: {}", self.word(), self.why()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurement::{Arrivals, RequestTimes};
    use crate::options::Rate;

    struct Run {
        load: Load,
        stats: Statistics,
        busy: Option<f64>,
        /// All requests of the run are recorded with these times.
        times: RequestTimes,
        requests: u64,
    }

    /// Applies `change` to a valid run, and checks that the reason for the verdict starts with `expected`. An empty
    /// `expected` means that the run must remain valid.
    fn check(change: impl Fn(&mut Run), expected: &str) {
        let mut run = Run {
            load: Load { rate: Some(Rate { milli: 1_000_000 }), keys: 100, ..Load::default() },
            stats: Statistics {
                offered: Some(10_000),
                answered: 10_000,
                arrived: Arrivals { replies: 10_000, ..Arrivals::default() },
                connections: 50,
                connected: 50,
                preloaded: 100,
                measured: Some(Duration::from_secs(10)),
                ..Statistics::default()
            },
            busy: Some(0.5),
            times: times(90, 20, 60),
            requests: 1_000,
        };
        change(&mut run);
        (0..run.requests).for_each(|_| run.stats.latencies.record(run.times));
        let verdict = Verdict::of(&run.load, &run.stats, run.busy);
        assert_eq!(verdict.is_valid(), expected.is_empty(), "{}", verdict.why());
        assert!(verdict.why().starts_with(expected), "{} / {expected}", verdict.why());
        assert!(verdict.reasons.len() <= 1, "{}", verdict.why());
    }

    /// Returns the times of a request with this service time, read delay and generator delay.
    fn times(service: u64, read_delay: u64, generator_delay: u64) -> RequestTimes {
        let response = service + generator_delay;
        RequestTimes { service, response, send_delay: generator_delay, generator_delay, read_delay }
    }

    fn closed_loop(run: &mut Run, busy: f64, read_delay: u64) {
        (run.load.rate, run.stats.offered, run.busy) = (None, None, Some(busy));
        run.times = times(1_000, read_delay, 0);
    }

    #[test]
    fn generator_delays_invalidate_a_run_if_they_change_a_figure() {
        check(|_| {}, "");
        check(|run| run.times = times(250, 200, 0), "");
        let late = "generator-limited: loadgen was late in sending requests or reading replies, so ";
        check(|run| run.times = times(250, 201, 0), &format!("{late}p50 is 250 µs instead of 49 µs"));
        check(|run| run.times = times(250, 100, 101), &format!("{late}p50 is 351 µs instead of 150 µs"));
        check(|run| run.times = times(20_000, 1_000, 900), "");
        check(|run| run.times = times(20_000, 2_100, 0), &format!("{late}p50 is 20.0 ms instead of 17.9 ms"));
        // A single late request does not invalidate the run.
        check(|run| run.stats.latencies.record(times(100, 0, 50_000)), "");
        check(
            |run| (0..40).for_each(|_| run.stats.latencies.record(times(100, 0, 50_000))),
            &format!("{late}p99 is 50.1 ms instead of 100 µs"),
        );
        // Long waits for a connection must not hide that replies are read late.
        let waited = |run: &mut Run| {
            run.times = RequestTimes { response: 5_000_000, send_delay: 4_999_000, ..times(1_000, 300, 0) };
        };
        check(waited, &format!("{late}p50 of the service time is 1.00 ms instead of 700 µs"));
    }

    #[test]
    fn stall_invalidates_a_run_if_it_changes_a_figure() {
        check(|run| run.stats.stalled = Duration::from_secs(1), "");
        check(
            |run| {
                run.stats.stalled = Duration::from_secs(2);
                run.times = times(100, 0, 30_000);
            },
            "machine stalled: loadgen was off the CPU for 20.0 % of the run, so p50 is 30.1 ms instead of 100 µs, p90",
        );
        let stalled = |run: &mut Run, millis| {
            closed_loop(run, 0.5, 0);
            run.stats.stalled = Duration::from_millis(millis);
        };
        check(|run| stalled(run, 999), "");
        check(
            |run| stalled(run, 99_000),
            "machine stalled: loadgen was off the CPU for 100.0 % of the run, so the rate may be too low by up to 100.0 %",
        );
    }

    /// Returns whether a run of 100 requests per second for ten seconds is too short. `delay_ms` maps the number of a request to its
    /// service time.
    fn is_too_short(warm_up: u64, requests: Option<u64>, delay_ms: fn(u64) -> u64) -> bool {
        let rate = Some(Rate { milli: 100_000 });
        let load = Load { rate, warm_up: Duration::from_secs(warm_up), requests, ..Load::default() };
        let mut replies: Vec<_> = (0..(warm_up + 10) * 100).map(|n| (n * 10 + delay_ms(n), n)).collect();
        replies.sort_unstable();
        let end_ms =
            if requests.is_some() { replies[replies.len() - 1].0 + 1 } else { (warm_up + 10) * 1000 };
        let (mut stats, mut arrived) = (Statistics::default(), Arrivals::default());
        for (at_ms, number) in replies {
            stats.timeline.advance_to(at_ms / 1000);
            stats.record_reply(times(delay_ms(number) * 1000, 0, 0), number >= warm_up * 100);
            arrived.replies += u64::from((warm_up * 1000..end_ms).contains(&at_ms));
        }
        stats.timeline.finish();
        stats.arrived = arrived;
        stats.measured = Some(Duration::from_millis(end_ms - warm_up * 1000));
        Verdict::of(&load, &stats, None).has(InvalidReason::Short)
    }

    #[test]
    fn a_rate_that_includes_the_wait_for_the_first_replies_is_invalid() {
        for requests in [None, Some(1_000)] {
            assert!(is_too_short(0, requests, |_| 1_000));
            assert!(!is_too_short(2, requests, |_| 1_000));
            assert!(!is_too_short(0, requests, |_| 100));
        }
        let varying = |number| number % 5 * 500;
        assert!(is_too_short(0, None, varying) && !is_too_short(2, None, varying));
        let saturated = |number| number * 5;
        assert!(!is_too_short(0, None, saturated));
    }

    #[test]
    fn busy_unsent_and_incomplete_runs_are_invalid_beyond_their_thresholds() {
        let busy = |run: &mut Run, read_delay| (run.busy, run.times) = (Some(0.86), times(90, read_delay, 0));
        check(|run| busy(run, 1), "");
        check(|run| busy(run, 0), "generator-limited: a worker was 86 % busy");
        check(|run| closed_loop(run, 1.0, 5), "");
        check(|run| closed_loop(run, 0.95, 0), "");
        check(|run| closed_loop(run, 0.96, 0), "generator-limited: a worker was 96 % busy");
        check(|run| run.busy = None, "");
        check(|run| run.stats.errors.add(ErrorKind::Unsent, 100), "");
        check(
            |run| run.stats.errors.add(ErrorKind::Unsent, 101),
            "generator-limited: 99.0 % of the offered rate",
        );
        check(|run| run.stats.connected = 49, "incomplete: 49 of 50 connections");
        check(|run| run.stats.preloaded = 99, "incomplete: 99 of 100 keys");
        check(|run| run.stats.cut_short = true, "incomplete");
        check(|run| run.stats.measured = None, "nothing was measured");
        check(|run| run.stats.arrived = Arrivals::default(), "no rate was measured");
        check(|run| (run.stats.answered, run.stats.arrived.replies) = (0, 0), "nothing was measured");
        let backlog = |run: &mut Run| {
            run.stats.answered = 0;
            run.stats.arrived = Arrivals { replies: 100, ..Arrivals::default() };
        };
        check(backlog, "no latency was measured");
    }
}
