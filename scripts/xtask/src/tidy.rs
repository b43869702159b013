//! Checks the rules of the source tree, such as crate dependencies, file length and the absence of unsafe code.
//!
//! Each rule is a function that returns one message per violation. A test of this crate also checks all the rules, so
//! `cargo test` and continuous integration always enforce them.

mod cycles;
mod imports;
mod layers;
mod map;
mod modules;
mod source;
mod spread;
mod tree;

use std::path::Path;

/// Checks all rules.
///
/// # Errors
/// Returns each violation on its own line, and then their number.
pub(crate) fn report(root: &Path) -> Result<(), String> {
    let problems = problems(root);
    match problems.len() {
        0 => Ok(()),
        count => Err(format!("{}\ntidy: {count} problem(s) to fix", problems.join("\n"))),
    }
}

/// Returns the violations of all rules.
fn problems(root: &Path) -> Vec<String> {
    let mut all = imports::problems(root);
    let files = tree::files(root);
    let texts = tree::texts(root, &files);
    all.extend(tree::problems(root, &files, &texts));
    all.extend(map::problems(root));
    let sources = texts.iter().map(|(file, text)| (file.as_str(), source::Source::new(text))).collect();
    for each in modules::crates(&sources) {
        all.extend(cycles::problems(&each));
        all.extend(layers::problems(&each));
    }
    all.extend(spread::problems(&sources, spread::EXCEPTIONS));
    all
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_tree_is_tidy() {
        let problems = super::problems(&xtask::root());
        assert!(problems.is_empty(), "not tidy:\n{}", problems.join("\n"));
    }
}
