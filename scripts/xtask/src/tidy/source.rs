//! A minimal Rust tokenizer. It drops comments, strings, lifetimes and most operators.
//!
//! This is enough to see what a file declares and imports. A full parser would slow down the build of xtask. xtask is
//! built without optimization, so the tokenizer must do little work to be fast. Its tokens are plain slices of the text,
//! and a line number is computed only when a message needs it.

use std::collections::BTreeMap;

/// Every Rust file of the tree, by its path from the root.
pub(super) type Sources<'a> = BTreeMap<&'a str, Source<'a>>;

/// A file's text, and its tokens.
pub(super) struct Source<'a> {
    pub(super) text: &'a str,
    pub(super) tokens: Vec<Token<'a>>,
}

/// A word, a bracket or a separator.
#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    /// The byte offset of the token in the file.
    pub(super) at: usize,
}

impl<'a> Source<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, tokens: tokens(text) }
    }

    /// Returns the tokens outside items that are marked `#[cfg(test)]`.
    pub(super) fn tokens_without_tests(&self) -> Vec<Token<'a>> {
        let mut kept = Vec::with_capacity(self.tokens.len());
        let mut rest = &self.tokens[..];
        while let [first, after @ ..] = rest {
            if first.text == "#" && begins_with(after, &["[", "cfg", "(", "test", ")", "]"]) {
                rest = after_item(&after[6..]);
            } else {
                kept.push(*first);
                rest = after;
            }
        }
        kept
    }
}

/// Returns the line number, starting at 1, of the byte offset `at`.
pub(super) fn line(text: &str, at: usize) -> usize {
    1 + text.as_bytes()[..at].iter().filter(|byte| **byte == b'\n').count()
}

pub(super) fn begins_with(tokens: &[Token<'_>], texts: &[&str]) -> bool {
    tokens.len() >= texts.len() && tokens.iter().zip(texts).all(|(token, text)| token.text == *text)
}

/// Skips an item, which ends at its closing brace or at a semicolon outside all brackets.
pub(super) fn after_item<'t, 'a>(tokens: &'t [Token<'a>]) -> &'t [Token<'a>] {
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" if depth == 0 => return &tokens[index..],
            "}" if depth == 1 => return &tokens[index + 1..],
            ")" | "]" | "}" => depth -= 1,
            ";" if depth == 0 => return &tokens[index + 1..],
            _ => {}
        }
    }
    &[]
}

fn tokens(text: &str) -> Vec<Token<'_>> {
    let bytes = text.as_bytes();
    let mut tokens = Vec::with_capacity(text.len() / 4);
    let mut at = 0;
    while at < bytes.len() {
        let (end, is_token) = match bytes[at] {
            b' ' | b'\n' => (at + 1, false),
            b'"' => (after_string(bytes, at + 1), false),
            b'\'' => (after_quote(text, at), false),
            b'/' if text[at..].starts_with("//") => {
                (text[at..].find('\n').map_or(text.len(), |length| at + length), false)
            }
            b'/' if text[at..].starts_with("/*") => (after_comment(bytes, at), false),
            b':' if text[at..].starts_with("::") => (at + 2, true),
            b'{' | b'}' | b'(' | b')' | b'[' | b']' | b'<' | b'*' | b'#' | b',' | b';' => (at + 1, true),
            byte if is_word(byte) => {
                let end = after_word(bytes, at);
                let after_string = after_raw_string(text, &text[at..end], end);
                (after_string.unwrap_or(end), after_string.is_none())
            }
            _ => (at + 1, false),
        };
        if is_token {
            tokens.push(Token { text: &text[at..end], at });
        }
        at = end;
    }
    tokens
}

/// Returns whether `byte` can be part of a word. All non-ASCII bytes can, so that no UTF-8 character is split.
const fn is_word(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'0'..=b'9' | 0x80..)
}

fn after_word(bytes: &[u8], mut at: usize) -> usize {
    while at < bytes.len() && is_word(bytes[at]) {
        at += 1;
    }
    at
}

/// Returns the offset just past the next occurrence of `what`, or the end of the text.
fn find(text: &str, at: usize, what: &str) -> usize {
    text[at..].find(what).map_or(text.len(), |length| at + length + what.len())
}

/// Skips a block comment, which may be nested.
fn after_comment(bytes: &[u8], mut at: usize) -> usize {
    let mut depth = 0;
    while at < bytes.len() {
        match &bytes[at..bytes.len().min(at + 2)] {
            b"/*" => depth += 1,
            b"*/" => depth -= 1,
            _ => {
                at += 1;
                continue;
            }
        }
        at += 2;
        if depth == 0 {
            break;
        }
    }
    at.min(bytes.len())
}

fn after_string(bytes: &[u8], mut at: usize) -> usize {
    while at < bytes.len() {
        match bytes[at] {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    bytes.len()
}

/// If `word` is the prefix of a raw string (`r"…"`, `br#"…"#` and so on), returns the offset just past that string. `end`
/// is the offset just past `word`.
fn after_raw_string(text: &str, word: &str, end: usize) -> Option<usize> {
    if !matches!(text.as_bytes().get(end), Some(b'"' | b'#')) || !matches!(word, "r" | "br" | "cr") {
        return None;
    }
    let hashes = text[end..].bytes().take_while(|byte| *byte == b'#').count();
    let opens = text.as_bytes().get(end + hashes) == Some(&b'"');
    opens.then(|| find(text, end + hashes + 1, &format!("\"{}", "#".repeat(hashes))))
}

/// Skips a character literal or a lifetime.
fn after_quote(text: &str, at: usize) -> usize {
    let after = &text[at + 1..];
    if after.starts_with('\\') {
        return find(text, (at + 3).min(text.len()), "'");
    }
    let letter = after.chars().next().map_or(0, char::len_utf8);
    if after[letter..].starts_with('\'') {
        return at + 1 + letter + 1;
    }
    after_word(text.as_bytes(), at + 1)
}

/// Splits `text` into files, each beginning with a line such as `//- loadgen/src/lib.rs`.
#[cfg(test)]
pub(super) fn fixture(text: &str) -> Sources<'_> {
    let files = text.split("//- ").skip(1);
    files.filter_map(|file| file.split_once('\n')).map(|(path, text)| (path, Source::new(text))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &str) {
        let source = Source::new(text);
        let tokens: Vec<&str> = source.tokens_without_tests().iter().map(|token| token.text).collect();
        assert_eq!(tokens.join(" "), expected);
    }

    #[test]
    fn tokenizer_skips_comments_literals_and_tests() {
        // Words and punctuation are tokens.
        check("use crate::a::{B, c_2};", "use crate :: a :: { B , c_2 } ;");
        // Comments are skipped.
        check("a // b\nc /* d /* e */ f */ g //", "a c g");
        check("a /* without end", "a");
        // Strings, characters and lifetimes are skipped.
        check(r##"a "b \" c" d r"e\" f r#"g " h"# i b"j" k"##, "a d f i b k");
        check(r"a 'b' c '\'' d '\u{1F}' e 'ä' f &'static G 'h: loop", "a c d e f G loop");
        check("a \"without end", "a");
        // Test items are skipped.
        check("#[cfg(test)] mod tests { fn a() { [1; 2] } } b", "b");
        check("#[cfg(test)]\n#[path = \"x.rs\"]\nmod x;\nmod y;", "mod y ;");
        check("#[cfg(test)] fn a(b: [u8; 2]) -> C { d } e", "e");
        check("{ a #[cfg(test)] b: C } d", "{ a } d");
        check("#[cfg(unix)] mod a;", "# [ cfg ( unix ) ] mod a ;");
    }

    #[test]
    fn lines_are_counted_from_one() {
        let source = Source::new("a\nb\n\nc");
        let lines: Vec<usize> = source.tokens.iter().map(|token| line(source.text, token.at)).collect();
        assert_eq!(lines, [1, 2, 4]);
    }
}
