//! Per-core request counters and the names under which they are reported.

mod applications;

pub(crate) use applications::{APP_REQUEST_TIME, AppMetrics, Totals, of_app, version_labels};

use crate::replica_id::ReplicaIndex;
use hdrhistogram::Histogram;
use machine::Metrics;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The name of the gauge of serving replicas.
pub const HEALTHY_REPLICAS_GAUGE: &str = "balancer_replicas_healthy";
/// The name of the gauge of all replicas, including unhealthy ones.
pub const REPLICAS_GAUGE: &str = "balancer_replicas";
/// The name of the histogram of request durations.
pub(crate) const REQUEST_TIME: &str = "balancer_request_us";
/// The name of the histogram of request durations in the last few seconds.
pub(crate) const RECENT_REQUEST_TIME: &str = "balancer_recent_request_us";

/// The statuses that the balancer sends when it has no response from a replica.
pub(crate) const ERROR_STATUSES: [u16; 3] = [502, 503, 504];

/// Returns the name of the counter of a replica's responses. `labels` is a result of [`version_labels`].
pub(crate) fn responses_of(labels: &str, replica: &str) -> String {
    format!("balancer_answered_total{{{labels}replica=\"{replica}\"}}")
}

/// Returns the name of the counter of errors with this status.
pub(crate) fn errors_of(status: u16) -> String {
    format!("balancer_failed_total{{status=\"{status}\"}}")
}

/// Longer durations are recorded as this maximum: five minutes, in microseconds.
const LONGEST_US: u64 = 300_000_000;

/// How many removed replicas keep a counter of their own. The counts of replicas that were removed earlier are combined under
/// the label [`FORGOTTEN`].
const FORMER_MAX: usize = 1024;

/// The label for the combined count of the former replicas that no longer have a counter of their own. The label is not
/// a valid replica name, so it cannot collide with a real name.
const FORGOTTEN: &str = "(removed)";

/// The counters of one core. Requests to the balancer itself are not counted.
#[derive(Debug)]
pub(crate) struct RequestMetrics {
    pub(crate) requests: u64,
    pub(crate) retries: u64,
    pub(crate) timeouts: u64,
    rejected: u64,
    /// The number of errors for each status, in the order of [`ERROR_STATUSES`].
    errors: [u64; 3],
    pub(crate) latencies: Latencies,
}

/// The number of responses from each replica of one version of an application.
#[derive(Debug, Default)]
pub(crate) struct ResponseCounts {
    labels: String,
    /// The name and response count of the latest replica at each index. The count continues when a replica is restarted under
    /// the same name.
    responses: Vec<(Box<str>, u64)>,
    /// The counters of replicas whose index was reused, oldest first. If a new replica has the same name as a former
    /// replica, the new replica continues the old counter.
    former: VecDeque<(Box<str>, u64)>,
    /// Responses of the replicas that were evicted from `former`.
    forgotten: u64,
}

/// The durations of requests.
#[derive(Debug)]
pub(crate) struct Latencies {
    /// The durations of all requests except those in `recent_times`.
    times: Histogram<u64>,
    /// The request durations of the current period and of the previous period. [`Latencies::rotate`] starts a new
    /// period. Each duration is recorded in only one histogram.
    recent_times: [Histogram<u64>; 2],
}

impl Latencies {
    fn new(significant_digits: u8) -> Self {
        let empty = || {
            Histogram::new_with_bounds(1, LONGEST_US, significant_digits)
                .expect("the histogram bounds are valid")
        };
        Self { times: empty(), recent_times: [empty(), empty()] }
    }

    pub(crate) fn record(&mut self, took: Duration) {
        self.recent_times[0].saturating_record(took.as_micros() as u64);
    }

    /// Starts a new period, and moves the older of the two recent histograms into `times`.
    pub(crate) fn rotate(&mut self) {
        self.recent_times.swap(0, 1);
        if !self.recent_times[0].is_empty() {
            self.times.add(&self.recent_times[0]).expect("the histograms have the same range");
            self.recent_times[0].reset();
        }
    }

    fn recent_and_all(&self) -> (Histogram<u64>, Histogram<u64>) {
        let mut recent = self.recent_times[0].clone();
        recent.add(&self.recent_times[1]).expect("the histograms have the same range");
        let mut all = self.times.clone();
        all.add(&recent).expect("the histograms have the same range");
        (recent, all)
    }
}

impl ResponseCounts {
    pub(crate) fn of_version(app: &str, version: u32) -> Self {
        Self { labels: version_labels(app, version), ..Self::default() }
    }

    /// From now on, counts the responses from the replica at `index` under `name`. The counter of a name never decreases.
    pub(crate) fn add_replica(&mut self, index: ReplicaIndex, name: &str) {
        if self.responses.len() <= index.as_usize() {
            self.responses.resize(index.as_usize() + 1, (Box::default(), 0));
        }
        if &*self.responses[index.as_usize()].0 == name {
            return;
        }
        let found = self.former.iter().position(|(former, _)| &**former == name);
        let entry =
            found.and_then(|position| self.former.remove(position)).unwrap_or_else(|| (name.into(), 0));
        let previous = core::mem::replace(&mut self.responses[index.as_usize()], entry);
        if !previous.0.is_empty() {
            self.retire(previous);
        }
    }

    fn retire(&mut self, (name, count): (Box<str>, u64)) {
        match self.former.iter_mut().find(|(former, _)| *former == name) {
            Some((_, sum)) => *sum += count,
            None => self.former.push_back((name, count)),
        }
        if self.former.len() > FORMER_MAX {
            self.forgotten += self.former.pop_front().map_or(0, |(_, count)| count);
        }
    }

    /// Sums the responses by name. Two indices can have the same name, if a replica was added while an older replica of
    /// that name was still draining.
    fn responses_by_name(&self) -> BTreeMap<&str, u64> {
        let mut sums = BTreeMap::new();
        for (name, count) in self.responses.iter().chain(&self.former).filter(|(name, _)| !name.is_empty()) {
            *sums.entry(&**name).or_default() += count;
        }
        sums.extend((self.forgotten > 0).then_some((FORGOTTEN, self.forgotten)));
        sums
    }

    pub(crate) fn count_response(&mut self, index: ReplicaIndex) {
        if let Some((_, count)) = self.responses.get_mut(index.as_usize()) {
            *count += 1;
        }
    }

    pub(crate) fn write(&self, into: &mut Metrics) {
        for (name, count) in self.responses_by_name() {
            into.counter(responses_of(&self.labels, name), "requests answered by a replica", count);
        }
    }
}

impl RequestMetrics {
    pub(crate) fn new() -> Self {
        Self {
            requests: 0,
            retries: 0,
            timeouts: 0,
            rejected: 0,
            errors: [0; 3],
            latencies: Latencies::new(2),
        }
    }

    /// Counts an error that the balancer itself sent.
    pub(crate) fn count_error(&mut self, status: u16) {
        match ERROR_STATUSES.iter().position(|error| *error == status) {
            Some(index) => self.errors[index] += 1,
            None => self.rejected += 1,
        }
    }

    /// Writes the counters and `gauges`. On core 0, `replicas` holds the number of serving replicas and the number of all
    /// replicas, including unhealthy ones.
    pub(crate) fn write(
        &self,
        gauges: &[(&'static str, &'static str, usize)],
        replicas: Option<(usize, usize)>,
        into: &mut Metrics,
    ) {
        into.counter(
            "balancer_requests_total",
            "client requests received for proxying to replicas",
            self.requests,
        );
        into.counter("balancer_retries_total", "retries of failed requests", self.retries);
        into.counter(
            "balancer_refused_total",
            "requests rejected as invalid, such as with 400 or 431",
            self.rejected,
        );
        into.counter(
            "balancer_timeouts_total",
            "timeouts of clients and replicas, including idle connections",
            self.timeouts,
        );
        for (status, count) in ERROR_STATUSES.into_iter().zip(self.errors) {
            into.counter(
                errors_of(status),
                "error responses generated by the balancer itself, by status",
                count,
            );
        }
        for (name, help, value) in gauges {
            into.gauge(*name, help, *value as i64);
        }
        if let Some((healthy, listed)) = replicas {
            into.gauge(HEALTHY_REPLICAS_GAUGE, "healthy replicas", healthy as i64);
            into.gauge(REPLICAS_GAUGE, "all replicas, including unhealthy ones", listed as i64);
        }
        let (recent, all) = self.latencies.recent_and_all();
        into.recent_histogram(
            RECENT_REQUEST_TIME,
            "request latency; the quantiles cover the last five to ten seconds",
            &recent,
            &all,
        );
        into.histogram(
            REQUEST_TIME,
            "request latency, from receiving the request head to the end of the response",
            &all,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn counters_survive_the_reuse_of_names_and_indices() {
        let mut rng = Seed::new(1).stream("joins");
        let mut metrics = ResponseCounts::default();
        let mut expected: BTreeMap<&str, u64> = BTreeMap::new();
        for _ in 0..1000 {
            let name = ["a", "b", "c", "d", "e"][rng.below(5) as usize];
            let index = ReplicaIndex(rng.below(3) as u16);
            metrics.add_replica(index, name);
            metrics.count_response(index);
            *expected.entry(name).or_default() += 1;
            assert_eq!(metrics.responses_by_name(), expected);
        }
    }

    #[test]
    fn the_number_of_counters_is_bounded_and_their_sum_is_kept() {
        let mut metrics = ResponseCounts::default();
        for number in 0..2000 {
            metrics.add_replica(ReplicaIndex(0), &number.to_string());
            metrics.count_response(ReplicaIndex(0));
        }
        let sums = metrics.responses_by_name();
        assert_eq!((sums.len(), sums.values().sum()), (FORMER_MAX + 2, 2000));
    }
}
