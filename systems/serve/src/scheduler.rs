//! The program `scheduler`: options, and what starts from them.
//!
//! `up` runs a whole cluster on one machine: the client page in this process, every node in a process of its own.
//! `node`, `log` and `client` run one role each, so that a cluster spreads over machines; the other words talk to one.

mod cluster;
mod commands;
mod load_monitor;
mod node;
mod up;

use crate::doctor::{self, Start};
use crate::ports::Guard;
use crate::{options, values};
use clap::{Args, Parser, Subcommand};
use scheduler::CrashPoint;
use std::path::PathBuf;
use std::time::Duration;

/// Clients for which `doctor` asks whether the machine can.
const CLIENTS: usize = 1000;

/// Workers of a cluster on one machine, where nobody says how many.
const WORKERS: u16 = 3;

/// Where the client page is, when nobody says otherwise.
const CLIENT_PORT: u16 = 3001;

#[derive(Parser)]
#[command(
    name = "scheduler",
    version = options::VERSION,
    about = "A leader, workers, and no job lost when they die",
    after_help = "Try: scheduler up --workers 3, then open http://127.0.0.1:3001/"
)]
struct Cli {
    #[command(subcommand)]
    what: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Run a whole cluster on this machine until SIGTERM: nodes, event log, client page
    Up(Box<up::Up>),
    /// Run one node that can lead and work
    Node(Box<node::NodeOptions>),
    /// Run the event log: it votes and collects the logs of all nodes, but runs no jobs
    Log(Box<node::NodeOptions>),
    /// Run the client page
    Client(Box<up::ClientOptions>),
    /// Send a job: a program text in a file, or on standard input with -
    Submit(commands::Submit),
    /// List jobs, the newest first
    List(commands::List),
    /// Print the result of a job, or follow what it prints
    Result(commands::Output),
    /// Show one job with its whole history
    Show(commands::Job),
    /// Cancel a job
    Cancel(commands::Job),
    /// Run a failed, dead or cancelled job again
    Retry(commands::Job),
    /// List the nodes
    Nodes(commands::Nodes),
    /// Print the logs of all nodes, or what one job prints
    Logs(commands::Logs),
    /// Check this machine's requirements, and print the command that fixes each problem
    Doctor,
    /// Print the load of this machine, twice a second
    #[command(hide = true)]
    Sense,
}

/// What a node can be told, alone or by `up`.
#[derive(Args, Clone, Debug)]
struct Work {
    /// Processors that a node may give to jobs [default: twice those of the machine, and at least 4]
    #[arg(long, env = "RINGWISE_CPU", value_name = "CPUS")]
    cpu: Option<f64>,
    /// Memory that a node may give to jobs, in MiB [default: that of the machine, shared by the nodes on it]
    #[arg(long, env = "RINGWISE_MEMORY_MB", value_name = "MIB")]
    memory_mb: Option<u64>,
    /// How long the result of a job is kept
    #[arg(long, env = "RINGWISE_RESULT_TTL", default_value = "24h", value_parser = values::span)]
    result_ttl: Duration,
    /// Write a snapshot after this many log entries, and drop the entries before it
    #[arg(
        long,
        alias = "keep-every",
        env = "RINGWISE_SNAPSHOT_EVERY",
        default_value_t = 20_000,
        value_name = "COUNT"
    )]
    snapshot_every: u64,
    /// Kill the first node that reaches this step of a job: for tests
    #[arg(long, value_name = "POINT", value_parser = point)]
    crash: Option<CrashPoint>,
    /// File of tokens, one per line. Clients must send one of them: Authorization: Bearer TOKEN
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// Run jobs as the node's user even with --auth-file. They can then read the tokens
    #[arg(long, env = "RINGWISE_ALLOW_UNRESTRICTED")]
    allow_unrestricted: bool,
}

fn point(text: &str) -> Result<CrashPoint, String> {
    CrashPoint::parse(text).ok_or_else(|| {
        let known: Vec<&str> = CrashPoint::ALL.iter().map(|point| point.name()).collect();
        format!("one of {}", known.join(", "))
    })
}

impl Work {
    /// Programs of strangers would run here: more than data is at stake.
    fn guard(&self) -> Guard {
        Guard::Token(self.auth_file.is_some())
    }
}

/// The whole program.
pub fn main() -> ! {
    options::run("scheduler", |typed: Cli| match typed.what {
        Action::Up(asked) => up::up(&asked),
        Action::Node(asked) => node::run(&asked, scheduler::NodeKind::Server),
        Action::Log(asked) => node::run(&asked, scheduler::NodeKind::Log),
        Action::Client(asked) => up::client(&asked),
        Action::Submit(asked) => commands::submit(&asked),
        Action::List(asked) => commands::list(&asked),
        Action::Result(asked) => commands::result(&asked),
        Action::Show(asked) => commands::show(&asked),
        Action::Cancel(asked) => commands::change(&asked, "cancel"),
        Action::Retry(asked) => commands::change(&asked, "retry"),
        Action::Nodes(asked) => commands::nodes(&asked),
        Action::Logs(asked) => commands::logs(&asked),
        // The client page, and for each node a process: a first leader, the workers, and the event log.
        Action::Doctor => {
            let jobs = node::isolation::finding();
            let start = Start { cores: 1, children: 2 + usize::from(WORKERS), connections: CLIENTS };
            doctor::show_with(start, vec![jobs])
        }
        Action::Sense => load_monitor::run(),
    })
}
