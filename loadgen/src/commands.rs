//! The subcommands, one module each.

mod agents;
mod append;
mod check;
mod doctor;
mod local_run;
mod run;
mod saturate;
mod scenario;
mod sweep;

use crate::options::{Cli, Command};
use crate::plan::{AppendPlan, RunPlan};
use crate::report::{compare, write_page};
use reactor::ExitError;
use std::time::{SystemTime, UNIX_EPOCH};

/// Runs the subcommand and returns the exit status.
pub(crate) fn execute(cli: Cli) -> Result<u8, ExitError> {
    match cli.command {
        Command::Run(mut args) => {
            // Skip the program name and `run`.
            args.arguments = std::env::args().skip(2).collect();
            run::run(RunPlan::new(*args, random_seed())?)
        }
        Command::Scenario(args) => scenario::scenario(&args, random_seed()),
        Command::Saturate(args) => saturate::saturate(&args, random_seed()),
        Command::Sweep(args) => sweep::sweep(&args, random_seed()),
        Command::Compare(args) => compare(&args),
        Command::Agent(args) => agents::serve(&args),
        Command::Append(args) => append::append(&AppendPlan::new(*args, random_seed())?),
        Command::Check { file } => check::check(&file),
        Command::Report { folder } => {
            write_page(&folder).map_err(|why| ExitError::misuse(format!("{}: {why}", folder.display())))?;
            println!("{}", folder.join("report.html").display());
            Ok(0)
        }
        Command::Doctor(args) => Ok(doctor::doctor(&args)),
    }
}

/// Returns a seed for runs without --seed.
fn random_seed() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (since.as_nanos() as u64 ^ u64::from(std::process::id()) << 40) >> 11
}
