//! Checks that the Rust API of earlier releases still works. `tests/released` has the checks.
//!
//! The comparison of the Rust API needs a run of rustdoc, so that run also serves as the lint of the documentation.

use super::test_run::run_captured;
use std::path::Path;
use std::sync::OnceLock;
use xtask::command::{builder, combined, with};

const RUST_API: &str = "tests/released/rust_api.py";

/// Documents all libraries as JSON, and fails if rustdoc prints a warning. Only the first call runs rustdoc.
pub(super) fn documents(root: &Path) -> Result<(), String> {
    static WRITTEN: OnceLock<Result<(), String>> = OnceLock::new();
    WRITTEN.get_or_init(|| script(root, "python3", &[RUST_API, "current"])).clone()
}

/// Builds and tests the services that were written against earlier releases, each with its own manifest.
pub(super) fn library(root: &Path) -> Result<(), String> {
    script(root, "tests/released/library", &[])
}

/// Compares the Rust API with the committed listing.
pub(super) fn api(root: &Path) -> Result<(), String> {
    documents(root)?;
    let checks: [&[&str]; 2] = [&[RUST_API, "check"], &["tests/released/documented_types.py"]];
    combined(checks.into_iter().map(|words| script(root, "python3", words)))
}

/// Compares the Rust API with the sources of the releases, using cargo-semver-checks.
pub(super) fn semver(root: &Path) -> Result<(), String> {
    let tool = super::tool::path(root, "cargo-semver-checks", "cargo-semver-checks@0.52.0")?;
    documents(root)?;
    script(root, "python3", &[RUST_API, "compare", &tool])
}

fn script(root: &Path, path: &str, arguments: &[&str]) -> Result<(), String> {
    run_captured(with(builder(path), |command| command.args(arguments).current_dir(root)))
}
