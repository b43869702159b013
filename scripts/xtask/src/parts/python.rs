//! Lints and type-checks the Python files, and provides the Python environment for the end-to-end tests.
//!
//! Libraries and tools are installed under target/ at the versions in `tests/requirements.txt`.

use std::path::{Path, PathBuf};
use std::process::Command;
use xtask::command::{program, run, with};

/// The packages of the environment, one per line.
const REQUIREMENTS: &str = "tests/requirements.txt";

/// Directories of tests and benchmarks. Files in these directories are only linted. All other Python files are also
/// type-checked.
const TESTS: &[&str] = &["scripts/", "tests/"];

/// Checks all Python files except those that `ruff.toml` excludes.
pub(super) fn check(root: &Path) -> Result<(), String> {
    let python = environment(root)?;
    let tool =
        |words: &[&str]| with(program(&python), |command| command.arg("-m").args(words).current_dir(root));
    run(tool(&["ruff", "check"]))?;
    run(tool(&["ruff", "format", "--check"]))?;
    let sources = sources(tool(&["ruff", "check", "--show-files"]), root)?;
    if sources.is_empty() {
        println!("mypy: nothing to check, because all files are tests or are excluded in ruff.toml");
        return Ok(());
    }
    run(with(tool(&["mypy", "--strict", "--cache-dir", "target/mypy"]), |command| command.args(sources)))
}

/// Returns the files that the linter checks, without the tests.
fn sources(mut checked: Command, root: &Path) -> Result<Vec<PathBuf>, String> {
    let output = checked.output().map_err(|error| error.to_string())?;
    let files = String::from_utf8_lossy(&output.stdout).into_owned();
    let inside = files.lines().filter_map(|file| Path::new(file).strip_prefix(root).ok());
    Ok(inside.filter(|file| is_source(file)).map(Path::to_path_buf).collect())
}

fn is_source(file: &Path) -> bool {
    let text = file.to_string_lossy();
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let tests = TESTS.iter().any(|folder| text.starts_with(folder) || text.contains(&format!("/{folder}")));
    name.ends_with(".py") && !name.starts_with("test_") && !tests
}

/// Returns the interpreter for the end-to-end tests, creating its environment if needed.
///
/// # Errors
/// Fails if the environment cannot be created.
pub(super) fn environment(root: &Path) -> Result<String, String> {
    let wanted = std::fs::read_to_string(root.join(REQUIREMENTS));
    xtask::venv::ensure(root, "python", &wanted.map_err(|error| format!("{REQUIREMENTS}: {error}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_distinguished_from_tests() {
        let check = |file, expected| assert_eq!(is_source(Path::new(file)), expected, "{file}");
        check("systems/faas/src/python/worker.py", true);
        check("systems/faas/tests/worker.py", false);
        check("systems/faas/src/python/test_worker.py", false);
        check("tests/dht/server.py", false);
    }
}
