//! Checks the Rust documentation. Rustdoc writes JSON, so that one run serves both checks.

use super::test_run::run_captured;
use std::path::Path;
use xtask::command::{builder, cargo, with};

/// Fails if rustdoc prints a warning, or if a public signature of the library mentions a type that has no page.
pub(super) fn check(root: &Path) -> Result<(), String> {
    // Cargo does not notice that RUSTDOC has changed. Deleting the earlier output makes it run rustdoc again.
    let output = root.join("target/doc");
    let _ = std::fs::remove_dir_all(&output);
    // Clippy also enables all features, so the two share their compiled dependencies.
    let mut rustdoc =
        cargo(root, &["doc", "--workspace", "--lib", "--no-deps", "--all-features", "--locked", "--quiet"]);
    rustdoc.env("RUSTDOC", root.join("scripts/xtask/rustdoc-json"));
    rustdoc.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private_intra_doc_links");
    run_captured(rustdoc)?;
    let result = run_captured(with(builder("python3"), |command| {
        command.args(["-B", "tests/docs/documented_types.py"]).arg(&output).current_dir(root)
    }));
    // Otherwise, the next `cargo doc` would take the JSON for its own output.
    let _ = std::fs::remove_dir_all(&output);
    result
}
