//! The merged results of all cores.

use super::verdict::Verdict;
use crate::measurement::{
    CounterComparison, Environment, Event, History, HistoryEntry, Percentiles, Statistics, WriteCounts,
};
use crate::options::{FailIf, Figure};
use crate::plan::RunPlan;
use hdrhistogram::Histogram;

#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) plan: RunPlan,
    pub(crate) operations_hash: String,
    pub(crate) statistics: Statistics,
    /// The fraction of the time for which the busiest worker was busy, if known.
    pub(crate) busy: Option<f64>,
    pub(crate) verdict: Verdict,
    /// `None` if the server's request counter could not be read.
    pub(crate) server: Option<CounterComparison>,
    pub(crate) environment: Environment,
    /// Empty unless the run recorded a history.
    pub(crate) history: Vec<HistoryEntry>,
    /// Present if every key was read back after the run.
    pub(crate) writes: Option<WriteCounts>,
    /// The disturbances of the server, such as a killed node, that the user reported by UDP during the run.
    pub(crate) events: Vec<Event>,
}

impl Report {
    pub(crate) fn new(
        plan: RunPlan,
        operations_hash: String,
        cores: Vec<Statistics>,
        busy: Option<f64>,
        server: Option<CounterComparison>,
        environment: Environment,
    ) -> Self {
        let mut cores = cores.into_iter();
        let mut statistics = cores.next().unwrap_or_default();
        cores.for_each(|core| statistics.merge(core));
        let history = statistics.history.take().map(History::into_entries).unwrap_or_default();
        let read_back = plan.load.read_back && !statistics.cut_short;
        Self {
            operations_hash,
            verdict: Verdict::of(&plan.load, &statistics, busy),
            statistics,
            busy,
            server,
            environment,
            writes: read_back.then(|| WriteCounts::of(&history, plan.load.keys)),
            history,
            events: Vec::new(),
            plan,
        }
    }

    /// Returns the reasons why a replay may have left other data than the captured traffic.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let Some(capture) = self.plan.load.capture() else { return Vec::new() };
        let mut reasons = capture.divergences.describe(capture.speed);
        let (answered, requests) = (self.statistics.answered, capture.requests.len() as u64);
        if !self.plan.load.warm_up.is_zero() {
            reasons.push("the warm-up sent requests of the capture too".to_owned());
        } else if answered != requests {
            reasons.push(format!("{answered} requests succeeded, and the capture has {requests}"));
        }
        reasons
            .iter()
            .map(|reason| format!("the data may differ from the captured server's: {reason}"))
            .collect()
    }

    /// Returns the Unix time at which the run began, in seconds, or `None` if it never began.
    pub(crate) fn started(&self) -> Option<f64> {
        self.statistics.started_us.map(|micros| micros as f64 / 1e6)
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.statistics.measured.unwrap_or_default().as_secs_f64()
    }

    /// Returns the number of successful replies that arrived per second of the measurement.
    pub(crate) fn rate(&self) -> f64 {
        let seconds = self.seconds();
        if seconds > 0.0 { self.statistics.arrived.replies as f64 / seconds } else { 0.0 }
    }

    /// Returns how much the generator's own delays added to the mean, the maximum and each percentile of the response
    /// time.
    pub(super) fn own_delay(&self) -> Percentiles {
        let latencies = &self.statistics.latencies;
        Percentiles::of(&latencies.response).saturating_sub(Percentiles::of(&latencies.undelayed))
    }

    /// Returns the bytes received per second, or `None` if nothing was measured.
    pub(super) fn bytes_per_second(&self) -> Option<f64> {
        let seconds = self.seconds();
        (seconds > 0.0).then(|| self.statistics.arrived.bytes as f64 / seconds)
    }

    /// Returns the bytes sent per second, or `None` if they were not measured.
    pub(super) fn sent_bytes_per_second(&self) -> Option<f64> {
        let seconds = self.seconds();
        self.statistics.arrived.sent_bytes.filter(|_| seconds > 0.0).map(|bytes| bytes as f64 / seconds)
    }

    /// Returns the reasons why the run fails its --fail-if conditions. The figures of an invalid run cannot show that a condition is
    /// false, so such a run always fails them.
    pub(crate) fn failures(&self) -> Vec<String> {
        let response = &self.statistics.latencies.response;
        let time = |micros: f64| (!response.is_empty()).then_some(micros);
        let (answered, errors) = (self.statistics.answered as f64, self.statistics.errors.sum() as f64);
        let failure = |condition: &FailIf| {
            condition.failure(match condition.figure {
                Figure::Quantile(quantile) => time(response.value_at_quantile(quantile) as f64),
                Figure::Mean => time(response.mean()),
                Figure::Max => time(response.max() as f64),
                Figure::Errors => Some(errors),
                Figure::ErrorShare => (answered + errors > 0.0).then(|| errors / (answered + errors)),
                Figure::Rate => Some(self.rate()),
                Figure::Requests => Some(answered),
            })
        };
        let conditions = &self.plan.args.fail_if;
        let is_unproven = !conditions.is_empty() && !self.verdict.is_valid();
        let invalid = is_unproven.then(|| format!("the run is {}", self.verdict));
        conditions.iter().filter_map(failure).chain(invalid).collect()
    }

    /// Returns the end of the measurement, in whole seconds since the start of the run.
    pub(super) fn whole_seconds_until(&self) -> u64 {
        (self.plan.load.warm_up.as_secs_f64() + self.seconds() + 0.001) as u64
    }

    /// The distributions that every report shows, with their names.
    pub(super) fn distributions(&self) -> [(&'static str, &Histogram<u64>); 4] {
        let latencies = &self.statistics.latencies;
        [
            ("service", &latencies.service),
            ("response", &latencies.response),
            ("send_delay", &latencies.send_delay),
            ("read_delay", &latencies.read_delay),
        ]
    }
}
