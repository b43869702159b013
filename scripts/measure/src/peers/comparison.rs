//! Compares dht with redis-server, memcached and minimal io_uring and epoll servers. Each server runs on one core, and
//! the client on another.
//!
//! Each workload is called a cell. Within a cell the servers alternate, with a fresh process for each run. The servers
//! are compared by the number of requests that they answer per second of their own CPU time.

pub(crate) mod cell;
pub(crate) mod client;
mod outcome;
mod plain;

use super::process::{require, split_cores};
use super::record::{self, Environment, OutputOptions, Results};
use super::rounds::alternate;
use super::server::{Kind, Server};
use cell::Cell;
use clap::Args;
use client::{ClientKind, Clients};
use outcome::{Measurement, Outcomes};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The measured duration of a run. Shorter runs are imprecise, because CPU time is counted in units of 10 ms.
const SECONDS: u64 = 5;
const SECONDS_QUICK: u64 = 2;
/// The estimated time to start and stop a server.
const SERVER_SECONDS: f64 = 0.5;
/// Descriptors that a program needs besides its connections.
const SPARE_DESCRIPTORS: u64 = 200;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Run only the cells whose names have these parts, such as 50x16/get/small, get/small or 10000x1
    #[arg(long, value_name = "CELL", value_delimiter = ',')]
    only: Vec<String>,
    /// Measure each cell for two seconds instead of five
    #[arg(long)]
    quick: bool,
    /// Seconds to measure each cell
    #[arg(long, conflicts_with = "quick", value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: Option<u64>,
    /// Rounds per cell; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// Servers to measure; the first is the baseline
    #[arg(long, value_enum, value_delimiter = ',')]
    #[arg(default_values_t = [Kind::Redis, Kind::Memcached, Kind::BareUring, Kind::BareEpoll, Kind::Dht])]
    servers: Vec<Kind>,
    /// Clients that generate the load
    #[arg(long, value_enum, value_delimiter = ',')]
    #[arg(default_values_t = [ClientKind::Loadgen, ClientKind::Lg, ClientKind::RedisBenchmark, ClientKind::Plain])]
    by: Vec<ClientKind>,
    /// The directory of the minimal servers kv_uring and kv_epoll and their client lg; without this option, all three
    /// are skipped
    #[arg(long, value_name = "DIR")]
    bare: Option<PathBuf>,
    /// The loadgen binary to run instead of the release build
    #[arg(long, value_name = "FILE")]
    loadgen: Option<PathBuf>,
}

/// The measurements to run, and their settings.
struct Plan {
    dht: PathBuf,
    clients: Clients,
    server_core: String,
    core_note: String,
    rounds: u32,
    first: Kind,
    /// The measurements, in execution order. All rounds of a cell run together.
    measurements: Vec<Measurement>,
    busy: Option<String>,
}

/// Runs all measurements. Results are saved after each cell, so an interrupted run keeps its completed cells.
pub(super) fn run(
    root: &Path,
    dht: &Path,
    output: &OutputOptions,
    options: &Options,
    load_before: &str,
    busy: Option<String>,
) -> Result<(), String> {
    busy.iter().for_each(|busy| println!("{busy}"));
    let plan = Plan::new(root, dht, options, busy)?;
    println!("{}", plan.expected_time());
    let environment = || Environment::gather(root, load_before, "scripts/peers");
    let saved_folder = output.folder(root, "dht-peers");
    let mut outcomes = Outcomes::new(plan.first);
    // A saved run can be extended by later partial runs at the same commit. An unsaved run always starts empty.
    let kept =
        saved_folder.as_deref().map(|folder| output.run_to_extend(folder, &environment(), &options.only));
    let before = kept.transpose()?.flatten();
    if let Some(before) = &before {
        plan.join(&before["result"], &mut outcomes)?;
    }
    let environment = || environment().after(before.as_ref());
    let folder = saved_folder.unwrap_or_else(|| root.join("report/peers/dht"));
    let began = Instant::now();
    for measurements in plan.measurements.chunk_by(|one, other| (one.cell, one.by) == (other.cell, other.by))
    {
        for measurement in alternate(measurements, plan.rounds as usize) {
            plan.measure(measurement, &mut outcomes);
        }
        record::save(&folder, &plan.results(&outcomes), &environment())?;
    }
    if outcomes.samples.is_empty() {
        return Err("No cell was measured; see the errors above.".to_owned());
    }
    println!("\n{}", record::markdown(&plan.results(&outcomes), &environment()));
    println!("Done after {:.0} s.", began.elapsed().as_secs_f64());
    output.keep(root, &folder, &[])
}

impl Plan {
    /// Builds the plan, and checks all prerequisites up front so that a long run does not fail halfway.
    fn new(root: &Path, dht: &Path, options: &Options, busy: Option<String>) -> Result<Self, String> {
        let cells = Cell::chosen(&options.only)?;
        let seconds = options.seconds.unwrap_or(if options.quick { SECONDS_QUICK } else { SECONDS });
        let (server_core, core_note) = split_cores()?;
        let mut plan = Self {
            dht: dht.to_path_buf(),
            clients: Clients {
                bare: options.bare.clone(),
                ..Clients::new(root, options.loadgen.as_ref(), seconds)
            },
            server_core,
            core_note,
            rounds: options.rounds,
            first: Kind::Redis,
            measurements: Vec::new(),
            busy,
        };
        let mut kinds = Vec::new();
        for &kind in &options.servers {
            if plan.is_available(kind)? {
                kinds.push(kind);
            }
        }
        plan.first = *kinds.first().ok_or("No server to measure: the minimal servers need --bare DIR.")?;
        let mut clients = options.by.clone();
        if options.bare.is_none() && clients.contains(&ClientKind::Lg) {
            println!("Skipping lg: --bare DIR was not given.");
            clients.retain(|by| *by != ClientKind::Lg);
        }
        clients.iter().try_for_each(|by| plan.clients.require(*by))?;
        let descriptors = record::descriptors();
        for cell in cells {
            if cell.connections as u64 + SPARE_DESCRIPTORS > descriptors {
                println!("Skipping {cell}: the open file limit is {descriptors} (ulimit -n).");
                continue;
            }
            for &by in &clients {
                let can = kinds.iter().filter(|kind| by.can(**kind, &cell));
                plan.measurements.extend(can.map(|kind| Measurement { cell, by, kind: *kind }));
            }
        }
        Ok(plan)
    }

    /// Copies the results of an earlier run into `outcomes`, except for the cells that this run measures again.
    fn join(&self, before: &Value, outcomes: &mut Outcomes) -> Result<(), String> {
        let now = self.with_settings(outcomes.json());
        if ["seconds", "rounds", "first"].iter().any(|setting| before[setting] != now[setting]) {
            let why = "The saved run has a different duration, number of rounds or first server. Use the same settings, or \
                       move the saved run away.";
            return Err(why.to_owned());
        }
        let is_repeated =
            |of: &Measurement| self.measurements.iter().any(|new| (new.cell, new.by) == (of.cell, of.by));
        let count = outcomes.join(before, is_repeated);
        println!("Keeping {count} saved samples of other cells.");
        Ok(())
    }

    /// Returns the path to pass to `Server::start`, or `None` if the server needs `--bare` and that option was not
    /// given.
    fn program(&self, kind: Kind) -> Option<PathBuf> {
        match kind {
            Kind::BareUring | Kind::BareUringSpinning => Some(self.clients.bare.as_ref()?.join("kv_uring")),
            Kind::BareEpoll => Some(self.clients.bare.as_ref()?.join("kv_epoll")),
            Kind::Dht | Kind::DhtSpinning | Kind::Redis | Kind::Memcached => Some(self.dht.clone()),
        }
    }

    fn is_available(&self, kind: Kind) -> Result<bool, String> {
        match (kind, self.program(kind)) {
            (Kind::Redis | Kind::Memcached, _) => require(&kind.to_string(), &kind.to_string())?,
            (_, Some(program)) => client::require_file(&program)?,
            (_, None) => {
                println!("Skipping {kind}: --bare DIR was not given.");
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Describes the number of runs and their estimated duration.
    fn expected_time(&self) -> String {
        let once = self.measurements.iter().map(|of| self.clients.expected_time(&of.cell).as_secs_f64());
        let minutes = once.map(|once| once + SERVER_SECONDS).sum::<f64>() * f64::from(self.rounds) / 60.0;
        let (runs, seconds) =
            (self.measurements.len() * self.rounds as usize, self.clients.duration.as_secs());
        format!("{runs} runs of {seconds} s, about {minutes:.0} minutes in all.")
    }

    /// Performs one run and records its sample or its failure.
    fn measure(&self, of: Measurement, outcomes: &mut Outcomes) {
        let program = self.program(of.kind).unwrap_or_default();
        let server = Server::start(of.kind, &program, &self.server_core, &[]);
        match server.and_then(|server| self.clients.run(of.by, &server, &of.cell)) {
            Ok(sample) => {
                println!(
                    "{of}: {:.0} requests per CPU-second, {:.0}/s, {} µs{}",
                    sample.per_cpu_second(),
                    sample.rate,
                    outcome::latencies(sample.latency_us),
                    sample
                        .invalid_reason
                        .as_ref()
                        .map(|invalid_reason| format!(", {invalid_reason}"))
                        .unwrap_or_default()
                );
                outcomes.samples.entry(of).or_default().push(sample);
            }
            Err(why) => {
                println!("{of}: FAILED: {why}");
                outcomes.failures.insert(format!("{of}: {why}"));
            }
        }
    }

    fn results(&self, outcomes: &Outcomes) -> Results {
        let failures = outcomes.failures.iter().map(|failure| format!("Failed: {failure}"));
        Results {
            name: "dht-peers".to_owned(),
            title: "dht and its peers, one core each".to_owned(),
            method: format!(
                "The servers alternate, with a fresh process for each run and no persistence. There are {} keys of 16 \
                 bytes. Each run is measured for {} s, in {} rounds. The table has the median and range of requests per \
                 CPU-second of the server (user and system time of all its threads, from /proc). The mix is nine reads per \
                 write, with zipfian keys (θ 0.99). loadgen, lg and redis-benchmark use RESP. The plain client also \
                 supports memcached's text protocol, and reports latency only for a single connection. {}.",
                plain::KEYS,
                self.clients.duration.as_secs(),
                self.rounds,
                self.core_note
            ),
            table: outcomes.table(),
            remarks: self.busy.iter().cloned().chain(failures).collect(),
            json: self.with_settings(outcomes.json()),
        }
    }

    /// Adds the duration and the number of rounds to `json`. A later partial run can extend the saved run only if it
    /// has the same settings.
    fn with_settings(&self, mut json: Value) -> Value {
        json["seconds"] = self.clients.duration.as_secs().into();
        json["rounds"] = self.rounds.into();
        json
    }
}
