//! `scripts/scale`: measures several nodes working together, by running a scenario on a set of machines.

#![forbid(unsafe_code)]

mod cluster;
// A dependency on `wire` would add 46 packages to this workspace.
#[allow(unreachable_pub, reason = "the function is public in its own crate")]
#[path = "../../../runtime/wire/src/duration.rs"]
mod duration;
mod ec2;
mod experiment;
mod findings;
mod here;
mod load;
mod machine;
mod named;
mod preflight;
mod prepare;
mod process;
mod profile;
mod programs;
mod record;
mod report;
mod runner;
mod sampling;
mod scenario;
mod schedule;
mod shards;
mod ssh;

use clap::{Parser, ValueEnum};
use named::named;
use scenario::{Load, Program, Scenario, Size};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// The maximum number of keys per client. Keys have six digits, and the first digit identifies the client.
const COUNT_MAX: u32 = 100_000;

/// The name prefix of every resource that a run creates.
const TAG: &str = "ringwise-scale";

/// `scripts/scale` changes into the repository to run Cargo. It passes its caller's directory in this environment variable, so that
/// relative paths in the arguments can be resolved against that directory.
const CALLER_DIRECTORY: &str = "RINGWISE_SCALE_FROM";

/// The action to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Action {
    /// Run one round of the scenario `classic` with the sizes of --nodes, --cores-each, --clients and --count
    Dht,
    /// Run a scenario, given as a file or a name in scripts/scenarios, on the machines of --on
    Run,
    /// Regenerate the report of a run from its directory
    Report,
    /// Clean up after a run that was killed, locally or with --on ec2
    Sweep,
}

named! {
    /// How `dht` assigns keys to nodes.
    #[derive(ValueEnum)]
    enum Placement {
        /// The client picks the node
        Md5Mod = "md5-mod",
        /// Any node accepts any key; clients know the ring and go to the owner directly
        Ring = "ring",
    }
}

/// Measures how a system scales over several nodes
#[derive(Parser, Debug)]
#[command(name = "scale", bin_name = "scripts/scale")]
struct Options {
    /// The action to perform
    #[arg(value_enum)]
    action: Action,
    /// The scenario for `run`, or the directory for `report`
    named: Option<String>,
    /// The machines: `here` (network namespaces), a file of hosts reached by ssh, or `ec2`
    #[arg(long, default_value = "here", value_name = "here|FILE.toml|ec2")]
    on: String,
    /// Check the scenario, and print the machines that `run` would start and their price
    #[arg(long)]
    dry_run: bool,
    /// The loadgen binary to run instead of the one next to --program
    #[arg(long, value_name = "FILE")]
    loadgen: Option<PathBuf>,
    #[command(flatten)]
    ec2: ec2::Ec2Options,
    /// Number of nodes
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=256))]
    nodes: u16,
    /// Cores per node
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    cores_each: u16,
    /// Concurrent clients in each step; at most 9, because the first digit of a key identifies its client
    #[arg(long, value_delimiter = ',', default_values_t = [1, 2, 4, 8], value_parser = clap::value_parser!(u16).range(1..=9))]
    clients: Vec<u16>,
    /// Operations of each kind per client
    #[arg(long, default_value_t = COUNT_MAX, value_parser = clap::value_parser!(u32).range(1..=i64::from(COUNT_MAX)))]
    count: u32,
    /// Value size in bytes
    #[arg(long, default_value_t = 20, value_name = "BYTES")]
    value_size: usize,
    /// How keys are assigned to nodes
    #[arg(long, value_enum, default_value = "md5-mod")]
    placement: Placement,
    /// Has no effect, because each node has an address of its own
    #[arg(long, default_value_t = 0, hide = true)]
    base_port: u16,
    /// Save the results in this directory instead of report/scale
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    /// Replace the scenario's recorded run in bench-results
    #[arg(long, conflicts_with = "save")]
    record: bool,
    /// The binary to run instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// The commit from which --program was built, for the report
    #[arg(long, value_name = "ID", requires = "program")]
    commit: Option<String>,
}

fn main() -> ExitCode {
    match run(&process::root(), &Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Performs the selected action.
///
/// # Errors
/// Fails if the options are inconsistent, or if a machine, a node or a client fails.
fn run(root: &Path, options: &Options) -> Result<(), String> {
    if let Some(directory) = std::env::var_os(CALLER_DIRECTORY) {
        std::env::set_current_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    }
    let named = options.named.as_deref();
    if options.record && !matches!(options.action, Action::Dht | Action::Run) {
        return Err("--record applies only to `run` and `dht`".to_owned());
    }
    match (options.action, named) {
        (Action::Dht, _) => runner::run(root, &options.classic(root)?, options),
        (Action::Run, Some(named)) => runner::run(root, &Scenario::read(root, named)?, options),
        (Action::Run, None) => {
            Err("Name a scenario or a file, for example `scripts/scale run classic`".to_owned())
        }
        (Action::Report, Some(folder)) => {
            println!("{}", report::write(Path::new(folder))?.display());
            Ok(())
        }
        (Action::Report, None) => {
            Err("Name the directory of a run: `scripts/scale report FOLDER`".to_owned())
        }
        (Action::Sweep, _) if options.on == "ec2" => {
            ec2::sweep(&options.ec2).map(|summary| println!("{summary}"))
        }
        (Action::Sweep, _) => {
            let removed = here::sweep();
            println!(
                "{}",
                if removed.is_empty() { "nothing to clean up".to_owned() } else { removed.join("\n") }
            );
            Ok(())
        }
    }
}

impl Options {
    /// Returns one round of the scenario `classic` with the sizes that the options give.
    fn classic(&self, root: &Path) -> Result<Scenario, String> {
        let step = |clients: &u16| Size {
            nodes: usize::from(self.nodes),
            shards: None,
            clients: usize::from(*clients),
            cores: self.cores_each,
        };
        let scenario = Scenario {
            placement: self.placement.to_string(),
            load: Load::Client { count: self.count, value_size: self.value_size },
            steps: self.clients.iter().map(step).collect(),
            rounds: 1,
            ..Scenario::read(root, "classic")?
        };
        scenario.check().map(|()| scenario)
    }

    /// Returns the directory for the results of `scenario`.
    fn folder(&self, root: &Path, scenario: &Scenario) -> PathBuf {
        let parent = if self.record { "bench-results" } else { "report/scale" };
        self.save.clone().unwrap_or_else(|| root.join(parent).join(&scenario.name))
    }

    fn program(&self, root: &Path, program: Program) -> PathBuf {
        self.program.as_deref().map_or_else(|| root.join("target/dist").join(program.to_string()), executable)
    }

    fn loadgen(&self, program: &Path) -> PathBuf {
        self.loadgen.as_deref().map_or_else(|| program.with_file_name("loadgen"), executable)
    }

    /// Builds `programs` with the profile `dist`, unless `--program` was given.
    fn build(&self, root: &Path, programs: &[&str]) -> Result<(), String> {
        if self.program.is_some() {
            return Ok(());
        }
        let mut cargo = Command::new("cargo");
        cargo
            .args(["build", "--profile=dist", "--locked"])
            .args(programs.iter().flat_map(|name| ["--bin", name]));
        let status = cargo.current_dir(root).status().map_err(|error| format!("cargo: {error}"))?;
        status.success().then_some(()).ok_or_else(|| "the programs cannot be built".to_owned())
    }
}

/// Prefixes a relative path with `./`, so that running it does not search `PATH`.
fn executable(file: &Path) -> PathBuf {
    Path::new(".").join(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_refused_for_other_actions() {
        let options = Options::parse_from(["scale", "report", "nowhere", "--record"]);
        let why =
            run(Path::new("nowhere"), &options).expect_err("--record should have been refused for `report`");
        assert!(why.starts_with("--record"), "{why}");
    }
}
