//! Builds the programs, and runs the end-to-end tests in tests/ with pytest.

use super::counts::Counts;
use super::selection::{Selection, Tier};
use super::test_run::{processors, run_captured};
use super::{console, python, summary};
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use xtask::command::{builder, cargo, limited, run, suite};

/// More workers would make elections and health checks unreliable, and the longest module limits the gain anyway.
const WORKERS_MAX: usize = 8;

/// The time limit for the soak test. `RINGWISE_SOAK_MINUTES` can extend the test to several days.
const SOAK_SECONDS_MAX: u32 = 7 * 24 * 3600;

/// The list of the tests that continuous integration runs.
const CI_TESTS: &str = "tests/ci.txt";

/// The tests of the benchmarks, scaling runs and packages. They generate enough load to disturb other tests.
const TOOL_TESTS: &str = "tests/tools";

/// This module takes longer than all other tests of the tools together, so the workers share its tests.
const BENCHMARK_ROWS: &str = "tests/tools/test_bench_rows.py";

/// The binaries are listed by name, so that xtask is not rebuilt while it runs.
const PROGRAMS: &str = "--bin balancer --bin dht --bin faas --bin loadgen --bin scheduler --bin waves";

/// The programs that only tests use. The quick tests need none of them.
const TEST_PROGRAMS: &str = "--bin redis-rs-client --example stand --example known_times --example shortener --example bank --example key_value \
     --example backup --example broker --example cluster --example memcached --example proxy --example table_backup";

/// Builds the programs that the tests use. Only the first call runs cargo, so that later calls need not wait while
/// another part has locked target/debug.
pub(super) fn build(root: &Path, selection: &Selection) -> Result<(), String> {
    static BUILT: OnceLock<Result<(), String>> = OnceLock::new();
    let mut command = cargo(root, &["build", "--locked", "--workspace"]);
    command.args(PROGRAMS.split(' '));
    if !matches!(selection.tier, Tier::Fast | Tier::Platforms) {
        command.args(TEST_PROGRAMS.split(' '));
    }
    let examples = selection
        .includes_library()
        .then(|| cargo_in_ecosystem(root, &["build", "--locked", "--bins", "--examples"]));
    BUILT.get_or_init(|| [command].into_iter().chain(examples).try_for_each(run)).clone()
}

/// Returns a command for the workspace `scripts/ecosystem`, which shares the root's target directory to reuse its dependencies.
pub(super) fn cargo_in_ecosystem(root: &Path, words: &[&str]) -> Command {
    let mut command = cargo(&root.join("scripts/ecosystem"), words);
    command.env("CARGO_TARGET_DIR", root.join("target"));
    command
}

/// Installs the third-party clients and servers that the tests use.
pub(super) fn install(root: &Path, selection: &Selection) -> Result<(), String> {
    let mut command = builder(&python::environment(root)?);
    command.args(["-B", "tests/prepare.py"]).current_dir(root);
    command.args((selection.tier == Tier::All).then_some("--benchmarks"));
    run_captured(command)
}

/// Runs the selected tests, except for those that need an idle machine.
pub(super) fn parallel(root: &Path, selection: &Selection) -> Result<(), String> {
    let mut command = suite(&python::environment(root)?);
    command.args(["-m", "pytest", &workers_option()]);
    match selection.tier {
        Tier::Fast => command.args(["-m", "quick"]),
        Tier::Ci => command.args(["-m", "not (alone or extended or by_hand)"]).args(ci_tests(root)?),
        Tier::System | Tier::All | Tier::Simulations | Tier::Soak | Tier::Platforms => command
            .args(["-m", "not (alone or by_hand)", "--ignore", TOOL_TESTS])
            .args(selection.end_to_end_directories()),
    };
    run_pytest(root, selection, command, "parallel")
}

/// Runs the tests that need an idle machine.
pub(super) fn alone(root: &Path, selection: &Selection) -> Result<(), String> {
    let mut command = builder(&python::environment(root)?);
    command.args(["-m", "pytest", "-m", "alone"]).args(selection.end_to_end_directories());
    run_pytest(root, selection, command, "alone")
}

pub(super) fn tools(root: &Path, selection: &Selection) -> Result<(), String> {
    let run_with = |words: [&str; 3], name| {
        let mut command = builder(&python::environment(root)?);
        command.args(["-m", "pytest", &workers_option(), "-m", "not by_hand"]).args(words);
        run_pytest(root, selection, command, name)
    };
    let others = run_with([TOOL_TESTS, "--ignore", BENCHMARK_ROWS], "tools");
    others.and(run_with([BENCHMARK_ROWS, "--dist", "load"], "rows"))
}

pub(super) fn soak(root: &Path, selection: &Selection) -> Result<(), String> {
    console::print(&format!(
        "The soak test reports problems in {} as they occur. Its samples and its chart go to target/soak.",
        summary::log_path("soak")
    ));
    let mut command = limited(SOAK_SECONDS_MAX, &python::environment(root)?);
    command.args(["-m", "pytest", "--capture=no", "-m", "by_hand", "tests/soak"]);
    run_pytest(root, selection, command, "soak")
}

/// Builds the programs for aarch64 too, and runs a short set of tests on each platform.
pub(super) fn platforms(root: &Path, selection: &Selection) -> Result<(), String> {
    run(builder(&root.join("tests/platforms/build-aarch64").display().to_string()))?;
    let mut command = builder(&python::environment(root)?);
    command.args(["-m", "pytest", "-m", "by_hand", "tests/platforms"]);
    run_pytest(root, selection, command, "platforms")
}

/// The tests spend about half of their time waiting, so there are more workers than CPUs.
fn workers_option() -> String {
    format!("--numprocesses={}", (2 * processors()).min(WORKERS_MAX))
}

fn ci_tests(root: &Path) -> Result<Vec<String>, String> {
    let list =
        std::fs::read_to_string(root.join(CI_TESTS)).map_err(|error| format!("{CI_TESTS}: {error}"))?;
    Ok(list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect())
}

/// Runs pytest and counts its tests. The result and duration of each test are left in `target/pytest/NAME.xml`.
fn run_pytest(root: &Path, selection: &Selection, mut command: Command, name: &str) -> Result<(), String> {
    build(root, selection)?;
    let report = root.join(format!("target/pytest/{name}.xml"));
    let _ = std::fs::remove_file(&report);
    command
        .args(["--quiet", "--strict-skips", "--durations=15"])
        .arg(format!("--junitxml={}", report.display()));
    command.env("PYTHONDONTWRITEBYTECODE", "1").current_dir(root);
    let result = run(command);
    if let Some(counts) = std::fs::read_to_string(&report).ok().and_then(|xml| Counts::of_junit(&xml)) {
        counts.record();
    }
    result
}
