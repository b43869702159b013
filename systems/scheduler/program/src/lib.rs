//! The `scheduler` program and its subcommands.
//!
//! `serve` runs a single node, and `install` makes that a service. `up` runs a whole cluster on one machine. This process then serves the client page, which is the cluster's web page, and each node
//! runs in a child process. `node`, `log` and `client` run one role each, for clusters that span machines. The other subcommands are
//! clients of a cluster.
//!
//! | topic | module |
//! |---|---|
//! | job files and crontabs | `commands::apply`, `commands::crontab` |
//! | running imported jobs as cron does, and their mail | `cron` |
//! | `scheduler cron`, for containers | `foreground`, `commands::crontab::supercronic`, `cron::console` |
//! | the systemd service | `install` |

#![forbid(unsafe_code)]

mod cluster;
mod commands;
mod cron;
mod drain;
mod foreground;
mod help;
mod install;
mod job_settings;
mod load_monitor;
mod node;
mod single;
mod start;
mod up;

use clap::{Args, Parser, Subcommand};
use cli::doctor::{self, Start};
use cli::network::ports::Guard;
use cli::options;
use cli::options::values;
use cli::security::login_options::LoginOptions;
use cli::security::tls_options::AcceptOptions;
use scheduler::CrashPoint;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// The number of clients for which `doctor` checks the machine's limits.
const CLIENTS: usize = 1000;

/// The default number of workers for `up`.
const WORKERS: u16 = 3;

/// The default port of the front end.
const CLIENT_PORT: &str = "3001";

#[derive(Parser)]
#[command(
    name = "scheduler",
    version = env!("RINGWISE_VERSION"),
    about = "A job scheduler that loses no job when its leader or a worker fails"
)]
struct Cli {
    #[command(subcommand)]
    what: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Set up a single node as a systemd service, optionally with the jobs of your crontab
    Install(install::Install),
    /// Stop and remove the service that `install` has set up. Its data is kept
    Uninstall(install::Consent),
    /// Show each job's last result and next run, and anything that is wrong
    Status(commands::Status),
    /// Run a single node with its page until SIGTERM; the default address is 127.0.0.1:3001
    Serve(Box<single::Serve>),
    /// Run the jobs of a crontab in the foreground, with this environment, and print their output. It replaces supercronic in a container
    Cron(Box<foreground::Cron>),
    /// Run a whole cluster on this machine until SIGTERM: the nodes, the event log and the web front end
    Up(Box<up::Up>),
    /// Run `serve` with the given options, or `up` if --data holds the data of `up`, or is new and --workers is set
    Start,
    /// Run one node, which can be the leader or a worker
    Node(Box<node::NodeOptions>),
    /// Run the event log, a node that votes in leader elections and collects the logs of all nodes, but runs no jobs
    Log(Box<node::NodeOptions>),
    /// Run the web front end, which shows the jobs and forwards API requests to the nodes
    Client(Box<up::ClientOptions>),
    /// Store the jobs, dependencies and schedules of a TOML file in the cluster
    Apply(commands::Apply),
    /// Convert a crontab to TOML for `scheduler apply`, and print the result
    ImportCrontab(commands::ImportCrontab),
    /// List, show or delete the files stored by `scheduler apply`
    Definitions(commands::Definitions),
    /// List schedules with their next times, or show, pause, resume or run one
    #[command(alias = "schedule")]
    Schedules(commands::Schedules),
    /// Run a schedule, an applied job or a whole applied file now
    Run(commands::Run),
    /// List runs, or show, cancel or retry one
    Runs(commands::Runs),
    /// Submit a program as a job. The program is read from a file, or from standard input if the file name is -
    Submit(Box<commands::Submit>),
    /// List jobs, newest first
    List(commands::List),
    /// Print the result of a job, or follow its output
    Result(commands::Output),
    /// Download the output files of a job
    Fetch(commands::Fetch),
    /// Show one job with its whole history
    Show(commands::Job),
    /// Cancel a job or an array, and skip the jobs that depend on it
    Cancel(commands::Job),
    /// Run a failed, dead or cancelled job again, followed by the dependent jobs that were skipped
    Retry(commands::Job),
    /// List, add, remove or replace nodes
    Nodes(Box<commands::nodes::Nodes>),
    /// Set, list and remove the secrets that jobs can receive
    #[command(subcommand)]
    Secrets(commands::Secrets),
    /// Manage the cluster's default webhook, which is notified of failed jobs and missed runs
    #[command(subcommand)]
    Webhook(commands::Webhook),
    /// Print the logs of all nodes, or the output of one job
    Logs(commands::Logs),
    /// Save the job files, secrets and history of a running cluster in a new directory
    Backup(commands::Backup),
    /// Load a backup into a running cluster
    Restore(commands::Restore),
    /// Check that this machine meets the requirements, and print the command that fixes each problem
    Doctor(doctor::Certificates),
    /// Print the load of this machine every two seconds
    #[command(hide = true)]
    Sense {
        /// Directories whose free space is watched
        directories: Vec<PathBuf>,
    },
}

/// The node options that `serve`, `node`, `log` and `up` share.
#[derive(Args, Clone, Debug)]
struct Work {
    /// CPUs that a node offers to jobs [default: twice the machine's CPUs, and at least 4]
    #[arg(long, env = "RINGWISE_CPU", value_name = "CPUS")]
    cpu: Option<f64>,
    /// Memory that a node offers to jobs, in MiB [default: the machine's memory, divided among its nodes]
    #[arg(long, env = "RINGWISE_MEMORY_MB", value_name = "MIB", value_parser = options::sizes::mebibytes)]
    memory_mb: Option<u64>,
    #[command(flatten)]
    jobs: job_settings::JobSettings,
    /// How long the result of a job is kept
    #[arg(long, env = "RINGWISE_RESULT_TTL", default_value = "24h", value_parser = values::span)]
    result_ttl: Duration,
    /// Write a snapshot after this many log entries, and drop the entries before it
    #[arg(long, env = "RINGWISE_SNAPSHOT_EVERY", default_value_t = 20_000, value_name = "COUNT")]
    snapshot_every: u64,
    /// For tests: kill the first node that reaches this step of a job
    #[arg(long, value_name = "POINT", value_parser = point)]
    crash: Option<CrashPoint>,
    /// File of tokens, one per line. Clients must send one of them: Authorization: Bearer TOKEN
    #[arg(long, env = "RINGWISE_AUTH_FILE", value_name = "FILE")]
    auth_file: Option<PathBuf>,
    #[command(flatten)]
    logins: LoginOptions,
    /// Run jobs as the node's user, without isolation, even with --auth-file. Jobs can then read the token file
    #[arg(long, env = "RINGWISE_ALLOW_UNRESTRICTED")]
    allow_unrestricted: bool,
    #[command(flatten)]
    tls: AcceptOptions,
}

fn point(text: &str) -> Result<CrashPoint, String> {
    CrashPoint::parse(text).ok_or_else(|| {
        let known: Vec<&str> = CrashPoint::ALL.iter().map(|point| point.name()).collect();
        format!("one of {}", known.join(", "))
    })
}

impl Work {
    /// Returns the authentication that client ports require. Without authentication, anyone who can connect could run programs
    /// on this machine.
    fn guard(&self) -> Guard {
        Guard::Token(self.auth_file.is_some())
    }
}

fn edit_arguments(program: &clap::Command, words: &mut Vec<OsString>) {
    if words.get(1).is_none_or(|word| word != "start") {
        return commands::protect_job_arguments(program, words);
    }
    let mut parse_as = |name: &str| {
        words[1] = name.into();
        options::parse_words::<Cli>(words).map(|cli| cli.what)
    };
    let data = if let Ok(Action::Up(args)) = parse_as("up") { args.lasting_data() } else { None };
    words[1] = start::subcommand(data.as_deref(), parse_as("serve").is_ok());
}

/// Runs the program and exits.
pub fn main() -> ! {
    cron::run_if_helper();
    let is_server = |cli: &Cli| {
        matches!(
            cli.what,
            Action::Serve(_)
                | Action::Cron(_)
                | Action::Up(_)
                | Action::Node(_)
                | Action::Log(_)
                | Action::Client(_)
                | Action::Sense { .. }
        )
    };
    options::run_edited("scheduler", &help::HELP, edit_arguments, is_server, |cli: Cli| match cli.what {
        Action::Install(args) => install::install(&args),
        Action::Uninstall(consent) => install::uninstall(&consent),
        Action::Status(args) => commands::status(&args),
        Action::Serve(args) => single::serve(*args),
        Action::Cron(args) => foreground::run(*args),
        Action::Backup(args) => commands::backup(&args),
        Action::Restore(args) => commands::restore(&args),
        Action::Up(args) => up::up(&args),
        Action::Start => unreachable!("`edit_arguments` has replaced this subcommand"),
        Action::Node(args) => node::run(&args, scheduler::NodeKind::Server),
        Action::Log(args) => node::run(&args, scheduler::NodeKind::Log),
        Action::Client(args) => up::client(&args),
        Action::Apply(args) => commands::apply(&args),
        Action::ImportCrontab(args) => commands::import_crontab(&args),
        Action::Definitions(args) => commands::definitions(&args),
        Action::Schedules(args) => commands::schedules(&args),
        Action::Run(args) => commands::run(&args),
        Action::Runs(args) => commands::runs(&args),
        Action::Submit(args) => commands::submit(&args),
        Action::List(args) => commands::list(&args),
        Action::Result(args) => commands::result(&args),
        Action::Fetch(args) => commands::fetch(&args),
        Action::Show(args) => commands::show(&args),
        Action::Cancel(args) => commands::change(&args, "cancel"),
        Action::Retry(args) => commands::change(&args, "retry"),
        Action::Nodes(args) => commands::nodes::run(&args),
        Action::Secrets(command) => commands::secrets(&command),
        Action::Webhook(command) => commands::webhook(&command),
        Action::Logs(args) => commands::logs(&args),
        // `up` runs one process for the front end, and one child process each for the initial leader, the workers and the
        // event log.
        Action::Doctor(certificates) => {
            let mut findings = certificates.findings::<Cli>()?;
            findings.push(node::isolation::finding());
            let start = Start { cores: 1, children: 2 + usize::from(WORKERS), connections: CLIENTS };
            doctor::show_with_trials(start, findings)
        }
        Action::Sense { directories } => load_monitor::run(&directories),
    })
}
