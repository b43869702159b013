//! Runs every fuzz target briefly, starting from the corpus derived from the transcripts.
//!
//! This is a smoke test: it shows that each target builds and survives a few seconds, not that a parser is correct. It
//! runs on the stable toolchain without a sanitizer, so it finds only panics and infinite loops.

use super::test_run::{TestRun, processors, run_parallel};
use std::path::{Path, PathBuf};
use std::process::Command;
use xtask::command::{builder, cargo};
use xtask::process::output;

/// How long each target runs, in seconds.
const SECONDS: u32 = 4;

/// An input that takes longer than this many seconds counts as an infinite loop. The limit allows for unoptimized code.
const INPUT_SECONDS_MAX: u32 = 60;

/// Builds cargo-fuzz and all targets, and returns the path of cargo-fuzz.
fn build(root: &Path) -> Result<String, String> {
    let tool = super::tool::path(root, "cargo-fuzz", "cargo-fuzz@0.13.2")?;
    // cargo-fuzz would silently update a stale lock file, and the `deny` part would then not report it. Fetch with
    // `--locked` first.
    output(&mut cargo(&root.join("fuzz"), &["fetch", "--locked"]))?;
    output(&mut fuzz(root, &tool, "build"))?;
    Ok(tool)
}

pub(super) fn run_all(root: &Path) -> Result<(), String> {
    let tool = build(root)?;
    let runs: Result<Vec<TestRun>, String> =
        targets(root)?.iter().map(|target| short_run(root, &tool, target)).collect();
    run_parallel(runs?, processors())
}

/// Returns a cargo-fuzz command that uses the dev profile.
fn fuzz(root: &Path, tool: &str, action: &str) -> Command {
    let mut command = builder(tool);
    command.args(["fuzz", action, "--sanitizer", "none", "--dev"]);
    command.env("CARGO_TARGET_DIR", root.join("target/fuzz")).current_dir(root);
    // cargo-fuzz enables debug information regardless of the profile, and would link it into every target.
    command.env("RUSTFLAGS", "-Cdebuginfo=0 -Cstrip=debuginfo").env("CXXFLAGS", "-g0");
    command
}

/// Prepares a short run of one target. New corpus entries go to target/, so the source tree is not modified.
fn short_run(root: &Path, tool: &str, target: &str) -> Result<TestRun, String> {
    let found = root.join("target/fuzz-corpus").join(target);
    std::fs::create_dir_all(&found).map_err(|error| format!("{}: {error}", found.display()))?;
    let mut command = fuzz(root, tool, "run");
    command.arg(target).arg(&found).args(corpora(root, target));
    command.args(["--", &format!("-max_total_time={SECONDS}"), &format!("-timeout={INPUT_SECONDS_MAX}")]);
    Ok(TestRun::new(command))
}

/// The parsers that a target exercises in addition to the one that it is named after.
const OTHERS: &[(&str, &[&str])] = &[("peer", &["hello", "keyed_hello", "link"])];

/// Returns the existing corpus directories for the parsers of `target`.
fn corpora(root: &Path, target: &str) -> Vec<PathBuf> {
    let above = ["runtime", "systems"].map(|name| root.join(name));
    let crates = above.iter().flat_map(|folder| std::fs::read_dir(folder).into_iter().flatten().flatten());
    let others = OTHERS.iter().filter(|(name, _)| *name == target).flat_map(|(_, others)| *others);
    let readers: Vec<&str> = others.copied().chain([target]).collect();
    let corpora = crates.flat_map(|entry| {
        readers.iter().map(move |reader| entry.path().join("corpus").join(reader)).collect::<Vec<_>>()
    });
    corpora.filter(|corpus| corpus.exists()).collect()
}

/// Returns the names of the targets in fuzz/fuzz_targets/.
fn targets(root: &Path) -> Result<Vec<String>, String> {
    let entries = std::fs::read_dir(root.join("fuzz/fuzz_targets"));
    let entries = entries.map_err(|error| format!("fuzz/fuzz_targets: {error}"))?;
    let paths = entries.flatten().map(|entry| entry.path());
    let sources = paths.filter(|path| path.extension().is_some_and(|end| end == "rs"));
    let mut names: Vec<String> =
        sources.filter_map(|path| path.file_stem().map(|name| name.to_string_lossy().into_owned())).collect();
    names.sort();
    Ok(names)
}
