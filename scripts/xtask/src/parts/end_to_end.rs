//! Builds the programs, and runs the end-to-end tests in tests/ with pytest.

use super::python;
use super::test_run::{processors, run_captured};
use std::path::Path;
use std::sync::OnceLock;
use xtask::command::{builder, cargo, combined, limited, run};

/// More workers would make elections and health checks unreliable, and the longest module limits the gain anyway.
const WORKERS_MAX: usize = 8;

/// The time limit for the soak test. `RINGWISE_SOAK_MINUTES` can extend the test to several days.
const SOAK_SECONDS_MAX: u32 = 7 * 24 * 3600;

/// Builds the programs that the tests use. Only the first call runs cargo, so that later calls need not wait while
/// another part has locked target/debug.
pub(super) fn build(root: &Path) -> Result<(), String> {
    // Binaries are listed by name so that xtask is not rebuilt. `--workspace` selects the same features as the Rust
    // tests. All targets are built in one call, because cargo enables the features of dev-dependencies only if the call
    // includes an example.
    const WORDS: &str = "build --locked --workspace --bin balancer --bin dht --bin faas --bin loadgen --bin scheduler \
                         --bin waves --example stand --example known_times --example shortener --example bank";
    static BUILT: OnceLock<Result<(), String>> = OnceLock::new();
    BUILT.get_or_init(|| run(cargo(root, &WORDS.split_whitespace().collect::<Vec<_>>()))).clone()
}

/// Installs the third-party clients and servers that the tests use.
pub(super) fn install(root: &Path) -> Result<(), String> {
    prepare(root, &[])
}

/// Builds and installs the peers of the benchmarks, which the extended tests run.
pub(super) fn install_extended(root: &Path) -> Result<(), String> {
    prepare(root, &["--extended"])
}

fn prepare(root: &Path, options: &[&str]) -> Result<(), String> {
    let mut command = builder(&python::environment(root)?);
    command.args(["-B", "tests/prepare.py"]).args(options).current_dir(root);
    run_captured(command)
}

pub(super) fn quick(root: &Path) -> Result<(), String> {
    pytest(root, "quick", workers())
}

pub(super) fn usual(root: &Path) -> Result<(), String> {
    // The tests that need an idle machine come last, when the background has ended.
    let groups = [("not (alone or extended or by_hand)", workers()), ("alone", 0)];
    combined(groups.into_iter().map(|(markers, workers)| pytest(root, markers, workers)))
}

pub(super) fn extended(root: &Path) -> Result<(), String> {
    pytest(root, "extended", workers())
}

pub(super) fn soak(root: &Path) -> Result<(), String> {
    build(root)?;
    let mut command = limited(SOAK_SECONDS_MAX, &python::environment(root)?);
    command.args("-B -m pytest --quiet --capture=no -m by_hand tests/soak".split(' ')).current_dir(root);
    run(command)
}

/// The tests spend about half of their time waiting, so there are more workers than CPUs.
fn workers() -> usize {
    (2 * processors()).min(WORKERS_MAX)
}

/// Runs the tests that the expression `markers` selects. With no `workers`, pytest runs them in its own process.
fn pytest(root: &Path, markers: &str, workers: usize) -> Result<(), String> {
    build(root)?;
    let mut command = builder(&python::environment(root)?);
    command.args(["-m", "pytest", "--quiet", "--strict-skips", "--durations=15", "-m", markers]);
    command.arg(format!("--numprocesses={workers}")).env("PYTHONDONTWRITEBYTECODE", "1").current_dir(root);
    run(command)
}
