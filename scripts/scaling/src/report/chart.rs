//! Describes the charts of a report and formats its numbers. The renderers of `scripts/benchmarks` draw the pictures.

use crate::process::{output_for, require, root};
use serde::Serialize;
use serde_json::json;
use std::ops::Range;
use std::process::Command;

/// The fields of `LineChart` in scripts/benchmarks/chart.py.
#[derive(Serialize)]
pub(super) struct Chart {
    pub(super) x_label: String,
    pub(super) y_label: &'static str,
    /// Whether the y axis is logarithmic.
    pub(super) is_log: bool,
    /// The ticks of the x axis. If there are none, round numbers are used.
    pub(super) marks: Vec<f64>,
    pub(super) lines: Vec<Line>,
    /// The events to mark on the chart. Each has a range on the x axis and a label.
    pub(super) events: Vec<(Range<f64>, String)>,
    /// The meaning of the whiskers, for the legend.
    pub(super) whiskers: &'static str,
}

#[derive(Serialize)]
pub(super) struct Line {
    pub(super) name: String,
    pub(super) colour: usize,
    pub(super) kind: Kind,
    pub(super) points: Vec<(f64, f64)>,
    /// The whiskers. Each has a place on the x axis, a lowest value and a highest value.
    pub(super) ranges: Vec<(f64, f64, f64)>,
}

impl Line {
    /// Returns a line without whiskers.
    pub(super) fn new(name: String, colour: usize, kind: Kind, points: Vec<(f64, f64)>) -> Self {
        Self { name, colour, kind, points, ranges: Vec::new() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) enum Kind {
    /// A line with a dot at each point.
    Measured,
    /// Hollow dots without a line, for invalid measurements.
    Invalid,
    /// A line without dots.
    Timeline,
    /// A dashed line without dots, for computed values.
    Expected,
}

impl Chart {
    /// Returns an HTML figure with the `svg` element and its legend.
    pub(super) fn draw(&self) -> Result<String, String> {
        render("benchmarks.chart", &json!(self))
    }
}

/// Returns the SVG text of a picture with `charts` side by side.
pub(super) fn picture(title: &str, charts: &[Chart]) -> Result<String, String> {
    render("benchmarks.chart", &json!({"title": title, "charts": charts}))
}

/// Returns the SVG text of a flame graph.
pub(super) fn flame_graph(title: &str, folded: &str) -> Result<String, String> {
    render("benchmarks.flame", &json!({"title": title, "folded": folded}))
}

fn render(module: &str, arguments: &serde_json::Value) -> Result<String, String> {
    require("python3", "python3")?;
    let mut python = Command::new("python3");
    python.args(["-B", "-X", "utf8", "-m", module]).current_dir(root().join("scripts"));
    output_for(&mut python, &arguments.to_string())
}

/// Formats a number for text or a table, with at least three significant digits: `14,800`, `38.1`, `0.052`.
pub(super) fn figure(value: f64) -> String {
    if !value.is_finite() {
        return "–".to_owned();
    }
    if value.abs() < 100.0 {
        let digits = if value == 0.0 { 0 } else { (2 - value.abs().log10().floor() as i32).clamp(0, 6) };
        return format!("{value:.0$}", digits as usize);
    }
    let whole = format!("{value:.0}");
    let mut text = String::new();
    for (at, letter) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) && !text.ends_with('-') {
            text.push(',');
        }
        text.push(letter);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_for_tables() {
        assert_eq!(
            [0.0517, 38.123, 14_800.4, 999.6, 1e6].map(figure),
            ["0.0517", "38.1", "14,800", "1,000", "1,000,000"]
        );
        assert_eq!([0.0, -4200.0, f64::INFINITY].map(figure), ["0", "-4,200", "–"]);
    }

    #[test]
    fn flame_graph_shows_each_frame_with_its_share() {
        let svg =
            flame_graph("node", "main;<A as B>::f 1\nmain;send_[k] 3\n").expect("the graph should be drawn");
        for frame in ["main 100.0%", "&lt;A as B&gt;::f 25.0%", "send 75.0%"] {
            assert!(svg.contains(frame), "{frame}: {svg}");
        }
    }

    #[test]
    fn names_are_escaped() {
        let line = Line::new("<script>".into(), 0, Kind::Measured, vec![(1.0, 2.0)]);
        let events = vec![(1.0..1.0, "a&b".to_owned())];
        let chart = Chart {
            x_label: "\"x\"".into(),
            y_label: "y",
            is_log: false,
            marks: vec![1.0],
            lines: vec![line],
            events,
            whiskers: "",
        };
        let text = chart.draw().expect("the chart should be drawn");
        assert!(
            !text.contains("<script>") && text.contains("a&amp;b") && text.contains("&quot;x&quot;"),
            "{text}"
        );
    }
}
