//! `scripts/bench`: runs scenarios from `loadgen/scenarios` against dht. If redis-server is installed, each scenario
//! then runs against redis-server on the same core. The script also runs the stall experiment.

mod stall;

use crate::peers::process::{last_core, split_cores};
use crate::peers::record::{Environment, OutputOptions, load, page};
use crate::peers::server::{Kind, Server};
use serde_json::json;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The scenarios to run.
const SCENARIOS: [&str; 3] = ["dht-closed", "dht-ten-thousand", "dht-skew"];

/// The name of the stall experiment.
const STALL: &str = "stall";

/// Command-line options.
#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// Run only the scenarios whose name contains this text; the stall experiment is called `stall`
    #[arg(long)]
    only: Option<String>,
    /// The directory with the binaries
    #[arg(long, default_value = "target/release")]
    programs: PathBuf,
    /// Replace the previous run in bench-results and update docs/benchmarks.md
    #[arg(long)]
    record: bool,
    /// Only regenerate the tables in docs/benchmarks.md from the recorded runs
    #[arg(long)]
    renew: bool,
    /// Options to append to the scenario's own, such as `--duration 3s`
    #[arg(last = true)]
    options: Vec<String>,
}

/// Runs the scenarios.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    if options.renew {
        return page::renew(root);
    }
    let wanted = |name: &str| options.only.as_ref().is_none_or(|only| name.contains(only.as_str()));
    let scenarios: Vec<&str> = SCENARIOS.into_iter().filter(|name| wanted(name)).collect();
    if scenarios.is_empty() && !wanted(STALL) {
        return Err(format!("--only matches nothing; the choices are {STALL}, {}", SCENARIOS.join(", ")));
    }
    let before = load();
    let output = OutputOptions { save: None, record: options.record };
    output.busy()?.iter().for_each(|busy| println!("{busy}"));
    if wanted(STALL) {
        run_stall(root, options, &output, &before)?;
    }
    if scenarios.is_empty() {
        return Ok(());
    }
    let (core, core_note) = split_cores()?;
    for name in scenarios {
        let mut text = format!("{core_note}.\n");
        for kind in [Kind::Dht, Kind::Redis] {
            let server = match Server::start(kind, &root.join(&options.programs).join("dht"), &core, &[]) {
                Ok(server) => server,
                Err(why) if kind == Kind::Redis => {
                    let _ = write!(text, "\nredis-server was not available: {why}\n");
                    continue;
                }
                Err(why) => return Err(why),
            };
            let _ = write!(text, "\n{kind}:\n\n{}\n", run_scenario(root, options, name, &server)?);
        }
        let environment = Environment::gather(root, &before, "scripts/bench");
        let _ = writeln!(text, "\n{}", environment.line());
        println!("{text}");
        if let Some(folder) = output.folder(root, name) {
            let result = json!({"scenario": name, "table": text, "environment": environment.line()});
            let files =
                [("README.md", format!("# {name}\n\n{text}")), ("result.json", format!("{result:#}\n"))];
            output.keep(root, &folder, &files)?;
        }
    }
    Ok(())
}

/// Runs the stall experiment and saves its chart.
fn run_stall(root: &Path, options: &Options, output: &OutputOptions, before: &str) -> Result<(), String> {
    let results = stall::measure(&root.join(&options.programs).join("loadgen"))?;
    let environment = Environment::gather(root, before, "scripts/bench");
    println!("{}\n{}\n", results.text, environment.line());
    let Some(folder) = output.folder(root, STALL) else { return Ok(()) };
    let alt = "Response times: the expected curve and loadgen climb to 200 ms beyond p90, while redis-benchmark stays low";
    let files = [
        (
            "README.md",
            format!("# {STALL}\n\n{}\n![{alt}](stall.svg)\n\n{}\n", results.text, environment.line()),
        ),
        ("stall.svg", results.picture),
        ("result.json", format!("{:#}\n", results.json)),
    ];
    output.keep(root, &folder, &files)
}

/// Runs one scenario against `server` and returns loadgen's table, which includes the command line.
fn run_scenario(root: &Path, options: &Options, name: &str, server: &Server) -> Result<String, String> {
    let file = format!("loadgen/scenarios/{name}.toml");
    let target = format!("resp://{}", server.at);
    let mut command = Command::new(root.join(&options.programs).join("loadgen"));
    command.current_dir(root).args(["scenario", &file, "-t", &target, "--", "--cores", &last_core()]);
    command.args(&options.options).stderr(Stdio::inherit());
    let output = command.output().map_err(|error| format!("loadgen cannot be run: {error}"))?;
    let table = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    // Exit status 7 means that a verdict was unexpected, and the table already shows that verdict. Only a failure to
    // run is an error.
    match output.status.code() {
        Some(0 | 7) => Ok(table),
        _ => Err(format!("{name}: loadgen ended with {}", output.status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_file_exists() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../loadgen/scenarios");
        assert!(SCENARIOS.iter().all(|name| folder.join(format!("{name}.toml")).exists()));
    }
}
