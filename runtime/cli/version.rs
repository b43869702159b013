//! The build script of every program. It sets the text of `--version`: the package version, followed by the commit if the build runs
//! in a clone of the repository.
//!
//! A new commit rebuilds the packages that use this script. `cli` itself does not use it, so that only the last packages in the build
//! order are rebuilt.

use std::process::Command;

/// The environment variable that supplies the commit when there is no repository, as in a build from a source archive.
const COMMIT: &str = "RINGWISE_COMMIT";

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT}");
    let version = std::env::var("CARGO_PKG_VERSION").expect("cargo sets this variable");
    let commit_override = std::env::var(COMMIT).ok().filter(|commit| !commit.is_empty());
    let full_version = match commit_override.or_else(head_commit) {
        Some(commit) => format!("{version} ({commit})"),
        None => version,
    };
    println!("cargo::rustc-env=RINGWISE_VERSION={full_version}");
}

/// Returns the checked-out commit, or `None` if Git does not track these sources. The result is also `None` for a source archive
/// that was unpacked inside an unrelated repository.
fn head_commit() -> Option<String> {
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    // Git writes the reflog at each commit and checkout, so this script asks to be rerun when the reflog changes. A missing
    // reflog is not registered, because Cargo would then rerun the script at every build.
    let reflog = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if std::path::Path::new(&reflog).exists() {
        println!("cargo::rerun-if-changed={reflog}");
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
