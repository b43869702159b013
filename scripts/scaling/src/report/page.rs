//! Renders the report as one HTML file with inline CSS, no scripts and no external resources. A step is one measurement with a given number
//! of nodes, cores and clients.

use super::super::findings::{Findings, Step};
use super::chart::{self, Chart, Kind, Line};
use super::curve::{Curve, Over};
use super::growth::rates_and_latencies;
use super::{published, recovery, tables};
use crate::record::Table;
use html_escape::encode_quoted_attribute as escaped;
use std::fmt::Write as _;

/// The stylesheet that all our pages share.
const KIT: &str = include_str!("../../../../runtime/web/kit/kit.css");
const OWN: &str = include_str!("page.css");

/// A flame graph's name and SVG.
pub(super) type Flame = (String, String);

pub(super) fn page(findings: &Findings, curves: &[Curve<'_>], flames: &[Flame]) -> Result<String, String> {
    let title = escaped(&findings.scenario);
    let location = match findings.on.as_str() {
        "here" => "in network namespaces on one machine".to_owned(),
        "ec2" => "on EC2 instances".to_owned(),
        file => format!("on the hosts in {file}"),
    };
    let mut text = format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<title>{title}: scaling</title>\n\
         <style>\n{KIT}{OWN}</style>\n<header class=\"bar\"><h1>{title}</h1><span class=\"what\">{} Measured {}.</span></header>\n\
         <main>\n",
        escaped(&findings.question),
        escaped(&location)
    );
    text += &panel(
        "Result",
        &(paragraphs("sentence", &tables::answer(findings, curves))
            + &paragraphs("note", findings.cpu_limit.as_slice())),
    );
    if !curves.is_empty() {
        text += &charts(findings, curves)?;
    }
    text += &findings.steps.iter().map(timeline).collect::<Result<String, _>>()?;
    text += &panel(
        "Steps",
        &(table(&tables::steps(findings, curves)) + &paragraphs("why", &tables::doubts(findings))),
    );
    if let Some(beside) = tables::beside_published(findings) {
        let note = published::NOTE.to_owned();
        text +=
            &panel("Comparison with the published figures", &(table(&beside) + &paragraphs("note", &[note])));
    }
    text += &findings.steps.last().map(time).unwrap_or_default();
    if !flames.is_empty() {
        text += &panel("Flame graphs", &flames.iter().map(flame).collect::<String>());
    }
    if let Some(kinds) = tables::kinds(findings) {
        text += &panel("Results by operation", &table(&kinds));
    }
    let advice = findings
        .machines
        .iter()
        .flat_map(|machine| machine.advice.iter().map(|advice| format!("{}: {advice}", machine.name)));
    let machines = table(&tables::machines(findings)) + &paragraphs("note", &advice.collect::<Vec<_>>());
    text += &panel("Machines", &machines);
    // The description of the environment is Markdown, with the command in backticks.
    let environment = escaped(&findings.environment).replacen('`', "<code>", 1).replacen('`', "</code>", 1);
    text += &panel("How to run it again", &format!("<p>{environment}</p>"));
    Ok(text + "</main>\n</html>\n")
}

fn flame((name, picture): &Flame) -> String {
    let name = escaped(name);
    format!("<details><summary>{name}</summary><div class=\"scroll flame\">{picture}</div></details>\n")
}

fn panel(title: &str, inside: &str) -> String {
    format!("<section class=\"panel\"><h2>{}</h2>\n{inside}</section>\n", escaped(title))
}

fn paragraphs(class: &str, lines: &[String]) -> String {
    lines.iter().map(|line| format!("<p class=\"{class}\">{}</p>\n", escaped(line))).collect()
}

fn table(table: &Table) -> String {
    // A column of numbers is one in which most cells begin with a digit.
    let is_number = |at: usize| {
        let numbers = table
            .rows
            .iter()
            .filter(|row| row[at].starts_with(|first: char| first.is_ascii_digit() || first == '–'));
        numbers.count() * 2 > table.rows.len()
    };
    let row = |cells: &mut dyn Iterator<Item = &str>, tag: &str| {
        let cells = cells.enumerate().map(|(at, cell)| {
            let class = if is_number(at) { " class=\"number\"" } else { "" };
            format!("<{tag}{class}>{}</{tag}>", escaped(cell))
        });
        format!("<tr>{}</tr>\n", cells.collect::<String>())
    };
    let head = row(&mut table.columns.iter().copied(), "th");
    let body: String =
        table.rows.iter().map(|cells| row(&mut cells.iter().map(String::as_str), "td")).collect();
    format!("<div class=\"scroll\"><table><thead>{head}</thead><tbody>{body}</tbody></table></div>\n")
}

/// Plots throughput and latency against the quantity that varies between steps. If both nodes and cores vary, there is one pair
/// of charts for the nodes and another for the cores.
fn charts(findings: &Findings, curves: &[Curve<'_>]) -> Result<String, String> {
    let mut text = "<div class=\"side\">\n".to_owned();
    let cores = Over::Cores.curves(&findings.steps);
    let both = matches!(tables::over(curves), Over::Shards | Over::Nodes) && !cores.is_empty();
    for curves in
        [Some(curves), both.then_some(&cores[..])].into_iter().flatten().filter(|curves| !curves.is_empty())
    {
        let over = tables::over(curves);
        let law: Vec<String> = curves.iter().flat_map(tables::law).collect();
        let [rates, latencies] = rates_and_latencies(findings, curves);
        let rates = rates.draw()? + &paragraphs("note", &law);
        text += &panel(&format!("Operations per second by {over}"), &rates);
        text += &panel(&format!("Latency by {over}"), &latencies.draw()?);
    }
    Ok(text + "</div>\n")
}

/// Returns the SVG text of the page's first two charts, for use in other documents.
pub(super) fn picture(findings: &Findings, curves: &[Curve<'_>]) -> Result<String, String> {
    chart::picture(&findings.question, &rates_and_latencies(findings, curves))
}

/// Renders the CPU usage of each machine.
fn time(step: &Step) -> String {
    if step.time.is_empty() {
        return String::new();
    }
    let bar = |name: &str, share: f64| {
        format!(
            "<div class=\"row\"><span>{}</span><div class=\"track\"><div class=\"fill\" style=\"width:{:.1}%\"></div></div>\
             <span class=\"figure\">{}</span></div>\n",
            escaped(name),
            share.clamp(0.0, 1.0) * 100.0,
            tables::percent(share)
        )
    };
    let mut text = "<div class=\"side\">\n".to_owned();
    for time in &step.time {
        let mut bars = bar("busy", time.busy);
        time.groups.iter().for_each(|(group, share)| bars += &bar(group, *share));
        let _ =
            writeln!(text, "<div><h3>{}</h3><div class=\"bars\">{bars}</div></div>", escaped(&time.machine));
    }
    let title = format!("CPU usage in the last step: {}", tables::size(step));
    let mut note = "Busy is the utilization of the machine's cores, or of its CPU quota.".to_owned();
    if step.time.iter().any(|time| !time.groups.is_empty()) {
        note += " The other bars are shares of the profile's samples.";
    }
    panel(&title, &(text + "</div>\n" + &paragraphs("note", &[note])))
}

/// Renders a step's events, and its throughput, errors and latency over time.
fn timeline(step: &Step) -> Result<String, String> {
    if step.events.is_empty() && step.errors.is_empty() {
        return Ok(String::new());
    }
    let errors = recovery::by_kind(&step.errors).into_keys().map(|kind| {
        // Requests that failed after the end of the timeline are drawn in its last second.
        let mut counts = vec![0.0; step.timeline.len().max(1)];
        for errors in step.errors.iter().filter(|errors| errors.kind == kind) {
            counts[errors.second.min(step.timeline.len().saturating_sub(1))] += errors.count as f64;
        }
        (kind, counts)
    });
    let charts = [
        time_chart(step, "Operations per second", vec![("succeeded", step.timeline.clone())]),
        time_chart(step, "Errors per second", errors.collect()),
        Chart {
            is_log: true,
            ..time_chart(step, "Latency in ms", vec![("slowest request", step.slowest_ms.clone())])
        },
    ];
    let has_points = |chart: &&Chart| chart.lines.iter().any(|line| !line.points.is_empty());
    let charts = charts.iter().filter(has_points).map(Chart::draw).collect::<Result<String, _>>()?;
    let events = if step.events.is_empty() { String::new() } else { table(&recovery::table(step)) };
    let notes = paragraphs("note", &recovery::error_notes(step));
    Ok(panel(
        &format!("Timeline for {}", tables::size(step)),
        &format!("<div class=\"timeline\">\n{charts}</div>\n{events}{notes}"),
    ))
}

/// Plots series that have one value per second, with the step's events. Each value spans its whole second.
fn time_chart(step: &Step, y_label: &'static str, series: Vec<(&str, Vec<f64>)>) -> Chart {
    let lines = series.into_iter().enumerate().map(|(colour, (name, values))| {
        let span = |(second, value): (usize, f64)| {
            [second, second + 1].map(|at| (step.timeline_start + at as f64, value))
        };
        let points = values.into_iter().enumerate().flat_map(span).collect();
        Line::new(name.to_owned(), colour, Kind::Timeline, points)
    });
    let events = step.events.iter().zip(1..);
    Chart {
        x_label: "seconds".to_owned(),
        y_label,
        is_log: false,
        marks: Vec::new(),
        lines: lines.collect(),
        whiskers: "",
        events: events
            .map(|(event, number)| {
                (event.second..event.finished.unwrap_or(event.second), format!("{number}"))
            })
            .collect(),
    }
}
