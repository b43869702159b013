//! Generates `report.html`, a self-contained page that uses no network, scripts or web fonts and is readable on a
//! phone. The page is built only from the files in the result directory, so it can be regenerated later, even from the
//! files of earlier versions.

use super::command_table::html_commands;
use super::run_json::stored_name;
use super::series_table::Curve;
use super::svg_chart::{Axis, Chart, Line, Mark};
use crate::measurement::{Percentiles, TIMELINE_SECONDS_MAX, WriteCounts};
use crate::options::{format_count, format_micros, format_rate};
use html_escape::encode_quoted_attribute as escaped;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

const STYLE: &str = include_str!("html_page.css");
/// The number of line colours that the stylesheet defines.
const COLOURS: usize = 6;

pub(crate) fn write_page(folder: &Path) -> Result<(), String> {
    let page = page(folder)?;
    fs::write(folder.join("report.html"), page).map_err(|error| error.to_string())
}

fn page(folder: &Path) -> Result<String, String> {
    let mut body = String::new();
    let title;
    if let Ok(text) = fs::read_to_string(folder.join("sweep.json")) {
        let curve: Curve = serde_json::from_str(&text).map_err(|error| format!("sweep.json: {error}"))?;
        title = format!("Response times by {}", curve.over);
        sweep(&curve, &mut body);
    } else {
        let run: Value =
            serde_json::from_str(&read(folder, "run.json")?).map_err(|error| format!("run.json: {error}"))?;
        title = unquoted(&run["target"]);
        summary(&run, &mut body);
        body += &html_commands(&run);
        body += "<h2>Percentiles</h2>\n";
        body += &spectrum(folder, &run)?.draw();
        timeline(folder, &run, &mut body)?;
        environment(&run, &mut body);
    }
    Ok(format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\
         <title>{0}</title>\n<style>{1}</style></head>\n<body>\n<h1>{0}</h1>\n{body}</body></html>\n",
        escaped(&title),
        STYLE.trim_end()
    ))
}

fn read(folder: &Path, name: &str) -> Result<String, String> {
    fs::read_to_string(folder.join(name)).map_err(|error| format!("{name}: {error}"))
}

/// Formats a JSON value, without quotes if it is a string.
fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn summary(run: &Value, body: &mut String) {
    let (verdict, why) = (unquoted(&run["verdict"]), unquoted(&run["why"]));
    let no = if verdict == "VALID" { "" } else { " no" };
    let colon = if why.is_empty() { "" } else { ": " };
    let (verdict, why) = (escaped(&verdict), escaped(&why));
    let _ = writeln!(body, "<p class=\"verdict{no}\"><b>{verdict}</b>{colon}{why}</p>");
    for warning in run["warnings"].as_array().into_iter().flatten() {
        let _ = writeln!(body, "<p class=\"verdict no\"><b>WARNING</b>: {}</p>", escaped(&unquoted(warning)));
    }
    let number = |name: &str| run[name].as_f64().unwrap_or(0.0);
    let _ = writeln!(
        body,
        "<p>{} requests in {:.2} s: <b>{}/s</b>, errors: {}</p>",
        format_count(number("requests") as u64),
        number("seconds"),
        format_rate(number("rate")),
        escaped(&errors(&run["errors"]))
    );
    if let Ok(writes) = serde_json::from_value::<WriteCounts>(run["writes"].clone()) {
        let (acknowledged, lost) = (format_count(writes.acknowledged), format_count(writes.lost));
        let unread = format_count(writes.unread_keys);
        let _ = writeln!(
            body,
            "<p>{acknowledged} writes acknowledged, <b>{lost}</b> of them lost; {unread} keys could not be read</p>"
        );
    }
    if run["checked"] == false {
        *body += "<p>values were not checked</p>\n";
    }
    *body += "<div class=\"wide\"><table><tr><th>time</th>";
    Percentiles::HEADINGS.iter().for_each(|name| *body += &format!("<th>{name}</th>"));
    *body += "</tr>\n";
    for (name, meaning) in [
        ("service", "request sent → response read"),
        ("response", "request due → response read"),
        ("own_delay", "added by the generator"),
        ("send_delay", "request due → request sent"),
        ("read_delay", "response received → response read"),
    ] {
        let times = &run["latency_us"][stored_name(run, name)];
        let Ok(times) = serde_json::from_value::<Percentiles>(times.clone()) else { continue };
        let name = name.replace('_', " ");
        let times = times.formatted_all().map(|time| format!("<td>{time}</td>")).concat();
        let _ = writeln!(body, "<tr><td><b>{name}</b><br><small>{meaning}</small></td>{times}</tr>");
    }
    *body += "</table></div>\n<p class=\"names\">Own delay is how much lower each response figure would be without the \
              generator's delays. It is a difference between percentiles, so it need not rise from p50 to max.</p>\n";
    let _ = writeln!(body, "<h2>Command</h2>\n<pre>{}</pre>", escaped(&unquoted(&run["command"])));
    let (seed, hash) = (unquoted(&run["seed"]), unquoted(&run["operations_hash"]));
    let _ = writeln!(
        body,
        "<p>Random seed: {}. Hash of the generated operations: {}.</p>",
        escaped(&seed),
        escaped(&hash)
    );
}

fn errors(errors: &Value) -> String {
    let kinds = errors.as_object().into_iter().flatten().map(|(kind, count)| format!("{kind} {count}"));
    let kinds = kinds.collect::<Vec<_>>().join(", ");
    if kinds.is_empty() { "none".to_owned() } else { kinds }
}

fn micros(value: f64) -> String {
    if value < 1.0 {
        value.to_string()
    } else {
        format_micros(value as u64).replace(".00 ", " ").replace(".0 ", " ")
    }
}

/// Formats a quantile as a percentage. The quantile is given as `inverse`, which is 1 / (1 - quantile).
fn quantile(inverse: f64) -> String {
    let digits = (inverse.log10().round() as usize).saturating_sub(2);
    if inverse < 2.0 { "0".to_owned() } else { format!("{:.digits$}", 100.0 * (1.0 - 1.0 / inverse)) }
}

fn spectrum(folder: &Path, run: &Value) -> Result<Chart, String> {
    let mut lines = Vec::new();
    for (colour, name) in ["response", "service", "send_delay", "read_delay"].into_iter().enumerate() {
        let text = read(folder, &format!("{}.hgrm", stored_name(run, name)))?;
        lines.push(Line { name: name.replace('_', " "), points: percentiles(&text), colour });
    }
    let all = |take: fn(&(f64, f64)) -> f64| lines.iter().flat_map(|line| &line.points).map(take);
    let x = Axis::fitting("percentile", all(|point| point.0), true, quantile);
    let y = Axis::fitting("time", all(|point| point.1), true, micros);
    Ok(Chart { x, y, lines, marks: Vec::new() })
}

/// Parses the rows of a `.hgrm` into pairs of 1 / (1 - quantile) and µs. Times below 1 µs are raised to 1 µs, so that
/// they fit on a logarithmic axis.
fn percentiles(text: &str) -> Vec<(f64, f64)> {
    let row = |line: &str| {
        let numbers: Vec<f64> = line.split_whitespace().map_while(|word| word.parse().ok()).collect();
        let [value, _, _, inverse] = numbers[..] else { return None };
        Some((inverse, (value * 1e3).max(1.0)))
    };
    text.lines().filter_map(row).collect()
}

/// A row of `timeline.csv`.
struct Second {
    at: f64,
    warm_up: bool,
    requests: f64,
    errors: f64,
    times: [f64; 4],
}

fn seconds(text: &str) -> Vec<Second> {
    let row = |line: &str| {
        let (at, rest) = line.split_once(',')?;
        let (phase, rest) = rest.split_once(',').filter(|(phase, _)| *phase != "after")?;
        let numbers: Vec<f64> = rest.split(',').map_while(|word| word.parse().ok()).collect();
        let [requests, errors, times @ ..] = *numbers.first_chunk::<6>()?;
        Some(Second { at: at.parse().ok()?, warm_up: phase == "warm-up", requests, errors, times })
    };
    text.lines().filter_map(row).collect()
}

/// Returns a chart mark for each event in `events.csv`, or no marks if the file does not exist.
fn events(folder: &Path) -> Vec<Mark> {
    let text = fs::read_to_string(folder.join("events.csv")).unwrap_or_default();
    let row = |line: &str| {
        let (at, description) = line.split_once(',')?;
        Some(Mark::Event(at.trim().parse().ok()?, description.trim().to_owned()))
    };
    text.lines().filter_map(row).collect()
}

/// Returns a chart point for each second before `end`. A second without a count has the value 0.
fn every_second(counts: &BTreeMap<u64, f64>, end: f64) -> Vec<(f64, f64)> {
    (0..end.ceil() as u64).map(|at| (at as f64 + 0.5, counts.get(&at).copied().unwrap_or(0.0))).collect()
}

/// Like [`every_second`], but omits a final partial second, which would look like a drop in throughput. For a run of
/// less than a second, the only point is the average rate.
fn rates(counts: &BTreeMap<u64, f64>, end: f64, average: f64) -> Vec<(f64, f64)> {
    let mut points = every_second(counts, end);
    match &mut points[..] {
        [(_, count)] => *count = average,
        _ => points.truncate(end as usize),
    }
    points
}

fn timeline(folder: &Path, run: &Value, body: &mut String) -> Result<(), String> {
    let seconds = seconds(&read(folder, "timeline.csv")?);
    let end = match (run["warm_up_seconds"].as_f64(), run["seconds"].as_f64()) {
        (Some(warm_up), Some(measured)) if measured > 0.0 => {
            (warm_up + measured).min(TIMELINE_SECONDS_MAX as f64)
        }
        // The run ended during its warm-up, or an earlier version wrote the files.
        _ => seconds.last().map_or(0.0, |second| second.at + 1.0),
    };
    let warm_up_end = seconds.iter().rfind(|second| second.warm_up).map(|second| second.at + 1.0);
    let marks = || warm_up_end.map(Mark::WarmUp).into_iter().chain(events(folder)).collect::<Vec<_>>();
    let line = |colour: usize, name: &str, take: &dyn Fn(&Second) -> f64| Line {
        name: name.to_owned(),
        points: seconds.iter().map(|second| (second.at + 0.5, take(second))).collect(),
        colour,
    };
    let ends = || seconds.iter().map(|second| second.at + 1.0).chain([end]);
    let across = || Axis::fitting("seconds", ends(), false, |value| value.to_string());
    *body += "<h2>Response time over the run</h2>\n";
    let lines = ["p50", "p99", "p99.9", "max"].iter().enumerate();
    let lines = lines.map(|(index, name)| line(index, name, &move |second| second.times[index].max(1.0)));
    let times = seconds.iter().flat_map(|second| second.times).map(|time| time.max(1.0));
    let y = Axis::fitting("time", times, true, micros);
    *body += &Chart { x: across(), y, lines: lines.collect(), marks: marks() }.draw();
    *body += "<h2>Requests answered per second</h2>\n";
    let count = |value: f64| format_count(value as u64);
    let counts =
        |take: fn(&Second) -> f64| seconds.iter().map(|second| (second.at as u64, take(second))).collect();
    let answered = rates(&counts(|second| second.requests), end, run["rate"].as_f64().unwrap_or(0.0));
    let errors = every_second(&counts(|second| second.errors), end);
    let y = Axis::fitting("requests/s", answered.iter().chain(&errors).map(|point| point.1), false, count);
    let lines = vec![
        Line { name: "answered".to_owned(), points: answered, colour: 0 },
        Line { name: "errors".to_owned(), points: errors, colour: 4 },
    ];
    *body += &Chart { x: across(), y, lines, marks: marks() }.draw();
    // Earlier versions wrote no `errors.csv`.
    let lines = error_lines(&read(folder, "errors.csv").unwrap_or_default(), end);
    if !lines.is_empty() {
        *body += "<h2>Errors per second by kind</h2>\n";
        let counts = lines.iter().flat_map(|line| &line.points).map(|point| point.1);
        let y = Axis::fitting("errors/s", counts, false, count);
        *body += &Chart { x: across(), y, lines, marks: marks() }.draw();
    }
    Ok(())
}

/// Returns one chart line for each kind of error in `errors.csv`.
fn error_lines(csv: &str, end: f64) -> Vec<Line> {
    let mut kinds: BTreeMap<&str, BTreeMap<u64, f64>> = BTreeMap::new();
    for row in csv.lines() {
        if let [second, kind, count, ..] = row.split(',').collect::<Vec<_>>()[..]
            && let (Ok(second), Ok(count)) = (second.parse(), count.parse())
        {
            kinds.entry(kind).or_default().insert(second, count);
        }
    }
    let lines = kinds.into_iter().zip((0..COLOURS).cycle()).map(|((kind, counts), colour)| Line {
        name: kind.to_owned(),
        points: every_second(&counts, end),
        colour,
    });
    lines.collect()
}

fn sweep(curve: &Curve, body: &mut String) {
    let points = &curve.points;
    let line = |colour: usize, name: &str, take: fn(&Percentiles) -> u64| Line {
        name: name.to_owned(),
        points: points.iter().map(|point| (point.rate, take(&point.response_us).max(1) as f64)).collect(),
        colour,
    };
    let lines = vec![
        line(0, "p50", |response| response.p50),
        line(1, "p99", |response| response.p99),
        line(2, "p99.9", |response| response.p99_9),
    ];
    let mut marks = Vec::new();
    for line in &lines {
        for ((x, y), point) in line.points.iter().zip(points) {
            marks.push(Mark::Point(*x, *y, point.verdict == "VALID", line.colour));
        }
    }
    let rates = points.iter().map(|point| point.rate);
    let x = Axis::fitting("requests answered per second", rates, true, |rate| format_count(rate as u64));
    let times = lines.iter().flat_map(|line| &line.points).map(|point| point.1);
    let y = Axis::fitting("response", times, true, micros);
    *body += &Chart { x, y, lines, marks }.draw();
    *body += "<p class=\"names\">Hollow points are invalid runs.</p>\n";
    *body += "<div class=\"wide\"><table><tr><th>run</th><th>requests/s</th><th>p50</th><th>p99</th><th>max</th></tr>\n";
    for point in points {
        let [p50, _, p99, _, max] = point.response_us.formatted();
        let (at, verdict) = (escaped(&point.name), escaped(&point.verdict));
        let rate = format_rate(point.rate);
        let _ = writeln!(
            body,
            "<tr><td><b>{at}</b></td><td>{rate}</td><td>{p50}</td><td>{p99}</td><td>{max}</td></tr>\
             <tr class=\"said\"><td colspan=\"5\"><div>{verdict}</div></td></tr>",
        );
    }
    *body += "</table></div>\n<h2>Commands</h2>\n<pre>";
    points.iter().for_each(|point| *body += &(escaped(&point.command) + "\n"));
    *body += "</pre>\n";
}

fn environment(run: &Value, body: &mut String) {
    *body += "<h2>Environment</h2>\n<table class=\"env\">\n";
    for (name, value) in run["environment"].as_object().into_iter().flatten() {
        let value = match value {
            Value::Object(parts) => {
                let parts = parts.iter().map(|(name, value)| format!("{name}: {}", unquoted(value)));
                parts.collect::<Vec<_>>().join("; ")
            }
            Value::Number(seconds) if name.starts_with("steal") => {
                format!("{seconds} s since boot, summed over all CPUs")
            }
            value => unquoted(value),
        };
        let name = name.replace('_', " ");
        let _ = writeln!(body, "<tr><td>{}</td><td>{}</td></tr>", escaped(&name), escaped(&value));
    }
    *body += "</table>\n";
}

#[cfg(test)]
mod tests {
    use super::super::result_files::write_results;
    use super::super::sample::sample_report;
    use super::super::series_table::SeriesRow;
    use super::*;

    #[test]
    fn result_directory_becomes_a_self_contained_page() {
        let folder = std::env::temp_dir().join(format!("loadgen-html-{}", std::process::id()));
        let mut report = sample_report();
        report.plan.args.arguments = vec!["<b>".to_owned()];
        write_results(&report, &folder).unwrap();
        fs::write(folder.join("events.csv"), "1.5,node 2 killed\n").unwrap();
        write_page(&folder).unwrap();
        let page = fs::read_to_string(folder.join("report.html")).unwrap();
        for part in [
            "VALID",
            "node 2 killed",
            "loadgen run &#x27;&lt;b&gt;&#x27;",
            "viewport",
            "205 µs",
            "<svg",
            "governor",
            " s since boot",
        ] {
            assert!(page.contains(part), "{part}");
        }
        for network in ["http://", "https://", "<script", "<link", "@import", "url("] {
            assert!(!page.contains(network), "{network}");
        }
        fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn rate_chart_shows_outages_but_no_drop_in_a_partial_second() {
        let counts = BTreeMap::from([(0, 100.0), (2, 90.0), (3, 10.0)]);
        let values =
            |end| rates(&counts, end, counts[&0] / end).into_iter().map(|point| point.1).collect::<Vec<_>>();
        assert_eq!(values(3.1), [100.0, 0.0, 90.0]);
        assert_eq!(values(5.0), [100.0, 0.0, 90.0, 10.0, 0.0]);
        assert_eq!(values(0.25), [400.0]);
        assert!(values(0.0).is_empty());
    }

    #[test]
    fn a_curve_shows_invalid_points() {
        let valid = SeriesRow::new("rate 1000".to_owned(), &sample_report());
        let invalid = SeriesRow { verdict: "INVALID: machine stalled".to_owned(), ..valid.clone() };
        let points = vec![valid, invalid];
        let mut body = String::new();
        sweep(&Curve { over: "rate".to_owned(), points }, &mut body);
        let count = |kind| body.matches(&format!("circle class=\"{kind}")).count();
        assert_eq!((count("hollow"), count("full")), (3, 3));
        assert!(body.contains("machine stalled"));
    }

    #[test]
    fn quantiles_are_shown_as_percentages() {
        assert_eq!([1.0, 10.0, 100.0, 1000.0, 10_000.0].map(quantile), ["0", "90", "99", "99.9", "99.99"]);
    }

    #[test]
    fn files_of_earlier_versions_are_read() {
        let times = serde_json::json!({ "p50": 7, "p90": 7, "p99": 7, "p99_9": 7, "max": 7 });
        let run = |schema: u32, [send_delay, read_delay]: [&str; 2]| {
            let mut body = String::new();
            let latencies = serde_json::json!({ send_delay: times, read_delay: times });
            summary(&serde_json::json!({ "schema": schema, "latency_us": latencies }), &mut body);
            body
        };
        let page = run(1, ["slip", "reading"]);
        assert!(page.contains("<b>send delay</b>") && page.contains("<b>read delay</b>"), "{page}");
        assert_eq!(page, run(2, ["send_delay", "read_delay"]));
    }
}
