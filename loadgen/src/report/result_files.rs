//! Writes the files of a result directory: `run.json`, a `.hgrm` for each distribution, `response.hlog`,
//! `timeline.csv`, `errors.csv`, `reproduce.sh`, `report.html` and, with `--events`, `events.csv`.

use super::histogram_files::{hgrm, hlog};
use super::html_page::write_page;
use super::run_json::run_json;
use super::run_report::Report;
use crate::measurement::{Event, Percentiles, TIMELINE_SECONDS_MAX, recovery};
use crate::options::{script_arguments, take_option};
use hdrhistogram::Histogram;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

/// Writes the result files, creating the directory if needed.
pub(crate) fn write_results(report: &Report, folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    fs::write(folder.join("run.json"), run_json(report))?;
    for (name, histogram) in report.distributions() {
        fs::write(folder.join(format!("{name}.hgrm")), hgrm(histogram))?;
    }
    let latencies = &report.statistics.latencies;
    fs::write(folder.join("connect.hgrm"), hgrm(&latencies.connect))?;
    fs::write(folder.join("hiccup.hgrm"), hgrm(&latencies.hiccup))?;
    fs::write(folder.join("response.hlog"), hlog(&measured_seconds(report))?)?;
    fs::write(folder.join("timeline.csv"), timeline_csv(report))?;
    fs::write(folder.join("errors.csv"), errors_csv(report))?;
    fs::write(folder.join("reproduce.sh"), reproduce_sh(report))?;
    write_page(folder).map_err(io::Error::other)
}

/// Returns the response times of each second that lies entirely within the measurement.
fn measured_seconds(report: &Report) -> Vec<(u64, Histogram<u64>)> {
    let from = report.plan.load.warm_up.as_millis().div_ceil(1000) as u64;
    let until = report.whole_seconds_until();
    let rows = report.statistics.timeline.rows().into_iter();
    let whole = rows.filter(|row| (from..until).contains(&row.second));
    whole.map(|row| (row.second, row.response)).collect()
}

/// Returns one line per second of the run, including the warm-up. A request belongs to the second in which its reply
/// was read.
fn timeline_csv(report: &Report) -> String {
    let warm_up = report.plan.load.warm_up;
    let end = (warm_up.as_secs_f64() + report.seconds()).ceil();
    let mut text = "second,phase,requests,errors,p50_us,p99_us,p99_9_us,max_us\n".to_owned();
    for row in report.statistics.timeline.rows() {
        let (second, errors, requests) = (row.second, row.errors, row.answered());
        let phase = match (Duration::from_secs(second) >= warm_up, second as f64 >= end) {
            (false, _) => "warm-up",
            (true, false) => "measured",
            (true, true) => "after",
        };
        let Percentiles { p50, p99, p99_9, max, .. } = Percentiles::of(&row.response);
        let _ = writeln!(text, "{second},{phase},{requests},{errors},{p50},{p99},{p99_9},{max}");
    }
    text
}

/// Returns one line for each kind of error in each second, with the number of these errors and the time of the last one.
fn errors_csv(report: &Report) -> String {
    let mut text = "second,kind,count,last_ms\n".to_owned();
    for row in report.statistics.timeline.rows() {
        for (kind, tally) in &row.kinds {
            let _ = writeln!(text, "{},{kind},{},{}", row.second, tally.count, tally.last_ms);
        }
    }
    text
}

/// Returns one line per event, with its time, its description and how the server recovered. An event is a disturbance that the user has
/// reported, such as a killed node.
pub(crate) fn events_csv(events: &[Event], report: &Report) -> String {
    let rows = report.statistics.timeline.rows();
    let end = report.whole_seconds_until().min(TIMELINE_SECONDS_MAX as u64);
    let counts = |second| match rows.binary_search_by_key(&second, |row| row.second) {
        Ok(index) => (second, rows[index].answered(), rows[index].errors),
        // A second has no row if the generator was stalled, or was only waiting for the last replies.
        Err(_) => (second, 0, 0),
    };
    let seconds: Vec<_> = (rows.first().map_or(end, |row| row.second)..end).map(counts).collect();
    let mut text = String::new();
    for event in events {
        let _ = writeln!(text, "{},{}: {}", event.at, event.description, recovery(event, events, &seconds));
    }
    text
}

/// Returns a script that repeats the run with the same seed. The script omits the output options, so running it
/// overwrites no results. It contains no credentials.
fn reproduce_sh(report: &Report) -> String {
    let mut arguments = report.plan.args.arguments.clone();
    // The arguments have already been parsed, so this cannot fail.
    let _ = take_option(&mut arguments, &["--out", "-o", "--history"]);
    arguments.retain(|argument| !argument.starts_with("-o"));
    if !arguments.iter().any(|argument| argument == "--seed" || argument.starts_with("--seed=")) {
        arguments.extend(["--seed".to_owned(), report.plan.load.seed.to_string()]);
    }
    let arguments = script_arguments(&arguments);
    format!(
        "#!/bin/sh\n# Repeats the operations with hash {} on {} cores. Add --out or --history to save \
         the results.\nexec loadgen run {arguments} \"$@\"\n",
        report.operations_hash, report.environment.cpus
    )
}

#[cfg(test)]
mod tests {
    use super::super::sample::sample_report;
    use super::*;

    #[test]
    fn the_timeline_has_a_line_for_each_second() {
        assert_eq!(
            timeline_csv(&sample_report()),
            "second,phase,requests,errors,p50_us,p99_us,p99_9_us,max_us\n\
             0,warm-up,3,0,205,305,305,305\n1,measured,3,0,205,305,305,305\n2,measured,3,2,205,305,305,305\n"
        );
    }

    #[test]
    fn errors_are_listed_by_second_and_kind() {
        assert_eq!(errors_csv(&sample_report()), "second,kind,count,last_ms\n2,missing,2,0\n");
    }

    #[test]
    fn missing_seconds_are_an_outage_only_within_the_timeline_limit() {
        let mut report = sample_report();
        report.statistics.measured = Some(std::time::Duration::from_secs(8));
        let event = Event { at: 3.0, description: "stopped".to_owned() };
        assert_eq!(events_csv(&[event], &report), "3,stopped: not recovered by the end of the run\n");

        report.statistics.measured = Some(std::time::Duration::from_secs(30_000));
        let event = Event { at: 20_000.0, description: "stopped".to_owned() };
        assert_eq!(events_csv(&[event], &report), "20000,stopped: too late in the run to measure recovery\n");
    }

    #[test]
    fn reproduce_sh_has_the_seed_once() {
        let mut report = sample_report();
        assert!(reproduce_sh(&report).contains("exec loadgen run resp://127.0.0.1:6379 --seed 42 \"$@\""));
        report.plan.args.arguments.push("--seed=42".to_owned());
        assert_eq!(reproduce_sh(&report).matches("--seed").count(), 1);
    }

    #[test]
    fn reproduce_sh_overwrites_nothing() {
        let mut report = sample_report();
        for typed in ["--out d", "--out=d", "-o d", "-o=d", "-od", "--history h", "--history=h"] {
            let line = format!("resp://127.0.0.1:6379 {typed} -c 5");
            report.plan.args.arguments = line.split_whitespace().map(str::to_owned).collect();
            let text = reproduce_sh(&report);
            let exec = "exec loadgen run resp://127.0.0.1:6379 -c 5 --seed 42 \"$@\"\n";
            assert!(text.ends_with(exec), "{typed}: {text}");
        }
    }
}
