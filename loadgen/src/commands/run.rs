//! `loadgen run`: performs one measurement. Wherever possible, errors are detected before the run starts.

use super::agents::run_on_agents;
use super::local_run::run_locally;
use crate::measurement::{
    CounterReading, Environment, ErrorCounts, Statistics, listen_for_events, parse_events, relative_to_start,
    write_history,
};
use crate::options::text_file::read_text_with_comments;
use crate::options::{EventSource, redacted};
use crate::plan::{RunPlan, STATUS_UNREACHABLE, operations_hash};
use crate::report::{Report, STATUS_INVALID, events_csv, run_json, text_table, warn, write_results};
use reactor::ExitError;
use std::fs::File;
use std::path::Path;

/// Exit status when a run with `--fail-if` is invalid, or one of its conditions is true.
const STATUS_FAILED: u8 = 11;

pub(super) fn run(plan: RunPlan) -> Result<u8, ExitError> {
    let report = measure(plan)?;
    match report.plan.args.json {
        true => print!("{}", run_json(&report)),
        false => print!("{}", text_table(&report)),
    }
    write_files(&report)?;
    Ok(status(&report))
}

/// Returns the exit status according to `--strict` and `--fail-if`. The reasons for a failure are printed to standard error, even if
/// `--strict` determines the status.
pub(super) fn status(report: &Report) -> u8 {
    let failures = report.failures();
    failures.iter().for_each(|failure| eprintln!("FAILED: {failure}"));
    match report.plan.args.strict && !report.verdict.is_valid() {
        true => STATUS_INVALID,
        false if !failures.is_empty() => STATUS_FAILED,
        false => 0,
    }
}

/// Runs the plan on this machine or on agents.
pub(super) fn measure(plan: RunPlan) -> Result<Report, ExitError> {
    check_targets(&plan)?;
    let args = &plan.args;
    if let Some(folder) = &args.out {
        std::fs::create_dir_all(folder).map_err(cannot_write("--out", folder))?;
    }
    args.history.as_deref().map_or(Ok(()), check_history_writable)?;
    let listener = match args.events {
        Some(EventSource::Udp(address)) => Some(listen_for_events(address, warn)?),
        Some(EventSource::File(_)) | None => None,
    };
    plan.load.redis.iter().try_for_each(|redis| redis.prepare(&plan.load))?;
    let environment = Environment::before(&args.git_commit);
    let metric = args.metric.as_deref();
    let before = CounterReading::read(&plan.load, metric).map_err(|why| match metric {
        Some(metric) => ExitError::misuse(format!("--metric {}: {why}", redacted(metric))),
        None => ExitError { status: STATUS_UNREACHABLE, sentence: why },
    })?;
    let (cores, busy) = match args.agents.is_empty() {
        true => run_locally(&plan, None)?,
        false => run_on_agents(&plan)?,
    };
    let hash = operations_hash(&plan.load, cores.len() as u16);
    let only_scripts = plan.counts_script_calls();
    let written =
        cores.iter().map(|core| if only_scripts { core.commands.script_calls } else { core.written }).sum();
    let after = CounterReading::read(&plan.load, metric).ok().flatten();
    let server = before.zip(after).and_then(|(before, after)| before.compare(after, written));
    let mut report = Report::new(plan, hash, cores, busy, server, environment.after());
    report.events = listener.map(|finish| finish()).unwrap_or_default();
    let Statistics { connected, cut_short, first_refusal, errors, .. } = &report.statistics;
    if *connected > 0 || *cut_short {
        report.warnings().iter().for_each(|warning| eprintln!("WARNING: {warning}"));
        return Ok(report);
    }
    let target = &report.plan.args.shown_target();
    let sentence = match first_refusal {
        None => no_connection(target, errors),
        Some(message) => format!("{target} rejected all connections: {message}"),
    };
    Err(ExitError { status: STATUS_UNREACHABLE, sentence })
}

/// Writes the output files requested by the options, and prints the events that the user reported with `--events`.
pub(super) fn write_files(report: &Report) -> Result<(), ExitError> {
    let args = &report.plan.args;
    let events = match &args.events {
        Some(EventSource::File(file)) => {
            let wrong = |why: String| ExitError::misuse(format!("--events {}: {why}", file.display()));
            let text = read_text_with_comments(file).map_err(wrong)?;
            Some(parse_events(&text).map_err(wrong)?)
        }
        Some(EventSource::Udp(_)) => Some(report.events.clone()),
        None => None,
    };
    let started = report.started().unwrap_or_default();
    let events = events.map(|events| events_csv(&relative_to_start(events, started), report));
    let event_lines = events.as_deref().unwrap_or_default();
    if args.json {
        eprint!("{event_lines}")
    } else {
        print!("{event_lines}")
    }
    if let Some(file) = &args.history {
        let written = File::create(file).and_then(|into| write_history(&report.history, into));
        written.map_err(cannot_write("--history", file))?;
    }
    let Some(folder) = &args.out else { return Ok(()) };
    if let Some(text) = events {
        std::fs::write(folder.join("events.csv"), text).map_err(cannot_write("--out", folder))?;
    }
    write_results(report, folder).map_err(cannot_write("--out", folder))
}

/// Checks that the history file can be written, and creates the file if necessary. An existing file is not truncated, so its old history is
/// kept until the new one is written.
pub(super) fn check_history_writable(file: &Path) -> Result<(), ExitError> {
    File::options().create(true).append(true).open(file).map(drop).map_err(cannot_write("--history", file))
}

pub(super) fn cannot_write(option: &str, path: &Path) -> impl Fn(std::io::Error) -> ExitError {
    move |error| ExitError::misuse(format!("{option} {} cannot be written: {error}", path.display()))
}

fn no_connection(target: &str, errors: &ErrorCounts) -> String {
    let counted = errors.named().map(|(name, count)| format!("{count} {}", name.replace('_', " ")));
    let counted = counted.collect::<Vec<_>>().join(", ");
    let colon = if counted.is_empty() { "" } else { ": " };
    format!("no connection to {target} could be made{colon}{counted}")
}

fn check_targets(plan: &RunPlan) -> Result<(), ExitError> {
    for target in &plan.load.targets {
        plan.load.login.transport.connect(*target, plan.load.timeout).map_err(|error| ExitError {
            status: STATUS_UNREACHABLE,
            sentence: match error.kind() {
                std::io::ErrorKind::ConnectionRefused => format!("nothing listens at {target}"),
                _ => format!("{target} cannot be reached: {error}"),
            },
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurement::ErrorKind;

    /// Returns the error of a run against a server that accepts connections and never replies.
    fn error_with(options: &str) -> ExitError {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let line = format!("frame://{} {options}", listener.local_addr().unwrap());
        measure(RunPlan::from_command_line(&line).unwrap()).unwrap_err()
    }

    #[test]
    fn invalid_options_are_detected_before_the_run() {
        let error = error_with("--history /nowhere/at/all");
        let expected = "--history /nowhere/at/all cannot be written: ";
        assert!(error.status == 2 && error.sentence.starts_with(expected), "{error}");
        let error = error_with("--metric http://127.0.0.1/metrics");
        assert!(error.status == 2 && error.sentence.contains("not of the form"), "{error}");
        let error = error_with("--source 192.0.2.1");
        assert_eq!(error, ExitError::misuse("--source 192.0.2.1 is not an address of this machine"));
    }

    #[test]
    fn unresponsive_server_is_detected_before_the_run() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let line = format!("resp://{} --timeout 100ms", listener.local_addr().unwrap());
        let error = measure(RunPlan::from_command_line(&line).unwrap()).unwrap_err();
        assert!(error.status == 1 && error.sentence.ends_with(" has not answered within 100ms"), "{error}");
    }

    #[test]
    fn the_errors_are_shown_when_no_connection_was_made() {
        let mut errors = ErrorCounts::default();
        assert_eq!(no_connection("frame://h:1", &errors), "no connection to frame://h:1 could be made");
        errors.add(ErrorKind::Malformed, 64);
        errors.add(ErrorKind::DialFailed, 2);
        let sentence = no_connection("frame://h:1", &errors);
        assert!(sentence.ends_with(": 2 dial failed, 64 malformed"));
    }
}
