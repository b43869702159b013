//! Checks that old names are not declared again after they have been replaced by clearer ones.
//!
//! `old_names.txt` lists each name under the directory where it was used. The name is forbidden only in that directory.
//! `released.rs` is exempt, because it keeps the old names for programs written against earlier releases.

use super::source::{self, Source, Sources};
use std::collections::BTreeMap;

const TABLE: &str = include_str!("old_names.txt");

const FOLDERS: [&str; 4] = ["runtime/", "systems/", "loadgen/", "scripts/"];

/// Maps each old identifier to its rows.
type Names = BTreeMap<&'static str, Vec<Row>>;

/// A name that may not be declared in a given file or directory.
struct Row {
    /// The forbidden name. It is written as `name()` for a function, `name.rs` for a module, and `Name` for a type or constant.
    old: &'static str,
    folder: &'static str,
    new: &'static str,
}

/// Reports declarations of old names.
pub(super) fn problems(sources: &Sources<'_>) -> Vec<String> {
    let names = names(TABLE);
    let is_ours =
        |file: &str| FOLDERS.iter().any(|folder| file.starts_with(folder)) && !file.ends_with("/released.rs");
    let files = sources.iter().filter(|(file, _)| is_ours(file));
    files.flat_map(|(file, source)| declared(&names, file, source)).collect()
}

fn names(table: &'static str) -> Names {
    let mut names = Names::new();
    let mut folder = "";
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.trim_start().split_once(' ') {
            Some((old, new)) => {
                let name = old.trim_end_matches("()").trim_end_matches(".rs");
                names.entry(name).or_default().push(Row { old, folder, new: new.trim_start() });
            }
            None if line == "everywhere" => folder = "",
            None => folder = line,
        }
    }
    names
}

fn declared(names: &Names, file: &str, source: &Source<'_>) -> Vec<String> {
    let mut problems = Vec::new();
    for (index, pair) in source.tokens.windows(2).enumerate() {
        let name = pair[1].text;
        let ending = match pair[0].text.as_bytes() {
            b"fn" => "()",
            b"mod" => ".rs",
            b"struct" | b"enum" | b"trait" | b"type" => "",
            // Skip `*const Name`, which is a pointer type.
            b"const" if index == 0 || source.tokens[index - 1].text != "*" => "",
            _ => continue,
        };
        let rows = names.get(name).into_iter().flatten();
        let rows =
            rows.filter(|row| row.old.strip_prefix(name) == Some(ending) && is_within(file, row.folder));
        if let Some(Row { old, new, .. }) = rows.max_by_key(|row| row.folder.len()) {
            let line = source::line(source.text, pair[1].at);
            problems.push(format!("{file}:{line}: `{old}` is an old name; use {new}"));
        }
    }
    problems
}

/// Returns whether `file` equals `folder` or is inside it.
fn is_within(file: &str, folder: &str) -> bool {
    folder.is_empty()
        || file.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const SOME: &str = "
everywhere
    What        Action

systems/dht
    What        KeyCommand
    hold()      pause()
    watch.rs    metrics_server.rs
";

    #[track_caller]
    fn check(file: &str, text: &str, expected: &[&str]) {
        assert_eq!(declared(&names(SOME), file, &Source::new(text)), expected);
    }

    #[test]
    fn old_names_are_reported_with_their_replacements() {
        // The report names both the old name and its replacement.
        check(
            "loadgen/src/a.rs",
            "//!\npub enum What {}",
            &["loadgen/src/a.rs:2: `What` is an old name; use Action"],
        );
        // The most specific directory determines the suggested name.
        let expected = "systems/dht/src/a.rs:1: `What` is an old name; use KeyCommand";
        check("systems/dht/src/a.rs", "struct What<T>(T);", &[expected]);
        check(
            "systems/dht_2/a.rs",
            "type What = u8;",
            &["systems/dht_2/a.rs:1: `What` is an old name; use Action"],
        );
        // An old name is still allowed in other directories and for other kinds of item.
        check("runtime/web/src/a.rs", "const fn hold() {} mod watch;", &[]);
        check("systems/dht/src/a.rs", "fn watch() {} mod hold; struct hold;", &[]);
        // Functions and modules are found.
        let found =
            ["`hold()` is an old name; use pause()", "`watch.rs` is an old name; use metrics_server.rs"];
        let expected = found.map(|found| format!("systems/dht/src/a.rs:1: {found}"));
        let text = "trait A { fn hold(&self); } mod watch {}";
        check("systems/dht/src/a.rs", text, &expected.each_ref().map(String::as_str));
        // Using a name without declaring it is allowed.
        check(
            "loadgen/src/a.rs",
            "use b::What; fn f(what: *const What) -> What { What::New } // enum What",
            &[],
        );
    }

    #[test]
    fn table_rows_are_complete_and_unique() {
        let mut seen = BTreeSet::new();
        for row in names(TABLE).values().flatten() {
            assert!(!row.new.is_empty() && row.new != row.old, "{}", row.old);
            assert!(seen.insert((row.folder, row.old)), "{} is listed twice", row.old);
        }
    }
}
