//! Writes metrics in Prometheus's text format 0.0.4.
//!
//! The format requires that all series of a metric are adjacent, so the series of all cores are grouped by metric name,
//! whatever their labels. Prometheus also expects times in seconds, whereas services count whole milliseconds, microseconds or nanoseconds.
//! A duration is therefore exported in seconds, and by default also under the name that its service gave it.

use super::{Entry, Metrics, Totals, Value};
use core::fmt::Write as _;
use std::collections::{BTreeMap, BTreeSet};

/// A unit of time in a metric's name. Its suffix comes at the end of the name, or just before `_total`.
struct TimeUnit {
    suffix: &'static str,
    name: &'static str,
    per_second: f64,
}

const TIME_UNITS: [TimeUnit; 3] = [
    TimeUnit { suffix: "_ms", name: "milliseconds", per_second: 1e3 },
    TimeUnit { suffix: "_us", name: "microseconds", per_second: 1e6 },
    TimeUnit { suffix: "_ns", name: "nanoseconds", per_second: 1e9 },
];

const QUANTILES: [f64; 3] = [0.5, 0.99, 0.999];

/// One core's value of a metric, with one set of labels.
struct Series<'a> {
    /// All labels, without braces.
    labels: String,
    entry: &'a Entry,
    /// If the histogram holds only recent values, these are the count and the sum of all values since startup. They are
    /// exported instead of the histogram's own count and sum.
    totals: Option<Totals>,
    is_seconds_only: bool,
}

impl Metrics {
    /// Returns the metrics of all cores in Prometheus's text format 0.0.4. Each series has the label `core`, and a histogram is exported as
    /// a Prometheus summary.
    ///
    /// A metric whose unit is `_ms`, `_us` or `_ns` is also exported in seconds: for example, `wait_us_total` is also
    /// exported as `wait_seconds_total`, unless a metric of that name already exists.
    #[must_use]
    pub fn prometheus(cores: &[Metrics]) -> String {
        let mut order = Vec::new();
        let mut families: BTreeMap<&str, Vec<Series<'_>>> = BTreeMap::new();
        for (core, metrics) in cores.iter().enumerate() {
            let mut seen = BTreeSet::new();
            for (index, entry) in metrics.entries.iter().enumerate() {
                let (name, labels) = match entry.name.split_once('{') {
                    Some((name, labels)) => {
                        (name, format!("core=\"{core}\",{}", labels.trim_end_matches('}')))
                    }
                    None => (&*entry.name, format!("core=\"{core}\"")),
                };
                let family = families.entry(name).or_default();
                if family.is_empty() {
                    order.push(name);
                }
                // Prometheus rejects a series that occurs twice, so only the first value is kept.
                if seen.insert(&*entry.name) {
                    let totals = metrics.totals.get(&entry.name).copied();
                    let is_seconds_only = metrics.seconds_only.iter().any(|range| range.contains(&index));
                    family.push(Series { labels, entry, totals, is_seconds_only });
                }
            }
        }
        let mut text = String::new();
        for name in order {
            let family = &families[name];
            let help = family[0].entry.help.replace('\\', "\\\\").replace('\n', "\\n");
            match in_seconds(name).filter(|(renamed, _)| !families.contains_key(renamed.as_str())) {
                Some((renamed, unit)) => {
                    write_family(&mut text, &renamed, &help, family, Some(unit));
                    if !family[0].is_seconds_only {
                        write_family(&mut text, name, &format!("{renamed} in {}", unit.name), family, None);
                    }
                }
                None => write_family(&mut text, name, &help, family, None),
            }
        }
        text
    }
}

/// If the metric is a duration, returns the name under which it is exported in seconds, and its original unit.
fn in_seconds(name: &str) -> Option<(String, &'static TimeUnit)> {
    let (stem, total) = name.strip_suffix("_total").map_or((name, ""), |stem| (stem, "_total"));
    TIME_UNITS
        .iter()
        .find_map(|unit| Some((format!("{}_seconds{total}", stem.strip_suffix(unit.suffix)?), unit)))
}

/// Writes all series of one metric. With a `unit`, the values are converted from that unit to seconds.
fn write_family(text: &mut String, name: &str, help: &str, family: &[Series<'_>], unit: Option<&TimeUnit>) {
    let kind = match family[0].entry.value {
        Value::Counter(_) => "counter",
        Value::Level(_) => "gauge",
        Value::Spread(_) => "summary",
    };
    let number = |value: i128| match unit {
        Some(unit) => (value as f64 / unit.per_second).to_string(),
        None => value.to_string(),
    };
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    for Series { labels, entry, totals, .. } in family {
        let _ = match &entry.value {
            Value::Counter(count) => writeln!(text, "{name}{{{labels}}} {}", number((*count).into())),
            Value::Level(level) => writeln!(text, "{name}{{{labels}}} {}", number((*level).into())),
            Value::Spread(histogram) => {
                for quantile in QUANTILES {
                    let value = number(histogram.value_at_quantile(quantile).into());
                    let _ = writeln!(text, "{name}{{{labels},quantile=\"{quantile}\"}} {value}");
                }
                let Totals { count, sum } = totals.unwrap_or_else(|| Totals::of(histogram));
                let _ = writeln!(text, "{name}_count{{{labels}}} {count}");
                writeln!(text, "{name}_sum{{{labels}}} {}", number(sum.into()))
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hdrhistogram::Histogram;

    fn check(cores: &[Metrics], expected: &[&str]) {
        assert_eq!(Metrics::prometheus(cores).lines().collect::<Vec<_>>(), expected);
    }

    fn histogram(values: &[u64]) -> Histogram<u64> {
        let mut histogram = Histogram::new(3).unwrap();
        values.iter().for_each(|value| histogram.record(*value).unwrap());
        histogram
    }

    #[test]
    fn series_of_one_metric_are_adjacent_when_cores_have_different_labels() {
        let core = |kind: &str, open| {
            let mut metrics = Metrics::new();
            metrics.counter(format!("requests_total{{kind=\"{kind}\"}}"), "requests\nread", 3);
            metrics.gauge("connections", "open connections", open);
            metrics
        };
        check(
            &[core("get", 5), core("set", -1)],
            &[
                "# HELP requests_total requests\\nread",
                "# TYPE requests_total counter",
                "requests_total{core=\"0\",kind=\"get\"} 3",
                "requests_total{core=\"1\",kind=\"set\"} 3",
                "# HELP connections open connections",
                "# TYPE connections gauge",
                "connections{core=\"0\"} 5",
                "connections{core=\"1\"} -1",
            ],
        );
    }

    #[test]
    fn a_time_is_also_exported_in_seconds() {
        let mut metrics = Metrics::new();
        metrics.counter("idle_us_total", "idle time", 1_500_000);
        check(
            &[metrics],
            &[
                "# HELP idle_seconds_total idle time",
                "# TYPE idle_seconds_total counter",
                "idle_seconds_total{core=\"0\"} 1.5",
                "# HELP idle_us_total idle_seconds_total in microseconds",
                "# TYPE idle_us_total counter",
                "idle_us_total{core=\"0\"} 1500000",
            ],
        );
    }

    #[test]
    fn original_unit_is_omitted_only_on_request() {
        let mut metrics = Metrics::new();
        metrics.in_seconds_only(|metrics| metrics.gauge("hop_ns", "latency", 500_000_000));
        metrics.gauge("own_ms", "age", 2000);
        let text = Metrics::prometheus(&[metrics]);
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            samples,
            ["hop_seconds{core=\"0\"} 0.5", "own_seconds{core=\"0\"} 2", "own_ms{core=\"0\"} 2000"]
        );
    }

    #[test]
    fn no_series_is_exported_twice() {
        let mut metrics = Metrics::new();
        metrics.gauge("age_ms", "age", 2500);
        metrics.gauge("age_seconds", "rounded age", 2);
        metrics.gauge("age_seconds", "rounded age", 3);
        let text = Metrics::prometheus(&[metrics]);
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(samples, ["age_ms{core=\"0\"} 2500", "age_seconds{core=\"0\"} 2"]);
    }

    #[test]
    fn a_recent_distribution_has_the_count_and_sum_of_all_values() {
        let mut metrics = Metrics::new();
        metrics.recent_histogram("wait_ms", "waits", &histogram(&[250]), &histogram(&[250, 1000]));
        let text = Metrics::prometheus(&[metrics]);
        for line in [
            "wait_seconds{core=\"0\",quantile=\"0.999\"} 0.25\n",
            "wait_seconds_count{core=\"0\"} 2\n",
            "wait_seconds_sum{core=\"0\"} 1.25\n",
            "wait_ms_sum{core=\"0\"} 1250\n",
        ] {
            assert!(text.contains(line), "{line} is missing in {text}");
        }
    }
}
