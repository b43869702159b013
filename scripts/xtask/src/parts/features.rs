//! Checks that `cargo build` and `cargo test -p PACKAGE` enable the same features as a build of the whole workspace, so that they reuse
//! its compiled crates. `scripts/features` makes that so.

use super::programs;
use std::collections::BTreeSet;
use std::path::Path;
use xtask::command::{cargo, combined};
use xtask::process::output;

pub(super) fn check(root: &Path) -> Result<(), String> {
    let workspace = enabled_features(root, "--workspace")?;
    let packages = programs::packages(root)?;
    let tested = packages.iter().filter(|package| package.targets.iter().any(|target| target.test));
    let selections = tested.map(|package| format!("--package={}", package.name));
    combined(selections.chain(["--edges=no-dev".to_owned()]).map(|selection| {
        let enabled = enabled_features(root, &selection)?;
        let different: Vec<&str> = enabled.difference(&workspace).map(String::as_str).collect();
        if different.is_empty() {
            return Ok(());
        }
        Err(format!(
            "In `cargo tree {selection}`, these crates have fewer features than in the workspace. Add the others to \
             scripts/features/Cargo.toml, and make that crate a dev-dependency (scripts/features/tls, if the package uses TLS).\n{}",
            different.join("\n")
        ))
    }))
}

/// Returns a line with the name, version and features of each crate that Cargo builds for `selection`.
fn enabled_features(root: &Path, selection: &str) -> Result<BTreeSet<String>, String> {
    let tree =
        output(&mut cargo(root, &["tree", "--locked", "--prefix=none", "--format={p} [{f}]", selection]))?;
    Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}
