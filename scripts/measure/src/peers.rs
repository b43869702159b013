//! `scripts/peers`: compares our programs with other servers, and with other configurations of themselves, on one
//! machine in one run.
//!
//! These benchmarks cover topics that `scripts/bench` omits, such as behaviour at a memory limit and the cost of a request that crosses
//! cores. To keep the comparison fair on a machine with few cores, the server gets one core, the load generator gets another, and all
//! servers get the same requests. Where the load generator must share the server's cores, the report says so and compares the server's CPU
//! time instead of wall-clock time.

mod bench;
pub(crate) mod comparison;
mod cores;
mod eviction;
mod hops;
mod jobs;
mod low_rate;
mod nginx;
mod owners;
mod pages;
pub(crate) mod process;
pub(crate) mod record;
mod resp;
mod rng;
pub(crate) mod rounds;
pub(crate) mod server;
mod wrk;
mod zipf;

use clap::{Args, Subcommand};
use std::path::{Path, PathBuf};

/// Command-line options.
#[derive(Args, Debug)]
pub(crate) struct Options {
    #[command(subcommand)]
    benchmark: Benchmark,
    #[command(flatten)]
    output: record::OutputOptions,
    /// The dht binary to run instead of the release build
    #[arg(long, value_name = "FILE", global = true)]
    program: Option<PathBuf>,
}

#[derive(Subcommand, Debug)]
enum Benchmark {
    /// 1 kB responses per CPU-second: our HTTP server on one core against nginx
    Http(pages::Options),
    /// Jobs: scheduler against beanstalkd and etcd, and its recovery from killed processes
    Jobs(jobs::Options),
    /// Latency and CPU cost at low request rates and when idle: all programs against their peers
    LowRate(low_rate::Options),
    /// Hit ratio and resident memory with allkeys-lru: dht on one core against redis-server
    DhtEviction(eviction::Options),
    /// The same offered rate for dht on one core and on all cores
    DhtCores(cores::Options),
    /// The cost of requests that cross cores and of requests that stay on one core, for dht on all cores
    DhtHops(hops::Options),
}

/// Runs the selected benchmark, prints its table and saves it if requested.
///
/// # Errors
/// Fails if a program is missing, does not start, or sends an unexpected reply.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let dht = options.program.clone().unwrap_or_else(|| root.join("target/release/dht"));
    let (load_before, busy) = (record::load(), options.output.busy()?);
    let mut results = match &options.benchmark {
        Benchmark::Http(args) => pages::measure(root, args)?,
        Benchmark::Jobs(args) => jobs::measure(root, args)?,
        Benchmark::LowRate(args) => {
            options.output.check_partial_run(&args.only)?;
            low_rate::measure(root, args)?
        }
        Benchmark::DhtEviction(args) => eviction::measure(&dht, args)?,
        Benchmark::DhtCores(args) => cores::measure(root, &dht, args)?,
        Benchmark::DhtHops(args) => hops::measure(&dht, args)?,
    };
    results.remarks.splice(0..0, busy);
    let environment = record::Environment::gather(root, &load_before, "scripts/peers");
    options.output.publish(root, &results, &environment, &[])
}
