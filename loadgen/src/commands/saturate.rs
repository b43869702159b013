//! `loadgen saturate`: finds a lower and an upper bound for the highest rate at which a server meets a latency objective. The generator
//! itself can become the bottleneck, by failing to send at the requested rate or by reading the replies late. In that case, the server's
//! limit was not reached, and the result has only a lower bound.

mod search;

use super::run::{measure, write_files};
use crate::measurement::ErrorKind;
use crate::options::{
    SeriesArgs, duration, format_count, format_micros, parse_run, quantile, rate, take_option,
};
use crate::plan::RunPlan;
use crate::report::{InvalidReason, Report, SeriesRow, series_table};
use hdrhistogram::Histogram;
use reactor::{ExitError, shutdown_requested};
use search::{Found, Search, Trial};
use std::path::PathBuf;

/// The exit status if the server's limit was not found, for example because the generator was the bottleneck or no rate met the objective.
const STATUS_NOT_FOUND: u8 = 9;
/// A trial is one run at a fixed rate. If its result is `Trial::Unsure`, the trial is repeated at most this many times. The search then
/// uses the result of the last attempt.
const REPEATS_MAX: usize = 1;
/// The first rate to try, in requests per second.
const START_RATE: f64 = 1_000.0;

/// A trial is missed if the server's backlog grows by more than this fraction of the requests.
const BACKLOG_GROWTH_MAX: f64 = 0.02;

/// The search stops after this many trials in a row that failed for a reason that does not depend on the rate.
const BROKEN_TRIALS_MAX: usize = 2;
/// The search stops after this many trials in a row that the machine distorted at a low rate. They cover two rates.
const DISTORTED_TRIALS_MAX: usize = 2 * (REPEATS_MAX + 1);

/// A latency objective. It is met if the response time at `quantile` is at most `max_us` microseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Objective {
    quantile: f64,
    max_us: u64,
}

/// Parses an objective such as `p99=1ms`, `p99.9=10ms` or `p50=200us`.
fn parse_objective(text: &str) -> Result<Objective, String> {
    let wrong = || format!("{text:?} is not a valid objective: write p99=1ms");
    let (name, max) = text.split_once('=').ok_or_else(wrong)?;
    let quantile = quantile(name).ok_or_else(wrong)?;
    let max_us = duration(max)?.as_micros() as u64;
    if max_us > 0 { Ok(Objective { quantile, max_us }) } else { Err(wrong()) }
}

pub(super) fn saturate(args: &SeriesArgs, random_seed: u64) -> Result<u8, ExitError> {
    let mut arguments = args.arguments.clone();
    let slo = take_option(&mut arguments, &["--slo"])?.unwrap_or_else(|| "p99=1ms".to_owned());
    let slo = parse_objective(&slo).map_err(ExitError::misuse)?;
    let start = match take_option(&mut arguments, &["--start"])? {
        None => START_RATE,
        Some(rate) => self::rate(&rate).map_err(ExitError::misuse)?.per_second(),
    };
    let out = take_option(&mut arguments, &["--out", "-o"])?.map(PathBuf::from);
    for (name, short, default) in [("--duration", "-d", "10s"), ("--warm-up", "-w", "2s")] {
        if take_option(&mut arguments.clone(), &[name, short])?.is_none() {
            arguments.extend([name.to_owned(), default.to_owned()]);
        }
    }
    let mut search = Search::from(start);
    let mut rows = Vec::new();
    let (mut repeats, mut json, mut preloaded) = (0, false, false);
    let (mut futile_trials, mut was_kept) = (0, false);
    while let Some(rate) = search.next() {
        let mut plan = plan(&arguments, rate, preloaded, random_seed)?;
        preloaded |= plan.load.preload;
        plan.args.out = out.as_ref().map(|folder| folder.join(format!("{:02}", rows.len() + 1)));
        let report = measure(plan)?;
        write_files(&report)?;
        json = report.plan.args.json;
        let trial = judge(&report, slo);
        let at = report.statistics.latencies.response.value_at_quantile(slo.quantile);
        eprintln!("{}/s: {} ({trial:?})", format_count(rate as u64), format_micros(at));
        rows.push(SeriesRow::new(format!("{}/s, {trial:?}", format_count(rate as u64)), &report));
        if trial == Trial::Unsure && repeats < REPEATS_MAX {
            repeats += 1;
        } else {
            repeats = 0;
            search.record(trial);
        }
        if shutdown_requested() {
            println!("{}interrupted before the maximum rate was found", series_table(&rows));
            return Ok(STATUS_NOT_FOUND);
        }
        was_kept |= trial == Trial::Kept;
        let futility = futility(&report, trial, rate).filter(|_| !was_kept);
        futile_trials = if futility.is_some() { futile_trials + 1 } else { 0 };
        if let Some((_, why)) = futility.filter(|(trials_max, _)| futile_trials >= *trials_max) {
            eprintln!(
                "stopped after {} trials, because a lower rate would not give a valid trial: {why}",
                rows.len()
            );
            break;
        }
    }
    match json {
        true => println!("{:#}", as_json(search.found(), slo, &rows)),
        false => print!("{}\n{}", series_table(&rows), describe(search.found(), slo)),
    }
    Ok(if matches!(search.found(), Found::Between(..)) { 0 } else { STATUS_NOT_FOUND })
}

/// Returns the plan of a trial. Only the first trial preloads the keys, and it does so only if `--no-preload` was not given.
fn plan(arguments: &[String], rate: f64, preloaded: bool, random_seed: u64) -> Result<RunPlan, ExitError> {
    let mut line = [arguments, &["--rate".to_owned(), format!("{rate:.0}")]].concat();
    line.extend(preloaded.then(|| "--no-preload".to_owned()));
    let mut plan = RunPlan::new(parse_run(&line)?, random_seed)?;
    plan.load.preloaded = preloaded;
    Ok(plan)
}

/// Classifies a trial. The generator's own delays can only increase the measured response times. A trial has therefore certainly met the
/// objective if the measured times meet it. A trial has certainly missed the objective if the times are too long even after those delays
/// are subtracted. Between these two cases, the result is `Trial::Unsure`.
fn judge(report: &Report, slo: Objective) -> Trial {
    let (latencies, verdict) = (&report.statistics.latencies, &report.verdict);
    let is_late = |times: &Histogram<u64>| times.value_at_quantile(slo.quantile) > slo.max_us;
    // A stall of the generator at the end of a trial makes replies miss that end. Earlier stalls do not, so only the longest one is an
    // excuse, and it can only make a trial `Unsure`.
    let stall = latencies.hiccup.max() as f64 / 1e6;
    let failed =
        report.statistics.errors.sum() * 100 > report.statistics.answered || falls_behind(report, stall);
    let is_empty = !failed && latencies.response.is_empty();
    if is_empty || verdict.has(InvalidReason::Incomplete) {
        Trial::Unsure
    } else if !failed && !is_late(&latencies.response) && !falls_behind(report, 0.0) {
        Trial::Kept
    } else if !verdict.has(InvalidReason::Overloaded) && (failed || is_late(&latencies.undelayed)) {
        Trial::Missed
    } else {
        Trial::Unsure
    }
}

/// Returns whether the server replied at a lower rate than it was offered. Such a server can meet a generous objective for the length of
/// a trial, but cannot sustain the rate. The replies to the requests of `excused` seconds may be missing.
fn falls_behind(report: &Report, excused: f64) -> bool {
    let (load, statistics) = (&report.plan.load, &report.statistics);
    // The second with the fastest replies shows the server's delay without a backlog or a stall.
    let rows = statistics.timeline.rows();
    let means = rows.iter().filter(|row| row.answered() > 0).map(|row| row.response.mean() / 1e6);
    let (Some(rate), Some(delay)) = (load.rate, means.reduce(f64::min)) else { return false };
    // Any server misses the replies for its initial delay, unless the warm-up covers it.
    let silence = (delay - load.warm_up.as_secs_f64()).max(0.0) + excused;
    // The number of requests in flight varies by about its square root, at both ends of the trial.
    let noise = 1.0 + 3.0 * (rate.per_second() * delay).sqrt();
    let expected = statistics.answered as f64 * (1.0 - BACKLOG_GROWTH_MAX) - rate.per_second() * silence;
    (statistics.arrived.replies as f64) < expected - noise
}

/// If a lower rate is unlikely to repair this trial, returns the number of such trials after which the search stops, and the reason.
fn futility(report: &Report, trial: Trial, rate: f64) -> Option<(usize, String)> {
    let (statistics, verdict) = (&report.statistics, &report.verdict);
    let errors = &statistics.errors;
    let is_backlogged = errors.of(ErrorKind::Unsent) + errors.of(ErrorKind::Timeout) > 0;
    if statistics.answered == 0 && errors.sum() > 0 && (statistics.cut_short || !is_backlogged) {
        let kinds: Vec<_> = errors.named().map(|(name, _)| name).collect();
        Some((BROKEN_TRIALS_MAX, format!("no request succeeded ({})", kinds.join(", "))))
    } else if verdict.has(InvalidReason::Incomplete) {
        Some((BROKEN_TRIALS_MAX, verdict.why()))
    } else if trial == Trial::Unsure && rate <= START_RATE && !verdict.has(InvalidReason::Overloaded) {
        let why = "the delays of this machine exceed the objective; use a quieter machine, or a higher --slo";
        let why = if statistics.answered == 0 { verdict.why() } else { why.to_owned() };
        Some((DISTORTED_TRIALS_MAX, why))
    } else {
        None
    }
}

/// Returns all trials as JSON, with the highest rate that met the objective and the lowest that missed it, if known.
fn as_json(found: Found, slo: Objective, trials: &[SeriesRow]) -> serde_json::Value {
    let (kept, missed) = match found {
        Found::Between(kept, missed) => (Some(kept), Some(missed)),
        Found::AtLeast(kept) => (Some(kept), None),
        Found::Nothing => (None, None),
    };
    let Objective { quantile, max_us } = slo;
    serde_json::json!({ "quantile": quantile, "max_us": max_us, "kept": kept, "missed": missed, "points": trials })
}

fn describe(found: Found, slo: Objective) -> String {
    let objective = format!("p{} of {}", slo.quantile * 100.0, format_micros(slo.max_us));
    let rate = |rate: f64| format_count(rate as u64);
    match found {
        Found::Between(kept, failed) => {
            format!(
                "the highest rate that meets {objective} is between {} and {} requests/s\n",
                rate(kept),
                rate(failed)
            )
        }
        Found::AtLeast(kept) => format!(
            "{objective} is met at {} requests/s; above that, the generator or its machine was the limit\n",
            rate(kept)
        ),
        Found::Nothing => format!("no rate was found that meets {objective}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurement::{Arrivals, Environment, RequestTimes, Statistics};
    use std::time::Duration;

    #[test]
    fn a_growing_backlog_misses_the_objective_but_a_constant_delay_does_not() {
        // The generator stalls for two seconds in total, in steps of `stall_ms`.
        for (warm_up, replies, stall_ms, expected) in [
            (2, 9_950, 0, Trial::Kept),
            (2, 9_500, 0, Trial::Missed),
            (0, 9_500, 0, Trial::Kept),
            (2, 9_950, 50, Trial::Kept),
            (2, 8_700, 50, Trial::Missed),
            (2, 8_700, 2_000, Trial::Unsure),
        ] {
            let plan = RunPlan::from_command_line(&format!("http://127.0.0.1:1/ -r 1k -d 10s -w {warm_up}s"))
                .unwrap();
            let arrived = Arrivals { replies, ..Arrivals::default() };
            let mut statistics =
                Statistics { arrived, measured: plan.load.duration, ..Statistics::default() };
            let times = RequestTimes {
                service: 500_000,
                response: 500_000,
                send_delay: 0,
                generator_delay: 0,
                read_delay: 0,
            };
            (0..10_000).for_each(|_| statistics.record_reply(times, true));
            statistics.latencies.hiccup.saturating_record(stall_ms * 1000);
            statistics.stalled = Duration::from_secs(if stall_ms > 0 { 2 } else { 0 });
            statistics.timeline.finish();
            let report =
                Report::new(plan, String::new(), vec![statistics], None, None, Environment::before(""));
            assert_eq!(
                judge(&report, parse_objective("p99=5s").unwrap()),
                expected,
                "{warm_up} s, {replies}, {stall_ms} ms"
            );
        }
    }

    #[test]
    fn missing_key_is_an_error_only_if_keys_were_preloaded() {
        let check = |line: &str, expected: bool| {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let first = plan(&arguments, 1_000.0, false, 1).unwrap().load;
            let second = plan(&arguments, 2_000.0, first.preload, 1).unwrap().load;
            assert_eq!([first.every_key_exists(), second.every_key_exists()], [expected; 2], "{line}");
            assert!(!second.preload, "{line}");
        };
        check("resp://127.0.0.1:1", true);
        check("resp://127.0.0.1:1 --no-preload", false);
    }

    #[test]
    fn objectives_are_parsed() {
        assert_eq!(parse_objective("p99.9=10ms"), Ok(Objective { quantile: 0.999, max_us: 10_000 }));
        for refused in ["p99", "99=1ms", "p0=1ms", "p100=1ms", "p99=fast", "p99=0s"] {
            assert!(parse_objective(refused).is_err(), "{refused}");
        }
    }
}
