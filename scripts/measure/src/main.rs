//! Benchmarks, scaling runs and flame graphs.
//!
//! Each subcommand has a script of the same name in `scripts/`, which is the usual way to run it. The plain
//! `scripts/test` does not build this crate; `scripts/test all` lints it and runs its tests.

#![forbid(unsafe_code)]

mod balancer;
mod bench;
mod flamegraph;
mod named;
mod peers;
mod scale;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

#[derive(Parser)]
#[command(name = "measure", about = "Measures the Ringwise programs")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Measure how a system scales over several nodes (scripts/scale)
    Scale(Box<scale::Options>),
    /// Compare the programs with other servers, or with other configurations of themselves (scripts/peers)
    Peers(Box<peers::Options>),
    /// Measure how the balancer distributes requests and recovers from failed replicas (scripts/balancer)
    Balancer(Box<balancer::Options>),
    /// Run the stall experiment of loadgen (scripts/bench --only stall)
    Bench(bench::Options),
    /// Profile a server under load and draw a flame graph (scripts/flamegraph)
    Flamegraph(Box<flamegraph::Options>),
}

fn main() -> ExitCode {
    let root = xtask::root();
    let done = match Cli::parse().task {
        Task::Scale(options) => scale::run(&root, &options),
        Task::Peers(options) => peers::run(&root, &options),
        Task::Balancer(options) => balancer::run(&root, &options),
        Task::Bench(options) => bench::run(&root, &options),
        Task::Flamegraph(options) => flamegraph::run(&root, &options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}
