//! Builds all test programs of the workspace in one cargo call and runs them as cargo would.

use super::test_run::{TestRun, processors, run_parallel};
use cargo_metadata::camino::{Utf8Path, Utf8PathBuf};
use cargo_metadata::{Artifact, Message, MetadataCommand};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::sync::OnceLock;
use xtask::command::{cargo, check_status, combined, command_line, program};

/// Text that identifies a source file with seeded simulation tests.
const TAKES_SEEDS: &str = "seeds(";

/// The name of the reactor crate. The tests of packages that depend on it start real cores, processes and sockets.
const REAL: &str = "reactor";

/// One test program.
pub(super) struct Program {
    package: String,
    /// The cargo arguments that select this target, such as `--lib`.
    target: String,
    folder: Utf8PathBuf,
    source: Utf8PathBuf,
    file: Utf8PathBuf,
    /// Whether the program may start real cores and processes. Such tests are sensitive to delays on a busy machine.
    is_real: bool,
}

impl Program {
    /// Returns `None` if the artifact is not a test executable.
    fn of(artifact: Artifact, real: &BTreeSet<String>) -> Option<Self> {
        let folder = artifact.manifest_path.parent().filter(|_| artifact.profile.test)?;
        let name = &artifact.target.name;
        let target = match () {
            () if artifact.target.is_test() => format!("--test {name}"),
            () if artifact.target.is_bin() => format!("--bin {name}"),
            () if artifact.target.is_example() => format!("--example {name}"),
            () => "--lib".to_owned(),
        };
        let package = package_name(&artifact.package_id.repr, folder)?;
        Some(Self {
            is_real: real.contains(&package),
            package,
            target,
            folder: folder.to_owned(),
            source: artifact.target.src_path,
            file: artifact.executable?,
        })
    }

    /// Returns whether all tests of the program use simulated time, so that no delay can make them fail.
    fn is_simulation(&self) -> bool {
        !self.is_real && self.target == "--test simulation"
    }

    /// Prepares a run with the working directory and variables that cargo gives a test.
    fn test_run(&self) -> TestRun {
        let mut command = program(self.file.as_str());
        command
            .current_dir(&self.folder)
            .env("CARGO_MANIFEST_DIR", &self.folder)
            .env("CARGO_PKG_NAME", &self.package);
        let mut run = TestRun::new(command);
        run.rerun = format!("cargo test -p {} {}", self.package, self.target);
        run
    }
}

/// Builds all test programs, and runs the simulations among them.
pub(super) fn simulations(root: &Path) -> Result<(), String> {
    run(all(root)?.iter().filter(|program| program.is_simulation()), None)
}

/// Runs all test programs except the simulations.
pub(super) fn tests(root: &Path) -> Result<(), String> {
    run(all(root)?.iter().filter(|program| !program.is_simulation()), None)
}

/// Returns all test programs of the workspace. Only the first call runs cargo, so that later calls need not wait while
/// another part has locked target/debug.
pub(super) fn all(root: &Path) -> Result<&'static [Program], String> {
    static BUILT: OnceLock<Result<Vec<Program>, String>> = OnceLock::new();
    BUILT.get_or_init(|| build(root, &[])).as_deref().map_err(String::clone)
}

/// Runs the test programs. Programs that only compute run first, in parallel. Programs that start real cores and
/// processes then run one at a time. `seeds` is the value of `RINGWISE_SEEDS`.
///
/// # Errors
/// Returns the messages of all programs that failed.
pub(super) fn run<'a>(
    programs: impl IntoIterator<Item = &'a Program>,
    seeds: Option<&str>,
) -> Result<(), String> {
    let (real, others) = programs.into_iter().partition(|program| program.is_real);
    let runs =
        |chosen: Vec<&Program>| chosen.iter().map(|program| with_seeds(program.test_run(), seeds)).collect();
    combined([run_parallel(runs(others), processors()), run_parallel(runs(real), 1)].into_iter())
}

fn with_seeds(mut run: TestRun, seeds: Option<&str>) -> TestRun {
    if let Some(seeds) = seeds {
        run.rerun = format!("RINGWISE_SEEDS={seeds} {}", run.rerun);
        run.command.env("RINGWISE_SEEDS", seeds);
    }
    run
}

/// Returns whether `source` contains `word`. For a `main.rs` or `lib.rs`, its whole directory is searched.
fn contains(source: &Utf8Path, word: &str) -> bool {
    let folder = source.parent().filter(|_| matches!(source.file_name(), Some("main.rs" | "lib.rs")));
    has_word(folder.unwrap_or(source), word)
}

fn has_word(path: &Utf8Path, word: &str) -> bool {
    match path.read_dir_utf8() {
        Ok(entries) => entries.flatten().any(|entry| has_word(entry.path(), word)),
        Err(_) => std::fs::read_to_string(path).is_ok_and(|text| text.contains(word)),
    }
}

/// Extracts the name from a package ID of the form `path+file:///FOLDER#NAME@VERSION`. Cargo omits `NAME@` if the
/// package has the same name as its directory.
fn package_name(id: &str, folder: &Utf8Path) -> Option<String> {
    let named = id.rsplit('#').next().and_then(|end| end.split_once('@')).map(|(name, _)| name);
    named.or(folder.file_name()).map(str::to_owned)
}

/// Runs every seeded test with more seeds than usual. This is useful after a change to the runtime.
pub(super) fn simulate(root: &Path, seeds: &str) -> Result<(), String> {
    let mut programs = build(root, &[])?;
    programs.retain(|program| contains(&program.source, TAKES_SEEDS));
    run(&programs, Some(seeds))
}

/// Builds the test programs that the cargo arguments `selection` select, along with their binaries.
///
/// # Errors
/// Fails if the build fails.
pub(super) fn build(root: &Path, selection: &[&str]) -> Result<Vec<Program>, String> {
    let words = [
        &["test", "--workspace"],
        selection,
        &["--locked", "--no-run", "--message-format=json-render-diagnostics"],
    ]
    .concat();
    let mut command = cargo(root, &words);
    let line = command_line(&command);
    println!("$ {line}");
    let output = command.stderr(Stdio::inherit()).output().map_err(|error| format!("`{line}`: {error}"))?;
    check_status(&line, Ok(output.status))?;
    let real = real_packages(root)?;
    let messages = Message::parse_stream(output.stdout.as_slice()).flatten();
    let programs = messages.filter_map(|message| match message {
        Message::CompilerArtifact(artifact) => Program::of(artifact, &real),
        _ => None,
    });
    Ok(programs.collect())
}

/// Returns [`REAL`] and the packages that depend on it, including through dev-dependencies.
fn real_packages(root: &Path) -> Result<BTreeSet<String>, String> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec();
    let packages = metadata.map_err(|error| format!("cargo metadata: {error}"))?.packages;
    let real = packages.into_iter().filter(|package| {
        package.name == REAL || package.dependencies.iter().any(|dependency| dependency.name == REAL)
    });
    Ok(real.map(|package| package.name.to_string()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn package_name_comes_from_the_id_or_the_directory() {
        let check = |id, name| assert_eq!(package_name(id, Utf8Path::new("/a/wire")).as_deref(), Some(name));
        check("path+file:///a/wire#0.1.0", "wire");
        check("path+file:///a/wire#letters@0.1.0", "letters");
    }

    #[test]
    fn finds_the_packages_that_depend_on_the_reactor() {
        let real = real_packages(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
            .expect("cargo metadata failed");
        let expected = |name: &str| real.contains(name);
        assert!(
            expected("reactor") && expected("ringwise-dht") && expected("loadgen") && !expected("dht"),
            "{real:?}"
        );
    }
}
