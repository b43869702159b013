//! Checks that the data, options, routes, metrics and APIs of earlier releases still work. `tests/released` has the checks.

use super::{LIBRARY_FEATURES, clients, python};
use std::path::Path;
use std::process::Command;
use xtask::command::{cargo, combined, program, run, with};

pub(super) fn check(root: &Path) -> Result<(), String> {
    clients::build(root)?;
    let (python, tool) = (python::environment(root)?, prepare(root)?);
    let checks = [
        script(root, &python, &["tests/released/open.py", "target/debug"]),
        script(root, &python, &["tests/released/servers.py", "target/debug"]),
        script(root, &python, &["tests/released/python_client.py"]),
        script(root, &python, &["tests/released/rust_api.py", &tool]),
        // This script reads the JSON that the previous script has written.
        script(root, &python, &["tests/released/documented_types.py"]),
        // The crate in tests/released/names compiles only if the released names that it uses still exist.
        cargo(root, &["check", "--workspace", "--lib", "--locked", "--quiet", LIBRARY_FEATURES]),
        library(root),
    ];
    combined(checks.into_iter().map(run))
}

/// Builds cargo-semver-checks and the release's API documentation. Neither build uses target/debug. Returns the tool's path.
pub(super) fn prepare(root: &Path) -> Result<String, String> {
    run(script(root, "python3", &["tests/released/rust_api.py", "--prepare"]))?;
    super::tool::path(root, "cargo-semver-checks", "cargo-semver-checks@0.51.0")
}

/// Returns the command that builds and tests the services of earlier releases. It does not use target/debug.
pub(super) fn library(root: &Path) -> Command {
    script(root, "tests/released/library", &[])
}

fn script(root: &Path, path: &str, arguments: &[&str]) -> Command {
    with(program(path), |command| command.args(arguments).current_dir(root))
}
