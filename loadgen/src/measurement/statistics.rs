//! The measurements of one core, which can be merged with the measurements of other cores. Recording a request does not allocate. In a
//! distributed run, each agent sends its statistics, except `history`, to the coordinating machine as JSON. The field names in the JSON are
//! fixed by version 1 of the agent protocol, which is why some fields have a `serde(rename)`.

use super::command_times::CommandStatistics;
use super::errors::{ErrorCounts, ErrorKind};
use super::history::History;
use super::latencies::{Latencies, RequestTimes};
use super::stalls::TickDelay;
use super::status_counts::StatusCounts;
use super::timeline::Timeline;
use machine::Instant;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A server's error message is truncated to this many bytes.
const REFUSAL_MAX: usize = 200;
/// The waiting times of unsent requests are recorded in at most this many groups, so that recording a huge number of requests stays fast.
/// All requests in a group get the same waiting time.
const UNSENT_STEPS: u64 = 10_000;

/// The input that arrived during the measurement, from which all rates are computed. Latencies belong to the requests that were *due*
/// during the measurement, but many of those may be answered after its end, so their number would overstate the rate of a slow server.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Arrivals {
    /// Successful replies, including those to requests of the warm-up.
    pub(crate) replies: u64,
    pub(crate) bytes: u64,
    /// The bytes that were sent during the same time, or `None` if an agent of the previous release has not counted them.
    pub(crate) sent_bytes: Option<u64>,
    /// The sum of the pauses between two replies that exceed `PAUSE_MIN`. Merging keeps the minimum.
    #[serde(default)]
    pub(crate) silence: Duration,
    #[serde(skip)]
    pub(crate) last_reply: Option<Instant>,
}

impl Arrivals {
    /// Any busy machine can delay a process for this long.
    pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(50);

    #[inline]
    pub(crate) fn record_reply(&mut self, at: Instant) {
        self.replies += 1;
        // The kernel's timestamps of different connections are not in order.
        let last = self.last_reply.unwrap_or(at);
        if at > last + Self::PAUSE_MIN {
            self.silence += Duration::from_nanos(at.nanos_since(last));
        }
        self.last_reply = Some(at.max(last));
    }
}

impl Default for Arrivals {
    fn default() -> Self {
        Self { replies: 0, bytes: 0, sent_bytes: Some(0), silence: Duration::ZERO, last_reply: None }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Statistics {
    /// The latencies of measured requests, including failed ones, and the latencies of connects, redirects and ticks.
    #[serde(rename = "histograms")]
    pub(crate) latencies: Latencies,
    /// The number of requests sent, including unmeasured requests.
    pub(crate) written: u64,
    /// The number of bytes received, including replies to unmeasured requests.
    pub(crate) received: u64,
    /// The replies and bytes that arrived during the measurement.
    pub(crate) arrived: Arrivals,
    /// The statuses of measured HTTP responses.
    pub(crate) statuses: StatusCounts,
    /// Measured requests that succeeded, including misses that are not errors.
    pub(crate) answered: u64,
    /// The answered requests whose key did not exist.
    pub(crate) misses: u64,
    #[serde(rename = "loaded")]
    pub(crate) preloaded: u64,
    /// Errors while connecting and measuring.
    pub(crate) errors: ErrorCounts,
    /// Errors during preloading and warm-up.
    pub(crate) errors_before: ErrorCounts,
    /// The server's first error message.
    pub(crate) first_refusal: Option<String>,
    #[serde(rename = "slices")]
    pub(crate) timeline: Timeline,
    /// The number of connections that this core was asked to open.
    #[serde(rename = "places")]
    pub(crate) connections: u64,
    /// Connections that were open when the run began.
    pub(crate) connected: u64,
    /// The duration of the measurement, or `None` if the run never began.
    pub(crate) measured: Option<Duration>,
    /// Requests that were due during the measurement, or `None` if the run has no `--rate`.
    pub(crate) offered: Option<u64>,
    /// The time for which this core was stalled during the measurement. Merging keeps the maximum.
    pub(crate) stalled: Duration,
    /// Whether the run ended early because of a signal, the loss of all connections, or a full history.
    pub(crate) cut_short: bool,
    /// The Unix time at which the run began, including its warm-up, or `None` if it never began.
    pub(crate) started_us: Option<u64>,
    /// Empty unless the run has `--command` or `--replay`.
    #[serde(default, skip_serializing_if = "CommandStatistics::is_empty")]
    pub(crate) commands: CommandStatistics,
    /// Present only if the run records a history.
    #[serde(skip)]
    pub(crate) history: Option<History>,
}

impl Statistics {
    #[inline]
    pub(crate) fn record_reply(&mut self, times: RequestTimes, measured: bool) {
        self.timeline.record(times.response);
        if measured {
            self.answered += 1;
            self.latencies.record(times);
        }
    }

    /// Records a failed request. Its wait counts as a response time, because a real client would have waited too.
    pub(crate) fn record_failure(&mut self, kind: ErrorKind, times: RequestTimes, measured: bool) {
        self.timeline.record_failed(times.response);
        self.record_errors(kind, 1, measured);
        if measured {
            self.latencies.record(times);
        }
    }

    /// Records `count` requests that were due at the end of the run but were never sent. They are assumed to have
    /// become due at even intervals, at the rate `per_second`. The response time of each request is the time that it
    /// had waited when the run ended.
    pub(crate) fn record_unsent(&mut self, count: u64, per_second: f64) {
        self.record_errors(ErrorKind::Unsent, count, true);
        let steps = count.min(UNSENT_STEPS);
        let before = |step: u64| (u128::from(count) * u128::from(step) / u128::from(steps)) as u64;
        for step in 0..steps {
            let (from, to) = (before(step), before(step + 1));
            let waited = ((from + to) as f64 / 2.0 / per_second * 1e6) as u64;
            for times in [&mut self.latencies.response, &mut self.latencies.undelayed] {
                times.saturating_record_n(waited, to - from);
            }
        }
    }

    /// Records the delay of a tick. `measured` is the time since the measurement began. The delay is capped at that time, so that a stall
    /// before the measurement does not count.
    pub(crate) fn record_tick(&mut self, delay: TickDelay, measured: Duration) {
        self.latencies.hiccup.saturating_record(delay.late.min(measured).as_micros() as u64);
        self.stalled += delay.stalled.min(measured);
    }

    pub(crate) fn record_errors(&mut self, kind: ErrorKind, count: u64, measured: bool) {
        self.timeline.record_errors(kind, count);
        let errors = if measured { &mut self.errors } else { &mut self.errors_before };
        errors.add(kind, count);
    }

    #[inline]
    pub(crate) fn record_refusal(&mut self, message: &[u8]) {
        if self.first_refusal.is_none() {
            let message = &message[..message.len().min(REFUSAL_MAX)];
            self.first_refusal = Some(String::from_utf8_lossy(message).into_owned());
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.arrived.replies += other.arrived.replies;
        self.arrived.bytes += other.arrived.bytes;
        self.arrived.silence = self.arrived.silence.min(other.arrived.silence);
        self.arrived.sent_bytes =
            self.arrived.sent_bytes.zip(other.arrived.sent_bytes).map(|(own, other)| own + other);
        self.latencies.merge(&other.latencies);
        self.written += other.written;
        self.received += other.received;
        self.statuses.merge(&other.statuses);
        self.commands.merge(other.commands);
        self.answered += other.answered;
        self.misses += other.misses;
        self.preloaded += other.preloaded;
        self.errors.merge(&other.errors);
        self.errors_before.merge(&other.errors_before);
        self.first_refusal = self.first_refusal.take().or(other.first_refusal);
        self.timeline.seconds.extend(other.timeline.seconds);
        self.connections += other.connections;
        self.connected += other.connected;
        self.measured = self.measured.max(other.measured);
        self.offered = self.offered.zip(other.offered).map(|(sum, more)| sum + more);
        self.stalled = self.stalled.max(other.stalled);
        self.cut_short |= other.cut_short;
        self.started_us = self.started_us.into_iter().chain(other.started_us).min();
        if let (Some(history), Some(more)) = (&mut self.history, other.history) {
            history.entries.extend(more.entries);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::percentiles::TIME_MAX_US;
    use super::*;
    use machine::Instant;

    fn read_after(micros: u64) -> RequestTimes {
        let start = Instant::ZERO;
        RequestTimes::new(start, start, start, start, Instant::from_nanos(micros * 1000))
    }

    #[test]
    fn timelines_of_all_cores_are_merged_by_second() {
        let mut cores = [Statistics::default(), Statistics::default()];
        for (number, statistics) in cores.iter_mut().enumerate() {
            for second in 0..3_u64 {
                statistics.timeline.advance_to(second);
                statistics.record_reply(read_after(100 * (second + 1)), second > 0);
                statistics.record_errors(ErrorKind::Missing, number as u64, true);
            }
            assert_eq!(statistics.timeline.last_second().0, 1);
            statistics.timeline.finish();
        }
        let [mut sum, other] = cores;
        sum.merge(other);
        let rows = sum.timeline.rows();
        assert_eq!(rows.iter().map(|row| row.second).collect::<Vec<_>>(), [0, 1, 2]);
        assert!(rows.iter().all(|row| row.errors == 1 && row.response.len() == 2));
        assert_eq!(rows[2].response.max(), 300);
        assert_eq!((sum.answered, sum.errors.of(ErrorKind::Missing)), (4, 3));
    }

    #[test]
    fn failed_and_unsent_requests_count_with_the_time_they_waited() {
        let mut statistics = Statistics::default();
        (0..50).for_each(|_| statistics.record_reply(read_after(100), true));
        statistics.record_failure(ErrorKind::Timeout, read_after(500_000), true);
        statistics.record_unsent(49, 49.0);
        let response = &statistics.latencies.response;
        assert_eq!((statistics.answered, statistics.errors.sum(), response.len()), (50, 50, 100));
        assert_eq!(response.value_at_quantile(0.5), 100);
        assert!((970_000..1_000_000).contains(&response.max()), "{}", response.max());
        assert_eq!(
            response.count_between(499_000, 500_500),
            2,
            "expected one request that timed out and one that was due half a second ago"
        );
        // The cost does not grow with the count, so this returns quickly.
        statistics.record_unsent(1 << 50, 1e12);
        assert_eq!(statistics.latencies.response.len(), 100 + (1 << 50));
    }

    #[test]
    fn arrivals_are_summed() {
        let core = |replies, bytes| Statistics {
            arrived: Arrivals { replies, bytes, sent_bytes: Some(2 * bytes), ..Arrivals::default() },
            ..Statistics::default()
        };
        let mut sum = core(5, 50);
        sum.merge(core(3, 30));
        assert_eq!((sum.arrived.replies, sum.arrived.bytes), (8, 80));
        assert_eq!(sum.arrived.sent_bytes, Some(160));
    }

    #[test]
    fn a_stall_is_capped_at_the_measured_time() {
        let mut statistics = Statistics::default();
        let [late, measured] = [20, 5].map(Duration::from_millis);
        statistics.record_tick(TickDelay { late, stalled: late }, measured);
        assert_eq!(statistics.stalled, measured);
        assert!(statistics.latencies.hiccup.max() < 5_010);
    }

    #[test]
    fn times_over_five_minutes_count_as_five_minutes() {
        let mut statistics = Statistics::default();
        statistics.record_reply(read_after(900_000_000), true);
        let response = &statistics.latencies.response;
        assert!(response.max() >= TIME_MAX_US && response.len() == 1);
    }

    #[test]
    fn statistics_serialize_with_the_names_of_version_1() {
        let mut sent = Statistics {
            connections: 5,
            connected: 4,
            measured: Some(Duration::from_millis(1_500)),
            offered: Some(9),
            cut_short: true,
            started_us: Some(12),
            ..Statistics::default()
        };
        for micros in [0, 7, 5_003, 70_001] {
            sent.record_reply(read_after(micros), true);
        }
        sent.record_errors(ErrorKind::Timeout, 3, true);
        sent.statuses.record(503);
        sent.timeline.finish();
        let mut json = serde_json::to_value(&sent).unwrap();
        let mut names: Vec<_> = json.as_object().unwrap().keys().cloned().collect();
        names.sort_unstable();
        let expected = "answered arrived connected cut_short errors errors_before first_refusal histograms loaded measured \
                        misses offered places received slices stalled started_us statuses written";
        assert_eq!(names.join(" "), expected);
        assert_eq!(json["slices"][0]["second"], 0);
        let read = Statistics::deserialize(&json).unwrap();
        assert_eq!(read.latencies.all(), sent.latencies.all());
        assert_eq!(read.timeline.rows(), sent.timeline.rows());
        assert_eq!(read.statuses, sent.statuses);
        assert_eq!((read.answered, read.errors.of(ErrorKind::Timeout)), (4, 3));
        let facts = |of: &Statistics| (of.connections, of.connected, of.measured, of.offered, of.cut_short);
        assert_eq!(facts(&read), facts(&sent));
        let mut short = json.clone();
        short["histograms"].as_array_mut().unwrap().pop();
        assert!(Statistics::deserialize(&short).is_err());
        json["errors"] = serde_json::json!([1]);
        assert!(Statistics::deserialize(&json).is_err());
    }
}
