//! The parts of the test suite.
//!
//! A failure does not stop the run. Each part reports its duration, and the last line counts the parts that passed and
//! failed. Every program that a part starts has a time limit, so a hang is reported as a failure.

mod deny;
mod end_to_end;
mod fuzz;
mod lanes;
mod minutes;
mod new_system;
mod programs;
mod python;
mod quick;
mod released;
mod test_run;
mod tool;

use Which::{All, Ci, Fast, Simulations, Soak};
use clap::ValueEnum;
use lanes::Lane::{Background, Compiler, Foreground};
use lanes::Part;
use std::path::Path;
use test_run::run_captured;
use xtask::command::{self, cargo, combined, program, with};

/// Which parts to run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Which {
    /// The quick check to run before and after a change
    Fast,
    /// Everything that continuous integration runs
    Ci,
    /// The same, and also fuzzing, `new-system`, the packages and the demo
    All,
    /// The simulation tests, with ten times their usual number of seeds
    Simulations,
    /// All servers together, under load for two hours
    Soak,
}

/// Enables the optional modules of the library. Passing the same features lets Cargo commands reuse each other's build artifacts.
const LIBRARY_FEATURES: &str = "--features=ringwise/raft,ringwise/tls";

const CLIPPY: &[&str] =
    &["clippy", "--workspace", "--all-targets", "--locked", "--quiet", "--", "-D", "warnings"];

/// The last part of the lane that compiles. Parts with real servers wait for it, because compilers take so much
/// CPU time and memory bandwidth that they cause timeouts.
const COMPILED: &str = "released api";

/// All parts, each with the selections that include it. The parts of one lane run in this order.
const PARTS: &[(&[Which], Part)] = &[
    (&[Ci, All], Part::new("build", Compiler, end_to_end::build)),
    (&[Ci, All], Part::new("build tests", Compiler, |root| programs::all(root).map(drop))),
    (&[Ci, All], Part::new("doctests", Compiler, doctests)),
    (&[Ci, All], Part::new("clippy", Compiler, clippy)),
    (&[All], Part::new("new system", Compiler, new_system::check)),
    (&[Ci, All], Part::new("documents", Compiler, released::documents)),
    (&[Fast, Ci, All], Part::new("format", Foreground, format)),
    (&[Fast, Ci, All], Part::new("python", Foreground, python::check)),
    (&[Ci, All], Part::new("lint", Foreground, lint)),
    (&[Ci, All], Part::new("install", Foreground, end_to_end::install)),
    (&[Ci, All], Part::new("deny", Foreground, deny::check)),
    (&[Ci, All], Part::new("released library", Foreground, released::library)),
    (&[All], Part::new("install extended", Foreground, end_to_end::install_extended)),
    (&[All], Part::new("scaling", Foreground, scaling)),
    (&[All], Part::new("fuzz", Foreground, fuzz::run_all)),
    (&[Ci, All], Part::new("semver tool", Foreground, |root| released::tool(root).map(drop))),
    (&[Ci, All], Part::new(COMPILED, Compiler, released::api).after("semver tool")),
    (&[Ci, All], Part::new("simulations", Background, programs::simulations).after("build tests")),
    (&[Fast], Part::new("quick tests", Foreground, quick::tests)),
    (&[Fast], Part::new("quick end-to-end", Foreground, end_to_end::quick)),
    (&[Ci, All], Part::new("rust tests", Foreground, programs::tests).after(COMPILED)),
    (&[Ci, All], Part::new("end-to-end", Foreground, end_to_end::usual)),
    (&[All], Part::new("extended", Foreground, end_to_end::extended)),
    (&[All], Part::new("demo", Foreground, demo)),
    (&[Simulations], Part::new("all simulations", Foreground, |root| programs::simulate(root, "10x"))),
    (&[Soak], Part::new("soak", Foreground, end_to_end::soak)),
];

/// Runs the parts that `which` selects, then prints their durations and the number that passed.
///
/// # Errors
/// Fails if a part failed or if `only` matches no part.
pub(crate) fn run(root: &Path, which: Which, only: Option<&str>) -> Result<(), String> {
    let chosen = PARTS.iter().filter(|(included_in, _)| included_in.contains(&which)).map(|(_, part)| part);
    let chosen: Vec<&Part> = chosen.filter(|part| only.is_none_or(|word| part.name.contains(word))).collect();
    if chosen.is_empty() {
        return Err("no part has that name".to_owned());
    }
    let outcomes = lanes::run(root, &chosen);
    let rows: Vec<_> = outcomes.iter().map(|outcome| (outcome.name, outcome.minutes.clone())).collect();
    println!("\n{}", test_run::slowest());
    println!("{}", minutes::table(&rows, minutes::children_cpu_minutes()));
    let mut failed = 0;
    for outcome in &outcomes {
        if let Err(why) = &outcome.result {
            println!("failed: {}: {why}", outcome.name);
            failed += 1;
        }
    }
    println!("{} passed, {failed} failed", outcomes.len() - failed);
    if failed == 0 { Ok(()) } else { Err("scripts/test did not pass".to_owned()) }
}

/// Checks the formatting of every workspace in the tree. In the root of a workspace, `cargo fmt` checks all members.
/// With `--all`, each of the smaller workspaces would also check the main workspace again.
fn format(root: &Path) -> Result<(), String> {
    combined(deny::workspaces(root).iter().map(|folder| command::run(cargo(folder, &["fmt", "--check"]))))
}

/// Lints the JavaScript and shell files.
fn lint(root: &Path) -> Result<(), String> {
    command::run(program(&root.join("scripts/lint/run").display().to_string()))
}

fn doctests(root: &Path) -> Result<(), String> {
    run_captured(cargo(root, &["test", "--workspace", "--locked", "--doc", "--quiet"]))
}

fn clippy(root: &Path) -> Result<(), String> {
    run_captured(cargo(root, CLIPPY))
}

/// Lints and tests the tool for scaling runs, which is a workspace of its own.
fn scaling(root: &Path) -> Result<(), String> {
    // The extended tests use the program in this directory.
    let target = root.join("target/installs/scripts-scaling");
    let commands = [CLIPPY, &["test", "--locked", "--quiet"], &["build", "--locked", "--quiet"]];
    combined(commands.into_iter().map(|words| {
        let command = cargo(&root.join("scripts/scaling"), words);
        run_captured(with(command, |command| command.env("CARGO_TARGET_DIR", &target)))
    }))
}

/// Runs the demo with the debug binaries, because a release build takes minutes.
fn demo(root: &Path) -> Result<(), String> {
    end_to_end::build(root)?;
    let mut command = program(root.join("scripts/demo").to_str().unwrap_or("scripts/demo"));
    command
        .args(["--yes", "--connections", "1000", "--seconds", "5", "--programs", "target/debug"])
        .current_dir(root);
    command::run(command)
}
