//! The tables and conclusions that the HTML and text reports share. A step is one measurement with a given number of nodes, cores and
//! clients. A curve is a series of steps along which one quantity, such as the number of nodes, varies.

use super::super::findings::{Findings, MachineInfo, Operation, Step};
use super::chart::figure;
use super::curve::{Curve, Over, median};
use super::fit::POINTS_MIN;
use super::{published, recovery};
use crate::record::{Table, counted};

/// Selects a latency statistic of an operation, in µs.
pub(super) type Latency = fn(&Operation) -> Option<f64>;

/// Reads the statistic `latency` from each kind of operation in the step, and returns the highest value, in ms.
pub(super) fn slowest_ms(step: &Step, latency: Latency) -> Option<f64> {
    step.operations.iter().filter_map(latency).reduce(f64::max).map(|us| us / 1000.0)
}

fn or_dash(value: Option<f64>) -> String {
    value.map_or_else(|| "–".to_owned(), figure)
}

pub(super) fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

/// Builds one row per step, with its results and verdict.
pub(super) fn steps(findings: &Findings, curves: &[Curve<'_>]) -> Table {
    let share = |step: &Step| {
        let curve = curves.iter().find(|curve| curve.steps.iter().any(|other| std::ptr::eq(*other, step)));
        let curve = curve.filter(|_| step.doubts.is_empty());
        let share = curve.and_then(|curve| curve.share_of_ideal(curve.over.of(step), step.per_second));
        share.map_or_else(|| "–".to_owned(), percent)
    };
    let errors = |step: &Step| step.operations.iter().map(|operation| operation.errors).sum::<u64>();
    let mut table = Table::of(
        &findings.steps,
        &[
            ("nodes", &|step| step.nodes.to_string()),
            ("cores per node", &|step| step.cores.to_string()),
            ("clients", &|step| step.clients.to_string()),
            ("operations/s", &|step| figure(step.per_second)),
            ("scaling efficiency", &share),
            ("mean latency (ms)", &|step| or_dash(slowest_ms(step, |kind| kind.average_us))),
            ("p50 (ms)", &|step| or_dash(slowest_ms(step, |kind| kind.p50_us))),
            ("p99 (ms)", &|step| or_dash(slowest_ms(step, |kind| kind.p99_us))),
            ("errors", &|step| errors(step).to_string()),
            ("verdict", &|step| if step.doubts.is_empty() { "VALID" } else { "INVALID" }.to_owned()),
        ],
    );
    if findings.steps.iter().any(|step| step.shards.is_some()) {
        table.columns.insert(0, "shards");
        for (row, step) in table.rows.iter_mut().zip(&findings.steps) {
            row.insert(0, step.shards.unwrap_or(0).to_string());
        }
    }
    table
}

/// Builds one row per step and kind of operation, if any step has several kinds.
pub(super) fn kinds(findings: &Findings) -> Option<Table> {
    let rows: Vec<(&Step, &Operation)> =
        findings.steps.iter().flat_map(|step| step.operations.iter().map(move |kind| (step, kind))).collect();
    findings.steps.iter().any(|step| step.operations.len() > 1).then(|| {
        Table::of(
            &rows,
            &[
                ("nodes", &|(step, _)| step.nodes.to_string()),
                ("clients", &|(step, _)| step.clients.to_string()),
                ("kind", &|(_, kind)| kind.kind.clone()),
                ("operations", &|(_, kind)| figure(kind.count as f64)),
                ("seconds", &|(_, kind)| figure(kind.seconds)),
                ("operations/s", &|(_, kind)| figure(kind.per_second)),
                ("mean latency (ms)", &|(_, kind)| or_dash(kind.average_us.map(|us| us / 1000.0))),
                ("p99 (ms)", &|(_, kind)| or_dash(kind.p99_us.map(|us| us / 1000.0))),
            ],
        )
    })
}

/// Compares our results with the published figures, if the scenario repeats the experiment that the module `published` describes.
pub(super) fn beside_published(findings: &Findings) -> Option<Table> {
    is_classic(findings).then(|| {
        Table::of(
            &findings.steps,
            &[
                ("clients", &|step| step.clients.to_string()),
                ("operations/s", &|step| figure(step.per_second)),
                ("published operations/s", &|step| or_dash(published::rate(step.clients))),
                ("mean latency (ms)", &|step| or_dash(slowest_ms(step, |kind| kind.average_us))),
                ("published latency (ms)", &|_| format!("about {}", published::LATENCY_MS)),
            ],
        )
    })
}

pub(super) fn is_classic(findings: &Findings) -> bool {
    findings.scenario.starts_with("classic")
}

pub(super) fn machines(findings: &Findings) -> Table {
    let clock = |machine: &MachineInfo| {
        format!("{} ± {}", figure(machine.clock_ahead_ms), figure(machine.clock_known_to_ms))
    };
    Table::of(
        &findings.machines,
        &[
            ("machine", &|machine| machine.name.clone()),
            ("role", &|machine| machine.role.clone()),
            ("address", &|machine| machine.address.clone()),
            ("cores", &|machine| machine.cores.to_string()),
            ("processor", &|machine| machine.processor.clone()),
            ("kernel", &|machine| machine.kernel.clone()),
            ("clock offset ms", &clock),
        ],
    )
}

/// Describes the size of a step, such as `2 nodes, 1 core per node and 4 clients`.
pub(super) fn size(step: &Step) -> String {
    let (nodes, cores) = (counted(step.nodes, "node"), counted(usize::from(step.cores), "core"));
    let shards = step.shards.map(|shards| format!(" in {}", counted(shards, "shard"))).unwrap_or_default();
    format!("{nodes}{shards}, {cores} per node and {}", counted(step.clients, "client"))
}

/// Lists the reasons why steps are invalid.
pub(super) fn doubts(findings: &Findings) -> Vec<String> {
    let lines = |step: &Step| {
        step.doubts
            .iter()
            .map(|invalid_reason| format!("{}: {invalid_reason}", size(step)))
            .collect::<Vec<_>>()
    };
    findings.steps.iter().flat_map(lines).collect()
}

/// Describes the fitted curve and its predictions.
pub(super) fn law(curve: &Curve<'_>) -> Vec<String> {
    let (over, with) =
        (curve.over, if curve.with.is_empty() { String::new() } else { format!("{}: ", curve.with) });
    let Some(fit) = curve.fit() else {
        let count = curve.medians().len();
        return vec![format!(
            "{with}Fitting a curve needs {POINTS_MIN} valid steps with different numbers of {over}; this run has {count}."
        )];
    };
    let mut lines = vec![format!(
        "{with}Universal scalability law, fitted by least squares: λ {} operations/s at N = 1, σ {:.4} (serial fraction), \
         κ {:.6} (coordination cost per pair). Its standard error is {:.1} % of the measured values.",
        figure(fit.alone()),
        fit.contention(),
        fit.crosstalk(),
        fit.error() * 100.0
    )];
    let next = curve.last_n() * 2.0;
    let prediction = fit.predict(next);
    let range = match prediction.range {
        (low, high) if high.is_finite() => {
            format!("between {} and {} with 95 % probability", figure(low), figure(high))
        }
        (low, _) => {
            format!("above {} with 95 % probability; more steps would narrow the range", figure(low))
        }
    };
    lines.push(format!(
        "Next doubling, {next} {over}: {} operations/s, {range}.",
        figure(prediction.per_second)
    ));
    lines.extend(
        fit.peak_at().map(|most| format!("Throughput would peak at {most:.0} {over} and then decline.")),
    );
    lines
}

/// Returns the report's main conclusions: the throughput, and the impact of each event, such as a killed node.
pub(super) fn answer(findings: &Findings, curves: &[Curve<'_>]) -> Vec<String> {
    if let [step] = &findings.steps[..]
        && !step.events.is_empty()
    {
        let warning =
            (!step.doubts.is_empty()).then(|| "The step is not valid; the reasons are below.".to_owned());
        return recovery::summary(step).into_iter().chain(warning).collect();
    }
    let with_events = findings.steps.iter().filter(|step| !step.events.is_empty());
    let events = with_events.map(|step| format!("{}. {}", size(step), recovery::summary(step).join(" ")));
    [headline(findings, curves)].into_iter().chain(events).collect()
}

/// Summarizes the throughput in one sentence.
fn headline(findings: &Findings, curves: &[Curve<'_>]) -> String {
    let valid = || findings.steps.iter().filter(|step| step.doubts.is_empty());
    // As in the charts, the rate of a size is the median of its rounds.
    let medians = valid().map(size).filter_map(|of| {
        Some((median(valid().filter(|step| size(step) == of).map(|step| step.per_second))?, of))
    });
    let Some((peak, of)) = medians.max_by(|one, other| one.0.total_cmp(&other.0)) else {
        return "No step is valid; the reasons are below.".to_owned();
    };
    let shares = curves.iter().filter_map(|curve| {
        let (n, rate) = *curve.medians().last()?;
        let share = percent(curve.share_of_ideal(n, rate)?);
        let with = if curve.with.is_empty() { String::new() } else { format!(" with {}", curve.with) };
        Some(format!("; {share} scaling efficiency at {n} {}{with}", curve.over))
    });
    let shares: String = shares.collect();
    format!("Peak of {} operations/s with {of}{shares}.", figure(peak))
}

/// Returns the quantity that varies along the curves, for use in titles.
pub(super) fn over(curves: &[Curve<'_>]) -> Over {
    curves.first().map_or(Over::Nodes, |curve| curve.over)
}
