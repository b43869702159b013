//! The variables in the values of header rules. Each is written as a placeholder, such as `{scheme}`, or under its name in nginx.

use std::borrow::Cow;
use std::str::FromStr;

/// A property of the client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Variable {
    ClientIp,
    ForwardedFor,
    Scheme,
    Host,
    Port,
    Method,
    Uri,
    Path,
    Query,
    Header(Box<str>),
}

/// The placeholder of each variable, and its names in nginx.
const NAMES: [(&str, &[&str], Variable); 9] = [
    ("{client-ip}", &["remote_addr"], Variable::ClientIp),
    ("{forwarded-for}", &["proxy_add_x_forwarded_for"], Variable::ForwardedFor),
    ("{scheme}", &["scheme"], Variable::Scheme),
    ("{host}", &["host"], Variable::Host),
    ("{port}", &["server_port"], Variable::Port),
    ("{method}", &["request_method"], Variable::Method),
    ("{uri}", &["request_uri"], Variable::Uri),
    ("{path}", &["uri"], Variable::Path),
    ("{query}", &["args", "query_string"], Variable::Query),
];

impl Variable {
    /// Looks up a name without its `$`. Within a literal word, such as a password, it is text. Only a path may follow a word, as in
    /// `example.com$request_uri`.
    pub(crate) fn of_nginx(name: &str, before: &str) -> Option<Self> {
        let before_word = before.trim_end_matches(|each: char| each.is_ascii_alphanumeric() || each == '_');
        let is_in_word = before.ends_with(char::is_alphanumeric) && !before_word.ends_with('$');
        if before.ends_with('$') || (is_in_word && !matches!(name, "uri" | "request_uri")) {
            return None;
        }
        match name.strip_prefix("http_") {
            Some(header) => Some(Self::Header(header.replace('_', "-").into())),
            None => {
                NAMES.into_iter().find(|(_, names, _)| names.contains(&name)).map(|(.., variable)| variable)
            }
        }
    }

    fn of_placeholder(braced: &str) -> Result<Self, String> {
        if let Some(header) = braced.strip_prefix("{header.") {
            return Ok(Self::Header(header.trim_end_matches('}').to_ascii_lowercase().into()));
        }
        NAMES.into_iter().find(|(name, ..)| *name == braced).map(|(.., variable)| variable).ok_or_else(|| {
            let known = NAMES.map(|(name, ..)| name).join(", ");
            format!("{braced} is unknown; the only placeholders are {known} and {{header.NAME}}")
        })
    }
}

/// A source of the values of variables.
pub(crate) trait Values {
    /// Appends the variable's value, which must be valid within a header.
    fn write(&self, variable: &Variable, into: &mut Vec<u8>);
}

/// The values that a response needs after the request's head is gone. Any other variable is empty.
#[derive(Debug, Default)]
pub(crate) struct SavedValues(Vec<(Variable, Vec<u8>)>);

impl SavedValues {
    pub(crate) const NONE: &Self = &Self(Vec::new());

    pub(crate) fn save(&mut self, variable: &Variable, source: &impl Values) {
        let mut value = Vec::new();
        source.write(variable, &mut value);
        self.0.push((variable.clone(), value));
    }

    pub(crate) fn get(&self, variable: &Variable) -> &[u8] {
        self.0.iter().find(|(saved, _)| saved == variable).map_or(&[], |(_, value)| value)
    }
}

impl Values for SavedValues {
    fn write(&self, variable: &Variable, into: &mut Vec<u8>) {
        into.extend_from_slice(self.get(variable));
    }
}

/// The value in a header rule.
#[derive(Clone, Debug, Default)]
pub(super) struct HeaderValue {
    /// The text without the variables.
    pub(super) text: String,
    /// Each variable, with its offset in `text`.
    pub(super) variables: Vec<(usize, Variable)>,
}

impl HeaderValue {
    pub(super) fn fill(&self, values: &impl Values) -> Cow<'_, [u8]> {
        let text = self.text.as_bytes();
        if self.variables.is_empty() {
            return text.into();
        }
        let mut filled = Vec::new();
        let mut start = 0;
        for (offset, variable) in &self.variables {
            filled.extend_from_slice(&text[start..*offset]);
            values.write(variable, &mut filled);
            start = *offset;
        }
        filled.extend_from_slice(&text[start..]);
        filled.into()
    }
}

impl FromStr for HeaderValue {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut rest = text;
        let mut value = Self::default();
        while let Some(token) = first_token(rest) {
            let before = &text[..text.len() - rest.len()];
            rest = &rest[token.len()..];
            let offset = value.text.len();
            match (token, token.strip_prefix('$').and_then(|name| Variable::of_nginx(name, before))) {
                ("{dollar}", _) => value.text.push('$'),
                ("{brace}" | "{", _) => value.text.push('{'),
                (_, Some(variable)) => value.variables.push((offset, variable)),
                _ if token.starts_with('{') => {
                    value.variables.push((offset, Variable::of_placeholder(token)?));
                }
                _ => value.text.push_str(token),
            }
        }
        Ok(value)
    }
}

/// Returns the `$name` or `{name}` with which the text begins, or else its first character. Neither a JSON object nor a UUID in braces is
/// mistaken for a placeholder.
fn first_token(text: &str) -> Option<&str> {
    let mut chars = text.chars();
    let first = chars.next()?;
    let after = chars.as_str();
    let in_placeholder = |each: char| {
        each.is_ascii_alphabetic()
            || "._-".contains(each)
            || (each.is_ascii_digit() && after.starts_with("header."))
    };
    let rest = match first {
        '$' => after.trim_start_matches(|each: char| each.is_ascii_alphanumeric() || each == '_'),
        '{' if after.starts_with(in_placeholder) => {
            after.trim_start_matches(in_placeholder).strip_prefix('}').unwrap_or(after)
        }
        _ => after,
    };
    Some(&text[..text.len() - rest.len()])
}
