//! Offers the same request rate to dht on one core and on all cores, and compares CPU time per request, the share of
//! requests that cross cores, and latency.
//!
//! The load generator runs on the last core, which dht also uses when it runs on all cores. The result therefore does
//! not show how dht scales. Instead, it shows the overhead of sharding when one core would be enough.

use super::comparison::cell::{Cell, Operation, Size};
use super::comparison::client::{ClientKind, Clients, Sample, require_file};
use super::process::allowed_cores;
use super::record::{Columns, Results, Table};
use super::rounds::{alternate, figure, median};
use super::server::{Kind, Server};
use clap::Args;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Offered requests per second
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
    /// Number of connections
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
    /// Seconds to measure in each round
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Rounds per case; the median is reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=99))]
    rounds: u64,
    /// The loadgen binary to run instead of the release build
    #[arg(long, value_name = "FILE")]
    loadgen: Option<PathBuf>,
}

/// The result of one measurement, with dht either on one core or on all cores.
struct Round {
    cores: usize,
    sample: Sample,
    hops_per_request: f64,
}

/// Measures dht on one core and on all cores, in alternating rounds.
pub(super) fn measure(root: &Path, dht: &Path, options: &Options) -> Result<Results, String> {
    let cores: Vec<String> = allowed_cores().iter().map(usize::to_string).collect();
    let [first, _, ..] = &cores[..] else {
        return Err("This benchmark needs at least two cores, but only one is available.".to_owned());
    };
    // The load generator shares a core with the server, so it must not poll. Polling would take CPU time away from the server.
    let clients = Clients {
        spins: false,
        rate: Some(options.rate),
        ..Clients::new(root, options.loadgen.as_ref(), options.seconds)
    };
    require_file(&clients.loadgen)?;
    let connections = usize::from(options.connections);
    let cell = Cell { operation: Operation::Get, size: Size::Small, connections, pipeline: 1 };
    let mut rounds = Vec::new();
    for (cores, listed) in alternate(&[(1, first), (cores.len(), &cores.join(","))], options.rounds as usize)
    {
        let round = Round::run(&Server::start(Kind::Dht, dht, listed, &[])?, &clients, &cell, cores)?;
        println!("{}", round.line());
        rounds.push(round);
    }
    let mut remarks = vec![remark(&rounds, cores.len())];
    let doubts = rounds.iter().filter(|round| round.sample.invalid_reason.is_some()).count();
    if doubts > 0 {
        remarks.push(format!(
            "loadgen marked {doubts} of {} rounds as invalid; the JSON has the reasons.",
            rounds.len()
        ));
    }
    Ok(Results {
        name: "dht-cores".to_owned(),
        title: "The same request rate on one core and on all cores".to_owned(),
        method: format!(
            "dht serves uniform GETs of 100,000 keys with 3-byte values on {} connections, at {} requests per second with \
             Poisson arrivals. Each round takes {} s; medians of {} alternating rounds. The load runs on the last core, \
             which the server shares when it uses all cores, so this does not show how it scales. Latency is measured from \
             when a request was due.",
            options.connections, options.rate, options.seconds, options.rounds
        ),
        table: table(&rounds, cores.len()),
        remarks,
        json: json!({"rounds": rounds.iter().map(Round::json).collect::<Vec<_>>()}),
    })
}

impl Round {
    fn run(server: &Server, clients: &Clients, cell: &Cell, cores: usize) -> Result<Self, String> {
        let counted = || {
            let stats = server.client()?.info("stats")?;
            Ok::<_, String>((stats.number("core_hops")?, stats.number("total_commands_processed")?))
        };
        let before = counted()?;
        let sample = clients.run(ClientKind::Loadgen, server, cell)?;
        let after = counted()?;
        let requests = after.1.saturating_sub(before.1).max(1);
        Ok(Self {
            cores,
            sample,
            hops_per_request: after.0.saturating_sub(before.0) as f64 / requests as f64,
        })
    }

    /// Returns the server's CPU time per request, in microseconds.
    fn cost_us(&self) -> f64 {
        1e6 / self.sample.per_cpu_second()
    }

    fn line(&self) -> String {
        let ([p50, p99, _], crossed) = (self.sample.latency_us, self.hops_per_request * 100.0);
        format!(
            "{} core(s): {:.0}/s, {:.2} µs per request, {crossed:.0} % cross cores, p50 {p50:.0} µs, p99 {p99:.0} µs",
            self.cores,
            self.sample.rate,
            self.cost_us()
        )
    }

    fn json(&self) -> Value {
        let Sample { rate, latency_us, invalid_reason, .. } = &self.sample;
        json!({"cores": self.cores, "rate": rate, "processor_us_a_request": self.cost_us(),
            "hops_a_request": self.hops_per_request, "latency_us": latency_us, "doubt": invalid_reason})
    }
}

/// Returns the median of a value over the rounds with this number of cores.
fn median_of(rounds: &[Round], cores: usize, of: impl Fn(&Round) -> f64) -> f64 {
    median(rounds.iter().filter(|round| round.cores == cores).map(of))
}

fn table(rounds: &[Round], all: usize) -> Table {
    let columns: Columns<'_, usize> = &[
        ("cores", &usize::to_string),
        ("requests/s", &|cores| figure(median_of(rounds, *cores, |round| round.sample.rate), 0)),
        ("server's CPU µs per request", &|cores| figure(median_of(rounds, *cores, Round::cost_us), 2)),
        ("cross-core requests", &|cores| {
            format!("{:.1} %", median_of(rounds, *cores, |round| round.hops_per_request) * 100.0)
        }),
        ("p50 µs", &|cores| figure(median_of(rounds, *cores, |round| round.sample.latency_us[0]), 0)),
        ("p99 µs", &|cores| figure(median_of(rounds, *cores, |round| round.sample.latency_us[1]), 0)),
        ("p99.9 µs", &|cores| figure(median_of(rounds, *cores, |round| round.sample.latency_us[2]), 0)),
    ];
    Table::of(&[1, all], columns)
}

fn remark(rounds: &[Round], all: usize) -> String {
    let ratio = median_of(rounds, all, Round::cost_us) / median_of(rounds, 1, Round::cost_us);
    format!("A request costs {ratio:.2} times as much CPU time on {all} cores as on 1.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_the_median_of_each_case() {
        let round = |(cores, cost_us): (usize, f64)| Round {
            cores,
            sample: Sample {
                rate: 100.0,
                share: cost_us / 1e4,
                latency_us: [1.0, 2.0, 3.0],
                invalid_reason: None,
            },
            hops_per_request: (cores as f64 - 1.0) / 2.0,
        };
        let rounds = [(1, 5.0), (2, 9.0), (1, 4.0), (2, 10.0), (1, 50.0), (2, 8.0)].map(round);
        let rows = table(&rounds, 2).rows;
        assert_eq!(rows[0], ["1", "100", "5.00", "0.0 %", "1", "2", "3"]);
        assert_eq!(rows[1][..4], ["2", "100", "9.00", "50.0 %"]);
        let expected = "A request costs 1.80 times as much CPU time on 2 cores as on 1.";
        assert_eq!(remark(&rounds, 2), expected);
    }
}
