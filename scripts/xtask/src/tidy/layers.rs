//! Checks the layering of the modules within a crate.
//!
//! A layer is a module with its submodules, such as `log.rs` and the directory `log/`. `TABLE` lists the layers of each
//! crate in order. A file may import only from its own layer and from earlier layers, so a reader can study the layers
//! in that order. The crate root is exempt: it may import any layer, and any layer may import it.

use super::modules::Crate;

/// The layers of one crate.
struct Layers {
    /// The source directory. `*` matches one path component.
    folder: &'static str,
    /// The layers from lowest to highest, as paths within `folder`. The layer `*` has all files that no other layer has.
    parts: &'static [&'static str],
}

const TABLE: &[Layers] = &[
    Layers {
        folder: "runtime/ringwise/src",
        parts: &[
            "logger",
            "executor",
            "sync",
            "time",
            "task",
            "net",
            "fs",
            "wal",
            "signal",
            "background",
            "shards",
            "*",
            "app",
            "sim_http",
            "types",
            "axum",
            "runtime",
            "macro_support",
            "world",
        ],
    },
    Layers {
        folder: "loadgen/src",
        parts: &["options", "plan", "measurement", "client", "report", "commands"],
    },
    // `multiprocess` is above `service`, because it runs the whole service in a separate process for each vertex of the network that
    // `waves` models.
    Layers { folder: "systems/waves/src", parts: &["*", "service", "multiprocess"] },
    Layers {
        folder: "systems/dht/data/src",
        parts: &["protocol", "acl", "config", "sharding", "values", "keyspace", "rdb", "commands"],
    },
    Layers {
        folder: "systems/dht/src",
        parts: &[
            "timer",
            "failed_logins",
            "arrangement",
            "config",
            "membership",
            "shard_map",
            "stats",
            "message",
            "log",
            "replicaof",
            "replication",
            "broadcast",
            "cluster",
            "execution",
            "clients",
            "service",
        ],
    },
    // In the remaining systems, the only rule is that no other module may import `service`.
    Layers { folder: "systems/*/src", parts: &["*", "service"] },
];

/// Reports imports of a later layer, and files that belong to no layer.
pub(super) fn problems(of: &Crate<'_>) -> Vec<String> {
    let layers = TABLE.iter().find(|layers| matches_pattern(layers.folder, of.folder));
    layers.map_or_else(Vec::new, |layers| violations(of, layers.parts))
}

fn matches_pattern(pattern: &str, folder: &str) -> bool {
    pattern.split('/').count() == folder.split('/').count()
        && pattern.split('/').zip(folder.split('/')).all(|(part, name)| part == "*" || part == name)
}

fn violations(of: &Crate<'_>, parts: &[&str]) -> Vec<String> {
    // File 0 is the crate root, which has no layer. The layer of file `n` is therefore in `places[n - 1]`.
    let places: Vec<Option<usize>> = (1..of.files()).map(|file| place(of.name(file), parts)).collect();
    let mut problems = Vec::new();
    for (file, _) in places.iter().enumerate().filter(|(_, place)| place.is_none()) {
        problems.push(format!(
            "{}/{}:1: has no layer; list it in scripts/xtask/src/tidy/layers.rs, after every layer that it uses",
            of.folder,
            of.name(file + 1),
        ));
    }
    for import in &of.imports {
        if let (Some(from), Some(to)) = (places[import.from - 1], places[import.to - 1])
            && from < to
        {
            problems.push(format!(
                "{}: uses {}, a later layer (scripts/xtask/src/tidy/layers.rs); move what it needs down, or let \
                 the caller pass it",
                of.place(*import),
                of.name(import.to),
            ));
        }
    }
    problems
}

/// Returns the index of the layer that contains `file`. If several layers match, the one with the longest path wins.
fn place(file: &str, parts: &[&str]) -> Option<usize> {
    let covers = |part: &str| {
        part == "*" || file.strip_prefix(part).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
    };
    let found = parts.iter().enumerate().filter(|(_, part)| covers(part));
    found.max_by_key(|(_, part)| if **part == "*" { 0 } else { part.len() }).map(|(place, _)| place)
}

#[cfg(test)]
mod tests {
    use super::super::{modules, source};
    use super::*;

    /// Checks the violations for `a/src` with the given layers, ignoring the advice in each message.
    #[track_caller]
    fn check(parts: &[&str], files: &str, expected: &[&str]) {
        let sources = source::fixture(files);
        let problems = violations(&modules::crates(&sources)[0], parts);
        let found: Vec<&str> =
            problems.iter().filter_map(|problem| problem.split([',', ';']).next()).collect();
        assert_eq!(found, expected, "{problems:?}");
    }

    const FILES: &str = "//- a/src/lib.rs\nmod b; mod c; mod d; use d::D; struct A;
//- a/src/b.rs\nmod e; use crate::A;
//- a/src/b/e.rs\n\nuse crate::c::C;
//- a/src/c.rs\nstruct C;
//- a/src/d.rs\nuse crate::{b, c};";

    #[test]
    fn layer_may_import_only_earlier_layers() {
        // A layer may import earlier layers.
        check(&["c", "b", "d"], FILES, &[]);
        // A layer may not import a later layer.
        check(&["b", "c", "d"], FILES, &["a/src/b/e.rs:2: uses c.rs"]);
        check(&["c", "d", "b"], FILES, &["a/src/d.rs:1: uses b.rs"]);
        // A file inside a directory can have its own layer.
        check(&["b", "c", "b/e", "d"], FILES, &[]);
        // `*` matches the remaining files.
        check(&["*", "d"], FILES, &[]);
        check(&["*", "c"], FILES, &["a/src/b/e.rs:2: uses c.rs", "a/src/d.rs:1: uses c.rs"]);
        // A file without a layer is reported.
        check(&["c", "d"], FILES, &["a/src/b.rs:1: has no layer", "a/src/b/e.rs:1: has no layer"]);
    }

    #[test]
    fn directory_patterns_match_names_and_wildcards() {
        assert!(matches_pattern("systems/*/src", "systems/dht/src"));
        assert!(!matches_pattern("systems/*/src", "systems/dht/program/src"));
        assert!(!matches_pattern("systems/*/src", "runtime/web/src"));
    }
}
