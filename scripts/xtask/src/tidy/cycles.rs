//! Finds import cycles between the files of a crate.
//!
//! Cycles are forbidden, because no file in a cycle can be understood, tested or changed without the others.
//!
//! After a cycle has been reported, its imports are ignored in the search for further cycles. The reported cycles
//! therefore share no import, and each needs its own fix. If no cycle is reported, the crate has none.

use super::modules::{Crate, Import};
use std::collections::VecDeque;

/// Reports the import cycles of a crate, shortest first.
pub(super) fn problems(of: &Crate<'_>) -> Vec<String> {
    let mut imports = of.imports.clone();
    let mut problems = Vec::new();
    while let Some(cycle) = shortest(of.files(), &mut imports) {
        let step = |import: &Import| format!("{}:{}", of.name(import.from), of.line(*import));
        let steps: Vec<String> = cycle.iter().map(step).collect();
        let names: Vec<&str> = cycle.iter().chain(&cycle[..1]).map(|import| of.name(import.from)).collect();
        problems.push(format!(
            "{}: files import each other: {} ({}); move what they share into a file that imports none of them",
            of.place(cycle[0]),
            names.join(" -> "),
            steps.join(", "),
        ));
        imports.retain(|import| !cycle.iter().any(|step| (step.from, step.to) == (import.from, import.to)));
    }
    problems
}

/// Returns the shortest cycle. Before searching, it removes from `imports` those that cannot be part of any cycle.
fn shortest(files: usize, imports: &mut Vec<Import>) -> Option<Vec<Import>> {
    loop {
        let before = imports.len();
        let (mut imports_any, mut is_imported) = (vec![false; files], vec![false; files]);
        for import in imports.iter() {
            imports_any[import.from] = true;
            is_imported[import.to] = true;
        }
        imports.retain(|import| imports_any[import.to] && is_imported[import.from]);
        if imports.len() == before {
            break;
        }
    }
    let cycles = (0..files).filter_map(|start| cycle_through(start, files, imports));
    cycles.min_by_key(Vec::len)
}

/// Returns the shortest path from `start` back to itself, by breadth-first search.
fn cycle_through(start: usize, files: usize, imports: &[Import]) -> Option<Vec<Import>> {
    let mut reached_by: Vec<Option<Import>> = vec![None; files];
    let mut waiting = VecDeque::from([start]);
    while let Some(file) = waiting.pop_front() {
        for import in imports.iter().filter(|import| import.from == file) {
            if reached_by[import.to].is_none() {
                reached_by[import.to] = Some(*import);
                waiting.push_back(import.to);
            }
        }
    }
    let mut cycle = vec![reached_by[start]?];
    while cycle[cycle.len() - 1].from != start {
        cycle.push(reached_by[cycle[cycle.len() - 1].from]?);
    }
    cycle.reverse();
    Some(cycle)
}

#[cfg(test)]
mod tests {
    use super::super::{modules, source};
    use super::*;

    /// Checks the cycles found in `a/src`, ignoring the advice in each message.
    #[track_caller]
    fn check(files: &str, expected: &[&str]) {
        let sources = source::fixture(files);
        let problems: Vec<String> = modules::crates(&sources).iter().flat_map(problems).collect();
        let found =
            problems.iter().filter_map(|problem| problem.split("each other: ").nth(1)?.split(';').next());
        assert_eq!(found.collect::<Vec<_>>(), expected, "{problems:?}");
    }

    #[test]
    fn cycles_are_found() {
        // Two files that import each other are a cycle.
        let files = "//- a/src/lib.rs\nmod b; mod c;
//- a/src/b.rs\nuse crate::c::C;
//- a/src/c.rs\nstruct C;\nuse super::b::{self, B as D};";
        check(files, &["b.rs -> c.rs -> b.rs (b.rs:1, c.rs:2)"]);
        // Shorter cycles come first, and no import is reported twice.
        let files = "//- a/src/main.rs\nmod b; mod c; mod d; mod e;
//- a/src/b.rs\nuse crate::c::C;
//- a/src/c.rs\nuse crate::d::D;
//- a/src/d.rs\nuse crate::{b::B, e::E};
//- a/src/e.rs\nuse crate::d::D;";
        check(
            files,
            &[
                "d.rs -> e.rs -> d.rs (d.rs:1, e.rs:1)",
                "b.rs -> c.rs -> d.rs -> b.rs (b.rs:1, c.rs:1, d.rs:1)",
            ],
        );
        // Sibling modules may not import each other.
        let files = "//- a/src/lib.rs\nmod b;
//- a/src/b/mod.rs\nmod c; mod d;
//- a/src/b/c.rs\nuse super::d;
//- a/src/b/d.rs\nfn f() { super::c::g() }";
        check(files, &["b/c.rs -> b/d.rs -> b/c.rs (b/c.rs:1, b/d.rs:1)"]);
        // A path in an expression counts as an import, even without a `use`.
        let files = "//- a/src/lib.rs\nmod b; mod c;
//- a/src/b.rs\nfn f() {\n    crate::c::g()\n}
//- a/src/c.rs\nuse crate::b as other;\nfn g() { other::f() }";
        check(files, &["b.rs -> c.rs -> b.rs (b.rs:2, c.rs:1)"]);
        // A re-exported name counts as an import of the file that declares it.
        let files = "//- a/src/lib.rs\nmod b; mod c; pub use c::*;
//- a/src/b.rs\nmod d; pub use d::D; pub struct B;
//- a/src/b/d.rs\nuse crate::C; pub struct D;
//- a/src/c.rs\nuse crate::b::D; pub struct C;";
        check(files, &["b/d.rs -> c.rs -> b/d.rs (b/d.rs:1, c.rs:1)"]);
    }

    #[test]
    fn cycle_through_a_parent_and_its_child_is_found() {
        let files = "//- a/src/lib.rs\nmod b; mod c;
//- a/src/b.rs\nuse crate::c::C; pub struct B;
//- a/src/c.rs\nmod d; pub struct C(d::D);
//- a/src/c/d.rs\nuse crate::b::B; pub struct D;";
        check(files, &["b.rs -> c.rs -> c/d.rs -> b.rs (b.rs:1, c.rs:1, c/d.rs:1)"]);
        // Using a name that the parent re-exports from another child is an import of the parent too.
        let files = "//- a/src/lib.rs\nmod b; mod c;
//- a/src/b.rs\nuse crate::c::E; pub struct B;
//- a/src/c.rs\nmod d; mod e; pub use d::D; pub use e::E;
//- a/src/c/d.rs\nuse crate::b::B; pub struct D;
//- a/src/c/e.rs\npub struct E;";
        check(files, &["b.rs -> c.rs -> c/d.rs -> b.rs (b.rs:1, c.rs:1, c/d.rs:1)"]);
    }

    #[test]
    fn message_gives_the_location_and_advice() {
        let sources = source::fixture(
            "//- a/src/lib.rs\nmod b; mod c;\n//- a/src/b.rs\nuse crate::c;\n//- a/src/c.rs\nuse crate::b;",
        );
        let found = problems(&modules::crates(&sources)[0]);
        let expected = "a/src/b.rs:1: files import each other: b.rs -> c.rs -> b.rs (b.rs:1, c.rs:1); \
                        move what they share into a file that imports none of them";
        assert_eq!(found, [expected]);
    }

    #[test]
    fn exempt_imports_do_not_form_cycles() {
        // A parent module and its children may import each other.
        let files = "//- a/src/lib.rs\nmod b; pub struct A; use b::c::C;
//- a/src/b.rs\nmod c; use c::d::D;
//- a/src/b/c.rs\nmod d; use super::B; use crate::A;
//- a/src/b/c/d.rs\nuse crate::b::B; use super::C;";
        check(files, &[]);
        // Imports in tests do not count.
        let files = "//- a/src/lib.rs\nmod b; mod c; #[cfg(test)] mod d_tests;
//- a/src/b.rs\n// use crate::c::C;\nconst A: &str = \"crate::c::C\";\n#[cfg(test)] mod tests { use crate::c::C; }
//- a/src/c.rs\nuse crate::{b::B, d_tests::D};
//- a/src/d_tests.rs\nuse crate::c::C;
//- a/tests/main.rs\nmod e; mod f;
//- a/tests/e.rs\nuse crate::f;
//- a/tests/f.rs\nuse crate::e;";
        check(files, &[]);
        // A visibility restriction is not an import.
        let files = "//- a/src/lib.rs\nmod b; mod c;
//- a/src/b.rs\npub(in crate::c) struct B; fn f<'a>() -> impl Sized + use<'a> { std::c::g() }
//- a/src/c.rs\nuse crate::b::B; use std::{fmt::{self, Write as _}, io};";
        check(files, &[]);
        // Inline modules belong to their file.
        let files = "//- a/src/lib.rs\nmod b; mod c;
//- a/src/b.rs\nmod d;
//- a/src/b/d.rs\nmod e { use super::c; fn f() { super::super::c::g() } } mod c { }
//- a/src/c.rs\nuse crate::b::d::e::f;";
        check(files, &[]);
    }
}
