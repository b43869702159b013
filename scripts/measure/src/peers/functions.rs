//! Compares faas with Celery and Redis on no-op functions, with the same tasks and slots in alternating rounds.
//!
//! `scripts/clients/_faas_measure.py` takes the measurements through each system's usual client. This module runs that
//! script and turns its rows into a table of medians.

use super::bench::{number, run_script};
use super::record::{Columns, Results, Table};
use super::rounds::{figure, median};
use clap::Args;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use xtask::venv;

/// The Python packages for the script. Celery's Redis transport needs `packaging` but does not declare it.
const LIBRARIES: &str = "celery==5.7.0\ndill==0.4.1\npackaging==26.4\nredis==8.1.0\nrequests==2.34.2";

#[derive(Args, Debug)]
pub(super) struct Options {
    /// The faas binary to run instead of the release build
    #[arg(long, value_name = "FILE")]
    faas: Option<PathBuf>,
    /// A Python interpreter with celery, redis, dill and requests, instead of the one created under target/
    #[arg(long, value_name = "FILE")]
    python: Option<PathBuf>,
    /// Slot counts to test, separated by commas
    #[arg(long, default_value = "1,2,4")]
    slots: String,
    /// Tasks per measurement
    #[arg(long, default_value_t = 20_000)]
    count: u32,
    /// Number of rounds; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

/// Measures both systems in alternating rounds.
///
/// # Errors
/// Fails if a required program is missing or the script fails.
pub(super) fn measure(root: &Path, args: &Options) -> Result<Results, String> {
    let python = match &args.python {
        Some(python) => python.clone(),
        None => venv::ensure(root, "python-faas-peers", LIBRARIES)?.into(),
    };
    let faas = args.faas.clone().unwrap_or_else(|| root.join("target/release/faas"));
    let mut command = Command::new(python);
    command.arg(root.join("scripts/clients/_faas_measure.py")).arg(faas).arg("celery");
    command
        .args(format!("--slots {} --count {} --rounds {}", args.slots, args.count, args.rounds).split(' '));
    let rows = run_script(&mut command)?;
    Ok(Results {
        name: "faas".to_owned(),
        title: "No-op functions: faas compared with Celery with Redis".to_owned(),
        method: format!(
            "{} tasks per measurement (3,000 for Celery); medians of {} alternating rounds. faas writes a log and runs \
             local workers. Celery's Redis has no persistence, and its workers prefetch 64 tasks. Client, service and \
             slots share the machine.",
            args.count, args.rounds
        ),
        table: table(&rows, &args.slots),
        remarks: Vec::new(),
        json: json!({ "rows": rows }),
    })
}

fn table(rows: &Value, slots: &str) -> Table {
    let cases: Vec<(&str, &str)> =
        slots.split(',').flat_map(|slots| ["faas", "celery"].map(|kind| (slots, kind))).collect();
    let median_of = |(slots, kind): &(&str, &str), what: &str| {
        let is_of = |row: &&Value| row["who"] == *kind && row["slots"].as_u64() == slots.parse().ok();
        let mine = rows.as_array().into_iter().flatten().filter(is_of);
        figure(median(mine.map(|row| number(row, what))), 0)
    };
    let columns: Columns<'_, (&str, &str)> = &[
        ("slots", &|case| case.0.to_owned()),
        ("system", &|case| case.1.to_owned()),
        ("batch, tasks/s", &|case| median_of(case, "batch")),
        ("one by one, tasks/s", &|case| median_of(case, "singly")),
        ("single task p50, µs", &|case| median_of(case, "lone_p50_us")),
        ("single task p99, µs", &|case| median_of(case, "lone_p99_us")),
    ];
    Table::of(&cases, columns)
}
