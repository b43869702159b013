//! Rules for individual files: their length, their module comment, and forbidden markers.
//!
//! The forbidden markers are those of unfinished work. They are assembled with `concat!`, because the check would
//! otherwise find them in this file.

use std::path::{Path, PathBuf};

/// The maximum number of lines in a file. A longer file probably covers more than one concept. Tests do not count,
/// because a table of cases may be long.
const LINES_MAX: usize = 600;

/// Crates whose root file must forbid unsafe code. The rule also applies to every crate directly in `systems/`, and to its program.
const PURE: &[&str] =
    &["runtime/machine", "runtime/state", "runtime/wire", "scripts/scaling", "scripts/xtask"];

/// The crates that call C, each with the only file that may allow unsafe code. Their root files must contain `#![deny(unsafe_code)]`.
const UNSAFE_MODULES: &[(&str, &str)] = &[
    ("systems/dht/scripting/src/", "stack.rs"),
    ("runtime/cli/src/", "process/allocator.rs"),
    ("runtime/sim/src/", "sandbox/intercept.rs"),
];

/// Directories that are not checked: build output, results and git's data.
const SKIPPED: &[&str] = &["target", ".git", "report", "bench-results", "corpus", "artifacts"];

/// Markers of unfinished work.
const UNFINISHED: &[&str] =
    &[concat!("#[", "ignore"), concat!("to", "do!("), concat!("unimple", "mented!("), concat!("FIX", "ME")];

/// Returns the path of every file relative to `root`, sorted.
pub(super) fn files(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = std::fs::read_dir(&folder) else { continue };
        for entry in entries.flatten() {
            let path = entry.path();
            let skipped = SKIPPED.iter().any(|name| entry.file_name() == *name);
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                if !skipped {
                    folders.push(path);
                }
            } else if let Ok(inside) = path.strip_prefix(root) {
                found.push(inside.to_path_buf());
            }
        }
    }
    found.sort();
    found
}

/// Returns the path and the text of every Rust file.
pub(super) fn texts(root: &Path, files: &[PathBuf]) -> Vec<(String, String)> {
    let sources = files.iter().filter(|file| file.extension().is_some_and(|end| end == "rs"));
    let text =
        |file: &PathBuf| Some((file.display().to_string(), std::fs::read_to_string(root.join(file)).ok()?));
    sources.filter_map(text).collect()
}

/// Reports every violation of the rules in this module.
pub(super) fn problems(root: &Path, files: &[PathBuf], texts: &[(String, String)]) -> Vec<String> {
    let mut problems: Vec<String> = texts.iter().flat_map(|(file, text)| in_source(file, text)).collect();
    for folder in pure_folders(root) {
        problems.extend(unsafe_allowed(root, &folder));
    }
    problems.extend(files.iter().filter_map(|file| not_executable(root, file)));
    problems
}

/// Checks one Rust file.
fn in_source(file: &str, text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    let lines = lines_without_tests(file, text);
    if lines > LINES_MAX {
        problems.push(format!(
            "{file}: {lines} lines without its tests, but the limit is {LINES_MAX}; split the file"
        ));
    }
    if !text.starts_with("//!") && !file.contains("/tests/") && !file.ends_with("tests.rs") {
        problems.push(format!("{file}: does not begin with a `//!` module comment"));
    }
    for (folder, module) in UNSAFE_MODULES {
        match file.strip_prefix(folder).filter(|name| name != module) {
            Some(_) if text.replacen("#![deny(unsafe_code)]", "", 1).contains("unsafe_code") => {
                problems.push(format!("{file}: only {module} may allow unsafe code"));
            }
            Some("lib.rs") if !text.contains("#![deny(unsafe_code)]") => {
                problems.push(format!("{file}: must contain `#![deny(unsafe_code)]`"));
            }
            Some(_) | None => {}
        }
    }
    for (number, line) in text.lines().enumerate() {
        for word in UNFINISHED.iter().filter(|word| line.contains(**word)) {
            problems.push(format!("{file}:{}: contains {word}", number + 1));
        }
    }
    problems
}

/// Counts the lines above the test module. Test files and fuzz targets count as empty.
fn lines_without_tests(file: &str, text: &str) -> usize {
    if file.contains("/tests/") || file.starts_with("fuzz/") || file.ends_with("tests.rs") {
        return 0;
    }
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or("").lines().count()
}

/// Returns the directories in [`PURE`] and those of the systems and their programs.
fn pure_folders(root: &Path) -> Vec<String> {
    let mut folders: Vec<String> = PURE.iter().map(|folder| (*folder).to_owned()).collect();
    for entry in std::fs::read_dir(root.join("systems")).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let crates = [format!("systems/{name}"), format!("systems/{name}/program")];
        folders.extend(crates.into_iter().filter(|folder| root.join(folder).join("Cargo.toml").exists()));
    }
    folders
}

fn unsafe_allowed(root: &Path, folder: &str) -> Option<String> {
    let entries = ["src/lib.rs", "src/main.rs"].map(|name| root.join(folder).join(name));
    let text = entries.iter().find_map(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
    let forbidden = text.lines().any(|line| line.trim() == "#![forbid(unsafe_code)]");
    (!forbidden).then(|| format!("{folder}: the crate's root file must contain `#![forbid(unsafe_code)]`"))
}

/// Reports a script that is not executable. Scripts are the files in scripts/ and .ci/ without an extension.
fn not_executable(root: &Path, file: &Path) -> Option<String> {
    use std::os::unix::fs::PermissionsExt;
    let folder = file.parent()?;
    let is_script =
        (folder == Path::new("scripts") || folder == Path::new(".ci")) && file.extension().is_none();
    let mode = std::fs::metadata(root.join(file)).ok()?.permissions().mode();
    (is_script && mode & 0o111 == 0).then(|| format!("{}: a script, but not executable", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(file: &str, text: &str, expected: &[&str]) {
        assert_eq!(in_source(file, text), expected);
    }

    #[test]
    fn files_need_a_module_comment_and_no_unfinished_markers() {
        // A file with a module comment passes.
        check("systems/dht/src/value.rs", "//! A value.\n", &[]);
        // A file without one is reported.
        let expected = "a/src/value.rs: does not begin with a `//!` module comment";
        check("a/src/value.rs", "struct Value;\n", &[expected]);
        // Unfinished work is found with its line.
        let text = format!("//! A value.\nfn f() {{ {}) }}\n", UNFINISHED[1]);
        check("a/src/value.rs", &text, &[&format!("a/src/value.rs:2: contains {}", UNFINISHED[1])]);
    }

    #[test]
    fn tests_do_not_count_towards_the_line_limit() {
        let body = "//! A value.\n".repeat(LINES_MAX);
        let tests = format!("#[cfg(test)]\nmod tests {{\n{}}}\n", "// one\n".repeat(LINES_MAX));
        check("a/src/value.rs", &format!("{body}{tests}"), &[]);
        assert_eq!(in_source("a/src/value.rs", &format!("{body}\n\n")).len(), 1);
    }
}
