//! The argument of `scripts/test`, which selects a tier of the test suite or the tests of one system.

use std::path::Path;

/// A set of parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tier {
    Fast,
    Ci,
    System,
    All,
    Simulations,
    Soak,
    Platforms,
}

const NAMED_TIERS: &[(&str, Tier)] = &[
    ("fast", Tier::Fast),
    ("ci", Tier::Ci),
    ("all", Tier::All),
    ("simulations", Tier::Simulations),
    ("soak", Tier::Soak),
    ("platforms", Tier::Platforms),
];

/// The directories whose tests cover all programs, and therefore belong to every system. The tests of xtask include `tidy`.
const SHARED_TESTS: &[&str] =
    &["scripts/xtask", "tests/common", "tests/docs", "tests/soak", "tests/stored_data", "tests/upgrades"];

/// The parts to run, and the tests that they run.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) tier: Tier,
    /// The directories with the Rust packages and end-to-end tests of a system, relative to the root. Other tiers have none.
    pub(super) directories: Vec<String>,
}

impl Selection {
    /// # Errors
    /// Fails if `name` is neither a tier nor a system.
    pub(super) fn parse(root: &Path, name: &str) -> Result<Self, String> {
        if let Some(&(_, tier)) = NAMED_TIERS.iter().find(|(each, _)| *each == name) {
            return Ok(Self { tier, directories: Vec::new() });
        }
        let service = format!("systems/{name}");
        let own: &[&str] = match name {
            "library" => &["runtime"],
            "loadgen" => &["loadgen"],
            "dht" => &[&service, "tests/frameworks"],
            _ if root.join(&service).join("program").is_dir() => &[&service],
            _ => return Err(format!("`{name}` is neither a tier nor a system; see `scripts/test --help`")),
        };
        let directories = own.iter().chain(SHARED_TESTS).map(|directory| (*directory).to_owned());
        let directories =
            directories.chain([format!("tests/{name}")]).filter(|each| root.join(each).is_dir());
        Ok(Self { tier: Tier::System, directories: directories.collect() })
    }

    /// Returns whether all tests of the library are selected.
    pub(super) fn includes_library(&self) -> bool {
        self.tier == Tier::All || self.directories.iter().any(|directory| directory == "runtime")
    }

    /// Returns the selected directories of end-to-end tests.
    pub(super) fn end_to_end_directories(&self) -> impl Iterator<Item = &str> {
        self.directories.iter().map(String::as_str).filter(|directory| directory.starts_with("tests/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_has_its_own_tests_and_the_shared_ones() {
        let selection = Selection::parse(&xtask::root(), "faas").unwrap();
        assert_eq!(selection.tier, Tier::System);
        assert_eq!(selection.directories, [&["systems/faas"], SHARED_TESTS, &["tests/faas"]].concat());
    }

    #[test]
    fn unknown_name_is_refused() {
        for name in ["fass", ""] {
            assert!(Selection::parse(&xtask::root(), name).is_err(), "{name}");
        }
    }
}
