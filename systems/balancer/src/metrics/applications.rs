//! The metrics of each application, and their totals over all cores.

use super::Latencies;
use hdrhistogram::Histogram;
use machine::Metrics;
use machine::metrics::Value;
use std::collections::BTreeMap;
use std::time::Duration;

pub(crate) const APP_REQUEST_TIME: &str = "balancer_app_request_us";

/// Returns the metric's name with an `app` label, such as `balancer_app_version{app="shop"}`.
pub(crate) fn of_app(metric: &str, app: &str) -> String {
    format!("{metric}{{app=\"{app}\"}}")
}

/// Returns the `app` and `version` labels, which precede the `replica` label in the name of a response counter. The result is
/// empty if the balancer has no applications.
pub(crate) fn version_labels(app: &str, version: u32) -> String {
    if app.is_empty() { String::new() } else { format!("app=\"{app}\",version=\"{version}\",") }
}

/// Returns the part of a response counter's name that precedes the value of the `status` label.
fn status_prefix(app: &str) -> String {
    format!("balancer_app_responses_total{{app=\"{app}\",status=\"")
}

/// One core's counters for an application. Nothing is allocated until the application gets its first request.
#[derive(Debug, Default)]
pub(crate) struct AppMetrics {
    /// The number of responses for each three-digit status that has occurred.
    statuses: Vec<(u16, u64)>,
    latencies: Option<Box<Latencies>>,
}

impl AppMetrics {
    pub(crate) fn count_status(&mut self, status: u16) {
        match self.statuses.iter_mut().find(|(known, _)| *known == status) {
            Some((_, count)) => *count += 1,
            None => self.statuses.push((status, 1)),
        }
    }

    pub(crate) fn record(&mut self, took: Duration) {
        // A precision of one significant digit keeps the histograms small enough for thousands of applications.
        self.latencies.get_or_insert_with(|| Box::new(Latencies::new(1))).record(took);
    }

    pub(crate) fn rotate(&mut self) {
        if let Some(latencies) = &mut self.latencies {
            latencies.rotate();
        }
    }

    pub(crate) fn write(&self, app: &str, into: &mut Metrics) {
        for (status, count) in &self.statuses {
            let name = format!("{}{status}\"}}", status_prefix(app));
            into.counter(name, "responses by application and status, including the balancer's own", *count);
        }
        if let Some(latencies) = &self.latencies {
            let (recent, all) = latencies.recent_and_all();
            let help = "request latency by application; the quantiles cover the last five to ten seconds";
            into.recent_histogram(of_app(APP_REQUEST_TIME, app), help, &recent, &all);
        }
    }
}

/// The metrics of all cores, indexed by name.
#[derive(Debug)]
pub(crate) struct Totals<'a> {
    counters: BTreeMap<&'a str, u64>,
    histograms: BTreeMap<&'a str, Vec<&'a Histogram<u64>>>,
}

impl<'a> Totals<'a> {
    pub(crate) fn new(cores: &'a [Metrics]) -> Self {
        let mut totals = Self { counters: BTreeMap::new(), histograms: BTreeMap::new() };
        for entry in cores.iter().flat_map(Metrics::entries) {
            match &entry.value {
                Value::Counter(count) => *totals.counters.entry(&entry.name).or_default() += count,
                Value::Spread(histogram) => totals.histograms.entry(&entry.name).or_default().push(histogram),
                Value::Level(_) => {}
            }
        }
        totals
    }

    pub(crate) fn count(&self, name: &str) -> u64 {
        self.counters.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn histogram(&self, name: &str) -> Option<Histogram<u64>> {
        let (first, others) = self.histograms.get(name)?.split_first()?;
        let mut merged = (*first).clone();
        others.iter().for_each(|other| merged.add(*other).expect("all cores use the same histogram range"));
        Some(merged)
    }

    /// Returns an application's number of responses for each status.
    pub(crate) fn statuses_of(&self, app: &str) -> BTreeMap<String, u64> {
        let prefix = status_prefix(app);
        self.counters
            .range(prefix.as_str()..)
            .map_while(|(name, count)| {
                Some((name.strip_prefix(&prefix)?.strip_suffix("\"}")?.to_owned(), *count))
            })
            .collect()
    }
}
