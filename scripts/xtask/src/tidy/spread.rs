//! Reports a type whose methods are spread over many files.
//!
//! Small files can hide a large object, which a reader must still understand as a whole. A file counts if it has an inherent `impl` block
//! for the type outside its tests. Types are identified by their crate and their name.

use super::source::{Source, Sources};
use std::collections::{BTreeMap, BTreeSet};

const FILES_MAX: usize = 12;

/// A crate's directory, the name of a type, and the number of files with its methods.
type Exception = (&'static str, &'static str, usize);

/// The types that exceed the limit. Do not add an entry or raise a number.
pub(super) const EXCEPTIONS: &[Exception] = &[
    ("runtime/reactor", "CoreContext", 25),
    ("runtime/sim", "Simulation", 26),
    ("systems/dht/data", "Keyspace", 25),
    ("systems/faas", "Api", 13),
    ("systems/faas", "Dispatcher", 13),
    ("systems/scheduler", "JobStore", 15),
    ("systems/scheduler", "Node", 22),
];

/// Reports the types that exceed their limits, and the exceptions that allow more files than necessary.
pub(super) fn problems(sources: &Sources<'_>, exceptions: &[Exception]) -> Vec<String> {
    let allowed: BTreeMap<_, _> =
        exceptions.iter().map(|&(folder, name, files)| ((folder, name), files)).collect();
    let mut counts: BTreeMap<_, usize> = allowed.keys().map(|key| (*key, 0)).collect();
    for (file, source) in sources {
        let is_test = file.contains("/tests/") || file.ends_with("tests.rs");
        let Some((folder, _)) = file.split_once("/src/").filter(|_| !is_test) else { continue };
        for name in implemented_types(source) {
            *counts.entry((folder, name)).or_default() += 1;
        }
    }
    let problems = counts.into_iter().filter_map(|((folder, name), files)| {
        let exception = allowed.get(&(folder, name)).copied();
        let limit = exception.unwrap_or(FILES_MAX);
        let advice = match exception {
            Some(_) if files <= FILES_MAX => "remove its exception from tidy/spread.rs".to_owned(),
            Some(_) if files < limit => "lower its exception in tidy/spread.rs".to_owned(),
            _ if files > limit => format!("the limit is {limit}, so give a subsystem its own type"),
            _ => return None,
        };
        Some(format!("{folder}: `{name}` has methods in {files} files; {advice}"))
    });
    problems.collect()
}

fn implemented_types<'a>(source: &Source<'a>) -> BTreeSet<&'a str> {
    let keywords = source.tokens_without_tests().into_iter().filter(|token| token.text == "impl");
    let names = keywords.filter_map(|token| {
        // An `impl` within a line is the type of an argument or a result.
        let before = source.text[..token.at].trim_end_matches(' ');
        let is_item = before.is_empty() || before.ends_with('\n');
        is_item.then(|| inherent_type(&source.text[token.at + token.text.len()..]))?
    });
    names.collect()
}

/// Returns the type of the block whose text after `impl` is given, or `None` if the block implements a trait.
fn inherent_type(text: &str) -> Option<&str> {
    let is_separator = |character: char| !character.is_alphanumeric() && character != '_';
    let mut name = None;
    let mut depth = 0;
    let header = text.split('{').next()?;
    for piece in header.split("->").flat_map(|part| part.split_inclusive(is_separator)) {
        match piece.trim_end_matches(is_separator) {
            word if word.is_empty() || depth > 0 => {}
            "for" => return None,
            "where" => break,
            word => name = Some(word),
        }
        depth += i32::from(piece.ends_with('<')) - i32::from(piece.ends_with('>'));
    }
    name
}

#[cfg(test)]
mod tests {
    use super::super::source;
    use super::*;

    /// Checks a tree of `files` copies of `text`. The `#` in `path` stands for the number of the copy.
    #[track_caller]
    fn check(path: &str, text: &str, files: usize, exceptions: &[Exception], advice: Option<&str>) {
        let file = |number: usize| format!("//- {}\n{text}\n", path.replace('#', &number.to_string()));
        let tree: String = (0..files).map(file).collect();
        let expected = advice.map(|advice| format!("a: `A` has methods in {files} files; {advice}"));
        assert_eq!(problems(&source::fixture(&tree), exceptions), expected.as_slice(), "{text}");
    }

    #[test]
    fn reports_methods_in_more_than_twelve_files() {
        for text in [
            "impl A {}\nimpl A {}",
            "mod b {\n    impl super::A<'_> {}\n}",
            "impl<F: for<'a> Fn(&'a B) -> C<D>> A<F> {}",
            "impl<F> A<F>\nwhere\n    F: for<'a> B<'a>,\n{}",
        ] {
            check("a/src/#.rs", text, 12, &[], None);
            check("a/src/#.rs", text, 13, &[], Some("the limit is 12, so give a subsystem its own type"));
        }
    }

    #[test]
    fn ignores_traits_tests_and_namesakes_in_other_crates() {
        for text in
            ["impl From<B> for A {}", "fn f() -> impl A {}", "#[cfg(test)]\nimpl A {}", "/*\nimpl A {} */"]
        {
            check("a/src/#.rs", text, 13, &[], None);
        }
        for path in ["a/src/tests/#.rs", "a/src/#/tests.rs", "a/#/src/lib.rs"] {
            check(path, "impl A {}", 13, &[], None);
        }
    }

    #[test]
    fn exception_must_match_the_count() {
        for (files, advice) in [
            (15, Some("the limit is 14, so give a subsystem its own type")),
            (14, None),
            (13, Some("lower its exception in tidy/spread.rs")),
            (12, Some("remove its exception from tidy/spread.rs")),
            (0, Some("remove its exception from tidy/spread.rs")),
        ] {
            check("a/src/#.rs", "impl A {}", files, &[("a", "A", 14)], advice);
        }
    }
}
