//! Lints and type-checks the Python files, and provides the Python environment for the end-to-end tests.
//!
//! Libraries and tools are installed under target/ at the versions in `tests/requirements.txt`.

use std::path::{Path, PathBuf};
use std::process::Command;
use xtask::command::{program, run, with};

/// The packages of the environment, one per line.
const REQUIREMENTS: &str = "tests/requirements.txt";

/// Checks all Python files except those that `ruff.toml` excludes. Tests are only linted, and other files are also type-checked.
pub(super) fn check(root: &Path) -> Result<(), String> {
    let python = environment(root)?;
    let tool =
        |words: &[&str]| with(program(&python), |command| command.arg("-m").args(words).current_dir(root));
    run(tool(&["ruff", "check"]))?;
    run(tool(&["ruff", "format", "--check"]))?;
    let sources = sources(tool(&["ruff", "check", "--show-files"]), root)?;
    run(with(tool(&["mypy"]), |command| command.args(sources)))
}

/// Returns the files that the linter checks, without the tests.
fn sources(mut checked: Command, root: &Path) -> Result<Vec<PathBuf>, String> {
    let output = checked.output().map_err(|error| error.to_string())?;
    let files = String::from_utf8_lossy(&output.stdout).into_owned();
    let inside = files.lines().filter_map(|file| Path::new(file).strip_prefix(root).ok());
    Ok(inside.filter(|file| is_source(file)).map(Path::to_path_buf).collect())
}

fn is_source(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.ends_with(".py") && !name.starts_with("test_") && !file.iter().any(|folder| folder == "tests")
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
        check("scripts/benchmarks/main.py", true);
        check("systems/faas/tests/worker.py", false);
        check("systems/faas/src/python/test_worker.py", false);
        check("tests/dht/server.py", false);
    }
}
