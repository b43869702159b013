//! The `faas` program: parses the command line and runs the subcommand.

#![forbid(unsafe_code)]

mod help;
mod readiness;
mod restrictions;
mod schedules;
mod serve;
mod trial;
mod worker;

use clap::{Parser, Subcommand};
use cli::doctor::{self, Start};
use cli::options;
use serve::{Dispatcher, Serve};
use worker::{Python, Worker};

/// The number of clients for which `doctor` checks the machine's limits.
const CLIENTS: usize = 1000;

/// Without `--cores`, the service uses at most this many cores, while its slots use all CPUs. Each core has its own worker process, announces
/// its free slots to every other core, and gets only a share of the limits on tasks and results.
const DEFAULT_CORES_MAX: usize = 16;

#[derive(Parser)]
#[command(name = "faas", version = env!("RINGWISE_VERSION"), about = "Register a function, run it on a worker, fetch its result")]
struct Cli {
    #[command(subcommand)]
    what: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Serve in the foreground until SIGTERM
    Serve(Box<Serve>),
    /// Dispatch the tasks in a shared store (--store redis://HOST:PORT) to workers until SIGTERM, without the REST API
    Dispatcher(Box<Dispatcher>),
    /// Connect to a `faas serve` or `faas dispatcher` process and run its tasks until SIGTERM
    Worker(Box<Worker>),
    /// List and edit the schedules of an application's periodic tasks
    #[command(subcommand)]
    Schedules(Box<schedules::Action>),
    /// Check that this machine meets the requirements, run a trial task, and print the command that fixes each problem
    Doctor {
        #[command(flatten)]
        python: Python,
        #[command(flatten)]
        certificates: doctor::Certificates,
    },
}

/// Runs the program and exits.
pub fn main() -> ! {
    let is_server =
        |cli: &Cli| matches!(cli.what, Action::Serve(_) | Action::Dispatcher(_) | Action::Worker(_));
    options::run_servers("faas", &help::HELP, is_server, |cli: Cli| match cli.what {
        Action::Serve(args) => serve::serve(&args),
        Action::Dispatcher(args) => serve::dispatch(&args),
        Action::Worker(args) => worker::work(&args),
        Action::Schedules(action) => schedules::run(*action),
        Action::Doctor { python, certificates } => {
            let mut findings = certificates.findings::<Cli>()?;
            findings.push(restrictions::finding(python));
            reactor::limit_default_cores(DEFAULT_CORES_MAX, None);
            let start = Start::on_all_cores(CLIENTS);
            // The service starts one local worker process per core.
            doctor::show_with_trials(Start { children: start.cores, ..start }, findings)
        }
    })
}
