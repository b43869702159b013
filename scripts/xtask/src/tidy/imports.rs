//! Checks the dependencies between the crates of the workspace.
//!
//! The table below defines the architecture: a crate may depend only on the crates in its row. The table is compared
//! with `cargo metadata`, so a dependency cannot be added by accident. To allow a new one, change the table and give
//! the reason in the commit message.

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};
use std::path::Path;

/// A workspace crate and the workspace crates that it may depend on.
struct Row {
    name: &'static str,
    /// The crates that are allowed as any kind of dependency.
    may: &'static [&'static str],
    /// Further crates that are allowed only as dev-dependencies.
    in_tests: &'static [&'static str],
}

/// The crates whose names begin with this have no code. Any crate may have them as dev-dependencies.
const FEATURES: &str = "workspace-features";

/// The allowed dependencies of each crate. A system (a crate in systems/) needs a row here only if `SYSTEM` does not
/// allow enough. For example, `dht` also depends on its helper crate `scripting`. A crate outside systems/ must have a
/// row, or it is reported as an error.
const TABLE: &[Row] = &[
    Row { name: "ringwise-machine", may: &[], in_tests: &[] },
    Row { name: "ringwise-state", may: &["ringwise-machine"], in_tests: &[] },
    Row { name: "ringwise-wire", may: &[], in_tests: &["ringwise-machine"] },
    Row {
        name: "ringwise-consensus",
        may: &["ringwise-machine"],
        in_tests: &["ringwise-sim", "ringwise-wire"],
    },
    Row { name: "peers", may: &["ringwise-machine", "ringwise-wire"], in_tests: &["ringwise-sim"] },
    Row { name: "timetable", may: &[], in_tests: &[] },
    Row {
        name: "ringwise-sim",
        may: &["ringwise-machine"],
        in_tests: &["ringwise-reactor", "ringwise-wire"],
    },
    Row { name: "ringwise-reactor", may: &["ringwise-machine", "ringwise-wire"], in_tests: &[] },
    Row { name: "ringwise-tls", may: &["ringwise-machine", "ringwise-reactor"], in_tests: &["ringwise"] },
    Row {
        name: "ringwise-web",
        may: &["ringwise-machine", "ringwise-wire"],
        in_tests: &["ringwise-sim", "ringwise-reactor"],
    },
    Row { name: "ringwise-macros", may: &[], in_tests: &[] },
    Row { name: "manual", may: &[], in_tests: &[] },
    Row {
        name: "cli",
        may: &[
            "ringwise-machine",
            "manual",
            "ringwise-wire",
            "ringwise-reactor",
            "ringwise-tls",
            "ringwise-web",
        ],
        in_tests: &[],
    },
    Row { name: "cli-testing", may: &["ringwise-sim"], in_tests: &[] },
    Row {
        name: "ringwise",
        may: &[
            "ringwise-consensus",
            "ringwise-machine",
            "ringwise-reactor",
            "ringwise-macros",
            "ringwise-sim",
            "ringwise-state",
            "ringwise-tls",
            "ringwise-web",
            "ringwise-wire",
        ],
        in_tests: &["ringwise"],
    },
    Row { name: "scripting", may: &["ringwise-wire"], in_tests: &["ringwise-machine"] },
    Row {
        name: "dht-data",
        may: &["ringwise-machine", "ringwise-state", "ringwise-wire", "scripting"],
        in_tests: &["ringwise-sim"],
    },
    Row {
        name: "dht",
        may: &[
            "ringwise-machine",
            "ringwise-state",
            "ringwise-wire",
            "ringwise-web",
            "ringwise-consensus",
            "peers",
            "scripting",
            "dht-data",
        ],
        in_tests: &["ringwise-sim"],
    },
    Row {
        name: "loadgen",
        may: &[
            "ringwise-machine",
            "manual",
            "ringwise-wire",
            "ringwise-reactor",
            "ringwise-tls",
            "ringwise-web",
        ],
        in_tests: &["ringwise-sim"],
    },
    Row { name: "xtask", may: &[FEATURES], in_tests: &[] },
    Row { name: FEATURES, may: &[], in_tests: &[] },
    Row { name: "workspace-features-tls", may: &[FEATURES], in_tests: &[] },
    Row { name: "redis-rs-client", may: &[], in_tests: &[] },
];

/// The default row for a system that is not listed in `TABLE`. A system may depend
/// neither on another system nor on a crate that performs I/O.
const SYSTEM: Row = Row {
    name: "a system",
    may: &[
        "ringwise-machine",
        "ringwise-state",
        "ringwise-wire",
        "ringwise-web",
        "ringwise-consensus",
        "peers",
        "timetable",
    ],
    in_tests: &["ringwise-sim"],
};

/// The row for a program (a crate in systems/NAME/program), which may also depend on the system NAME. Only programs depend on both
/// the reactor and a system. A program depends on no other system, so an edit of one system rebuilds one program.
const PROGRAM: Row = Row {
    name: "a program",
    may: &["cli", "ringwise-machine", "ringwise-wire", "ringwise-reactor", "ringwise-tls", "ringwise-web"],
    in_tests: &["cli-testing"],
};

/// Third-party crates for sockets, io_uring, threads and channels. Only the reactor may depend on them.
const REACTOR_ONLY: &[&str] = &[
    "glommio",
    "glommio-ng",
    "flume",
    "socket2",
    "core_affinity",
    "io-uring",
    "async-channel",
    "crossbeam-channel",
];

/// Reports every dependency that the table does not allow.
pub(super) fn problems(root: &Path) -> Vec<String> {
    let metadata = match MetadataCommand::new().current_dir(root).no_deps().exec() {
        Ok(metadata) => metadata,
        Err(error) => return vec![format!("cargo metadata: {error}")],
    };
    violations(&metadata)
}

fn violations(metadata: &Metadata) -> Vec<String> {
    let ours: Vec<&str> = metadata.packages.iter().map(|package| package.name.as_str()).collect();
    let mut problems = Vec::new();
    for package in &metadata.packages {
        let name = package.name.as_str();
        let Some(row) = row_of(package) else {
            problems.push(format!("{name}: no row in the import table (scripts/xtask/src/tidy/imports.rs)"));
            continue;
        };
        for dependency in &package.dependencies {
            let on = dependency.name.as_str();
            if REACTOR_ONLY.contains(&on) && name != "ringwise-reactor" {
                problems.push(format!("{name}: depends on {on}, which only the reactor may use"));
            }
            if on == "tokio"
                && name != FEATURES
                && (!matches!(name, "balancer" | "loadgen" | "ringwise") || !dependency.features.is_empty())
            {
                problems.push(format!(
                    "{name}: only the library, the balancer and loadgen may depend on tokio, and without features"
                ));
            }
            if !ours.contains(&on) {
                continue;
            }
            let in_tests = dependency.kind == DependencyKind::Development
                && (row.in_tests.contains(&on) || on.starts_with(FEATURES));
            if !(row.may.contains(&on) || in_tests || system_of_program(package) == Some(on)) {
                problems.push(format!(
                    "{name}: depends on {on}; it may depend on {:?}, and in tests also on {:?}",
                    row.may, row.in_tests
                ));
            }
        }
    }
    problems
}

fn row_of(package: &Package) -> Option<&'static Row> {
    let listed = TABLE.iter().find(|row| row.name == package.name.as_str());
    listed.or(is_system(package).then_some(&SYSTEM)).or(system_of_program(package).map(|_| &PROGRAM))
}

/// Returns whether the package is directly in systems/.
fn is_system(package: &Package) -> bool {
    package.manifest_path.ancestors().nth(2).is_some_and(|folder| folder.ends_with("systems"))
}

/// Returns NAME if the package is in systems/NAME/program.
fn system_of_program(package: &Package) -> Option<&str> {
    let mut folders = package.manifest_path.iter().rev().skip(1);
    match (folders.next()?, folders.next()?, folders.next()?) {
        ("program", name, "systems") => Some(name),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns metadata for a workspace with the reactor and a system that has the given dependencies.
    fn workspace_with(dependencies: &str) -> Metadata {
        let text = format!(
            r#"{{"packages":[
              {{"name":"ringwise-reactor","version":"0.1.0","id":"r","dependencies":[],"targets":[],"features":{{}},
                "manifest_path":"/w/runtime/reactor/Cargo.toml"}},
              {{"name":"tally","version":"0.1.0","id":"t","dependencies":[{dependencies}],"targets":[],"features":{{}},
                "manifest_path":"/w/systems/tally/Cargo.toml"}}
            ],"workspace_members":["r","t"],"resolve":null,"target_directory":"/w/target","version":1,"workspace_root":"/w"}}"#
        );
        serde_json::from_str(&text).expect("valid cargo metadata")
    }

    fn dependency(name: &str, kind: &str) -> String {
        format!(
            r#"{{"name":"{name}","source":null,"req":"*","kind":{kind},"rename":null,"optional":false,
                "uses_default_features":true,"features":[],"target":null,"registry":null}}"#
        )
    }

    #[test]
    fn system_may_not_depend_on_the_reactor() {
        let found = violations(&workspace_with(&dependency("ringwise-reactor", "null")));
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("tally: depends on ringwise-reactor"), "{found:?}");
    }

    #[test]
    fn system_may_not_have_the_reactor_as_a_dev_dependency() {
        assert_eq!(violations(&workspace_with(&dependency("ringwise-reactor", "\"dev\""))).len(), 1);
    }

    #[test]
    fn program_may_depend_only_on_its_own_system() {
        let check = |folder: &str| {
            let mut metadata = workspace_with(
                &[dependency("ringwise-reactor", "null"), dependency("tally", "null")].join(","),
            );
            metadata.packages[1].manifest_path = format!("/w/systems/{folder}/program/Cargo.toml").into();
            violations(&metadata).len()
        };
        assert_eq!((check("tally"), check("other")), (0, 1));
    }

    #[test]
    fn channel_dependency_outside_the_reactor_is_reported() {
        let found = violations(&workspace_with(&dependency("flume", "null")));
        assert_eq!(found, ["tally: depends on flume, which only the reactor may use"]);
    }

    #[test]
    fn third_party_dependencies_are_allowed() {
        assert_eq!(violations(&workspace_with(&dependency("rkyv", "null"))), Vec::<String>::new());
    }
}
