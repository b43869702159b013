//! Checks that all paths written in backticks in ARCHITECTURE.md exist.
//!
//! A word in backticks counts as a path if it is relative, consists of path characters, and contains a slash or has a
//! known file extension.

use std::path::Path;

const MAP: &str = "ARCHITECTURE.md";

/// Reports each path that is mentioned in the document but does not exist.
pub(super) fn problems(root: &Path) -> Vec<String> {
    let Ok(text) = std::fs::read_to_string(root.join(MAP)) else {
        return vec![format!("{MAP}: missing")];
    };
    let missing = paths(&text).filter(|path| !root.join(path).exists());
    missing.map(|path| format!("{MAP}: names `{path}`, which does not exist")).collect()
}

/// Returns the paths in backticks. Fenced blocks contain diagrams and are skipped.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    let outside_fences = text.split("```").step_by(2);
    let quoted = outside_fences.flat_map(|part| part.split('`').skip(1).step_by(2));
    quoted.filter(|word| is_path(word))
}

fn is_path(word: &str) -> bool {
    let shaped = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-./".contains(letter));
    let ends = [".rs", ".md", ".toml", ".txt"].iter().any(|end| word.ends_with(end));
    shaped && !word.starts_with('/') && (word.contains('/') || ends)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &[&str]) {
        assert_eq!(paths(text).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn finds_paths_in_backticks_outside_fenced_blocks() {
        // A path in backticks is found.
        check("see `runtime/machine` and `Cargo.toml`.", &["runtime/machine", "Cargo.toml"]);
        // Inline code and fenced blocks are not paths.
        check("`Shard` `tell(core)` `&[u8]`\n```\n`a/b`\n```\n`c/d`", &["c/d"]);
    }
}
