//! What a core can count, as it is gathered: names with values, added up over cores. Gathering happens when
//! somebody asks, never on the data path; a shard keeps plain integers and writes them here.

mod prometheus;

use hdrhistogram::Histogram;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Named values of one core, or added over several.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    entries: Vec<Entry>,
    /// For each distribution that covers only a recent window, the totals of all values since the start.
    totals: BTreeMap<Cow<'static, str>, Totals>,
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
    /// Its name in Prometheus form: `ringwise_requests_total`; may carry labels: `x_total{kind="get"}`.
    pub name: Cow<'static, str>,
    /// What it says, in one line.
    pub help: &'static str,
    /// The value.
    pub value: Value,
}

/// A value and how it adds up.
#[derive(Clone, Debug)]
pub enum Value {
    /// Only grows; cores add.
    Counter(u64),
    /// Goes up and down; cores add.
    Level(i64),
    /// A distribution; cores merge.
    Spread(Box<Histogram<u64>>),
}

impl Metrics {
    /// None.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A number that only grows. Its name ends in `_total`.
    pub fn counter(&mut self, name: impl Into<Cow<'static, str>>, help: &'static str, value: u64) {
        self.entries.push(Entry { name: name.into(), help, value: Value::Counter(value) });
    }

    /// A number that goes up and down.
    pub fn gauge(&mut self, name: impl Into<Cow<'static, str>>, help: &'static str, value: i64) {
        self.entries.push(Entry { name: name.into(), help, value: Value::Level(value) });
    }

    /// A distribution; its unit ends the name: `_us`, `_bytes`.
    pub fn histogram(
        &mut self,
        name: impl Into<Cow<'static, str>>,
        help: &'static str,
        value: &Histogram<u64>,
    ) {
        self.entries.push(Entry { name: name.into(), help, value: Value::Spread(Box::new(value.clone())) });
    }

    /// Adds a distribution of the `recent` values. `all` holds every value since the start, because Prometheus requires
    /// that the count and the sum of a summary never decrease.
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

    /// All values, in the order in which they were given.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The counter or level of that name; 0 when there is none.
    #[must_use]
    pub fn number(&self, name: &str) -> i64 {
        match self.entries.iter().find(|entry| entry.name == name).map(|entry| &entry.value) {
            Some(Value::Counter(count)) => i64::try_from(*count).unwrap_or(i64::MAX),
            Some(Value::Level(level)) => *level,
            Some(Value::Spread(_)) | None => 0,
        }
    }

    /// The distribution of that name.
    #[must_use]
    pub fn distribution(&self, name: &str) -> Option<&Histogram<u64>> {
        self.entries.iter().find(|entry| entry.name == name).and_then(|entry| match &entry.value {
            Value::Spread(histogram) => Some(&**histogram),
            Value::Counter(_) | Value::Level(_) => None,
        })
    }

    /// Adds another core's values to these.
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
                    sum.add(&**more).expect("distributions of one name have one range");
                }
                _ => unreachable!("{} is of one kind on every core", ours.name),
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
    fn cores_add_up() {
        let mut sum = core(3, 5);
        sum.add(&core(4, -1));
        assert_eq!(sum.number("requests_total{kind=\"get\"}"), 7);
        assert_eq!(sum.number("connections"), 4);
        assert_eq!(sum.number("nothing"), 0);
    }
}
