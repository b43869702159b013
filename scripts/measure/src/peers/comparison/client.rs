//! Runs the clients: loadgen, the minimal io_uring client lg, redis-benchmark, and this crate's plain client. Each
//! client runs on the core that is reserved for the load, and reports its request rate and latencies.
//!
//! The server's CPU time must cover only the measured requests. An external client first fills and warms up the server,
//! and does not signal when its measurement begins. The server's CPU time is therefore sampled throughout the run. The position of the
//! measured period is estimated afterwards: it has a known length, and ends shortly before the client exits. To allow for errors in that
//! estimate, the server's utilization is computed only from the middle of the period.

use super::cell::{Cell, Operation};
use super::plain;
use crate::named::named;
use crate::peers::process::{Process, last_core, pinned, require};
use crate::peers::rounds::quantile;
use crate::peers::server::Server;
use clap::ValueEnum;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// The warm-up, in which connections are opened and caches fill. `lg` uses its own warm-up of half a second.
const WARM_UP: Duration = Duration::from_secs(1);
/// How often the server's CPU time is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// The fraction of the measured period over which the server's utilization is computed.
const MIDDLE: f64 = 0.6;
/// These two constants estimate the time between the end of a client's measurement and its exit. The client takes `ENDING_SECONDS` to
/// compute its results, and closes its connections at the rate `CLOSES_PER_SECOND`.
const ENDING_SECONDS: f64 = 0.1;
const CLOSES_PER_SECOND: f64 = 20_000.0;
/// The lowest observed rate at which a client opens connections.
const CONNECTS_PER_SECOND: f64 = 3000.0;
/// A client is considered hung after twice its expected time plus this margin.
const OVERTIME_MAX: Duration = Duration::from_secs(30);
/// The approximate maximum rates of redis-benchmark without and with pipelining. redis-benchmark takes a request count
/// instead of a duration, so the count is derived from these rates.
const BENCHMARK_RATE: f64 = 90_000.0;
const BENCHMARK_RATE_PIPELINED: f64 = 1_400_000.0;

named! {
    /// The client that generates the load.
    #[derive(ValueEnum)]
    pub(crate) enum ClientKind {
        /// Our load generator
        Loadgen = "loadgen",
        /// The minimal io_uring client that comes with the minimal servers
        Lg = "lg",
        /// redis-benchmark, as a cross-check
        RedisBenchmark = "redis-benchmark",
        /// A simple client without io_uring
        Plain = "plain client",
    }
}

/// The result of one run.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    /// Requests per second.
    pub(crate) rate: f64,
    /// The server's CPU utilization, where 1 is a full core.
    pub(crate) share: f64,
    /// p50, p99 and p99.9 in microseconds, or NaN if the client does not report one.
    pub(crate) latency_us: [f64; 3],
    /// If the client considers the run invalid, this is the reason that it reported.
    pub(crate) invalid_reason: Option<String>,
}

impl Sample {
    /// Returns the requests per second of server CPU time.
    pub(crate) fn per_cpu_second(&self) -> f64 {
        self.rate / self.share
    }
}

/// The clients' locations and settings.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) loadgen: PathBuf,
    /// The directory that contains the `lg` binary.
    pub(crate) bare: Option<PathBuf>,
    /// The core on which the clients run.
    pub(crate) core: String,
    pub(crate) duration: Duration,
    /// The directory for the clients' output.
    pub(crate) scratch: PathBuf,
    /// Whether loadgen may poll instead of sleeping.
    pub(crate) spins: bool,
    /// The rate at which loadgen sends, with Poisson arrivals, or `None` for a closed loop. With a rate, latency is
    /// measured from when a request was due.
    pub(crate) rate: Option<u64>,
}

impl Clients {
    /// Configures a closed loop that is measured for `seconds`. `loadgen` defaults to the release build.
    pub(crate) fn new(root: &Path, loadgen: Option<&PathBuf>, seconds: u64) -> Self {
        Self {
            loadgen: loadgen.cloned().unwrap_or_else(|| root.join("target/release/loadgen")),
            bare: None,
            core: last_core(),
            duration: Duration::from_secs(seconds),
            scratch: root.join("report/peers/loadgen"),
            spins: true,
            rate: None,
        }
    }

    /// Fails if the client is not installed.
    pub(crate) fn require(&self, by: ClientKind) -> Result<(), String> {
        match by {
            ClientKind::Loadgen => require_file(&self.loadgen),
            ClientKind::Lg => require_file(&self.lg()?),
            ClientKind::RedisBenchmark => require("redis-benchmark", "redis-tools"),
            ClientKind::Plain => Ok(()),
        }
    }

    fn lg(&self) -> Result<PathBuf, String> {
        let bare = self.bare.as_ref().ok_or("lg needs --bare DIR, the directory of the minimal servers")?;
        Ok(bare.join("lg"))
    }

    /// Estimates the duration of one run, including connecting and filling.
    pub(crate) fn expected_time(&self, cell: &Cell) -> Duration {
        let connecting = cell.connections as f64 / CONNECTS_PER_SECOND;
        let filling = cell.size.bytes() as f64 / 2000.0 + 0.5;
        self.duration + WARM_UP + Duration::from_secs_f64(connecting + filling)
    }

    /// Runs the client `by` against `server`.
    pub(crate) fn run(&self, by: ClientKind, server: &Server, cell: &Cell) -> Result<Sample, String> {
        match by {
            ClientKind::Lg | ClientKind::RedisBenchmark if cell.operation == Operation::Mix => {
                Err("this client cannot mix reads and writes; use loadgen".to_owned())
            }
            ClientKind::Loadgen => self.loadgen(server, cell),
            ClientKind::Lg => self.bare(server, cell),
            ClientKind::RedisBenchmark => self.redis_benchmark(server, cell),
            ClientKind::Plain => self.plain(server, cell),
        }
    }

    fn loadgen(&self, server: &Server, cell: &Cell) -> Result<Sample, String> {
        let _ = fs::remove_dir_all(&self.scratch);
        let Cell { operation, size, connections, pipeline } = cell;
        let (core, bytes, millis) = (&self.core, size.bytes(), self.duration.as_millis());
        let words = format!(
            "run resp://{} --cores {core} --seed 1 --connections {connections} --pipeline {pipeline} \
             --value-size {bytes} --duration {millis}ms --warm-up {}ms",
            server.at,
            WARM_UP.as_millis()
        );
        let mut command = pinned(core);
        command.arg(&self.loadgen).args(words.split(' ')).arg("--out").arg(&self.scratch);
        match operation {
            Operation::Get => command.args(["--mix", "get=1"]),
            Operation::Set => command.args(["--mix", "set=1"]),
            Operation::Mix => command.args(["--mix", "get=90,set=10", "--key-choice", "zipfian:0.99"]),
        };
        if !self.spins {
            command.args(["--spin", "0s"]);
        }
        if let Some(rate) = self.rate {
            command.args(["--rate", &rate.to_string(), "--arrival", "poisson"]);
        }
        let (share, _) = self.run_and_sample(&mut command, server, cell)?;
        let text = fs::read_to_string(self.scratch.join("run.json"));
        let text = text.map_err(|error| format!("loadgen wrote no run.json: {error}"))?;
        loadgen_sample(&text, if self.rate.is_some() { "response" } else { "service" }, share)
    }

    fn bare(&self, server: &Server, cell: &Cell) -> Result<Sample, String> {
        let mut command = pinned(&self.core);
        command.arg(self.lg()?).args(["--port", &server.at.port().to_string(), "--core", &self.core]);
        command.args(["-t", &self.duration.as_secs().max(1).to_string()]).args(options(cell).split(' '));
        if cell.operation == Operation::Set {
            command.arg("--set");
        }
        let (share, output) = self.run_and_sample(&mut command, server, cell)?;
        lg_sample(&output, share)
    }

    /// redis-benchmark has no fill or warm-up phase, so the server's CPU time is taken over its whole run.
    fn redis_benchmark(&self, server: &Server, cell: &Cell) -> Result<Sample, String> {
        self.require(ClientKind::RedisBenchmark)?;
        plain::fill(server.at, cell)?;
        let rate = if cell.pipeline > 1 { BENCHMARK_RATE_PIPELINED } else { BENCHMARK_RATE };
        let requests = (rate * self.duration.as_secs_f64()).round();
        let mut command = pinned(&self.core);
        command.args(["redis-benchmark", "-p", &server.at.port().to_string(), "--csv"]);
        command.args(["-n", &requests.to_string()]).args(options(cell).split(' '));
        command.args(["-t", if cell.operation == Operation::Set { "set" } else { "get" }]);
        let before = server.process.cpu_seconds()?;
        let (_, output) = self.run_and_sample(&mut command, server, cell)?;
        benchmark_sample(&output, requests, server.process.cpu_seconds()? - before)
    }

    fn plain(&self, server: &Server, cell: &Cell) -> Result<Sample, String> {
        plain::fill(server.at, cell)?;
        let mut readings = Vec::new();
        let done = plain::run(server.at, cell, WARM_UP, self.duration, || {
            readings.push(server.process.cpu_seconds()?);
            Ok(())
        })?;
        let at =
            |part| if done.latencies_us.is_empty() { f64::NAN } else { quantile(&done.latencies_us, part) };
        Ok(Sample {
            rate: done.requests as f64 / done.seconds,
            share: (readings[1] - readings[0]) / done.seconds,
            latency_us: [at(0.5), at(0.99), at(0.999)],
            invalid_reason: None,
        })
    }

    /// Runs a client to completion. Returns the server's utilization during the measured period, and the client's
    /// output.
    fn run_and_sample(
        &self,
        command: &mut Command,
        server: &Server,
        cell: &Cell,
    ) -> Result<(f64, String), String> {
        let mut client = Process::start_captured("a client", command)?;
        let time_max = self.expected_time(cell) * 2 + OVERTIME_MAX;
        let until = Instant::now() + time_max;
        let mut readings = Vec::new();
        let (succeeded, output) = loop {
            if let Some(finished) = client.finished()? {
                break finished;
            }
            readings.push((Instant::now(), server.process.cpu_seconds()?));
            if Instant::now() > until {
                return Err(format!("a client did not end within {time_max:?}"));
            }
            std::thread::sleep(SAMPLE_INTERVAL);
        };
        if !succeeded {
            let lines: Vec<&str> = output.lines().collect();
            return Err(format!("the client failed: {}", lines[lines.len().saturating_sub(3)..].join(" ")));
        }
        let ending = ENDING_SECONDS + cell.connections as f64 / CLOSES_PER_SECOND;
        Ok((share(&readings, self.duration.as_secs_f64(), ending)?, output))
    }
}

/// Returns the arguments that lg and redis-benchmark have in common.
fn options(Cell { size, connections, pipeline, .. }: &Cell) -> String {
    format!("-c {connections} -P {pipeline} -d {} -r {}", size.bytes(), plain::KEYS)
}

/// Computes the server's utilization in the middle of the measured period from readings of its CPU time. The period lasts `counted`
/// seconds, and ends `ending` seconds before the last reading.
fn share(readings: &[(Instant, f64)], counted: f64, ending: f64) -> Result<f64, String> {
    let (last, _) = *readings.last().ok_or("the client exited immediately")?;
    let to = last - Duration::from_secs_f64(ending + counted * (1.0 - MIDDLE) / 4.0);
    let from = to - Duration::from_secs_f64(counted * MIDDLE);
    let inside = |(at, _): &&(Instant, f64)| (from..=to).contains(at);
    let first = readings.iter().find(inside);
    let last = readings.iter().rev().find(inside);
    match (first, last) {
        (Some((from, before)), Some((to, after))) if to > from && after > before => {
            Ok((after - before) / (*to - *from).as_secs_f64())
        }
        _ => Err("the client exited too soon, or the server was idle".to_owned()),
    }
}

fn loadgen_sample(text: &str, time: &str, share: f64) -> Result<Sample, String> {
    let run: Value = serde_json::from_str(text).map_err(|error| format!("run.json: {error}"))?;
    let failures: u64 = run["errors"].as_object().into_iter().flatten().filter_map(|(_, n)| n.as_u64()).sum();
    if failures > 0 {
        return Err(format!("loadgen counted errors: {}", run["errors"]));
    }
    let rate = run["rate"].as_f64().ok_or("run.json has no rate")?;
    let latency_us =
        ["p50", "p99", "p99_9"].map(|name| run["latency_us"][time][name].as_f64().unwrap_or(f64::NAN));
    let why = run["why"].as_str().unwrap_or_default();
    let verdict = run["verdict"].as_str().unwrap_or_default();
    let invalid_reason = (verdict != "VALID").then(|| format!("{verdict}: {why}"));
    Ok(Sample { rate, share, latency_us, invalid_reason })
}

fn lg_sample(output: &str, share: f64) -> Result<Sample, String> {
    let number = |name: &str| {
        let mut pairs = output.split_whitespace().filter_map(|word| word.split_once('='));
        pairs.find(|(key, _)| *key == name).and_then(|(_, value)| value.parse::<f64>().ok())
    };
    let rate = number("rps").ok_or_else(|| format!("unexpected output from lg: {output:?}"))?;
    let latency_us = ["p50us", "p99us", "p999us"].map(|name| number(name).unwrap_or(f64::NAN));
    Ok(Sample { rate, share, latency_us, invalid_reason: None })
}

/// Parses the last CSV row: the rate, then the average, min, p50, p95, p99 and max in milliseconds.
fn benchmark_sample(output: &str, requests: f64, cpu_seconds: f64) -> Result<Sample, String> {
    let wrong = || format!("unexpected output from redis-benchmark: {output:?}");
    let line = output.lines().rfind(|line| line.starts_with("\"GET\"") || line.starts_with("\"SET\""));
    let fields: Vec<f64> =
        line.ok_or_else(wrong)?.split(',').filter_map(|field| field.trim_matches('"').parse().ok()).collect();
    let [rate, _, _, p50, _, p99, _] = fields[..] else { return Err(wrong()) };
    let share = cpu_seconds / (requests / rate);
    Ok(Sample { rate, share, latency_us: [p50 * 1e3, p99 * 1e3, f64::NAN], invalid_reason: None })
}

/// Fails if there is no file at `path`.
pub(crate) fn require_file(path: &Path) -> Result<(), String> {
    if path.is_file() { Ok(()) } else { Err(format!("{} does not exist", path.display())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_output_of_each_client() {
        let text = r#"{"rate": 1e5, "verdict": "INVALID", "why": "slow", "errors": {},
            "latency_us": {"service": {"p50": 400, "p99": 900, "p99_9": 1000}}}"#;
        let sample = loadgen_sample(text, "service", 0.5).expect("failed to parse the client's output");
        assert_eq!((sample.rate, sample.per_cpu_second()), (1e5, 2e5));
        assert_eq!(sample.latency_us, [400.0, 900.0, 1000.0]);
        assert_eq!(sample.invalid_reason.as_deref(), Some("INVALID: slow"));
        let failed = text.replace("{},", "{\"missing\": 2},");
        assert!(
            loadgen_sample(&failed, "service", 0.5)
                .expect_err("a run with errors should have been rejected")
                .contains("missing")
        );

        let output = "rps=187306 p50us=264 p99us=410 p999us=702 max=1 conn_s=0.01 lg_cpu=0.97\n";
        let sample = lg_sample(output, 1.0).expect("failed to parse the client's output");
        assert_eq!((sample.rate, sample.latency_us[2]), (187_306.0, 702.0));
        assert!(lg_sample("thread 'main' panicked", 1.0).is_err());

        let output =
            "\"test\",\"rps\"\n\"GET\",\"90000.0\",\"0.5\",\"0.1\",\"0.4\",\"0.8\",\"0.9\",\"4.4\"\n";
        let sample = benchmark_sample(output, 180_000.0, 1.0).expect("failed to parse the client's output");
        assert_eq!((sample.share, sample.latency_us[0]), (0.5, 400.0));
        assert!(benchmark_sample("Could not connect", 1.0, 1.0).is_err());
    }

    #[test]
    fn utilization_covers_only_the_measured_period() {
        let start = Instant::now();
        // One second of filling at full utilization, then two seconds at half.
        let reading = |step: u32| {
            let seconds = f64::from(step) / 50.0;
            let taken = if seconds < 1.0 { seconds } else { 1.0 + (seconds - 1.0) / 2.0 };
            (start + Duration::from_secs_f64(seconds), taken)
        };
        let readings: Vec<_> = (0..=150).map(reading).collect();
        let share = share(&readings, 2.0, 0.1).expect("there should be enough readings");
        assert!((share - 0.5).abs() < 1e-6, "{share}");
        assert!(super::share(&readings[..2], 2.0, 0.1).is_err());
    }
}
