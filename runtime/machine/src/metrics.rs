//! Named metrics that can be summed over cores.
//!
//! A service counts in plain integers and copies them into [`Metrics`] only when metrics are collected, so collection
//! adds no cost to the data path.

mod prometheus;

pub use hdrhistogram::Histogram;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

/// The metrics of one core, or the sum over several cores.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    entries: Vec<Entry>,
    /// For each histogram that `recent_histogram` has added, the count and sum of all values since startup.
    totals: BTreeMap<Cow<'static, str>, Totals>,
    /// The indexes of the entries whose durations are not exported in their original unit.
    seconds_only: Vec<Range<usize>>,
}

/// The number and the sum of recorded values.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    count: u64,
    sum: u64,
}

impl Totals {
    fn of(histogram: &Histogram<u64>) -> Self {
        Self { count: histogram.len(), sum: (histogram.mean() * histogram.len() as f64).round() as u64 }
    }
}

/// One named value.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The name in Prometheus form, such as `ringwise_requests_total`. It may include labels, as in `x_total{kind="get"}`.
    pub name: Cow<'static, str>,
    /// A one-line description.
    pub help: &'static str,
    /// The value.
    pub value: Value,
}

/// The value of a metric.
#[derive(Clone, Debug)]
pub enum Value {
    /// A counter, which only increases. The values of cores are summed.
    Counter(u64),
    /// A gauge, which can increase and decrease. The values of cores are summed.
    Level(i64),
    /// A histogram. The histograms of cores are merged.
    Spread(Box<Histogram<u64>>),
}

impl Metrics {
    /// Creates an empty set of metrics.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a counter, which only increases. Its name should end in `_total`.
    pub fn counter(&mut self, name: impl Into<Cow<'static, str>>, help: &'static str, value: u64) {
        self.entries.push(Entry { name: name.into(), help, value: Value::Counter(value) });
    }

    /// Adds a gauge, which can increase and decrease.
    pub fn gauge(&mut self, name: impl Into<Cow<'static, str>>, help: &'static str, value: i64) {
        self.entries.push(Entry { name: name.into(), help, value: Value::Level(value) });
    }

    /// Adds a histogram. Its name should end in its unit, such as `_us` or `_bytes`.
    pub fn histogram(
        &mut self,
        name: impl Into<Cow<'static, str>>,
        help: &'static str,
        value: &Histogram<u64>,
    ) {
        self.entries.push(Entry { name: name.into(), help, value: Value::Spread(Box::new(value.clone())) });
    }

    /// Adds the histogram `recent`, which holds only recent values. The histogram `all` must hold every value since
    /// startup. The exported count and sum are taken from `all`, because Prometheus requires that they never decrease.
    pub fn recent_histogram(
        &mut self,
        name: impl Into<Cow<'static, str>>,
        help: &'static str,
        recent: &Histogram<u64>,
        all: &Histogram<u64>,
    ) {
        let name = name.into();
        self.totals.insert(name.clone(), Totals::of(all));
        self.histogram(name, help, recent);
    }

    /// Calls `add`. The durations among the metrics that it adds are [exported](Self::prometheus) only in seconds.
    pub fn in_seconds_only(&mut self, add: impl FnOnce(&mut Self)) {
        let start = self.entries.len();
        add(self);
        self.seconds_only.push(start..self.entries.len());
    }

    /// Returns all entries in insertion order.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the value of the named counter or gauge, or 0 if there is none.
    #[must_use]
    pub fn number(&self, name: &str) -> i64 {
        match self.entries.iter().find(|entry| entry.name == name).map(|entry| &entry.value) {
            Some(Value::Counter(count)) => i64::try_from(*count).unwrap_or(i64::MAX),
            Some(Value::Level(level)) => *level,
            Some(Value::Spread(_)) | None => 0,
        }
    }

    /// Returns the named histogram.
    #[must_use]
    pub fn distribution(&self, name: &str) -> Option<&Histogram<u64>> {
        self.entries.iter().find(|entry| entry.name == name).and_then(|entry| match &entry.value {
            Value::Spread(histogram) => Some(&**histogram),
            Value::Counter(_) | Value::Level(_) => None,
        })
    }

    /// Adds another core's values to `self`.
    pub fn add(&mut self, other: &Metrics) {
        for (name, theirs) in &other.totals {
            let ours = self.totals.entry(name.clone()).or_default();
            ours.count += theirs.count;
            ours.sum += theirs.sum;
        }
        for theirs in &other.entries {
            let Some(ours) = self.entries.iter_mut().find(|entry| entry.name == theirs.name) else {
                self.entries.push(theirs.clone());
                continue;
            };
            match (&mut ours.value, &theirs.value) {
                (Value::Counter(sum), Value::Counter(more)) => *sum += more,
                (Value::Level(sum), Value::Level(more)) => *sum += more,
                (Value::Spread(sum), Value::Spread(more)) => {
                    sum.add(&**more).expect("histograms with the same name have the same range");
                }
                _ => unreachable!("{} must have the same type on every core", ours.name),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn core(requests: u64, open: i64) -> Metrics {
        let mut metrics = Metrics::new();
        metrics.counter("requests_total{kind=\"get\"}", "requests answered", requests);
        metrics.gauge("connections", "open connections", open);
        metrics
    }

    #[test]
    fn add_sums_the_metrics_of_two_cores() {
        let mut sum = core(3, 5);
        sum.add(&core(4, -1));
        assert_eq!(sum.number("requests_total{kind=\"get\"}"), 7);
        assert_eq!(sum.number("connections"), 4);
        assert_eq!(sum.number("nothing"), 0);
    }
}
