//! Checks the command lines of a scenario before any machine is started. Each program is run locally with `--help` appended to
//! its command line, so that it checks the preceding options and then exits.

use super::machine::{Machine, ThisMachine};
use super::programs::Layout;
use super::scenario::{Action, Load, Scenario};
use super::{load, shards};
use std::path::Path;
use std::process::Command;

pub(super) fn check_options(scenario: &Scenario, program: &Path, loadgen: &Path) -> Result<(), String> {
    let nodes: [Box<dyn Machine>; 1] = [Box::new(ThisMachine)];
    let front = scenario.program.has_front().then_some(&*nodes[0]);
    let layout = Layout { scenario, size: scenario.steps[0], nodes: &nodes, front };
    check(program, &layout.command(0), "the options of the nodes")?;
    if front.is_some() {
        check(program, &layout.command(1), "`front_options`")?;
    }
    if let Load::Loadgen { options } = &scenario.load {
        check(
            loadgen,
            &load::loadgen_command(&nodes, vec!["TARGET".to_owned()], options),
            "the options of the load",
        )?;
    }
    scenario.events.iter().try_for_each(|event| match &event.action {
        Action::Shard(change) => check(program, &shards::migration_command(change), &event.to_string()),
        Action::Node(..) => Ok(()),
    })
}

/// Runs `program` with the arguments that follow `./PROGRAM` in `command`, plus `--help`. If `program` rejects the arguments,
/// the error message refers to them as `subject`.
fn check(program: &Path, command: &[String], subject: &str) -> Result<(), String> {
    let arguments = command.iter().skip_while(|word| !word.starts_with("./")).skip(1);
    let output =
        Command::new(program).args(arguments.take_while(|word| *word != "--")).arg("--help").output();
    let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    let lines =
        message.lines().take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"));
    let lines: Vec<&str> = lines.map(str::trim).filter(|line| !line.is_empty()).collect();
    Err(format!("{} rejects {subject}:\n  {}", program.display(), lines.join("\n  ")))
}
