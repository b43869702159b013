//! Compares the reactor's way of driving io_uring with the alternatives. The measuring program is
//! `scripts/driver_bench`, a separate workspace, so that the rejected alternatives are not part of Ringwise.

use super::bench::{self, number, text};
use super::record::{Results, Table};
use super::rounds::{distinct, median};
use clap::Args;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The name of the baseline variant.
const BASELINE: &str = "the reactor's";

#[derive(Args, Debug)]
pub(super) struct Options {
    /// Milliseconds per variant and load
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(100..=60_000))]
    milliseconds: u64,
    /// Number of rounds; the median of their ratios is reported
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=99))]
    rounds: u64,
    /// The driver_bench binary to run instead of the release build
    #[arg(long, value_name = "FILE")]
    driver_bench: Option<PathBuf>,
}

/// Runs driver_bench and prints each result as it arrives.
pub(super) fn measure(root: &Path, options: &Options) -> Result<Results, String> {
    let built = || root.join("target/driver_bench/release/driver_bench");
    let program = options.driver_bench.clone().unwrap_or_else(built);
    let (lines, [first, last]) =
        bench::run(&program, options.rounds, ("--milliseconds", options.milliseconds), shown)?;
    Ok(Results {
        name: "driver".to_owned(),
        title: "Ways to use io_uring".to_owned(),
        method: format!(
            "A closed-loop client loads a server that counts requests and replies to each with the same 39 bytes. The baseline is the \
             reactor's variant. It uses multishot receives into 1,024 provided buffers of 16 KiB, and SINGLE_ISSUER with DEFER_TASKRUN. \
             It handles all available completions, and then makes one send system call per connection. Each other variant is named after \
             its difference from the baseline. Throughput is measured in requests per CPU-second of the server thread, and divided by \
             the baseline's throughput in the same round. Each cell shows the median of these ratios over {} rounds of {} ms, with their \
             range in parentheses. Server on core {first}, load on core {last}.",
            options.rounds, options.milliseconds
        ),
        table: Table { columns: vec!["variant", "50", "50 × 16", "1,000", "9,000"], rows: rows(&lines) },
        remarks: Vec::new(),
        json: json!({ "lines": lines }),
    })
}

fn shown(line: &Value) -> String {
    let (rate, p99) = (number(line, "requests_per_processor_second"), number(line, "p99_ns") / 1e3);
    let (connections, pipeline) = (&line["connections"], &line["pipeline"]);
    format!("{connections} × {pipeline}, {}: {rate:.0} per CPU-second, p99 {p99:.0} µs", text(line, "way"))
}

/// Builds one row per variant and one column per load. Each cell summarizes the per-round ratios to the baseline.
fn rows(lines: &[Value]) -> Vec<Vec<String>> {
    let load = |line: &Value| (line["connections"].clone(), line["pipeline"].clone());
    let loads = distinct(lines.iter().map(load));
    let cell = |way: &str, of: &(Value, Value)| {
        let all = |way: &str| {
            let all = lines.iter().filter(|line| line["way"] == way && load(line) == *of);
            all.map(|line| number(line, "requests_per_processor_second")).collect::<Vec<f64>>()
        };
        // For this load, each round has one result per variant, so the two lists are aligned by round.
        let mut ratios: Vec<f64> =
            all(way).iter().zip(all(BASELINE)).map(|(own, baseline)| own / baseline).collect();
        ratios.sort_by(f64::total_cmp);
        match ratios[..] {
            [] => "–".to_owned(),
            [one] => format!("{one:.2}"),
            [lowest, .., highest] => {
                format!("{:.2} ({lowest:.2} to {highest:.2})", median(ratios.iter().copied()))
            }
        }
    };
    let ways = distinct(lines.iter().map(|line| text(line, "way"))).into_iter();
    ways.map(|way| [way.clone()].into_iter().chain(loads.iter().map(|load| cell(&way, load))).collect())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variants_are_compared_within_each_round() {
        let line = |way: &str, round: u64, rate: f64| {
            json!({"way": way, "round": round, "connections": 50, "pipeline": 1,
                "requests_per_processor_second": rate, "p99_ns": 9000})
        };
        // The machine runs at half speed in the second round, and the variants tie in the third.
        let rates = [(0, 100.0, 110.0), (1, 50.0, 60.0), (2, 100.0, 100.0)];
        let of_round =
            |(round, baseline, other)| [line(BASELINE, round, baseline), line("other", round, other)];
        let lines: Vec<Value> = rates.into_iter().flat_map(of_round).collect();
        assert_eq!(rows(&lines), [[BASELINE, "1.00 (1.00 to 1.00)"], ["other", "1.10 (1.00 to 1.20)"]]);
        assert_eq!(bench::read("{}"), None);
    }
}
