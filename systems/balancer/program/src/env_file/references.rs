//! Expands `${…}` in an env file. A reference gets the result that a POSIX shell with `set -u` gives it, or it is refused.
//!
//! The configuration file has other rules, under which an empty variable is an error too.

use super::{SIZE_MAX, TOO_LARGE, Values};
use cli::options::environment;
use cli::text::NOT_UTF8;

/// The deepest nesting of references. It bounds the recursion.
const DEPTH_MAX: usize = 32;

/// The name is in small letters, because [`environment::explain`] takes one in capitals for an unset variable of the configuration file.
const UNSUPPORTED: &str = "only ${name}, ${name:-default}, ${name:+other} and ${name:?message} are supported, with or without the colon; \
                           to keep the text as it is, put the value in single quotes";
const UNCLOSED: &str = "a `${` is not closed; to keep the text as it is, put the value in single quotes";
const SPECIAL: &str = "a shell would interpret a $, ~, quote or backslash inside ${…}; put that text into a variable of its own";
pub(super) const ESCAPED: &str =
    "a $ or a backslash before `${` is ambiguous; to keep the text as it is, put the value in single quotes";

/// Returns a variable of the file, or else one of the balancer's environment.
pub(super) fn look_up<'a>(values: &'a Values<'_>, name: &str) -> Result<Option<&'a str>, String> {
    match (values.get(name), environment::variable(name)) {
        (Some(value), _) => Ok(Some(value)),
        (None, Some(value)) => value
            .to_str()
            .map(Some)
            .ok_or_else(|| format!("{} comes from the environment, and {NOT_UTF8}", shown(name))),
        (None, None) => Ok(None),
    }
}

/// A name with small letters may be a part of a password that only looks like a reference.
fn shown(name: &str) -> &str {
    if name.contains(char::is_lowercase) { "a variable" } else { name }
}

/// Whether a `$` before `after` begins an expansion that changes the result, or the place where a shell finds the closing brace.
fn begins_expansion(after: &str, is_used: bool) -> bool {
    after.starts_with(['(', '['])
        || (is_used
            && after.starts_with(|next: char| next.is_ascii_alphanumeric() || "_$!?#@*-".contains(next)))
}

/// Returns the text after `close`, unless the text before it has a character that could make a shell read further.
fn skip_command(text: &str, close: char) -> Result<&str, &'static str> {
    let end = text.find(['"', '\'', '`', '\\', '{', '}', '(', ')', '#', '<', '\n']);
    end.and_then(|end| text[end..].strip_prefix(close)).ok_or(SPECIAL)
}

/// Builds one value.
pub(super) struct Expansion<'a> {
    pub(super) values: &'a Values<'a>,
    /// Whether the value is in double quotes.
    pub(super) is_quoted: bool,
    pub(super) value: String,
}

impl Expansion<'_> {
    /// Appends the result of the reference whose `${` precedes `text`. Returns the text after its closing brace.
    pub(super) fn push_reference<'t>(&mut self, text: &'t str) -> Result<&'t str, String> {
        self.reference(text, true, 1)
    }

    /// A reference in a default that is not used is only parsed, so it cannot fail for lack of a value.
    fn reference<'t>(&mut self, text: &'t str, is_used: bool, depth: usize) -> Result<&'t str, String> {
        if depth > DEPTH_MAX {
            return Err(format!("references are nested more than {DEPTH_MAX} deep"));
        }
        let (name, rest) = self.split_name(text)?;
        let found = if is_used { look_up(self.values, name)? } else { None };
        let operation = rest.strip_prefix(':');
        let found = found.filter(|value| operation.is_none() || !value.is_empty());
        let rest = match operation.unwrap_or(rest).split_at_checked(1) {
            Some(("}", _)) if operation.is_some() => return Err(UNSUPPORTED.into()),
            Some(("-", word)) => self.word(word, is_used && found.is_none(), depth)?,
            Some(("+", word)) => return self.word(word, found.is_some(), depth),
            // The file's own message is not shown, because it may refer to a secret.
            Some(("?" | "}", _)) if is_used && found.is_none() => {
                let state = if operation.is_some() { "unset or empty" } else { "unset" };
                return Err(format!(
                    "{} is required, but it is {state}; set it on an earlier line or in the balancer's environment \
                     (a deploy uses the environment of the running balancer)",
                    shown(name)
                ));
            }
            Some(("}", rest)) => rest,
            Some(("?", word)) => self.word(word, false, depth)?,
            _ if rest.is_empty() => return Err(UNCLOSED.into()),
            _ => return Err(UNSUPPORTED.into()),
        };
        self.value.push_str(found.unwrap_or_default());
        if self.value.len() > SIZE_MAX { Err(TOO_LARGE.into()) } else { Ok(rest) }
    }

    /// A name such as `server.port` means nothing to a shell, so it can refer to a variable that exists. A shell reads `a-b` as a default.
    fn split_name<'t>(&self, text: &'t str) -> Result<(&'t str, &'t str), String> {
        let split = |marks: &str| {
            text.split_at(
                text.find(|each: char| !each.is_ascii_alphanumeric() && !marks.contains(each))
                    .unwrap_or(text.len()),
            )
        };
        let (name, rest) = split("_");
        let (long_name, long_rest) = split("_.-");
        let exists = || self.values.contains_key(long_name) || environment::variable(long_name).is_some();
        if long_name != name && long_rest.starts_with(['}', ':']) && exists() {
            return match rest.starts_with('.') {
                true => Ok((long_name, long_rest)),
                false => Err(
                    "a shell reads the hyphen in ${A-B} as a default; give the variable a name without one"
                        .into(),
                ),
            };
        }
        let is_name = name.starts_with(|first: char| !first.is_ascii_digit());
        is_name.then_some((name, rest)).ok_or_else(|| UNSUPPORTED.into())
    }

    /// Reads the text after an operator, and appends it if it is used. Returns the text after the closing brace.
    fn word<'t>(&mut self, word: &'t str, is_used: bool, depth: usize) -> Result<&'t str, String> {
        let mut rest = word;
        loop {
            let first = rest.chars().next().ok_or(UNCLOSED)?;
            let before = &word[..word.len() - rest.len()];
            let (mut literal, mut after) = rest.split_at(first.len_utf8());
            let is_special = match first {
                '}' => return Ok(after),
                '$' if after.starts_with('{') => {
                    rest = self.reference(&after[1..], is_used, depth + 1)?;
                    continue;
                }
                // In double quotes, an apostrophe is an ordinary character. Shells disagree only about the text between two of them.
                '\'' if self.is_quoted && after.matches(['\'', '\n']).next() != Some("'") => false,
                '"' | '\'' => {
                    let ends_text = |&(at, each): &(usize, char)| match each {
                        '$' if first == '\'' => begins_expansion(&after[at + 1..], is_used),
                        '\\' if first == '\'' => !after[at + 1..].starts_with(char::is_alphanumeric),
                        _ => "\"'$`\\{}\n".contains(each),
                    };
                    let end = after.char_indices().find(ends_text);
                    let (end, _) = end.filter(|(_, each)| *each == first).ok_or(SPECIAL)?;
                    literal = if self.is_quoted && first == '\'' { &rest[..end + 2] } else { &after[..end] };
                    after = &after[end + 1..];
                    false
                }
                '\\' if self.is_quoted && after.starts_with('\'') => {
                    (literal, after) = rest.split_at(2);
                    false
                }
                // A shell only skips an escaped character or a command in an unused word.
                '\\' if !is_used && after.starts_with(['\\', '$', '`', '\'']) && !after.starts_with("${") => {
                    after = &after[1..];
                    false
                }
                '$' | '<' | '>' if !is_used && after.starts_with('(') => {
                    after = skip_command(&after[1..], ')')?;
                    false
                }
                '`' if !is_used => {
                    after = skip_command(after, '`')?;
                    false
                }
                // Even in an unused word, some characters change where a shell finds the closing brace.
                '$' if after.starts_with(['"', '\'']) || after.starts_with("${") => true,
                '$' => begins_expansion(after, is_used),
                '\\' => {
                    after.starts_with(['"', '\'', '$', '`', '\\', '}', '\n']) || (is_used && !self.is_quoted)
                }
                '`' => true,
                // In double quotes, Bash does not run the command, but it still looks for its end.
                '(' if before.ends_with(['<', '>']) => !self.is_quoted || skip_command(after, ')').is_err(),
                '~' => is_used && !self.is_quoted && (before.is_empty() || before.ends_with(':')),
                _ => false,
            };
            if is_special {
                return Err(SPECIAL.into());
            }
            self.value.extend(is_used.then_some(literal));
            rest = after;
        }
    }
}
