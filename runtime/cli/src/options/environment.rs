//! Inserts environment variables into the configuration files of `balancer` and `faas`, in the syntax of Docker Compose.
//!
//! Strings are expanded after the file has been parsed, and inserted text is never expanded again, so a variable cannot add a setting.
//! A malformed reference, or one without a value, is an error. An empty string would turn off a guard such as `basic-auth-file`, and the
//! reference's own text would be a secret that everybody knows.

use super::redis_conf::plain_name;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::ops::Bound::{Included, Unbounded};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex, PoisonError};

/// The programs whose files may refer to variables.
pub(super) const PROGRAMS: [&str; 2] = ["balancer", "faas"];

/// The name is in small letters, because [`explain`] takes one in capitals for an unset variable. The text is not quoted, because it may be
/// a password.
const MALFORMED: &str = "a `${` must begin ${name} or ${name:-default}, with the name in capitals";

/// A shorter value occurs in messages by chance, so it is concealed only where it is quoted.
const DISTINCTIVE_LENGTH: usize = 4;

/// Maps each form in which a message may quote an inserted value to the text that is shown instead.
static INSERTED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
static IS_CLIENT: AtomicBool = AtomicBool::new(false);

/// Returns a variable of this process. Unlike [`std::env::var_os`], it does not search the whole environment for each name.
#[must_use]
pub fn variable(name: &str) -> Option<&'static OsStr> {
    static ALL: LazyLock<BTreeMap<OsString, OsString>> = LazyLock::new(|| std::env::vars_os().collect());
    ALL.get(OsStr::new(name)).map(OsString::as_os_str)
}

/// `${NAME}`, `${NAME:-default}`, `${NAME:?message}`, or one of these without the colon.
struct Reference<'a> {
    name: &'a str,
    modifier: &'a str,
}

impl<'a> Reference<'a> {
    /// Parses the text after `${`, and also returns the text after the closing brace.
    fn parse(text: &'a str) -> Option<(Self, &'a str)> {
        let (inner, rest) = text.split_once('}')?;
        let modifier = inner.trim_start_matches(|each| matches!(each, 'A'..='Z' | '0'..='9' | '_'));
        let name = inner.strip_suffix(modifier)?;
        let is_valid = name.starts_with(|first: char| !first.is_ascii_digit())
            && !modifier.contains('{')
            && (modifier.is_empty() || modifier.trim_start_matches(':').starts_with(['-', '?']));
        is_valid.then_some((Self { name, modifier }, rest))
    }

    /// An empty variable counts as unset, because Compose passes an unset variable on as an empty one.
    fn variable(&self) -> Option<&'a str> {
        variable(self.name)?.to_str().filter(|value| !value.is_empty() || self.modifier.starts_with('-'))
    }

    fn value(&self) -> Option<&'a str> {
        self.variable().or_else(|| self.modifier.trim_start_matches(':').strip_prefix('-'))
    }
}

/// In a script, `${…}` belongs to the shell or to JavaScript.
fn may_hold_script(key: &str) -> bool {
    key == "body" || key.ends_with("-command")
}

/// Expands the strings and lists of a table, but not its inner tables.
///
/// # Errors
/// Returns the key and a message for the first reference that is malformed or has no value. A [client](read_as_client) keeps it as text.
pub(super) fn expand_table(table: &mut toml::Table) -> Result<(), (String, String)> {
    for (key, value) in table {
        let key = plain_name(key);
        let items = match value {
            _ if may_hold_script(&key) => continue,
            toml::Value::Array(items) => &mut items[..],
            single => std::slice::from_mut(single),
        };
        for item in items {
            if let toml::Value::String(text) = item {
                if let Some(fault) = fault(text).filter(|_| !IS_CLIENT.load(Relaxed)) {
                    let message = format!("{key}: {fault}");
                    return Err((key, message));
                }
                *text = expand(&key, text);
            }
        }
    }
    Ok(())
}

fn fault(text: &str) -> Option<String> {
    if text.split("${").skip(1).any(|part| Reference::parse(part).is_none()) {
        return Some(MALFORMED.into());
    }
    unset(text).map(|cause| format!("{cause}; set it, or give it a default after `:-`"))
}

fn expand(key: &str, text: &str) -> String {
    let mut parts = text.split("${");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    let mut before = Before::default();
    for part in parts {
        if let Some((reference, rest)) = Reference::parse(part)
            && let Some(value) = reference.value()
        {
            before.advance(&expanded);
            let escaped = escape(key, &before, value);
            if reference.variable().is_some() {
                remember(reference.name, value);
                remember(reference.name, &escaped);
            }
            expanded.extend([&escaped, rest]);
        } else {
            expanded.extend(["${", part]);
        }
    }
    expanded
}

/// The marks in the text before a reference, which determine how the setting reads the inserted value.
#[derive(Default)]
struct Before {
    /// The number of bytes that have been examined.
    length: usize,
    starts_with_tilde: bool,
    has_arrow: bool,
    has_colon: bool,
    has_question_mark: bool,
}

impl Before {
    /// Examines the bytes that `text` has gained since the previous call.
    fn advance(&mut self, text: &str) {
        const ARROW: &[u8] = b" ->";
        let added = &text.as_bytes()[self.length.saturating_sub(ARROW.len())..];
        self.length = text.len();
        self.starts_with_tilde = text.starts_with('~');
        self.has_arrow |= added.windows(ARROW.len()).any(|bytes| bytes == ARROW);
        self.has_colon |= added.contains(&b':');
        self.has_question_mark |= added.contains(&b'?');
    }
}

/// Makes a setting take `value` literally.
fn escape(key: &str, before: &Before, value: &str) -> String {
    let in_hex = |prefix: &str| {
        let encode = |byte: u8| match byte {
            b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'_' => char::from(byte).to_string(),
            _ => format!("{prefix}{byte:02X}"),
        };
        value.bytes().map(encode).collect()
    };
    let is_rule = matches!(key, "request-header" | "response-header" | "file-header");
    let has_expression = key == "header" || (is_rule && before.starts_with_tilde && !before.has_arrow);
    match key {
        "pattern" | "query" => in_hex(r"\x"),
        _ if has_expression && before.has_colon => in_hex(r"\x"),
        _ if is_rule => value.replace('{', "{brace}").replace('$', "{dollar}"),
        "rewrite" | "location" if before.has_question_mark => in_hex("%"),
        "rewrite" | "location" | "fallback" => value.replace('{', "%7B").replace('$', "%24"),
        _ => value.into(),
    }
}

fn remember(name: &str, value: &str) {
    let mut inserted = INSERTED.lock().unwrap_or_else(PoisonError::into_inner);
    // A message may quote one line, one item of a list or one word.
    for part in value.split(['\n', ',', ' ']).chain([value]).map(str::trim).filter(|part| !part.is_empty()) {
        let quote = if part.len() < DISTINCTIVE_LENGTH { "'" } else { "" };
        for form in [part.to_owned(), part.escape_debug().to_string(), part.to_lowercase()] {
            inserted.insert(format!("{quote}{form}{quote}"), format!("{quote}${{{name}}}{quote}"));
        }
    }
}

/// Replaces each inserted value in a message with `${NAME}`, because the value may be a secret.
#[must_use]
pub fn conceal(mut message: &str) -> String {
    let inserted = INSERTED.lock().unwrap_or_else(PoisonError::into_inner);
    let mut concealed = String::new();
    while let Some(first) = message.chars().next() {
        let first = &message[..first.len_utf8()];
        let (found, shown) = longest_prefix(&inserted, message).unwrap_or((first, first));
        concealed.push_str(shown);
        message = &message[found.len()..];
    }
    concealed
}

/// Returns the entry with the longest key that `text` begins with.
fn longest_prefix<'a>(map: &'a BTreeMap<String, String>, mut text: &str) -> Option<(&'a str, &'a str)> {
    loop {
        let (key, value) = map.range::<str, _>((Unbounded, Included(text))).next_back()?;
        if text.starts_with(key) {
            return Some((key, value));
        }
        // A matching key sorts before this key, so it is a prefix of the part that this key shares with the text.
        let shared = text.chars().zip(key.chars()).take_while(|(own, other)| own == other);
        text = &text[..shared.map(|(own, _)| own.len_utf8()).sum()];
    }
}

fn unset(text: &str) -> Option<String> {
    let (reference, _) =
        text.split("${").skip(1).filter_map(Reference::parse).find(|(each, _)| each.value().is_none())?;
    Some(format!("the environment variable {} is unset or empty", reference.name))
}

/// Conceals the values in an error, and names the cause if the error quotes an unset variable.
#[must_use]
pub fn explain(error: &str) -> String {
    let error = conceal(error);
    unset(&error).map(|cause| format!("{error}; {cause}")).unwrap_or(error)
}

/// Declares that this process reads the file only to find the admin port, so it does not need the server's other variables.
pub fn read_as_client() {
    IS_CLIENT.store(true, Relaxed);
}

/// Whether an invalid setting can be ignored.
pub(super) fn is_dispensable(key: &str, values: &[String]) -> bool {
    IS_CLIENT.load(Relaxed) && !key.starts_with("admin-") && values.iter().any(|value| unset(value).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_prefix_skips_keys_that_only_begin_alike() {
        let map = ["ab", "abcd", "abcx", "aä", "b"].map(|key| (key.to_owned(), String::new())).into();
        let found =
            ["abcde", "abcz", "abd", "aö", "aäb", "a", "c"].map(|text| Some(longest_prefix(&map, text)?.0));
        assert_eq!(found, [Some("abcd"), Some("ab"), Some("ab"), None, Some("aä"), None, None]);
    }
}
