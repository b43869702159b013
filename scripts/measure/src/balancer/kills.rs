//! Kills or suspends replicas under a steady load, and measures failed requests and the time until a replacement
//! responds.

use super::load::{Load, Totals};
use super::process::Balancer;
use crate::peers::record::{Columns, Results, Table};
use crate::peers::rounds::quantile;
use clap::{Args, ValueEnum};
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

/// The experiment fails if a replacement takes longer than this to respond.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// After a replacement has become healthy, the experiment pauses before it injects the next failure. The pause is
/// `PAUSE_MIN` plus up to `PAUSE_EXTRA_MAX`. The pause varies so that failures fall at different points between two of the balancer's
/// health checks.
const PAUSE_MIN: Duration = Duration::from_millis(150);
const PAUSE_EXTRA_MAX: Duration = Duration::from_millis(250);

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Number of failures to inject
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// How a replica fails
    #[arg(long, value_enum, default_value = "kill")]
    how: Failure,
    /// Requests per second
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Number of client connections
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    connections: u32,
    /// Number of replicas
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(2..))]
    replicas: u16,
    /// Further options for the balancer
    #[arg(last = true)]
    options: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Failure {
    /// SIGKILL
    Kill,
    /// SIGSTOP: the replica accepts connections but never responds
    Hang,
}

impl Failure {
    /// Returns the signal name, the description for the report, and the name of the result directory.
    const fn words(self) -> [&'static str; 3] {
        match self {
            Self::Kill => ["KILL", "killed by SIGKILL", "balancer-kills"],
            Self::Hang => ["STOP", "stopped by SIGSTOP", "balancer-hangs"],
        }
    }
}

/// Runs the experiment.
pub(super) fn measure(program: &Path, args: &Options) -> Result<Results, String> {
    let mut balancer = Balancer::start(program, usize::from(args.replicas), &args.options)?;
    let load = Load::start(balancer.http, args.rate, args.connections);
    let begun = Instant::now();
    std::thread::sleep(Duration::from_millis(500));
    let [signal, ..] = args.how.words();
    let mut gaps = Vec::new();
    for round in 0..args.times {
        let gap = fail_one(&mut balancer, &load, args, round)?.as_secs_f64() * 1e3;
        println!("{} {signal}: the replacement responded after {gap:.1} ms", round + 1);
        gaps.push(gap);
    }
    let totals = load.stop();
    let seconds = begun.elapsed().as_secs_f64();
    gaps.sort_by(f64::total_cmp);
    Ok(results(args, &gaps, &totals, seconds, balancer.counter("balancer_retries_total")?))
}

/// Makes one replica fail, and returns the time until its replacement responds to a client.
fn fail_one(balancer: &mut Balancer, load: &Load, args: &Options, round: u32) -> Result<Duration, String> {
    let processes = balancer.replicas();
    let newest = processes.keys().next_back().copied().ok_or("no replica process was found")?;
    // Pick the replicas in rotation. A random choice is not needed, because the timing of the rounds already varies.
    let victim = processes.values().nth(round as usize % processes.len()).copied().unwrap_or_default();
    let at = balancer.killer.signal(args.how.words()[0], victim)?;
    let gap = loop {
        match load.first_answer(newest + 1) {
            Some(responded) => break responded.saturating_duration_since(at),
            None if at.elapsed() > REPLACEMENT_TIMEOUT => {
                return Err(format!("process {victim} was not replaced within {REPLACEMENT_TIMEOUT:?}"));
            }
            None => std::thread::sleep(Duration::from_millis(1)),
        }
    };
    balancer.wait_until_healthy(usize::from(args.replicas))?;
    std::thread::sleep(PAUSE_MIN + PAUSE_EXTRA_MAX * (round * 7 % 10) / 10);
    Ok(gap)
}

fn results(args: &Options, gaps: &[f64], totals: &Totals, seconds: f64, retried: u64) -> Results {
    let [signal, what, name] = args.how.words();
    let requests = totals.latencies.len();
    let latency = |part: f64| f64::from(quantile(&totals.latencies, part)) / 1e3;
    let options = match &args.options[..] {
        [] => "default options".to_owned(),
        words => words.join(" "),
    };
    let columns: Columns<'_, ()> = &[
        ("replica failures", &|()| args.times.to_string()),
        ("requests", &|()| requests.to_string()),
        ("failed", &|()| totals.failed.to_string()),
        ("retried", &|()| retried.to_string()),
        ("recovery time: p50, p99, max, ms", &|()| {
            format!("{:.1}, {:.1}, {:.1}", quantile(gaps, 0.5), quantile(gaps, 0.99), quantile(gaps, 1.0))
        }),
        ("latency: p50, p99, p99.9, max, ms", &|()| {
            format!("{:.2}, {:.1}, {:.1}, {:.1}", latency(0.5), latency(0.99), latency(0.999), latency(1.0))
        }),
        ("requests/s", &|()| format!("{:.0}", requests as f64 / seconds)),
    ];
    Results {
        name: name.to_owned(),
        title: format!("A replica {what} at {} GETs per second", args.rate),
        method: format!(
            "The balancer runs on all cores with {} replicas ({options}). Each of {} clients keeps one connection and \
             sends requests on a fixed schedule, regardless of the other clients. A replica is {what} {} times. Recovery \
             time is measured from the signal to the first response that a client receives from a new replica. A request \
             fails if its status is not 200, its connection closes, or it takes over 30 s.",
            args.replicas, args.connections, args.times
        ),
        table: Table::of(&[()], columns),
        remarks: totals.failures.iter().map(|why| format!("Failed: {why}.")).collect(),
        json: json!({
            "times": args.times, "how": signal, "rate": args.rate,
            "requests": requests, "failed": totals.failed, "retried": retried, "failures": totals.failures,
            "until_another_answered_ms": gaps,
            "latency_ms": { "p50": latency(0.5), "p99": latency(0.99), "p999": latency(0.999), "max": latency(1.0) },
        }),
    }
}
