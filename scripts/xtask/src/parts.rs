//! The parts of a full test, run one after another and counted.
//!
//! A stranger runs this first, on a machine with little on it, and wants one answer; so nothing stops at the
//! first failure, every part says how long it took, and the last line is the sum. The hard thing is that a part
//! may hang where a test would only fail: each program a part starts has a bound and is ended past it.

mod ahead;
mod clients;
mod command;
mod deny;
mod fuzz;
mod minutes;
mod new_system;
mod programs;
pub(crate) mod python;
mod released;
mod test_run;
mod tool;

use Which::{All, Ci, Fast, Simulations};
use clap::ValueEnum;
use command::{cargo, combined, program};
use std::path::Path;

/// Which parts to run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Which {
    /// What to run before and after a change
    Fast,
    /// Format, clippy, tests, documents and deny
    Ci,
    /// Everything that continuous integration runs
    All,
    /// Simulations with ten times the seeds of their tests
    Simulations,
}

/// One part: it passes or it says why not.
struct Part {
    name: &'static str,
    /// In which choices it stands
    stands_in: &'static [Which],
    run: fn(&Path) -> Result<(), String>,
}

const PARTS: &[Part] = &[
    Part { name: "format", stands_in: &[Fast, Ci, All], run: format },
    Part { name: "python", stands_in: &[Fast, All], run: python::check },
    Part { name: "clippy", stands_in: &[Fast, Ci, All], run: clippy },
    Part { name: "tests", stands_in: &[Fast, Ci], run: |root| tests(root, None) },
    Part { name: "tests", stands_in: &[All], run: |root| tests(root, Some("2x")) },
    Part { name: "documents", stands_in: &[Ci, All], run: documents },
    Part { name: "clients", stands_in: &[Fast, All], run: clients::run_some },
    Part { name: "more clients", stands_in: &[All], run: clients::run_more },
    Part { name: "released", stands_in: &[All], run: released::check },
    Part { name: "deny", stands_in: &[Ci, All], run: deny::check },
    Part { name: "all simulations", stands_in: &[Simulations], run: |root| programs::simulate(root, "10x") },
    Part { name: "fuzz", stands_in: &[All], run: fuzz::run_all },
    Part { name: "new system", stands_in: &[All], run: new_system::check },
    Part { name: "demo", stands_in: &[All], run: demo },
];

/// Runs the parts that `which` chooses, prints the minutes of each, and ends with the sum.
///
/// # Errors
/// The closing line, when a part failed.
pub(crate) fn run(root: &Path, which: Which, only: Option<&str>) -> Result<(), String> {
    let chosen = PARTS.iter().filter(|part| part.stands_in.contains(&which));
    let chosen: Vec<&Part> = chosen.filter(|part| only.is_none_or(|word| part.name.contains(word))).collect();
    if chosen.is_empty() {
        return Err("no part has that name".to_owned());
    }
    let mut failed = Vec::new();
    let mut rows = Vec::new();
    let mut ahead = ahead::Builds::start(root, |name| chosen[1..].iter().any(|part| part.name == name));
    for part in &chosen {
        println!("\n== {}", part.name);
        let clock = minutes::clock();
        ahead.wait_for(part.name);
        let outcome = (part.run)(root);
        rows.push((part.name, clock()));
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

/// Every workspace of the tree, those beside the main one too.
fn format(root: &Path) -> Result<(), String> {
    combined(
        deny::workspaces(root).iter().map(|folder| command::run(cargo(folder, &["fmt", "--all", "--check"]))),
    )
}

fn clippy(root: &Path) -> Result<(), String> {
    command::run(cargo(root, &["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"]))
}

/// Every test program, and the examples in the documentation.
fn tests(root: &Path, seeds: Option<&str>) -> Result<(), String> {
    let programs = programs::run(&programs::build(root)?, seeds);
    let examples = command::run(cargo(root, &["test", "--workspace", "--locked", "--doc", "--quiet"]));
    combined([programs, examples].into_iter())
}

fn documents(root: &Path) -> Result<(), String> {
    let mut command = cargo(
        root,
        &["doc", "--workspace", "--lib", "--no-deps", "--document-private-items", "--locked", "--quiet"],
    );
    command.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
    command::run(command)
}

/// With the programs that the tests have built: a release takes minutes.
fn demo(root: &Path) -> Result<(), String> {
    clients::build(root)?;
    let mut command = program(root.join("scripts/demo").to_str().unwrap_or("scripts/demo"));
    command
        .args(["--yes", "--connections", "1000", "--seconds", "5", "--programs", "target/debug"])
        .current_dir(root);
    command::run(command)
}
