//! `scripts/balancer`: two experiments on the balancer.
//!
//! `spread` sends 10,000 concurrent requests through the balancer and charts their distribution over the replicas. The experiment is
//! repeated for each of the balancer's hashing schemes (rings) and for each replica count from two to six. `kills` kills or suspends
//! replicas under a steady load, and measures failed requests and the time until a replacement responds. Each replica puts its ID in its
//! responses, so neither experiment has to trust the balancer's own account of which replica served a request.

pub(crate) mod chart;
mod kills;
pub(crate) mod load;
mod process;
mod spread;

use crate::peers::record::{Environment, OutputOptions, load};
use clap::{Args, Subcommand};
use std::path::{Path, PathBuf};

/// Command-line options.
#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(subcommand)]
    experiment: Experiment,
    #[command(flatten)]
    output: OutputOptions,
    /// The balancer binary to run instead of the release build
    #[arg(long, value_name = "FILE", global = true)]
    program: Option<PathBuf>,
}

#[derive(Subcommand, Debug)]
enum Experiment {
    /// Send 10,000 concurrent requests to two to six replicas, with each ring
    Spread(spread::Options),
    /// Kill or suspend replicas under a steady load
    Kills(kills::Options),
}

/// Runs the experiment, prints its table and saves it if requested.
///
/// # Errors
/// Fails if the balancer does not start or the experiment cannot be completed.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let program = options.program.clone().unwrap_or_else(|| root.join("target/release/balancer"));
    let (load_before, busy) = (load(), options.output.busy()?);
    let (mut results, charts) = match &options.experiment {
        Experiment::Spread(args) => spread::measure(&program, args)?,
        Experiment::Kills(args) => (kills::measure(&program, args)?, Vec::new()),
    };
    results.remarks.splice(0..0, busy);
    let environment = Environment::gather(root, &load_before, "scripts/balancer");
    options.output.publish(root, &results, &environment, &charts)
}
