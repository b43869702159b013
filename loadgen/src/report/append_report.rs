//! The report of `loadgen append`, as text and as JSON.

use crate::measurement::{Findings, Outage, Recording, outages};
use crate::options::{format_count, format_micros};
use crate::plan::AppendPlan;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum AppendVerdict {
    StrictlySerializable,
    NotStrictlySerializable,
    /// No anomaly was found, but the check is inconclusive: either no write was acknowledged, or some keys could not be
    /// read after the run.
    Incomplete,
}

impl AppendVerdict {
    pub(crate) fn of(findings: &Findings) -> Self {
        if !findings.anomalies.is_empty() {
            Self::NotStrictlySerializable
        } else if findings.writes.acknowledged == 0 || findings.writes.unread_keys > 0 {
            Self::Incomplete
        } else {
            Self::StrictlySerializable
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct AppendReport<'a> {
    verdict: AppendVerdict,
    target: String,
    seed: u64,
    key_prefix: &'a str,
    start_unix: f64,
    seconds: f64,
    errors: &'a BTreeMap<String, u64>,
    outages: Vec<Outage>,
    #[serde(flatten)]
    findings: &'a Findings,
}

impl<'a> AppendReport<'a> {
    pub(crate) fn new(plan: &'a AppendPlan, recording: &'a Recording, findings: &'a Findings) -> Self {
        Self {
            verdict: AppendVerdict::of(findings),
            target: plan.args.shown_target(),
            seed: plan.seed,
            key_prefix: &plan.key_prefix,
            start_unix: recording.started.as_secs_f64(),
            seconds: recording.duration.as_secs_f64(),
            errors: &recording.errors,
            outages: outages(recording, plan.args.outage),
            findings,
        }
    }
}

impl fmt::Display for AppendReport<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let length = |seconds: f64| format_micros((seconds * 1e6) as u64);
        writeln!(f, "target        {}, keys {}*", self.target, self.key_prefix)?;
        writeln!(
            f,
            "run           {} from Unix time {:.3}, seed {}",
            length(self.seconds),
            self.start_unix,
            self.seed
        )?;
        writeln!(f, "errors        {}", format_counts(self.errors))?;
        for Outage { start_unix, seconds, recovered } in &self.outages {
            let ending = if *recovered { "" } else { ", until the end of the run" };
            writeln!(f, "outage        {} from Unix time {start_unix:.3}{ending}", length(*seconds))?;
        }
        f.write_str(&findings_text(self.findings))
    }
}

/// Returns the part of the report that depends only on the history. The text ends with the verdict and has no trailing newline.
pub(crate) fn findings_text(findings: &Findings) -> String {
    let Findings { transactions, writes, anomalies } = findings;
    let [ok, failed, unknown] =
        [transactions.ok, transactions.failed, transactions.unknown].map(format_count);
    let [acknowledged, lost, unread] =
        [writes.acknowledged, writes.lost, writes.unread_keys].map(format_count);
    let counts = format!(
        "transactions  {ok} ok, {failed} failed, {unknown} unknown\n\
         appends       {acknowledged} acknowledged, {lost} lost, {unread} keys without a final read\n\
         anomalies     {}",
        format_counts(&anomalies.counts)
    );
    let verdict = match AppendVerdict::of(findings) {
        AppendVerdict::StrictlySerializable => "STRICTLY SERIALIZABLE",
        AppendVerdict::NotStrictlySerializable => "NOT STRICTLY SERIALIZABLE",
        AppendVerdict::Incomplete if writes.acknowledged == 0 => "INCOMPLETE: no write was acknowledged",
        AppendVerdict::Incomplete => "INCOMPLETE: some keys could not be read after the run",
    };
    [&[counts], &anomalies.examples[..], &[verdict.to_owned()]].concat().join("\n\n")
}

fn format_counts(counts: &BTreeMap<impl fmt::Display, u64>) -> String {
    let occurred = counts.iter().filter(|(_, count)| **count > 0);
    let parts: Vec<_> = occurred.map(|(name, count)| format!("{} {name}", format_count(*count))).collect();
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}
