//! Collects samples by cell, client and server, and computes their medians, ranges and ratios.

use super::cell::Cell;
use super::client::{ClientKind, Sample};
use crate::named::Named as _;
use crate::peers::record::{Columns, Table};
use crate::peers::rounds::{figure, median, spread};
use crate::peers::server::Kind;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Identifies a measurement by its cell, client and server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Measurement {
    pub(super) cell: Cell,
    pub(super) by: ClientKind,
    pub(super) kind: Kind,
}

impl fmt::Display for Measurement {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} by {}, {}", self.cell, self.by, self.kind)
    }
}

/// All samples so far.
#[derive(Debug)]
pub(super) struct Outcomes {
    /// The baseline server.
    pub(super) first: Kind,
    pub(super) samples: BTreeMap<Measurement, Vec<Sample>>,
    /// One message per failed run.
    pub(super) failures: BTreeSet<String>,
}

/// Parses a sample in the format of [`Outcomes::json`].
fn read(saved: &Value) -> Option<(Measurement, Sample)> {
    let [cell] = Cell::chosen(&[saved["cell"].as_str()?]).ok()?[..] else { return None };
    let by = ClientKind::named(saved["by"].as_str()?)?;
    let kind = Kind::named(saved["server"].as_str()?)?;
    let sample = Sample {
        rate: saved["rate"].as_f64()?,
        share: saved["share"].as_f64()?,
        latency_us: ["p50_us", "p99_us", "p99_9_us"].map(|name| saved[name].as_f64().unwrap_or(f64::NAN)),
        invalid_reason: saved["doubt"].as_str().map(str::to_owned),
    };
    Some((Measurement { cell, by, kind }, sample))
}

impl Outcomes {
    pub(super) const fn new(first: Kind) -> Self {
        Self { first, samples: BTreeMap::new(), failures: BTreeSet::new() }
    }

    /// Adds the samples of a saved run, except for measurements that are being repeated. Returns how many were added.
    pub(super) fn join(&mut self, saved: &Value, is_repeated: impl Fn(&Measurement) -> bool) -> usize {
        let saved = saved["samples"].as_array().into_iter().flatten().filter_map(read);
        let kept: Vec<(Measurement, Sample)> = saved.filter(|(of, _)| !is_repeated(of)).collect();
        let count = kept.len();
        kept.into_iter().for_each(|(of, sample)| self.samples.entry(of).or_default().push(sample));
        count
    }

    /// Returns the median requests per CPU-second, or NaN if there are no samples.
    fn cost(&self, of: Measurement) -> f64 {
        median(self.samples.get(&of).into_iter().flatten().map(Sample::per_cpu_second))
    }

    /// Returns `cost` relative to the baseline server, for the same cell and client.
    fn ratio(&self, of: Measurement) -> f64 {
        self.cost(of) / self.cost(Measurement { kind: self.first, ..of })
    }

    pub(super) fn table(&self) -> Table {
        let columns: Columns<'_, (&Measurement, &Vec<Sample>)> = &[
            ("connections × depth / operation / value size", &|(of, _)| of.cell.to_string()),
            ("client", &|(of, _)| of.by.to_string()),
            ("server", &|(of, _)| of.kind.to_string()),
            ("requests per CPU-second", &|(of, _)| format!("{:.0}", self.cost(**of))),
            ("lowest to highest", &|(_, all)| spread(all.iter().map(Sample::per_cpu_second))),
            ("ratio to the baseline", &|(of, _)| figure(self.ratio(**of), 2)),
            ("requests/s", &|(_, all)| format!("{:.0}", median(all.iter().map(|one| one.rate)))),
            ("server CPU utilization", &|(_, all)| format!("{:.2}", median(all.iter().map(|one| one.share)))),
            ("p50, p99, p99.9 µs", &|(_, all)| {
                latencies([0, 1, 2].map(|part| median(all.iter().map(|one| one.latency_us[part]))))
            }),
            ("in doubt", &|(_, all)| match all.iter().filter(|one| one.invalid_reason.is_some()).count() {
                0 => String::new(),
                doubted => format!("{doubted} of {}", all.len()),
            }),
        ];
        Table::of(&self.samples.iter().collect::<Vec<_>>(), columns)
    }

    pub(super) fn json(&self) -> Value {
        let sample_json = |of: &Measurement, sample: &Sample| {
            let [p50, p99, p99_9] = sample.latency_us;
            json!({
                "cell": of.cell.to_string(), "by": of.by.to_string(), "server": of.kind.to_string(),
                "requests_per_processor_second": sample.per_cpu_second(),
                "rate": sample.rate, "share": sample.share,
                "p50_us": p50, "p99_us": p99, "p99_9_us": p99_9, "doubt": sample.invalid_reason,
            })
        };
        let all = self.samples.iter().flat_map(|(of, all)| all.iter().map(move |one| sample_json(of, one)));
        json!({"first": self.first.to_string(), "samples": all.collect::<Vec<_>>(), "failures": self.failures})
    }
}

/// Formats p50, p99 and p99.9.
pub(super) fn latencies(latency_us: [f64; 3]) -> String {
    latency_us.map(|took| figure(took, 0)).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcomes() -> Outcomes {
        let cell = Cell::chosen(&["50x16/get/small"]).expect("the cell should exist")[0];
        let mut outcomes = Outcomes::new(Kind::Redis);
        for (kind, rates) in [(Kind::Redis, [100.0, 300.0, 200.0]), (Kind::Dht, [500.0, 250.0, 300.0])] {
            let latency_us = [9.0, f64::NAN, f64::NAN];
            let samples = rates.map(|rate| Sample { rate, share: 0.5, latency_us, invalid_reason: None });
            outcomes.samples.insert(Measurement { cell, by: ClientKind::Lg, kind }, samples.to_vec());
        }
        outcomes
    }

    #[test]
    fn median_spread_and_ratio_are_computed_per_client_and_cell() {
        let rows = outcomes().table().rows;
        assert_eq!(rows[0][2..7], ["dht", "600", "500 to 1000", "1.50", "300"]);
        assert_eq!(rows[1][2..7], ["redis-server", "400", "200 to 600", "1.00", "200"]);
        assert_eq!(rows[0][8], "9, –, –");
    }

    #[test]
    fn saved_samples_are_merged_unless_repeated() {
        let saved = outcomes().json();
        let mut joined = Outcomes::new(Kind::Redis);
        assert_eq!(
            joined.join(&saved, |of| of.by == ClientKind::Lg),
            0,
            "repeated measurements should not have been copied"
        );
        assert_eq!(joined.join(&saved, |of| of.by == ClientKind::Loadgen), 6);
        assert_eq!(joined.table().rows, outcomes().table().rows);
        assert_eq!(joined.join(&json!({"samples": [{"cell": "50x17"}]}), |_| false), 0);
    }
}
