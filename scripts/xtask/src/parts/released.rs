//! Checks that the data, options, routes, metrics and APIs of earlier releases still work. `tests/released` has the checks.
//!
//! The comparison of the Rust API needs a run of rustdoc, so that run also serves as the lint of the documentation.

use super::test_run::run_captured;
use super::{LIBRARY_FEATURES, clients, python};
use std::path::Path;
use std::sync::OnceLock;
use xtask::command::{builder, cargo, combined, with};

const RUST_API: &str = "tests/released/rust_api.py";

/// Checks the stored data, the options, the routes, the metrics and the Python client.
pub(super) fn programs(root: &Path) -> Result<(), String> {
    clients::build(root)?;
    let python = python::environment(root)?;
    let checks: [&[&str]; 3] = [
        &["tests/released/open.py", "target/debug"],
        &["tests/released/servers.py", "target/debug"],
        &["tests/released/python_client.py"],
    ];
    combined(checks.into_iter().map(|words| script(root, &python, words)))
}

/// Documents all libraries as JSON, and fails if rustdoc prints a warning. Only the first call runs rustdoc.
pub(super) fn documents(root: &Path) -> Result<(), String> {
    static WRITTEN: OnceLock<Result<(), String>> = OnceLock::new();
    WRITTEN.get_or_init(|| script(root, "python3", &[RUST_API, "current"])).clone()
}

/// Type-checks the crate in tests/released/names, which compiles only if the released names that it uses still exist.
pub(super) fn names(root: &Path) -> Result<(), String> {
    run_captured(cargo(root, &["check", "--workspace", "--lib", "--locked", "--quiet", LIBRARY_FEATURES]))
}

/// Builds and tests the services that were written against earlier releases.
pub(super) fn library(root: &Path) -> Result<(), String> {
    script(root, "tests/released/library", &[])
}

/// Documents the release's libraries and builds cargo-semver-checks. Returns the tool's path.
pub(super) fn baseline(root: &Path) -> Result<String, String> {
    script(root, "python3", &[RUST_API, "release"])?;
    super::tool::path(root, "cargo-semver-checks", "cargo-semver-checks@0.51.0")
}

/// Compares the Rust API with that of the release.
pub(super) fn api(root: &Path) -> Result<(), String> {
    let tool = baseline(root)?;
    documents(root)?;
    let checks: [&[&str]; 2] = [&[RUST_API, "compare", &tool], &["tests/released/documented_types.py"]];
    combined(checks.into_iter().map(|words| script(root, "python3", words)))
}

fn script(root: &Path, path: &str, arguments: &[&str]) -> Result<(), String> {
    run_captured(with(builder(path), |command| command.args(arguments).current_dir(root)))
}
