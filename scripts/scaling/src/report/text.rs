//! Renders the report for the terminal, with aligned tables and text bars instead of charts.

use super::super::findings::Findings;
use super::curve::Curve;
use super::{recovery, tables};
use crate::record::Table;
use std::fmt::Write as _;

/// The width of a full bar, in characters.
const BAR: f64 = 30.0;

pub(super) fn text(findings: &Findings, curves: &[Curve<'_>]) -> String {
    let mut answer = tables::answer(findings, curves);
    answer.extend(findings.cpu_limit.clone());
    let mut text = format!("{}: {}\n{}\n\n", findings.scenario, findings.question, answer.join("\n"));
    text += &aligned(&tables::steps(findings, curves));
    for why in tables::doubts(findings) {
        let _ = writeln!(text, "  {why}");
    }
    for curve in curves {
        text += &bars(curve);
        tables::law(curve).iter().for_each(|line| text += &format!("{line}\n"));
    }
    if let Some(table) = tables::beside_published(findings) {
        let _ = write!(
            text,
            "\nComparison with the published figures:\n{}{}\n",
            aligned(&table),
            super::published::NOTE
        );
    }
    if let Some(last) = findings.steps.last().filter(|step| !step.time.is_empty()) {
        let _ = writeln!(text, "\nCPU usage in the last step:");
        for time in &last.time {
            let groups =
                time.groups.iter().map(|(group, share)| format!(", {group} {}", tables::percent(*share)));
            let _ = writeln!(
                text,
                "  {}: {} busy{}",
                time.machine,
                tables::percent(time.busy),
                groups.collect::<String>()
            );
        }
    }
    for step in &findings.steps {
        if !step.events.is_empty() {
            let _ =
                write!(text, "\nEvents with {}:\n{}", tables::size(step), aligned(&recovery::table(step)));
        }
        if !step.errors.is_empty() {
            let _ = writeln!(
                text,
                "\nErrors with {}:\n  {}",
                tables::size(step),
                recovery::error_notes(step).join("\n  ")
            );
        }
    }
    text
}

/// Draws a bar for each size with valid steps. The bar shows the throughput as a fraction of the throughput under linear scaling.
fn bars(curve: &Curve<'_>) -> String {
    let with = if curve.with.is_empty() { String::new() } else { format!(", {}", curve.with) };
    let bar = |(n, rate): (f64, f64)| {
        let share = curve.share_of_ideal(n, rate)?;
        let full = (share.clamp(0.0, 1.0) * BAR).round() as usize;
        let (bar, rest) = ("█".repeat(full), "·".repeat(BAR as usize - full));
        Some(format!("{n:>5} {bar}{rest} {}\n", tables::percent(share)))
    };
    let bars: String = curve.medians().into_iter().filter_map(bar).collect();
    if bars.is_empty() { bars } else { format!("\nScaling efficiency by {}{with}:\n{bars}", curve.over) }
}

/// Formats a table with right-aligned columns.
fn aligned(table: &Table) -> String {
    let columns: Vec<String> = table.columns.iter().map(|name| (*name).to_owned()).collect();
    let rows = || std::iter::once(&columns).chain(&table.rows);
    let width = |at: usize| rows().map(|row| row[at].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:>width$}")).collect();
        cells.join("  ") + "\n"
    };
    rows().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let table = Table::of(
            &[("a", 1), ("–", 1000)],
            &[("n", &|row| row.0.into()), ("ops", &|row| row.1.to_string())],
        );
        assert_eq!(aligned(&table), "n   ops\na     1\n–  1000\n");
    }
}
