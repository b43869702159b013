//! Describes the two main charts of a report: throughput and latency over the quantity that varies between steps.

use super::super::findings::{Findings, Step};
use super::chart::{Chart, Kind, Line};
use super::curve::{Curve, Over, median};
use super::{published, tables};

/// The number of segments used to draw a fitted curve.
const POINTS: u32 = 60;
/// The colours of the lines that are not measurements of this run.
const FIT_COLOUR: usize = 1;
const IDEAL_COLOUR: usize = 2;
const PUBLISHED_COLOUR: usize = 3;

/// Returns the chart of the throughput and the chart of the latency.
pub(super) fn rates_and_latencies(findings: &Findings, curves: &[Curve<'_>]) -> [Chart; 2] {
    let (mut rates, mut latencies) = (rates(curves), latencies(curves));
    if tables::is_classic(findings) && tables::over(curves) == Over::Clients {
        let line = |points| Line::new(published::NAME.to_owned(), PUBLISHED_COLOUR, Kind::Measured, points);
        rates.lines.push(line(published::RATES.map(|(clients, rate)| (clients as f64, rate)).into()));
        latencies
            .lines
            .push(line(published::RATES.map(|(clients, _)| (clients as f64, published::LATENCY_MS)).into()));
    } else if let Some(curve) = curves.first() {
        // Only the first curve gets a line for ideal scaling, because more lines would be mistaken for measurements.
        let points = [0.0, curve.last_n()].into_iter().filter_map(|n| Some((n, curve.ideal(n)?))).collect();
        rates.lines.push(Line::new(
            name(curve, "ideal: linear growth"),
            IDEAL_COLOUR,
            Kind::Expected,
            points,
        ));
    }
    [rates, latencies]
}

fn name(curve: &Curve<'_>, what: &str) -> String {
    if curve.with.is_empty() { what.to_owned() } else { format!("{what}, {}", curve.with) }
}

fn has_rounds(curves: &[Curve<'_>]) -> bool {
    curves.iter().any(|curve| curve.sizes().len() < curve.steps.len())
}

/// Returns a chart without lines, which has a mark for each size.
fn empty(curves: &[Curve<'_>], y_label: &'static str) -> Chart {
    let mut marks: Vec<f64> = curves.iter().flat_map(Curve::sizes).map(|(n, _)| n).collect();
    marks.sort_by(f64::total_cmp);
    marks.dedup();
    Chart {
        x_label: tables::over(curves).to_string(),
        y_label,
        is_log: false,
        marks,
        lines: Vec::new(),
        events: Vec::new(),
        whiskers: if has_rounds(curves) { "lowest to highest round" } else { "slowest to fastest second" },
    }
}

/// Returns a line for the valid sizes and a line for the invalid sizes. A point is the median of `value` over the rounds, and its whisker
/// spans the `samples` of these rounds.
fn measured(
    curve: &Curve<'_>,
    what: &str,
    colour: usize,
    value: impl Fn(&Step) -> Option<f64>,
    samples: impl Fn(&Step) -> Vec<f64>,
) -> [Line; 2] {
    let mut valid = Line::new(name(curve, what), colour, Kind::Measured, Vec::new());
    let mut invalid = Line::new(name(curve, &format!("{what}, invalid")), colour, Kind::Invalid, Vec::new());
    for (n, steps) in curve.sizes() {
        let line = if steps[0].doubts.is_empty() { &mut valid } else { &mut invalid };
        line.points.extend(median(steps.iter().filter_map(|step| value(step))).map(|median| (n, median)));
        let mut samples: Vec<f64> = steps.iter().flat_map(|step| samples(step)).collect();
        samples.sort_by(f64::total_cmp);
        if let [lowest, .., highest] = samples[..] {
            line.ranges.push((n, lowest, highest));
        }
    }
    [valid, invalid]
}

fn rates(curves: &[Curve<'_>]) -> Chart {
    let mut chart = empty(curves, "Operations per second");
    // A run of one round shows the spread of its seconds instead.
    let has_rounds = has_rounds(curves);
    let samples = |step: &Step| if has_rounds { vec![step.per_second] } else { step.timeline.clone() };
    for (colour, curve) in curves.iter().enumerate() {
        chart.lines.extend(measured(curve, "measured", colour, |step| Some(step.per_second), samples));
        if let Some(fit) = curve.fit() {
            let (first, next) = (curve.medians()[0].0, curve.last_n() * 2.0);
            let n = |at: u32| first + (next - first) * f64::from(at) / f64::from(POINTS);
            let points = (0..=POINTS).map(|at| (n(at), fit.at(n(at)))).collect();
            let colour = if curves.len() == 1 { FIT_COLOUR } else { colour };
            chart.lines.push(Line::new(
                name(curve, "fitted and extrapolated"),
                colour,
                Kind::Expected,
                points,
            ));
            chart.marks.push(next);
        }
    }
    chart.marks.dedup();
    chart
}

fn latencies(curves: &[Curve<'_>]) -> Chart {
    // With several curves, draw only p99 for each. Use the mean only if there are no percentiles.
    let has_p99 = |step: &&Step| tables::slowest_ms(step, |kind| kind.p99_us).is_some();
    let has_p99 = curves.iter().any(|curve| curve.steps.iter().any(has_p99));
    let statistics: &[(&str, tables::Latency)] = match (has_p99, curves.len()) {
        (false, _) => &[("mean of the slowest phase", |kind| kind.average_us)],
        (true, 1) => &[("median", |kind| kind.p50_us), ("p99", |kind| kind.p99_us)],
        (true, _) => &[("p99", |kind| kind.p99_us)],
    };
    let series = curves.iter().flat_map(|curve| statistics.iter().map(move |statistic| (curve, *statistic)));
    let lines = series.enumerate().flat_map(|(colour, (curve, (what, latency)))| {
        let value = |step: &Step| tables::slowest_ms(step, latency);
        measured(curve, what, colour, value, |step| value(step).into_iter().collect())
    });
    Chart { is_log: has_p99, lines: lines.collect(), ..empty(curves, "Latency in ms") }
}
