//! Checks the licences, sources and advisories of our dependencies with cargo-deny. It also checks that the lock file
//! of every workspace is up to date, because the secondary workspaces are rarely built.
//!
//! The advisory database is fetched from the network. If it is unreachable, that check is skipped with a notice.

use super::console;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use xtask::command::{cargo, combined, program, run, run_with_stdout, with};
use xtask::process::in_path;

pub(super) fn check(root: &Path) -> Result<(), String> {
    combined(workspaces(root).iter().map(|folder| {
        let locked = cargo(folder, &["metadata", "--locked", "--format-version", "1"]);
        let outcome = run_with_stdout(locked, Stdio::null()).map(drop);
        outcome.map_err(|why| format!("{}: {why}", folder.join("Cargo.lock").display()))
    }))?;
    let tool = tool(root)?;
    let in_root = |words: &[&str]| with(program(&tool), |command| command.args(words).current_dir(root));
    run(in_root(&["check", "bans", "licenses", "sources"]))?;
    if run(in_root(&["fetch", "db"])).is_err() {
        console::print("The advisory database cannot be fetched, so advisories were not checked.");
        return Ok(());
    }
    run(in_root(&["check", "--disable-fetch", "advisories"]))
}

fn tool(root: &Path) -> Result<String, String> {
    let prefix = root.join("target/tools/deny");
    let installed = prefix.join("bin/cargo-deny");
    if !installed.exists() && in_path("micromamba").is_some() {
        // Downloading takes seconds, whereas building takes minutes. If the download fails, the tool is built.
        let create =
            ["create", "--quiet", "--yes", "--channel", "conda-forge", "cargo-deny>=0.19", "--prefix"];
        let mut command = program("micromamba");
        // The package cache is separate, because the client tests may be running micromamba too.
        command.args(create).arg(&prefix).env("CONDA_PKGS_DIRS", root.join("target/tools/packages"));
        if run(command).is_err() {
            let _ = std::fs::remove_dir_all(&prefix);
        }
    }
    if installed.exists() {
        return Ok(installed.display().to_string());
    }
    super::tool::path(root, "cargo-deny", "cargo-deny@0.22.3")
}

/// Returns every directory with a Cargo.lock, including `root`. Skips `target` and hidden directories.
pub(super) fn workspaces(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut rest = vec![root.to_owned()];
    while let Some(folder) = rest.pop() {
        if folder.join("Cargo.lock").exists() {
            found.push(folder.clone());
        }
        for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if is_folder && name != "target" && !name.starts_with('.') {
                rest.push(entry.path());
            }
        }
    }
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_workspace_of_the_tree_is_found() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let found = workspaces(&root);
        let named = |name: &str| found.iter().any(|folder| folder.ends_with(name));
        assert!(named("scripts/web_bench") && named("fuzz") && found.contains(&root), "{found:?}");
    }
}
