//! Installs cargo tools under target/tools, so that nothing outside the tree changes.

use super::console;
use std::path::Path;
use xtask::command::{cargo, run};
use xtask::process::in_path;

/// Returns the path of a cargo tool. If it is in neither target/tools nor `PATH`, it is built into target/tools.
///
/// # Errors
/// Fails if the tool cannot be built.
pub(super) fn path(root: &Path, name: &str, version: &str) -> Result<String, String> {
    let ours = root.join("target/tools/bin").join(name);
    if ours.exists() {
        return Ok(ours.display().to_string());
    }
    if let Some(found) = in_path(name) {
        return Ok(found.display().to_string());
    }
    console::print(&format!("{name} is not installed, so it is built into target/tools."));
    let into = root.join("target/tools").display().to_string();
    let mut install = cargo(root, &["install", version, "--locked", "--quiet", "--debug", "--root", &into]);
    // An unoptimized tool builds several times faster and is fast enough here. Some manifests optimize their dependencies even
    // with `--debug`, so those settings are overridden too. The tool is not under test, and its release build has no debug
    // assertions or overflow checks either.
    for setting in ["opt-level=0", "debug-assertions=false", "overflow-checks=false", "codegen-units=4"] {
        install.arg(format!("--config=profile.dev.{setting}"));
        install.arg(format!(r#"--config=profile.dev.package."*".{setting}"#));
    }
    run(install)?;
    Ok(ours.display().to_string())
}
