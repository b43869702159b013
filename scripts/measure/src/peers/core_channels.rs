//! Compares the reactor's channels between cores with those of other libraries. The measuring program, `scripts/hop_bench`, is a separate
//! workspace, so that Ringwise does not depend on those libraries.

use super::bench::{self, number, text};
use super::record::{Columns, Results, Table};
use super::rounds::{distinct, figure, median};
use clap::Args;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Seconds per channel and load
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=60))]
    seconds: u64,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=99))]
    rounds: u64,
    /// The hop_bench binary to run instead of the release build
    #[arg(long, value_name = "FILE")]
    hop_bench: Option<PathBuf>,
}

/// Runs hop_bench and prints each result as it arrives.
pub(super) fn measure(root: &Path, options: &Options) -> Result<Results, String> {
    let built = || root.join("target/hop_bench/release/hop_bench");
    let program = options.hop_bench.clone().unwrap_or_else(built);
    let (lines, [first, last]) = bench::run(&program, options.rounds, ("--seconds", options.seconds), shown)?;
    Ok(Results {
        name: "hops".to_owned(),
        title: "Messages between cores".to_owned(),
        method: format!(
            "Two pinned threads exchange a 64-byte request and its reply in a closed loop. Every channel carries the same \
             envelopes, written by rkyv and read in place. Each measurement takes {} s; medians of {} alternating rounds. \
             Polling uses a whole core, so compare polled channels only with each other. The reactor's lanes batch the \
             messages of one event loop turn, so with many in flight they batch even where the others send one by one. \
             Cores {first} and {last}.",
            options.seconds, options.rounds
        ),
        table: table(&lines),
        remarks: Vec::new(),
        json: json!({ "lines": lines }),
    })
}

fn shown(line: &Value) -> String {
    format!(
        "{}: {} in flight in batches of {}: {:.0}/s, p50 {:.2} µs, p99 {:.2} µs",
        text(line, "way"),
        line["in_flight"],
        line["batch"],
        number(line, "messages_per_second"),
        number(line, "p50_ns") / 1e3,
        number(line, "p99_ns") / 1e3
    )
}

/// Builds one row per channel: the round-trip time with one message in flight, then the rates under heavier loads.
fn table(lines: &[Value]) -> Table {
    let median_of = |way: &str, in_flight: u64, batch: u64, of: &str| {
        let is_of =
            |line: &&Value| line["way"] == way && line["in_flight"] == in_flight && line["batch"] == batch;
        median(lines.iter().filter(is_of).map(|line| number(line, of)))
    };
    let millions = |rate: f64| figure(rate / 1e6, 2) + if rate.is_nan() { "" } else { "M" };
    let columns: Columns<'_, String> = &[
        ("channel", &String::clone),
        ("round trip p50 µs, one in flight", &|way| figure(median_of(way, 1, 1, "p50_ns") / 1e3, 2)),
        ("p99 µs", &|way| figure(median_of(way, 1, 1, "p99_ns") / 1e3, 2)),
        ("messages/s, 1,024 in flight", &|way| millions(median_of(way, 1024, 1, "messages_per_second"))),
        ("messages/s, 1,024 in flight in batches of 32", &|way| {
            millions(median_of(way, 1024, 32, "messages_per_second"))
        }),
    ];
    Table::of(&distinct(lines.iter().map(|line| text(line, "way"))), columns)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_the_median_per_channel_and_load() {
        let line = |way: &str, load: (u64, u64), rate: f64| {
            json!({"way": way, "round": 0, "in_flight": load.0, "batch": load.1,
                "messages_per_second": rate, "p50_ns": rate / 1000.0, "p99_ns": 9000})
        };
        let mut lines = [3e6, 1e6, 2e6].map(|rate| line("b", (1024, 1), rate)).to_vec();
        lines.push(line("a", (1, 1), 5e5));
        assert_eq!(table(&lines).rows, [["b", "–", "–", "2.00M", "–"], ["a", "0.50", "9.00", "–", "–"]]);
        assert_eq!(bench::read(&lines[0].to_string()).as_ref(), Some(&lines[0]));
        assert_eq!(bench::read("{}"), None);
    }
}
