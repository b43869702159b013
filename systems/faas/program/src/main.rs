//! The `faas` program: parses the command line and runs the subcommand.

use clap::{Parser, Subcommand};
use serve::doctor::{self, Start};
use serve::faas::serve::{Dispatcher, Serve};
use serve::faas::worker::{Python, Worker};
use serve::{faas, options};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(name = "faas", version = options::VERSION, about = "Register a function, run it on a worker, fetch its result")]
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
    /// Check that this machine meets the requirements, run a trial task, and print the command that fixes each problem
    Doctor {
        #[command(flatten)]
        python: Python,
        #[command(flatten)]
        certificates: doctor::Certificates,
    },
}

fn main() -> ! {
    options::run("faas", |cli: Cli| match cli.what {
        Action::Serve(args) => faas::serve::serve(&args),
        Action::Dispatcher(args) => faas::serve::dispatch(&args),
        Action::Worker(args) => faas::worker::work(&args),
        Action::Doctor { python, certificates } => {
            let mut findings = certificates.findings::<Cli>()?;
            findings.push(faas::restrictions::finding_for(python));
            let start = Start::on_all_cores(faas::CLIENTS);
            // The service starts one local worker process per core.
            doctor::show_with(Start { children: start.cores, ..start }, findings)
        }
    })
}
