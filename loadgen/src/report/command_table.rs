//! Reports the requests of `--command` and `--replay` by name: as a table, in `run.json`, on the HTML page, and in a comparison.

use super::run_report::Report;
use crate::measurement::Percentiles;
use crate::options::{format_count, format_micros};
use crate::plan::Capture;
use html_escape::encode_quoted_attribute as escaped;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;

#[derive(Serialize)]
pub(super) struct CommandRow<'a> {
    /// The measured requests that succeeded.
    requests: u64,
    errors: u64,
    misses: u64,
    first_refusal: Option<&'a str>,
    response_us: Percentiles,
}

/// Returns a row for each name that has measured requests.
pub(super) fn command_rows(report: &Report) -> BTreeMap<&str, CommandRow<'_>> {
    let names = report.plan.load.redis.iter().flat_map(|redis| redis.names());
    let used = names.zip(&report.statistics.commands.by_name).filter(|(_, times)| !times.response.is_empty());
    used.map(|(name, times)| {
        let row = CommandRow {
            requests: times.response.len().saturating_sub(times.errors),
            errors: times.errors,
            misses: times.misses,
            first_refusal: times.first_refusal.as_deref(),
            response_us: Percentiles::of(&times.response),
        };
        (name.as_str(), row)
    })
    .collect()
}

/// Appends the response times of each name, the most frequent first. The name comes last, because that of a transaction can be long.
pub(super) fn write_command_table(report: &Report, text: &mut String) {
    let mut rows: Vec<_> = command_rows(report).into_iter().collect();
    if rows.is_empty() {
        return;
    }
    rows.sort_by_key(|(_, row)| core::cmp::Reverse(row.requests + row.errors));
    text.push_str("\n  requests  errors     p50     p90     p99   p99.9     max command\n");
    for (name, row) in &rows {
        let _ = write!(text, "{:>10} {:>7}", format_count(row.requests), format_count(row.errors));
        row.response_us.formatted().iter().for_each(|time| _ = write!(text, "{time:>8}"));
        let _ = writeln!(text, " {name}");
    }
    for (name, row) in &rows {
        if let Some(refusal) = row.first_refusal {
            let _ = writeln!(text, "{name} was refused: {refusal:?}");
        }
    }
}

/// Returns the section of the HTML page for a `run.json`, or nothing if the run has no commands.
pub(super) fn html_commands(run: &Value) -> String {
    let Some(rows) = run["commands"].as_object() else { return String::new() };
    let mut html = "<h2>Response times by command</h2>\n<div class=\"wide\"><table><tr>".to_owned();
    for heading in ["command", "requests", "errors"].into_iter().chain(Percentiles::HEADINGS) {
        let _ = write!(html, "<th>{heading}</th>");
    }
    for (name, row) in rows {
        let _ = write!(html, "</tr>\n<tr><td>{}</td>", escaped(name));
        let counts = ["requests", "errors"].map(|field| format_count(row[field].as_u64().unwrap_or(0)));
        let times: Percentiles = serde_json::from_value(row["response_us"].clone()).unwrap_or_default();
        counts.into_iter().chain(times.formatted_all()).for_each(|cell| _ = write!(html, "<td>{cell}</td>"));
    }
    html + "</tr>\n</table></div>\n"
}

pub(super) fn describe_capture(capture: &Capture) -> String {
    let (requests, clients) = (format_count(capture.requests.len() as u64), capture.clients);
    format!(
        "a capture of {requests} requests from {clients} clients in {:.2} s",
        capture.length().as_secs_f64()
    )
}

/// Returns the lines of the report that list how the replay differs from the capture.
pub(super) fn capture_changes(capture: &Capture) -> impl Iterator<Item = (&'static str, String)> {
    let skipped: Vec<_> =
        capture.skipped.iter().map(|(what, count)| format!("{what} {}", format_count(*count))).collect();
    let skipped = (!skipped.is_empty()).then(|| ("skipped", skipped.join(", ")));
    let stand_ins = (capture.stand_ins > 0).then(|| {
        let count = format_count(capture.stand_ins);
        (
            "scripts",
            format!("{count} calls of unknown scripts only repeat the captured commands; see --script"),
        )
    });
    skipped.into_iter().chain(stand_ins)
}

/// Compares the commands that occur on both sides, given the `run.json` of each run. A percentile is the median over the runs of a side.
pub(super) fn compare_commands(a: &[Value], b: &[Value]) -> String {
    let values = |runs: &[Value], name: &str, pointer: &str| -> Vec<u64> {
        runs.iter().filter_map(|run| run["commands"][name].pointer(pointer)?.as_u64()).collect()
    };
    let median = |mut times: Vec<u64>| {
        times.sort_unstable();
        format_micros(times.get(times.len() / 2).copied().unwrap_or(0))
    };
    let names = a.first().and_then(|run| run["commands"].as_object()).into_iter().flat_map(|all| all.keys());
    let mut text = String::new();
    for name in names.filter(|name| !values(b, name, "/requests").is_empty()) {
        let sums = |pointer| [a, b].map(|runs| format_count(values(runs, name, pointer).iter().sum()));
        let medians = |pointer| [a, b].map(|runs| median(values(runs, name, pointer)));
        let cells =
            [sums("/requests"), sums("/errors"), medians("/response_us/p50"), medians("/response_us/p99")];
        let _ = writeln!(text, "| {name} | {} |", cells.as_flattened().join(" | "));
    }
    if !text.is_empty() {
        let head =
            "| command | requests A | requests B | errors A | errors B | p50 A | p50 B | p99 A | p99 B |";
        text.insert_str(0, &format!("\n{head}\n|---|{}\n", "--:|".repeat(8)));
    }
    text
}
