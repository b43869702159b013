//! Splits valid Lua 5.1 source code into tokens. The tokens are only precise enough to find names and blocks.

/// A word, a string, or any other single byte. A word is a name, a keyword, or a part of a number.
#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) text: &'a [u8],
    /// The offset of the first byte after the token.
    pub(super) end: usize,
}

/// Returns the tokens without comments, or `None` if a string or a comment has no end.
pub(super) fn tokenize(source: &[u8]) -> Option<Vec<Token<'_>>> {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let mut tokens = Vec::new();
    let mut rest = source;
    while let [first, ..] = rest {
        let (length, is_token) = match rest {
            [b' ' | b'\t'..=b'\r', ..] => (1, false),
            [b'-', b'-', comment @ ..] => match bracket_level(comment) {
                Some(level) => (2 + bracketed_length(comment, level)?, false),
                None => (memchr::memchr2(b'\n', b'\r', rest).unwrap_or(rest.len()), false),
            },
            [b'"' | b'\'', ..] => (quoted_length(rest)?, true),
            _ if is_in_word(first) => (rest.iter().take_while(|byte| is_in_word(byte)).count(), true),
            _ => (bracket_level(rest).map_or(Some(1), |level| bracketed_length(rest, level))?, true),
        };
        let text = rest.split_off(..length)?;
        if is_token {
            tokens.push(Token { text, end: source.len() - rest.len() });
        }
    }
    Some(tokens)
}

/// If `text` begins with a long bracket such as `[==[`, returns the number of its equals signs.
fn bracket_level(text: &[u8]) -> Option<usize> {
    let level = text.strip_prefix(b"[")?.iter().take_while(|byte| **byte == b'=').count();
    (text.get(level + 1) == Some(&b'[')).then_some(level)
}

fn bracketed_length(text: &[u8], level: usize) -> Option<usize> {
    let closing = [b"]", &text[1..=level], b"]"].concat();
    Some(memchr::memmem::find(text, &closing)? + closing.len())
}

fn quoted_length(text: &[u8]) -> Option<usize> {
    let mut index = 1;
    while *text.get(index)? != text[0] {
        index += if text[index] == b'\\' { 2 } else { 1 };
    }
    Some(index + 1)
}
