//! Runs the parts of the test suite in sequence and prints a summary.
//!
//! A failure does not stop the run. Each part reports its duration, and the last line counts the parts that passed and
//! failed. Every program that a part starts has a time limit, so a hang is reported as a failure.

mod ahead;
mod clients;
mod deny;
mod frameworks;
mod fuzz;
mod minutes;
mod new_system;
mod programs;
mod python;
mod quick;
mod released;
mod test_run;
mod tool;

use Which::{All, Ci, Fast, Simulations};
use clap::ValueEnum;
use std::path::Path;
use std::process::Command;
use xtask::command::{self, cargo, combined, program};

/// Which parts to run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Which {
    /// The quick check to run before and after a change
    Fast,
    /// Run rustfmt, clippy, the tests, rustdoc and cargo-deny
    Ci,
    /// Everything that continuous integration runs
    All,
    /// The simulation tests, with ten times their usual number of seeds
    Simulations,
}

/// One part of the test suite.
struct Part {
    name: &'static str,
    /// The selections that include this part.
    included_in: &'static [Which],
    run: fn(&Path) -> Result<(), String>,
}

/// Cargo's arguments for selecting packages. Both selections enable the same features, so they share compiled
/// dependencies.
const ALL_PACKAGES: &[&str] = &["--workspace"];
const WITHOUT_MEASURE: &[&str] = &["--workspace", "--exclude", "measure"];

/// Enables the optional modules of the library. Cargo commands that all pass this argument share their results.
const LIBRARY_FEATURES: &str = "--features=ringwise/raft,ringwise/tls";

const PARTS: &[Part] = &[
    Part { name: "format", included_in: &[Fast, Ci, All], run: format },
    Part { name: "python", included_in: &[Fast, All], run: python::check },
    Part { name: "lint", included_in: &[All], run: lint },
    Part { name: "quick tests", included_in: &[Fast], run: quick::tests },
    Part { name: "quick clients", included_in: &[Fast], run: quick::clients },
    Part {
        name: "build",
        included_in: &[Ci, All],
        run: |root| programs::build(root, ALL_PACKAGES).map(drop),
    },
    Part { name: "tests", included_in: &[Ci, All], run: tests },
    Part { name: "clippy", included_in: &[Ci, All], run: |root| command::run(clippy(root)) },
    Part { name: "documents", included_in: &[Ci, All], run: |root| command::run(documents(root)) },
    Part { name: "clients", included_in: &[All], run: clients::run_some },
    Part { name: "more clients", included_in: &[All], run: clients::run_more },
    Part { name: "frameworks", included_in: &[All], run: frameworks::check },
    Part { name: "released", included_in: &[All], run: released::check },
    Part { name: "deny", included_in: &[Ci, All], run: deny::check },
    Part {
        name: "all simulations",
        included_in: &[Simulations],
        run: |root| programs::simulate(root, "10x"),
    },
    Part { name: "fuzz", included_in: &[All], run: fuzz::run_all },
    Part { name: "demo", included_in: &[All], run: demo },
    // This part comes last, because any part after it would have to build the programs again.
    Part { name: "new system", included_in: &[All], run: new_system::check },
];

/// Runs the parts that `which` selects, then prints their durations and the number that passed.
///
/// # Errors
/// Fails if a part failed or if `only` matches no part.
pub(crate) fn run(root: &Path, which: Which, only: Option<&str>) -> Result<(), String> {
    let chosen = PARTS.iter().filter(|part| part.included_in.contains(&which));
    let chosen: Vec<&Part> = chosen.filter(|part| only.is_none_or(|word| part.name.contains(word))).collect();
    if chosen.is_empty() {
        return Err("no part has that name".to_owned());
    }
    let mut failed = Vec::new();
    let mut rows = Vec::new();
    let mut ahead = ahead::Builds::default();
    for part in &chosen {
        println!("\n== {}", part.name);
        let clock = minutes::clock();
        ahead.wait_for(part.name);
        let outcome = (part.run)(root);
        rows.push((part.name, clock()));
        ahead.start_after(part.name, root, |name| chosen.iter().any(|part| part.name == name));
        match outcome {
            Ok(()) => println!("== {}: passed", part.name),
            Err(why) => {
                println!("== {}: FAILED", part.name);
                failed.push(format!("{}: {why}", part.name));
            }
        }
    }
    println!("\n{}", minutes::table(&rows));
    for failure in &failed {
        println!("failed: {failure}");
    }
    println!("{} passed, {} failed", chosen.len() - failed.len(), failed.len());
    if failed.is_empty() { Ok(()) } else { Err("scripts/test did not pass".to_owned()) }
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

fn clippy(root: &Path) -> Command {
    let words = [&["clippy"], ALL_PACKAGES, &["--all-targets", "--locked", "--", "-D", "warnings"]].concat();
    cargo(root, &words)
}

/// Runs every test program and the doctests.
fn tests(root: &Path) -> Result<(), String> {
    let programs = programs::run(&programs::build(root, ALL_PACKAGES)?, None);
    let words = [&["test"], ALL_PACKAGES, &["--locked", "--doc", "--quiet"]].concat();
    let examples = command::run(cargo(root, &words));
    combined([programs, examples].into_iter())
}

fn documents(root: &Path) -> Command {
    let mut command = cargo(
        root,
        &["doc", "--workspace", "--lib", "--no-deps", "--document-private-items", "--locked", "--quiet"],
    );
    command.arg(LIBRARY_FEATURES);
    command.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
    command
}

/// Runs the demo with the debug binaries, because a release build takes minutes.
fn demo(root: &Path) -> Result<(), String> {
    clients::build(root)?;
    let mut command = program(root.join("scripts/demo").to_str().unwrap_or("scripts/demo"));
    command
        .args(["--yes", "--connections", "1000", "--seconds", "5", "--programs", "target/debug"])
        .current_dir(root);
    command::run(command)
}
