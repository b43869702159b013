//! Builds the selected test programs in one cargo call and runs them as cargo would.

use super::selection::{Selection, Tier};
use super::test_run::{TestRun, processors, run_parallel};
use cargo_metadata::camino::{Utf8Path, Utf8PathBuf};
use cargo_metadata::{Artifact, Message, MetadataCommand, Package};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::sync::OnceLock;
use xtask::command::{cargo, combined, program, run_with_stdout, suite};

/// Text that identifies a source file with seeded simulation tests, which have `seeds(…)` or the attribute's `seeds = …`.
const TAKES_SEEDS: &str = "seeds";

/// The name of the reactor crate. The tests of packages that depend on it start real cores, processes and sockets.
const REAL: &str = "ringwise-reactor";

/// How many programs with real cores run at once. They pin their cores to the same CPUs, so a larger machine does not allow more.
const REAL_PROGRAMS_MAX: usize = 2;

/// The targets of the plain `scripts/test`. It compiles without optimization, so it leaves out long simulations and load tests.
const QUICK_TARGETS: &[&str] = &["--lib", "--bins", "--test=program", "--test=wire"];

/// Parts of the names of unit tests that take five seconds or more without optimization. The plain `scripts/test` leaves them to the other tiers.
const SLOW_UNIT_TESTS: &[&str] = &[
    "arrangement::planner::tests::steady_load",
    "client::service::known_times_tests",
    "client::service::tests::a_connection_that_is_not_answered",
    "client::service::tests::a_shutdown_ends_a_run",
    "job_store::tests::earlier_output",
    "matching_bound::tests::whole_tasks",
    "pipeline_tests::examples::large_array",
    "pipeline_tests::examples::long_chain",
    "pipeline_tests::properties",
    "placement::tests::every_change",
    "placement::tests::long_histories",
    "report::comparison::tests",
    "slot_tests::slots_of_any_size",
];

/// One test program.
struct Program {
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
        let with_time_limit = if self.is_simulation() { suite } else { program };
        let mut command = with_time_limit(self.file.as_str());
        command
            .current_dir(&self.folder)
            .env("CARGO_MANIFEST_DIR", &self.folder)
            .env("CARGO_PKG_NAME", &self.package);
        let mut run = TestRun::new(command);
        run.rerun = format!("cargo test -p {} {}", self.package, self.target);
        run
    }
}

pub(super) fn build(root: &Path, selection: &Selection) -> Result<(), String> {
    selected(root, selection).map(drop)
}

pub(super) fn simulations(root: &Path, selection: &Selection) -> Result<(), String> {
    run(selected(root, selection)?.iter().filter(|program| program.is_simulation()), selection.tier)
}

/// Runs the test programs that are not simulations.
pub(super) fn tests(root: &Path, selection: &Selection) -> Result<(), String> {
    run(selected(root, selection)?.iter().filter(|program| !program.is_simulation()), selection.tier)
}

/// Runs every seeded test with more seeds than usual. This is useful after a change to the runtime.
pub(super) fn long_simulations(root: &Path, selection: &Selection) -> Result<(), String> {
    run(
        selected(root, selection)?.iter().filter(|program| contains(&program.source, TAKES_SEEDS)),
        selection.tier,
    )
}

/// Returns the selected test programs. Only the first call runs cargo, so that later calls need not wait while another part has locked
/// target/debug.
fn selected(root: &Path, selection: &Selection) -> Result<&'static [Program], String> {
    static BUILT: OnceLock<Result<Vec<Program>, String>> = OnceLock::new();
    BUILT.get_or_init(|| compile(root, selection)).as_deref().map_err(String::clone)
}

/// Runs the programs that only compute, one for each CPU, and then those that start real cores and processes.
fn run<'a>(programs: impl Iterator<Item = &'a Program>, tier: Tier) -> Result<(), String> {
    let mut programs: Vec<&Program> = programs.collect();
    // Cargo reports the programs in the order in which they happened to be built.
    programs.sort_by_key(|program| (&program.package, &program.target));
    combined([(false, processors()), (true, processors().min(REAL_PROGRAMS_MAX))].into_iter().map(
        |(is_real, at_a_time)| {
            let chosen = programs.iter().filter(|program| program.is_real == is_real);
            run_parallel(chosen.map(|program| for_tier(program.test_run(), tier)).collect(), at_a_time)
        },
    ))
}

fn for_tier(mut run: TestRun, tier: Tier) -> TestRun {
    match tier {
        Tier::Fast => {
            run.command.args(SLOW_UNIT_TESTS.iter().flat_map(|name| ["--skip", name]));
        }
        Tier::Simulations => {
            run.rerun = format!("RINGWISE_SEEDS=10x {}", run.rerun);
            run.command.env("RINGWISE_SEEDS", "10x");
        }
        Tier::Ci | Tier::System | Tier::All | Tier::Soak | Tier::Platforms => {}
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

/// Returns the arguments with which Cargo builds the selected test programs.
fn cargo_selection(root: &Path, selection: &Selection) -> Result<Vec<String>, String> {
    let targets = match selection.tier {
        Tier::System => {
            let mut packages = packages(root)?;
            packages.retain(|package| {
                selection.directories.iter().any(|each| package.manifest_path.starts_with(root.join(each)))
            });
            return Ok(packages.iter().map(|package| format!("--package={}", package.name)).collect());
        }
        Tier::Fast => QUICK_TARGETS,
        Tier::Ci | Tier::All | Tier::Simulations | Tier::Soak | Tier::Platforms => &[],
    };
    Ok(["--workspace"].iter().chain(targets).map(|word| (*word).to_owned()).collect())
}

/// Builds the selected test programs, along with their binaries.
fn compile(root: &Path, selection: &Selection) -> Result<Vec<Program>, String> {
    let mut command =
        cargo(root, &["test", "--locked", "--no-run", "--message-format=json-render-diagnostics"]);
    command.args(cargo_selection(root, selection)?);
    let output = run_with_stdout(command, Stdio::piped())?;
    let real = real_packages(root)?;
    let messages = Message::parse_stream(output.as_slice()).flatten();
    let programs = messages.filter_map(|message| match message {
        Message::CompilerArtifact(artifact) => Program::of(artifact, &real),
        _ => None,
    });
    Ok(programs.collect())
}

/// Returns the members of the workspace.
pub(super) fn packages(root: &Path) -> Result<Vec<Package>, String> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec();
    Ok(metadata.map_err(|error| format!("cargo metadata: {error}"))?.packages)
}

/// Returns [`REAL`] and the packages that depend on it, including through dev-dependencies.
fn real_packages(root: &Path) -> Result<BTreeSet<String>, String> {
    let real = packages(root)?.into_iter().filter(|package| {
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
            expected("ringwise-reactor")
                && expected("ringwise-dht")
                && expected("loadgen")
                && !expected("dht"),
            "{real:?}"
        );
    }
}
