//! Checks that every implementation of `machine::Context` defines every method, and that these methods do not grow in number.
//!
//! A new method needs a default, so that released implementations still compile. The compiler therefore cannot report that the reactor,
//! the simulator or a wrapper has forgotten it. Test doubles are exempt, and so is the adapter for the former interface.

use super::source::{self, Sources, Token, after_item, begins_with};

const TRAIT_FILE: &str = "runtime/machine/src/context.rs";
const ADAPTER_FILE: &str = "runtime/machine/src/released.rs";

/// The number of methods that every wrapper must define. Raise it only for a method that a wrapper has to change.
const FORWARDED_MAX: usize = 69;

/// The methods whose default only combines other methods, and is right for every context. A fallback does not belong here. These methods
/// must not be overridden, because a wrapper would bypass the override.
const DERIVED: &[&str] = &[
    "now",
    "wall_time",
    "core",
    "core_for",
    "write_piece",
    "close_all",
    "send",
    "send_with_blob",
    "send_to_core",
    "send_to_all_cores",
    "send_to_node",
    "set_timer",
    "cancel_timer",
];

/// Reports a trait that has grown, missing methods, and overrides of derived methods.
pub(super) fn problems(sources: &Sources<'_>) -> Vec<String> {
    let tokens = sources.get(TRAIT_FILE).map_or(&[][..], |source| &source.tokens);
    let Some(declaration) = items(tokens, &["trait", "Context"]).next() else {
        return vec![format!("{TRAIT_FILE}: the trait `Context` has moved; update tidy/contexts.rs")];
    };
    let declared = methods(declaration);
    let mut problems = Vec::new();
    if declared.iter().filter(|name| !DERIVED.contains(name)).count() > FORWARDED_MAX {
        problems.push(format!(
            "{TRAIT_FILE}: `Context` has grown; add the method to `RuntimeRequests` or `RuntimeStatus`"
        ));
    }
    for (file, source) in sources {
        let is_test = file.split('/').any(|part| part == "tests" || part == "tests.rs");
        // Searching the text first is much faster than searching the tokens of every file.
        if is_test || *file == ADAPTER_FILE || !source.text.contains("type Message") {
            continue;
        }
        for item in items(&source.tokens_without_tests(), &["Context", "for"]) {
            let defined = methods(item);
            let line = source::line(source.text, item[0].at);
            problems.extend(declared.iter().filter_map(|name| {
                let problem = match (DERIVED.contains(name), defined.contains(name)) {
                    (false, false) => "is missing; implement or forward it",
                    (true, true) => "is overridden; remove it from DERIVED in tidy/contexts.rs",
                    (true, false) | (false, true) => return None,
                };
                Some(format!("{file}:{line}: `Context::{name}` {problem}"))
            }));
        }
    }
    problems
}

/// Returns the tokens from each occurrence of `start` to the end of its item. Items without methods are skipped, because they belong
/// to a service's alias for the trait.
fn items<'t, 'a>(tokens: &'t [Token<'a>], start: &[&str]) -> impl Iterator<Item = &'t [Token<'a>]> {
    let tails = (0..tokens.len()).map(|index| &tokens[index..]).filter(|tail| begins_with(tail, start));
    tails.map(|tail| &tail[..tail.len() - after_item(tail).len()]).filter(|item| !methods(item).is_empty())
}

/// Returns the names that follow `fn`, including those in the arguments of a macro.
fn methods<'a>(item: &[Token<'a>]) -> Vec<&'a str> {
    item.windows(2).filter(|pair| pair[0].text == "fn").map(|pair| pair[1].text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(file: &str, text: &str, expected: &[&str]) {
        let declaration = "trait Context { fn write(); fn now() {} fn user() {} }";
        let tree = format!("//- {TRAIT_FILE}\n{declaration}\n//- {file}\n{text}");
        assert_eq!(problems(&source::fixture(&tree)), expected);
    }

    #[test]
    fn reports_forgotten_methods_outside_tests() {
        let partial =
            "impl<C> machine::Context for A<C> { type Message; fn write() {} } impl B { fn user() {} }";
        check("a.rs", partial, &["a.rs:1: `Context::user` is missing; implement or forward it"]);
        check("tests/a.rs", partial, &[]);
        check("a.rs", "impl Context for A { type Message; fn write() {} delegate! { fn user(); } }", &[]);
        check("a.rs", "impl<C: machine::Context> Context for C {}", &[]);
    }

    #[test]
    fn reports_an_override_that_wrappers_would_bypass() {
        let expected = "a.rs:1: `Context::now` is overridden; remove it from DERIVED in tidy/contexts.rs";
        check(
            "a.rs",
            "impl Context for A { type Message; fn write() {} fn user() {} fn now() {} }",
            &[expected],
        );
    }

    #[test]
    fn reports_a_new_method_unless_it_is_derived() {
        for (method, expected) in [("now", 0), ("new", 1)] {
            let old = "fn old() {}".repeat(FORWARDED_MAX);
            let tree = format!("//- {TRAIT_FILE}\ntrait Context {{ {old} fn {method}() {{}} }}");
            assert_eq!(problems(&source::fixture(&tree)).len(), expected, "{method}");
        }
    }

    #[test]
    fn fails_without_the_trait() {
        assert_eq!(problems(&Sources::new()).len(), 1);
    }
}
