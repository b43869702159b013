//! Compares the scheduler's job submission with beanstalkd and etcd, and measures its recovery from killed processes.
//!
//! `scripts/benchmarks/scheduler_measure.py` takes the measurements through each system's usual interface. This module
//! runs that script and turns its rows into a table.

use super::bench::{number, run_script, text};
use super::process::require;
use super::record::{Columns, Results, Table};
use super::rounds::{distinct, median};
use crate::named::named;
use clap::{Args, ValueEnum};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

const MEBIBYTE: f64 = 1_048_576.0;

#[derive(Args, Debug)]
pub(super) struct Options {
    /// The measurement to run
    #[arg(value_enum, default_value_t = Measure::Submits)]
    measure: Measure,
    /// The scheduler binary to run instead of the release build
    #[arg(long, value_name = "FILE")]
    scheduler: Option<PathBuf>,
    /// The loadgen binary to run instead of the release build
    #[arg(long, value_name = "FILE")]
    loadgen: Option<PathBuf>,
    /// Number of kills for `workers` and `leaders`, or of jobs for `alone`
    #[arg(long, default_value_t = 50)]
    times: u32,
    /// Rounds for `submits`; the median is reported
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Seconds per measurement for `submits`
    #[arg(long, default_value_t = 5)]
    seconds: u32,
    /// Connection counts for `submits`, separated by commas
    #[arg(long, default_value = "1,50,500")]
    connections: String,
    /// Number of jobs for `many`
    #[arg(long, default_value_t = 1_000_000)]
    count: u32,
}

named! {
    /// A measurement, with the name that the script uses for it.
    #[derive(ValueEnum)]
    enum Measure {
        /// Durable submissions per second, against beanstalkd -f 0 and etcd
        Submits = "submits",
        /// Time from killing a worker until its job runs elsewhere
        Workers = "workers",
        /// Time from killing the leader until the next acknowledgement
        Leaders = "leaders",
        /// Latency for one client: until a majority of three nodes acknowledges a job, and until the result of the job
        /// `true` is available
        Alone = "alone",
        /// Memory, log size, compaction and restart time with many finished jobs
        Many = "many",
        /// A burst of jobs on workers of different capacities
        Burst = "burst",
    }
}

/// Runs the selected measurement.
///
/// # Errors
/// Fails if a required program is missing or the script fails.
pub(super) fn measure(root: &Path, args: &Options) -> Result<Results, String> {
    if args.measure == Measure::Submits {
        require("beanstalkd", "beanstalkd")?;
        require("etcd", "etcd-server")?;
    }
    let release = |name: &str| root.join("target/release").join(name);
    let Options { measure, times, rounds, seconds, connections, count, .. } = args;
    let mut command = Command::new("python3");
    command.arg(root.join("scripts/benchmarks/scheduler_measure.py"));
    command.arg(args.scheduler.clone().unwrap_or_else(|| release("scheduler"))).arg(measure.to_string());
    command.arg("--loadgen").arg(args.loadgen.clone().unwrap_or_else(|| release("loadgen")));
    command.args(["--connections", connections]);
    command.args(format!("--times {times} --rounds {rounds} --seconds {seconds} --count {count}").split(' '));
    let output = run_script(&mut command)?;
    let (title, method) = description(*measure);
    let method = method.replace("{connections}", connections).replace("{seconds}", &seconds.to_string());
    let (table, remarks) = match measure {
        Measure::Submits => submits(&output),
        Measure::Workers | Measure::Leaders | Measure::Alone => (spans(&output), Vec::new()),
        Measure::Many => (many(&output), Vec::new()),
        Measure::Burst => burst(&output),
    };
    Ok(Results {
        name: format!("scheduler-{measure}"),
        title: title.replace("{count}", &count.to_string()),
        method: method.replace("{rounds}", &rounds.to_string()),
        table,
        remarks,
        json: output,
    })
}

/// Returns the title and the description of the method, with placeholders for option values.
const fn description(measure: Measure) -> (&'static str, &'static str) {
    match measure {
        Measure::Submits => (
            "Acknowledged durable submissions: scheduler compared with beanstalkd and etcd",
            "Closed loops of {connections} connections, {seconds} s each. The systems alternate for {rounds} rounds, each \
             with fresh processes and an empty directory on the same disk; values are medians. The scheduler receives a \
             job that fits no worker, and acknowledges it once a majority of the nodes has it on disk. beanstalkd receives \
             a put of the same bytes and syncs each one (-f 0). etcd receives a put of the same bytes through its gateway. \
             Requests go to the scheduler's leader and to etcd's first member. Servers and load share the machine. The \
             client is loadgen, except for beanstalkd, which does not use HTTP and gets a small epoll client.",
        ),
        Measure::Workers => (
            "A worker killed by SIGKILL",
            "With `scheduler up --workers 3`, a worker is killed while it runs a job. Time is measured from just before \
             the signal until the job's program starts on another worker, by the program's own clock reading.",
        ),
        Measure::Leaders => (
            "A leader killed by SIGKILL",
            "With `scheduler up --workers 3`, the leader is killed. A job is immediately sent to a surviving node, and \
             retried while it is refused. Time is measured from just before the signal until the acknowledgement.",
        ),
        Measure::Alone => (
            "One job at a time",
            "Three nodes, and one client with one connection to the leader. The client submits `true` and polls for its \
             result every half millisecond. An acknowledgement means that the job is on two of three disks.",
        ),
        Measure::Many => (
            "{count} finished jobs",
            "Three nodes share one machine and one disk. Each of 32 clients submits jobs that fit no worker and cancels \
             them. The nodes retain 50,000 finished jobs and compact the log every 20,000 entries. Finally, all nodes are \
             stopped and restarted.",
        ),
        Measure::Burst => (
            "A burst of 1,000 jobs on workers of different capacities",
            "`scheduler up --workers 3 --node-resources 1:8192,1:2048,2:4096,4:8192` (the first node leads). Ten clients \
             submit 100 jobs each. A job sleeps for 0.2 s and declares a quarter of a CPU and 32 MiB.",
        ),
    }
}

fn submits(output: &Value) -> (Table, Vec<String>) {
    let all = || output.as_array().into_iter().flatten();
    let of = |(connections, kind): &(u64, String)| {
        all().filter(|row| row["connections"] == *connections && row["who"] == *kind).collect::<Vec<&Value>>()
    };
    let median_of =
        |case: &(u64, String), name: &str| median(of(case).into_iter().map(|row| number(row, name)));
    let columns: Columns<'_, (u64, String)> = &[
        ("connections", &|case| case.0.to_string()),
        ("system", &|case| case.1.clone()),
        ("submits/s", &|case| format!("{:.0}", median_of(case, "rate"))),
        ("ratio to beanstalkd", &|case| {
            format!(
                "{:.2}",
                median_of(case, "rate") / median_of(&(case.0, "beanstalkd -f 0".to_owned()), "rate")
            )
        }),
        ("p50 ms", &|case| format!("{:.2}", median_of(case, "p50_ms"))),
        ("p99 ms", &|case| format!("{:.2}", median_of(case, "p99_ms"))),
        ("CPU s", &|case| format!("{:.1}", median_of(case, "cpu_seconds"))),
        ("doubts", &|case| doubts(&of(case))),
    ];
    let cases = all().map(|row| (row["connections"].as_u64().unwrap_or_default(), text(row, "who")));
    let remark = "The doubts column has loadgen's reasons for marking a run invalid. A stalled machine means that the \
                  servers and the load competed for CPUs, so quote ratios and not times.";
    (Table::of(&distinct(cases), columns), vec![remark.to_owned()])
}

/// Lists each distinct reason for which a run was marked invalid, without its numbers.
fn doubts(rows: &[&Value]) -> String {
    let reasons = rows.iter().filter(|row| row["verdict"] != "VALID").filter_map(|row| row["why"].as_str());
    let all: BTreeSet<&str> =
        reasons.flat_map(|why| why.split("; ")).filter_map(|why| why.split(':').next()).collect();
    if all.is_empty() { "none".to_owned() } else { all.into_iter().collect::<Vec<_>>().join(", ") }
}

fn spans(output: &Value) -> Table {
    let columns: Columns<'_, Value> = &[
        ("measurement", &|row| text(row, "what")),
        ("samples", &|row| row["ms"]["times"].to_string()),
        ("p50 ms", &|row| row["ms"]["p50"].to_string()),
        ("p90 ms", &|row| row["ms"]["p90"].to_string()),
        ("p99 ms", &|row| row["ms"]["p99"].to_string()),
        ("max ms", &|row| row["ms"]["most"].to_string()),
    ];
    Table::of(output.as_array().map_or(std::slice::from_ref(output), Vec::as_slice), columns)
}

fn many(output: &Value) -> Table {
    let mebibytes = |row: &Value, name: &str| {
        let each = row[name].as_array().into_iter().flatten();
        each.map(|bytes| format!("{:.0}", bytes.as_f64().unwrap_or(f64::NAN) / MEBIBYTE))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let columns: Columns<'_, Value> = &[
        ("when", &|row| match row["restart_leads_s"].as_f64() {
            None => format!("{:.0} s", number(row, "seconds")),
            Some(leads) => {
                let ready = number(row, "restart_ready_s");
                format!("restart: ready after {ready:.2} s, leader elected after {leads:.2} s")
            }
        }),
        ("entries applied", &|row| format!("{:.0}", number(row, "applied"))),
        ("finished jobs retained", &|row| format!("{:.0}", number(row, "ended"))),
        ("ledger, MiB", &|row| format!("{:.0}", number(row, "ledger_bytes") / MEBIBYTE)),
        ("resident, MiB per node", &|row| mebibytes(row, "resident_bytes")),
        ("on disk, MiB per node", &|row| mebibytes(row, "disk_bytes")),
    ];
    Table::of(output.as_array().map(Vec::as_slice).unwrap_or_default(), columns)
}

fn burst(output: &Value) -> (Table, Vec<String>) {
    let (accepted, all) = (number(output, "accepted_s"), number(output, "all_s"));
    let remarks = vec![
        format!("All were acknowledged after {accepted:.2} s and had finished after {all:.1} s."),
        format!("A job that declares 64 MiB and allocates 1 GB was stopped: {}", output["hungry"]),
    ];
    let columns: Columns<'_, Value> = &[
        ("worker", &|row| text(row, "worker")),
        ("CPUs", &|row| row["cpu"].to_string()),
        ("MiB", &|row| row["memory_mb"].to_string()),
        ("jobs", &|row| row["ran"].to_string()),
    ];
    (Table::of(output["rows"].as_array().map(Vec::as_slice).unwrap_or_default(), columns), remarks)
}
