//! Finds the line of a value in JSON text, because parsed values carry no positions.

use serde_json::{Deserializer, Value};
use std::collections::BTreeSet;

/// One component of a path to a nested JSON value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Part<'a> {
    /// Selects the value that an object has under this key.
    Key(&'a str),
    /// Selects the element of an array at this index.
    Index(usize),
}

/// Returns the line, counted from 1, on which the value at `path` begins. Parts of the path that do not exist are
/// skipped.
pub(super) fn line(text: &str, path: &[Part<'_>]) -> usize {
    let mut at = after_space(text, 0);
    for part in path {
        at = inside(text, at, *part).unwrap_or(at);
    }
    line_at(text, at)
}

/// Returns the line and the JSON text of the first key that occurs twice in one object. The parser would keep only the last value.
pub(super) fn repeated_key(text: &str) -> Option<(usize, &str)> {
    // The keys of each object that encloses the position `at`.
    let mut objects: Vec<BTreeSet<&str>> = Vec::new();
    let mut at = 0;
    loop {
        let start = at + text[at..].find(['{', '}', '"'])?;
        at = start + 1;
        match text.as_bytes()[start] {
            b'{' => objects.push(BTreeSet::new()),
            b'}' => drop(objects.pop()),
            _ => {
                at = end_of_value(text, start)?;
                let is_key = text[at..].trim_start().starts_with(':');
                if is_key && !objects.last_mut()?.insert(&text[start..at]) {
                    return Some((line_at(text, start), &text[start..at]));
                }
            }
        }
    }
}

fn line_at(text: &str, at: usize) -> usize {
    1 + text[..at].matches('\n').count()
}

/// Returns the offset of `part` within the object or list that begins at `at`.
fn inside(text: &str, at: usize, part: Part<'_>) -> Option<usize> {
    if !matches!(text.as_bytes().get(at), Some(b'[' | b'{')) {
        return None;
    }
    let mut at = after_space(text, at + 1);
    let mut index = 0;
    while !matches!(text.as_bytes().get(at), None | Some(b']' | b'}')) {
        let is_it = match part {
            Part::Index(wanted) => wanted == index,
            Part::Key(wanted) => {
                let end = end_of_value(text, at)?;
                let key: Value = serde_json::from_str(&text[at..end]).ok()?;
                at = after_space(text, end);
                key == wanted
            }
        };
        if is_it {
            return Some(at);
        }
        at = after_space(text, end_of_value(text, at)?);
        index += 1;
    }
    None
}

fn end_of_value(text: &str, at: usize) -> Option<usize> {
    let mut values = Deserializer::from_str(&text[at..]).into_iter::<Value>();
    values.next()?.ok()?;
    Some(at + values.byte_offset())
}

/// Skips white space and separators.
fn after_space(text: &str, at: usize) -> usize {
    let rest = text.get(at..).unwrap_or_default();
    let separators = |character: char| character.is_ascii_whitespace() || ",:".contains(character);
    text.len().min(at + rest.len() - rest.trim_start_matches(separators).len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_of_a_value_is_found() {
        let text = "{\"a\": [1, \"],\\\"\",\n {\"b\":\n 2}],\n\"c\" : 3}";
        #[track_caller]
        fn check(text: &str, path: &[Part<'_>], expected: usize) {
            assert_eq!(line(text, path), expected, "{path:?}");
        }
        check(text, &[], 1);
        check(text, &[Part::Key("a"), Part::Index(1)], 1);
        check(text, &[Part::Key("a"), Part::Index(2)], 2);
        check(text, &[Part::Key("a"), Part::Index(2), Part::Key("b")], 3);
        check(text, &[Part::Key("c")], 4);
        check(text, &[Part::Key("a"), Part::Index(3)], 1);
        check("", &[Part::Index(0)], 1);
    }
}
