//! Counters for each function name. Clients choose the names, so their number and length are bounded.

use crate::failure_log::one_line;
use crate::tasks::Outcome;
use machine::Metrics;
use std::collections::BTreeMap;

/// A core counts this many names separately. It counts all further names, and longer ones, under the empty name. Each name costs five
/// series in every scrape and in every update of the page.
const NAMES_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 255;

/// The values of the label `how`, in the order of `Outcome`.
const OUTCOMES: [&str; 4] = ["completed", "failed", "cancelled", "dead"];

#[derive(Clone, Copy, Debug, Default)]
struct NameCounts {
    ended: [u64; OUTCOMES.len()],
    retried: u64,
}

#[derive(Debug, Default)]
pub(crate) struct CountsByName {
    named: BTreeMap<Box<str>, NameCounts>,
    others: NameCounts,
}

impl CountsByName {
    pub(crate) fn add_ended(&mut self, name: &str, outcome: Outcome, count: u64) {
        self.change(name, |counts| counts.ended[outcome as usize] += count);
    }

    pub(crate) fn add_retried(&mut self, name: &str, count: u64) {
        self.change(name, |counts| counts.retried += count);
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut NameCounts)) {
        if let Some(counts) = self.named.get_mut(name) {
            change(counts);
        } else if self.named.len() < NAMES_MAX && (1..=NAME_BYTES_MAX).contains(&name.len()) {
            change(self.named.entry(name.into()).or_default());
        } else {
            change(&mut self.others);
        }
    }

    /// Writes all series of each name, including those that are 0, because Prometheus cannot see an increase in a new series.
    pub(crate) fn write(&self, into: &mut Metrics) {
        let named = self.named.iter().map(|(name, counts)| (&**name, counts));
        for (name, counts) in named.chain([("", &self.others)]) {
            let label = one_line(name).replace('\\', "\\\\").replace('"', "\\\"");
            for (how, count) in OUTCOMES.into_iter().zip(counts.ended) {
                let series = format!("faas_function_tasks_ended_total{{function=\"{label}\",how=\"{how}\"}}");
                into.counter(series, "ended tasks, by name and outcome", count);
            }
            let series = format!("faas_function_retries_total{{function=\"{label}\"}}");
            into.counter(
                series,
                "attempts that raised an exception and were retried, by name",
                counts.retried,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limits_are_counted_together() {
        let mut counts = CountsByName::default();
        counts.add_retried(&"x".repeat(NAME_BYTES_MAX + 1), 1);
        for number in (0..NAMES_MAX + 7).chain([0]) {
            counts.add_retried(&number.to_string(), 1);
        }
        let mut metrics = Metrics::new();
        counts.write(&mut metrics);
        assert_eq!(metrics.entries().len(), 5 * (NAMES_MAX + 1));
        assert_eq!(metrics.number(r#"faas_function_retries_total{function="0"}"#), 2);
        assert_eq!(metrics.number(r#"faas_function_retries_total{function=""}"#), 8);
    }
}
