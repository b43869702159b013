//! Glob patterns as in Redis: `*`, `?`, `[a-z]`, `[^a]`, and `\` to escape a character.
//!
//! Patterns come from clients, so a hostile pattern must not be slow. Matching takes at most O(pattern × text) steps. The matcher
//! backtracks only to the most recent `*`, which is sufficient because an earlier `*` never needs to match more than its minimum.

/// Whether the pattern matches all of the text.
#[inline]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    // Most patterns begin with a literal prefix, which rules out most texts.
    let mut prefix =
        pattern.iter().zip(text).take_while(|(byte, _)| !matches!(byte, b'*' | b'?' | b'[' | b'\\'));
    prefix.all(|(wanted, found)| wanted == found) && matches_with_wildcards(pattern, text)
}

fn matches_with_wildcards(pattern: &[u8], text: &[u8]) -> bool {
    if text.is_empty() {
        // As in Redis, a lone `*` matches everything, but no other nonempty pattern matches the empty text.
        return pattern.is_empty() || pattern == b"*";
    }
    let (mut pattern_at, mut text_at) = (0, 0);
    // The pattern and text positions after the last `*`. On a mismatch, that `*` consumes one more byte.
    let mut retry: Option<(usize, usize)> = None;
    while text_at < text.len() {
        if pattern.get(pattern_at) == Some(&b'*') {
            pattern_at += 1;
            if pattern_at == pattern.len() {
                return true;
            }
            retry = Some((pattern_at, text_at));
            continue;
        }
        match match_byte(&pattern[pattern_at..], text[text_at]) {
            Some(used) => {
                pattern_at += used;
                text_at += 1;
            }
            None => match &mut retry {
                Some((after_star, taken)) => {
                    *taken += 1;
                    (pattern_at, text_at) = (*after_star, *taken);
                }
                None => return false,
            },
        }
    }
    pattern[pattern_at..].iter().all(|byte| *byte == b'*')
}

/// Matches the first element of `pattern` against `byte`. Returns the element's length, or `None` on a mismatch.
fn match_byte(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [] => None,
        [b'?', ..] => Some(1),
        [b'[', class @ ..] => {
            let (within, used) = in_class(class, byte);
            within.then_some(used + 1)
        }
        [b'\\', escaped, ..] => (*escaped == byte).then_some(2),
        [literal, ..] => (*literal == byte).then_some(1),
    }
}

/// Matches `byte` against a character class, given without its `[`. Also returns the class's length including `]`. An
/// unclosed class extends to the end of the pattern.
fn in_class(class: &[u8], byte: u8) -> (bool, usize) {
    let negated = class.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut found = false;
    loop {
        match &class[at..] {
            [] => break,
            [b']', ..] => {
                at += 1;
                break;
            }
            [b'\\', escaped, ..] => {
                found |= *escaped == byte;
                at += 2;
            }
            [from, b'-', to, ..] => {
                found |= (*from.min(to)..=*from.max(to)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                found |= *literal == byte;
                at += 1;
            }
        }
    }
    (found != negated, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        #[track_caller]
        fn check(pattern: &str, text: &str, expected: bool) {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern:?} on {text:?}");
        }
        check("*", "", true);
        check("", "", true);
        check("", "a", false);
        check("h?llo", "hello", true);
        check("h?llo", "hllo", false);
        check("h*llo", "heeeello", true);
        check("h[ae]llo", "hallo", true);
        check("h[ae]llo", "hillo", false);
        check("h[^e]llo", "hello", false);
        check("h[a-c]llo", "hbllo", true);
        check("h[c-a]llo", "hbllo", true);
        check("h\\*llo", "h*llo", true);
        check("h\\*llo", "hello", false);
        check("*a*b*c", "xxaxxbxxc", true);
        check("*a*b*c", "xxaxxbxx", false);
        check("[abc", "b", true);
        check("a**", "a", true);
        check("\\", "\\", true);
    }

    #[test]
    fn a_hostile_pattern_costs_no_more_than_pattern_times_text() {
        let pattern = b"*a".repeat(500);
        let text = b"a".repeat(20_000);
        assert!(matches(&pattern, &text));
        let mut never = pattern.clone();
        never.push(b'b');
        assert!(!matches(&never, &text));
    }
}
