//! Compares our HTTP server with nginx on a 1 kB response. nginx is measured twice: serving the response from memory,
//! and serving it from a file. Each server runs on one core, and wrk on another.

use super::nginx::nginx;
use super::process::{Process, free_port, pinned, require, split_cores};
use super::record::{Columns, Results, Table, write_all};
use super::rounds::{figure, median, spread};
use super::wrk::{self, BYTES, Runs, Sample, Samples, answers, cost, version};
use crate::named::{Named as _, named};
use clap::Args;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

const SECONDS_QUICK: u64 = 2;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Connection counts to test, in a closed loop
    #[arg(long, value_delimiter = ',', default_values_t = [50, 1000, 10_000], value_parser = clap::value_parser!(u64).range(1..=10_000))]
    connections: Vec<u64>,
    /// Run one round of two seconds
    #[arg(long)]
    quick: bool,
    /// Seconds per run
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=99))]
    rounds: u32,
    /// The server binary to run instead of the release build of the web crate's example `stand`
    #[arg(long, value_name = "FILE")]
    stand: Option<PathBuf>,
}

named! {
    /// The server under test.
    enum ServerKind {
        NginxMemory = "nginx, return",
        NginxFile = "nginx, file",
        Web = "web",
    }
}

/// Measures every server at each connection count.
pub(super) fn measure(root: &Path, options: &Options) -> Result<Results, String> {
    require("nginx", "nginx-light")?;
    let stand = options.stand.clone().unwrap_or_else(|| root.join("target/release/examples/stand"));
    let (core, core_note) = split_cores()?;
    let folder = &root.join("report/peers/nginx");
    write_all(folder, &[("kilobyte.txt", "k".repeat(BYTES))])?;
    let (seconds, rounds) =
        if options.quick { (SECONDS_QUICK, 1) } else { (options.seconds, options.rounds) };
    let runs = Runs { connections: &options.connections, seconds, rounds, spare_descriptors: 200, folder };
    let mut remarks = Vec::new();
    let samples = runs.measure(ServerKind::ALL, &mut remarks, |kind| start(kind, &stand, folder, &core))?;
    for ((connections, kind), all) in &samples {
        let wrong = all.iter().filter(|sample| !sample.errors.is_empty());
        remarks.extend(wrong.map(|sample| format!("{connections} connections, {kind}: {}.", sample.errors)));
    }
    Ok(Results {
        name: "http-peers".to_owned(),
        title: "Serving 1 kB over HTTP, one core each".to_owned(),
        method: format!(
            "One wrk thread sends GETs for {BYTES} bytes over keep-alive connections for {seconds} s. The servers \
             alternate for {rounds} rounds, with a fresh process for each run. The table has the median and range of \
             responses per CPU-second of the server (user and system time from /proc, including connection setup). web is \
             that crate's example `stand`, which responds from memory. nginx is one process without a master or an access \
             log; it responds with `return`, or from a file with sendfile and open_file_cache, and sends a few more \
             headers. wrk is a closed loop, so its latencies omit the waiting time of requests that it did not send. \
             {core_note}. {}. {}.",
            version("nginx"),
            version("wrk"),
        ),
        table: table(&samples),
        remarks,
        json: wrk::json(&samples, "server"),
    })
}

/// Starts a server on `core`, and returns its process, its address and the path to request.
fn start(
    kind: ServerKind,
    stand: &Path,
    folder: &Path,
    core: &str,
) -> Result<(Process, SocketAddr, &'static str), String> {
    let mut command = pinned(core);
    let path = match kind {
        ServerKind::NginxMemory => "/memory",
        ServerKind::NginxFile => "/kilobyte.txt",
        ServerKind::Web => "/kilobyte",
    };
    let (mut server, at) = if kind == ServerKind::Web {
        // The example prints its address as its first line.
        Process::start_ours(stand, command.arg(stand).arg("patient"), "")?
    } else {
        let (at, body) = (free_port()?, "k".repeat(BYTES));
        let server =
            format!("listen {at} backlog=4096; root .; location = /memory {{ return 200 \"{body}\"; }}");
        let files =
            "sendfile on; tcp_nopush on; open_file_cache max=16 inactive=600s; open_file_cache_valid 600s;";
        nginx(&mut command, folder, "pages", &server, files)?;
        (Process::start(kind, &mut command)?, at)
    };
    server.wait_until_ready(|| answers(at, path))?;
    Ok((server, at, path))
}

fn table(samples: &Samples<ServerKind>) -> Table {
    let median_of = |all: &[Sample], of: fn(&Sample) -> f64| figure(median(all.iter().map(of)), 0);
    let share = |one: &Sample| one.cpu_seconds * one.rate / one.requests as f64;
    let columns: Columns<'_, (&(u64, ServerKind), &Vec<Sample>)> = &[
        ("connections", &|(of, _)| of.0.to_string()),
        ("server", &|(of, _)| of.1.to_string()),
        ("responses per CPU-second", &|(of, _)| figure(cost(samples, of.0, of.1), 0)),
        ("lowest to highest", &|(_, all)| spread(all.iter().map(Sample::per_cpu_second))),
        ("ratio to nginx with `return`", &|(of, _)| {
            figure(cost(samples, of.0, of.1) / cost(samples, of.0, ServerKind::NginxMemory), 2)
        }),
        ("responses/s", &|(_, all)| median_of(all, |one| one.rate)),
        ("server CPU utilization", &|(_, all)| figure(median(all.iter().map(share)), 2)),
        ("p50, p99 µs", &|(_, all)| {
            [median_of(all, |one| one.latency_us[0]), median_of(all, |one| one.latency_us[1])].join(", ")
        }),
    ];
    Table::of(&samples.iter().collect::<Vec<_>>(), columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_compared_to_nginx() {
        let sample = |requests| Sample { requests, cpu_seconds: 2.0, ..Sample::default() };
        let samples = Samples::from([
            ((50, ServerKind::Web), vec![sample(300), sample(500), sample(400)]),
            ((50, ServerKind::NginxMemory), vec![sample(100)]),
        ]);
        assert_eq!(table(&samples).rows[1][..5], ["50", "web", "200", "150 to 250", "4.00"]);
    }
}
