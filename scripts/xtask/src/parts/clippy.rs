//! Runs clippy on every workspace of the tree.

use super::deny;
use super::test_run::run_captured;
use std::path::Path;
use std::process::Command;
use xtask::command::{cargo, combined};

const EVERYTHING: &[&str] = &["--workspace", "--all-targets", "--all-features"];

/// Lints the main workspace with all features, and then the library with fewer features, as its users build it.
pub(super) fn main_workspace(root: &Path) -> Result<(), String> {
    let selections = [EVERYTHING, &["-p", "ringwise"], &["-p", "ringwise", "--features=tokio-runtime"]];
    selections.into_iter().try_for_each(|selection| run_captured(clippy(root, selection)))
}

/// Lints the workspaces in `scripts` and `fuzz` that have sources of their own.
///
/// They get the target directory and the profiles of the main workspace, and their dependency on `scripts/features` gives them its
/// features. Cargo can then reuse the third-party crates that it has already checked.
pub(super) fn other_workspaces(root: &Path) -> Result<(), String> {
    let mut options = vec![format!("--config={}", root.join("Cargo.toml").display())];
    // The variable overrides a manifest, but not a file that is given as `--config`.
    if let Ok(level) = std::env::var("CARGO_PROFILE_DEV_DEBUG") {
        options.push(format!("--config=profile.dev.debug={}", toml_value(&level)));
    }
    let options: Vec<&str> = options.iter().map(String::as_str).chain(EVERYTHING.iter().copied()).collect();
    let folders = deny::workspaces(root).into_iter().filter(|folder| folder.join("src").is_dir());
    combined(folders.map(|folder| {
        let mut command = clippy(&folder, &options);
        // Clippy links no program, so the C++ sources of libFuzzer need not be compiled.
        command.env("CARGO_TARGET_DIR", root.join("target")).env("CUSTOM_LIBFUZZER_PATH", "/dev/null");
        run_captured(command).map_err(|why| format!("{}: {why}", folder.display()))
    }))
}

fn clippy(folder: &Path, options: &[&str]) -> Command {
    cargo(folder, &[&["clippy", "--locked", "--quiet"], options, &["--", "-D", "warnings"]].concat())
}

/// Quotes a level of debug information, unless it is a number or a boolean.
fn toml_value(level: &str) -> String {
    let is_bare = level.parse::<u8>().is_ok() || level.parse::<bool>().is_ok();
    if is_bare { level.to_owned() } else { format!("{level:?}") }
}
