//! Checks that a user can leave glommio out, and that nobody loses it by accident.
//!
//! `tests/small_build` is an echo server without the library's default features. It has its own target directory and Cargo's default
//! profile, which does not optimize and is therefore quick to build.

use super::programs;
use super::test_run::run_captured;
use std::collections::BTreeSet;
use std::path::Path;
use xtask::command::{cargo, combined, with};
use xtask::log::Log;
use xtask::process::output;

/// The most crates that the echo server may need, including itself and the dependencies of macros and build scripts.
const CRATES_MAX: usize = 60;

const GLOMMIO: &str = "glommio-ng ";

pub(super) fn check(root: &Path) -> Result<(), String> {
    let packages = programs::packages(root)?;
    // Cargo unifies the features of all selected packages, so each one is examined alone.
    let programs = packages.iter().filter(|package| package.manifest_path.ends_with("program/Cargo.toml"));
    let names =
        programs.map(|package| package.name.as_str()).chain(["loadgen", "ringwise-reactor", "ringwise"]);
    combined(names.map(|name| has_glommio(root, name)).chain([echo_server(root)]))
}

/// Checks that `package` gets glommio if it is built alone, with its default features.
pub(super) fn has_glommio(root: &Path, package: &str) -> Result<(), String> {
    if crates(root, package)?.iter().any(|name| name.starts_with(GLOMMIO)) {
        return Ok(());
    }
    Err(format!("`cargo build -p {package}` lacks glommio; enable the default features of `reactor`"))
}

fn echo_server(root: &Path) -> Result<(), String> {
    let folder = root.join("tests/small_build");
    let crates = crates(&folder, "small_echo")?;
    Log::current().write(&format!("The echo server needs {} crates.", crates.len()));
    if crates.len() > CRATES_MAX || crates.iter().any(|name| name.starts_with(GLOMMIO)) {
        return Err(format!(
            "tests/small_build may need at most {CRATES_MAX} crates, and not glommio, but it needs these {}: {crates:#?}",
            crates.len()
        ));
    }
    let in_folder = |words: &[&str]| {
        with(cargo(&folder, words), |command| {
            command.env("CARGO_TARGET_DIR", root.join("target/small-build"))
        })
    };
    run_captured(in_folder(&["test", "--locked", "--quiet"]))?;
    // Cargo repeats the warnings of the build above. Code that only other features use would cause them for every such user.
    let messages = output(&mut in_folder(&["build", "--locked", "--message-format=json"]))?;
    if messages.contains(r#""reason":"compiler-message""#) {
        return Err("`cargo build` in tests/small_build prints warnings".to_owned());
    }
    Ok(())
}

/// Returns the name and version of each crate that a build of `package` compiles.
fn crates(folder: &Path, package: &str) -> Result<BTreeSet<String>, String> {
    let words = ["tree", "--locked", "--edges=normal,build", "--prefix=none", "--package", package];
    let tree = output(&mut cargo(folder, &words))?;
    Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}
