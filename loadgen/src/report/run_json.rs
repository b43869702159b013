//! Generates `run.json`. Other programs depend on it, so changing the name or meaning of a field requires a new schema
//! number. New fields may be added.

use super::command_table::{CommandRow, command_rows};
use super::run_report::Report;
use crate::measurement::{CounterComparison, Environment, Percentiles, WriteCounts};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

const SCHEMA: u32 = 2;

/// Returns the name of a distribution in the `run.json` and the `.hgrm` files of the result directory that contains `run`.
pub(super) fn stored_name<'a>(run: &Value, distribution: &'a str) -> &'a str {
    match (run["schema"].as_u64(), distribution) {
        (Some(1), "send_delay") => "slip",
        (Some(1), "read_delay") => "reading",
        _ => distribution,
    }
}

#[derive(Serialize)]
struct RunJson<'a> {
    schema: u32,
    target: String,
    command: String,
    seed: u64,
    operations_hash: &'a str,
    verdict: &'static str,
    why: String,
    requests: u64,
    errors: BTreeMap<&'static str, u64>,
    /// The server's first error message.
    first_refusal: Option<&'a str>,
    /// The number of HTTP responses with each status.
    statuses: BTreeMap<u16, u64>,
    warm_up_seconds: f64,
    seconds: f64,
    /// The successful replies that arrived within `seconds`, whereas `requests` were due within that time.
    replies: u64,
    rate: f64,
    bytes_per_second: Option<f64>,
    sent_bytes_per_second: Option<f64>,
    /// The reasons why the run fails its `--fail-if` conditions.
    failures: Vec<String>,
    latency_us: BTreeMap<&'a str, Percentiles>,
    /// The results of each kind of request, with `--command` or `--replay`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    commands: BTreeMap<&'a str, CommandRow<'a>>,
    /// How often a replay left out each command or kind of line.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped: Option<&'a BTreeMap<String, u64>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    connect_us: Percentiles,
    hiccup_us: Percentiles,
    stalled_seconds: f64,
    busy: Option<f64>,
    redirects: u64,
    checked: bool,
    stamps: bool,
    started: Option<f64>,
    writes: Option<WriteCounts>,
    server: Option<CounterComparison>,
    environment: &'a Environment,
}

pub(crate) fn run_json(report: &Report) -> String {
    let statistics = &report.statistics;
    let latencies =
        report.distributions().into_iter().map(|(name, histogram)| (name, Percentiles::of(histogram)));
    let json = RunJson {
        schema: SCHEMA,
        target: report.plan.args.shown_target(),
        command: report.plan.args.command(),
        seed: report.plan.load.seed,
        operations_hash: &report.operations_hash,
        verdict: report.verdict.word(),
        why: report.verdict.why(),
        requests: statistics.answered,
        errors: statistics.errors.named().collect(),
        first_refusal: statistics.first_refusal.as_deref(),
        statuses: statistics.statuses.all().collect(),
        warm_up_seconds: report.plan.load.warm_up.as_secs_f64(),
        seconds: report.seconds(),
        replies: statistics.arrived.replies,
        rate: report.rate(),
        bytes_per_second: report.bytes_per_second(),
        sent_bytes_per_second: report.sent_bytes_per_second(),
        failures: report.failures(),
        latency_us: latencies.chain([("own_delay", report.own_delay())]).collect(),
        commands: command_rows(report),
        skipped: report.plan.load.capture().map(|capture| &capture.skipped),
        warnings: report.warnings(),
        connect_us: Percentiles::of(&statistics.latencies.connect),
        hiccup_us: Percentiles::of(&statistics.latencies.hiccup),
        stalled_seconds: statistics.stalled.as_secs_f64(),
        busy: report.busy,
        redirects: statistics.latencies.redirect.len(),
        checked: report.plan.load.check_values,
        stamps: !report.plan.args.no_rx_timestamps,
        started: report.started(),
        writes: report.writes,
        server: report.server,
        environment: &report.environment,
    };
    serde_json::to_string_pretty(&json).expect("strings and numbers always serialize") + "\n"
}

#[cfg(test)]
mod tests {
    use super::super::sample::sample_report;
    use super::*;
    use serde_json::json;

    #[test]
    fn run_json_has_the_fields_on_which_programs_rely() {
        let json: Value = serde_json::from_str(&run_json(&sample_report())).unwrap();
        let fields = "schema target command seed operations_hash verdict why requests errors seconds rate latency_us \
                      environment";
        for name in fields.split(' ') {
            assert!(json.as_object().unwrap().contains_key(name), "{name}");
        }
        assert_eq!(json["schema"], 2);
        assert_eq!(json["verdict"], "VALID", "{}", json["why"]);
        assert_eq!(json["requests"], 6);
        assert_eq!(json["rate"], 3.0);
        assert_eq!(json["errors"], json!({"missing": 2}));
        assert_eq!(
            json["latency_us"]["service"],
            json!({"p50": 200, "p90": 300, "p95": 300, "p99": 300, "p99_9": 300, "max": 300, "mean": 200})
        );
        for (name, p50) in [("response", 205), ("send_delay", 5), ("read_delay", 1), ("own_delay", 6)] {
            let times = &json["latency_us"][name];
            assert!(times["p50"] == p50 && times["p99_9"].is_u64(), "{name}: {times}");
        }
        assert_eq!(json["latency_us"].as_object().unwrap().len(), 5);
        for name in "cpu kernel mitigations limits governor git_commit load_before".split(' ') {
            assert!(!json["environment"][name].is_null(), "{name}");
        }
    }
}
