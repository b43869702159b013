//! The parts of the test suite.
//!
//! A failure does not stop the run. Each part writes a log and prints one line, and the last line counts the tests that passed and
//! failed. Every program that a part starts has a time limit, so a hang is reported as a failure.

mod clippy;
mod console;
mod counts;
mod deny;
mod documents;
mod end_to_end;
mod features;
mod fuzz;
mod lanes;
mod minutes;
mod new_system;
mod programs;
mod python;
mod selection;
mod small_build;
mod summary;
mod test_run;
mod tool;

use counts::Counts;
use lanes::Lane::{Background, Compiler, Foreground};
use lanes::Part;
use selection::Selection;
use selection::Tier::{self, All, Ci, Fast, Platforms, Simulations, Soak, System};
use std::path::Path;
use std::process::ExitCode;
use test_run::run_captured;
use xtask::command::{self, cargo, combined, program, with};

/// All parts, each with the tiers that include it. The parts of one lane run in this order.
///
/// Parts with real servers wait for the lane that compiles, because compilers take so much CPU time and memory bandwidth that they cause
/// timeouts.
const PARTS: &[(&[Tier], Part)] = &[
    (&[Fast, Ci, System, All], Part::new("build", Compiler, end_to_end::build)),
    (&[Fast, Ci, System, All], Part::new("build tests", Compiler, programs::build)),
    (&[Ci, System, All], Part::new("doctests", Compiler, |root, _| doctests(root))),
    (&[Ci, System, All], Part::new("clippy", Compiler, |root, _| clippy::main_workspace(root))),
    (&[Ci, System, All], Part::new("tool lints", Compiler, |root, _| clippy::other_workspaces(root))),
    (&[Ci, System, All], Part::new("probes on tokio", Compiler, |root, _| probes_on_tokio(root))),
    (&[Ci, System, All], Part::new("small build", Compiler, |root, _| small_build::check(root))),
    (&[System, All], Part::new("ecosystem", Compiler, ecosystem)),
    (&[All], Part::new("sanitizer", Compiler, |root, _| sanitizer(root))),
    (&[All], Part::new("new system", Compiler, |root, _| new_system::check(root))),
    (&[Ci, System, All], Part::new("documents", Compiler, |root, _| documents::check(root))),
    (&[Fast, Ci, System, All], Part::new("format", Foreground, |root, _| format(root))),
    (&[Fast, Ci, System, All], Part::new("python", Foreground, |root, _| python::check(root))),
    (&[Ci, System, All], Part::new("lint", Foreground, |root, _| lint(root))),
    (&[Ci, System, All], Part::new("install", Foreground, end_to_end::install)),
    (&[Ci, All], Part::new("deny", Foreground, |root, _| deny::check(root))),
    (&[Ci, All], Part::new("features", Foreground, |root, _| features::check(root))),
    (&[All], Part::new("scaling", Foreground, |root, _| scaling(root))),
    (&[All], Part::new("fuzz", Foreground, |root, _| fuzz::run_all(root))),
    (&[Ci, System, All], Part::new("simulations", Background, programs::simulations).after(Compiler)),
    (&[Fast, Ci, System, All], Part::new("rust tests", Foreground, programs::tests).after(Compiler)),
    (&[Fast, Ci, System, All], Part::new("end-to-end", Foreground, end_to_end::parallel)),
    (&[Ci, System, All], Part::new("end-to-end alone", Foreground, end_to_end::alone).after(Background)),
    (&[All], Part::new("tools", Foreground, end_to_end::tools)),
    (&[All], Part::new("demo", Foreground, demo)),
    (&[Simulations], Part::new("all simulations", Foreground, programs::long_simulations)),
    (&[Soak], Part::new("soak", Foreground, end_to_end::soak)),
    (&[Platforms], Part::new("platforms", Foreground, end_to_end::platforms)),
];

/// Runs the parts that `which` selects, then prints their durations, their failures and the number of tests that passed. Returns the
/// exit status of the run.
///
/// # Errors
/// Fails if `which` or `only` selects nothing.
pub(crate) fn run(root: &Path, which: &str, only: Option<&str>) -> Result<ExitCode, String> {
    let selection = Selection::parse(root, which)?;
    let chosen =
        PARTS.iter().filter(|(included_in, _)| included_in.contains(&selection.tier)).map(|(_, part)| part);
    let chosen: Vec<&Part> = chosen.filter(|part| only.is_none_or(|word| part.name.contains(word))).collect();
    if chosen.is_empty() {
        return Err("no part has that name".to_owned());
    }
    let names: Vec<&str> = chosen.iter().map(|part| part.name).collect();
    println!("Parts: {}.\nEach part writes its log to {}.\n", names.join(", "), summary::LOGS);
    let outcomes = lanes::run(root, &selection, &chosen);
    let rows: Vec<_> = outcomes.iter().map(|outcome| (outcome.name, outcome.minutes.clone())).collect();
    println!();
    if selection.tier != Fast {
        print!("{}{}", test_run::slowest(), minutes::table(&rows));
    }
    println!("{}", minutes::totals(&rows, minutes::children_cpu_minutes()));
    let failures: Vec<(&str, &str)> = outcomes
        .iter()
        .filter_map(|outcome| outcome.result.as_ref().err().map(|why| (outcome.name, why.as_str())))
        .collect();
    if !failures.is_empty() {
        println!("\n{}\n", summary::lines(&failures).join("\n"));
    }
    println!("{}", Counts::total().with_failed_parts(failures.len()));
    Ok(if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Checks the formatting of every workspace in the tree. In the root of a workspace, `cargo fmt` checks all members.
/// With `--all`, each of the smaller workspaces would also check the main workspace again.
fn format(root: &Path) -> Result<(), String> {
    combined(
        deny::workspaces(root)
            .iter()
            .map(|folder| command::run(cargo(folder, &["fmt", "--check", "--", "--color=never"]))),
    )
}

/// Lints the JavaScript and shell files.
fn lint(root: &Path) -> Result<(), String> {
    command::run(program(&root.join("scripts/lint/run").display().to_string()))
}

fn doctests(root: &Path) -> Result<(), String> {
    run_captured(cargo(root, &["test", "--workspace", "--locked", "--doc", "--quiet"]))
}

/// Runs the library's probes on tokio, which shows that their assertions describe tokio's behaviour.
fn probes_on_tokio(root: &Path) -> Result<(), String> {
    run_captured(end_to_end::cargo_in_ecosystem(root, &["test", "-p", "probes", "--locked", "--quiet"]))
}

/// Tests the library's features `axum` and `tokio-runtime`, its examples with third-party crates, and `sync` with shuttle,
/// if the library is selected.
fn ecosystem(root: &Path, selection: &Selection) -> Result<(), String> {
    if !selection.includes_library() {
        return Ok(());
    }
    run_captured(end_to_end::cargo_in_ecosystem(
        root,
        &["test", "-p", "ecosystem", "-p", "wake_ups", "--locked", "--quiet"],
    ))
}

/// Runs the tests of the reactor and the library under AddressSanitizer.
fn sanitizer(root: &Path) -> Result<(), String> {
    let runs = [("uring", "ringwise-reactor"), ("epoll", "ringwise-reactor"), ("uring", "ringwise")];
    combined(runs.into_iter().map(|(driver, package)| {
        let mut command = cargo(
            root,
            &["test", "--locked", "--quiet", "--no-fail-fast", "-p", package, "--lib", "--test=integration"],
        );
        command.args((package == "ringwise-reactor").then_some("--test=processes"));
        command.env("RUSTC_WORKSPACE_WRAPPER", root.join("scripts/xtask/sanitizing-rustc"));
        // The library's tests repeat themselves on epoll. Programs that exit with live threads would seem to leak.
        command.envs([
            ("RINGWISE_IO", driver),
            ("RINGWISE_TEST_SANITIZER", "1"),
            ("ASAN_OPTIONS", "detect_leaks=0"),
        ]);
        run_captured(command)
    }))
}

/// Tests the tool for scaling runs, which is a workspace of its own.
fn scaling(root: &Path) -> Result<(), String> {
    // The extended tests use the program in this directory.
    let target = root.join("target/installs/scripts-scaling");
    combined(["test", "build"].into_iter().map(|action| {
        let command = cargo(&root.join("scripts/scaling"), &[action, "--locked", "--quiet"]);
        run_captured(with(command, |command| command.env("CARGO_TARGET_DIR", &target)))
    }))
}

/// Runs the demo with the debug binaries, because a release build takes minutes.
fn demo(root: &Path, selection: &Selection) -> Result<(), String> {
    end_to_end::build(root, selection)?;
    let mut command = program(root.join("scripts/demo").to_str().unwrap_or("scripts/demo"));
    command
        .args(["--yes", "--connections", "1000", "--seconds", "5", "--programs", "target/debug"])
        .current_dir(root);
    command::run(command)
}
