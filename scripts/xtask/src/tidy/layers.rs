//! Which parts of a crate may use which.
//!
//! A part is a file and the folder of the same name. Each may use itself and those before it, so a reader can begin
//! with the first and never needs a later one. The crate's root knows every part and is known to all.

use super::modules::Crate;

/// A crate's parts in their order, by their paths under its folder. `*` stands for all that are not named.
struct Layers {
    /// `*` stands for one name.
    folder: &'static str,
    parts: &'static [&'static str],
}

const TABLE: &[Layers] = &[
    Layers {
        folder: "loadgen/src",
        parts: &["options", "plan", "measurement", "client", "report", "commands"],
    },
    // A unit as a process of its own runs the whole service.
    Layers { folder: "systems/waves/src", parts: &["*", "service", "multiprocess"] },
    Layers {
        folder: "systems/dht/src",
        parts: &[
            "protocol",
            "timer",
            "config",
            "values",
            "keyspace",
            "commands",
            "stats",
            "message",
            "log",
            "cluster",
            "execution",
            "clients",
            "service",
        ],
    },
    // Only the service knows all topics.
    Layers { folder: "systems/*/src", parts: &["*", "service"] },
];

/// Imports of a part that comes later, and files that have no place yet.
pub(super) fn problems(of: &Crate<'_>) -> Vec<String> {
    let layers = TABLE.iter().find(|layers| is_like(layers.folder, of.folder));
    layers.map_or_else(Vec::new, |layers| broken(of, layers.parts))
}

fn is_like(pattern: &str, folder: &str) -> bool {
    pattern.split('/').count() == folder.split('/').count()
        && pattern.split('/').zip(folder.split('/')).all(|(part, name)| part == "*" || part == name)
}

fn broken(of: &Crate<'_>, parts: &[&str]) -> Vec<String> {
    // The first file is the root.
    let places: Vec<Option<usize>> = (1..of.files()).map(|file| place(of.name(file), parts)).collect();
    let mut problems = Vec::new();
    for (file, _) in places.iter().enumerate().filter(|(_, place)| place.is_none()) {
        problems.push(format!(
            "{}/{}:1: has no layer; name it in scripts/xtask/src/tidy/layers.rs, after all that it uses",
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

/// The number of the part that a file belongs to: the one that names it most exactly.
fn place(file: &str, parts: &[&str]) -> Option<usize> {
    let holds = |part: &str| {
        part == "*" || file.strip_prefix(part).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
    };
    let found = parts.iter().enumerate().filter(|(_, part)| holds(part));
    found.max_by_key(|(_, part)| if **part == "*" { 0 } else { part.len() }).map(|(place, _)| place)
}

#[cfg(test)]
mod tests {
    use super::super::{modules, source};
    use super::*;

    /// What is found when these are the layers of `a/src`, without what is to be done about it.
    #[track_caller]
    fn check(parts: &[&str], files: &str, expected: &[&str]) {
        let sources = source::fixture(files);
        let problems = broken(&modules::crates(&sources)[0], parts);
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
    fn a_part_may_use_those_before_it_alone() {
        // A part may use those before it.
        check(&["c", "b", "d"], FILES, &[]);
        // A part may not use a later one.
        check(&["b", "c", "d"], FILES, &["a/src/b/e.rs:2: uses c.rs"]);
        check(&["c", "d", "b"], FILES, &["a/src/d.rs:1: uses b.rs"]);
        // A file of a folder can have a layer of its own.
        check(&["b", "c", "b/e", "d"], FILES, &[]);
        // A star takes the rest.
        check(&["*", "d"], FILES, &[]);
        check(&["*", "c"], FILES, &["a/src/b/e.rs:2: uses c.rs", "a/src/d.rs:1: uses c.rs"]);
        // A file without a layer is found.
        check(&["c", "d"], FILES, &["a/src/b.rs:1: has no layer", "a/src/b/e.rs:1: has no layer"]);
    }

    #[test]
    fn folders_are_chosen_by_name_or_star() {
        assert!(is_like("systems/*/src", "systems/dht/src"));
        assert!(!is_like("systems/*/src", "systems/serve/src/bin"));
        assert!(!is_like("systems/*/src", "runtime/web/src"));
    }
}
