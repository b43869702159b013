//! Selects the tests of the plain `scripts/test`, which must finish within minutes in a fresh clone on two CPUs.
//!
//! That script compiles without optimization, so it leaves long simulations and load tests to `scripts/test all`.

use super::{WITHOUT_MEASURE, clients, programs};
use std::path::Path;

/// The integration tests that run in addition to all unit tests.
const INTEGRATION_TESTS: &[&str] = &["balancer", "dht", "guards", "operator", "waves", "wire"];

/// At least one client script for each program.
const SCRIPTS: &[&str] = &[
    "faas_whole.py",
    "scheduler_apply.py",
    "replication_followers.py",
    "redis_library.py",
    "balancer_control.py",
    "loadgen_requests.py",
    "waves_contract.py",
    "reference.py",
];

pub(super) fn tests(root: &Path) -> Result<(), String> {
    let mut selection = [WITHOUT_MEASURE, &["--lib", "--bins"]].concat();
    selection.extend(INTEGRATION_TESTS.iter().flat_map(|name| ["--test", name]));
    programs::run(&programs::build(root, &selection)?, None)
}

pub(super) fn clients(root: &Path) -> Result<(), String> {
    clients::run_named(root, SCRIPTS)
}
