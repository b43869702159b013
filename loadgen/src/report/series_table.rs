//! The table for a series of runs, and `sweep.json`, which has the same rows. Invalid runs are always included, with
//! their verdict.

use super::run_report::Report;
use crate::measurement::Percentiles;
use crate::options::{format_count, format_rate};
use serde::{Deserialize, Serialize};
use std::fmt::Write as _;

/// The contents of `sweep.json`. Each point is one run, and the runs differ in their rate, number of connections or pipeline depth.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Curve {
    /// The options that differ from point to point.
    pub(crate) over: String,
    pub(crate) points: Vec<SeriesRow>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SeriesRow {
    /// The name of the run. In a sweep, the name consists of the options of this point, as the user typed them.
    #[serde(rename = "at")]
    pub(super) name: String,
    /// Requests answered per second.
    pub(super) rate: f64,
    pub(super) response_us: Percentiles,
    #[serde(skip)]
    pub(super) errors: u64,
    /// The verdict, including its reasons.
    pub(super) verdict: String,
    pub(super) command: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
}

impl SeriesRow {
    pub(crate) fn new(name: String, report: &Report) -> Self {
        Self {
            name,
            rate: report.rate(),
            response_us: Percentiles::of(&report.statistics.latencies.response),
            errors: report.statistics.errors.sum(),
            verdict: report.verdict.to_string(),
            command: report.plan.args.command(),
            warnings: report.warnings(),
        }
    }
}

/// Formats the rows as a Markdown table, which is followed by their warnings.
pub(crate) fn series_table(rows: &[SeriesRow]) -> String {
    let mut text = "| run | requests/s | p50 | p99 | p99.9 | max | errors | verdict |\n".to_owned();
    text += "|---|--:|--:|--:|--:|--:|--:|---|\n";
    for SeriesRow { name, rate, response_us, errors, verdict, .. } in rows {
        let [p50, _, p99, p99_9, max] = response_us.formatted();
        let (rate, errors) = (format_rate(*rate), format_count(*errors));
        let _ =
            writeln!(text, "| {name} | {rate} | {p50} | {p99} | {p99_9} | {max} | {errors} | {verdict} |");
    }
    for SeriesRow { name, warnings, .. } in rows {
        warnings.iter().for_each(|warning| _ = writeln!(text, "\nWARNING for {name}: {warning}"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::sample::sample_report;
    use super::*;

    #[test]
    fn each_run_has_a_row_with_its_verdict() {
        let text = series_table(&[SeriesRow::new("one".to_owned(), &sample_report())]);
        let last = text.lines().last().unwrap();
        assert_eq!(last, "| one | 3 | 205 µs | 305 µs | 305 µs | 305 µs | 2 | VALID |");
        assert_eq!(text.lines().count(), 3);
    }
}
