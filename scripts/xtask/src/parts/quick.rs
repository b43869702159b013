//! Selects the tests of the plain `scripts/test`, which must finish within minutes in a fresh clone on two CPUs.
//!
//! That script compiles without optimization, so it leaves long simulations and load tests to `scripts/test ci`.

use super::programs;
use std::path::Path;

/// The integration tests that run in addition to all unit tests.
const INTEGRATION_TESTS: &[&str] = &["program", "wire"];

pub(super) fn tests(root: &Path) -> Result<(), String> {
    let mut selection = vec!["--lib", "--bins"];
    selection.extend(INTEGRATION_TESTS.iter().flat_map(|name| ["--test", name]));
    programs::run(&programs::build(root, &selection)?, None)
}
