//! Rules that set, add and remove headers.
//!
//! The rules edit a head after the proxy has written it. They therefore also apply to the headers that the proxy adds,
//! and the code that writes heads does no work for an application without rules.

use super::variables::{HeaderValue, Values, Variable};
use memchr::memchr;
use regex::bytes::{NoExpand, Regex, RegexBuilder};
use std::str::FromStr;
use wire::http::{Unsayable, check_field, is_host};

/// Headers that frame a message or describe one connection. Rules may not change them, because they must match how the
/// proxy actually sends the message and uses the connection.
pub(crate) const RESERVED_HEADERS: [&str; 12] = [
    "connection",
    "content-length",
    "expect",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// An `Expires` in one of these years forbids caching.
const PAST_YEARS: std::ops::Range<u16> = 1900..2026;

const LINE_END: &[u8] = b"\r\n";

#[derive(Clone, Debug)]
enum Action {
    Set,
    Add,
    Remove,
    /// Replaces the first match in each line.
    Replace(Regex),
}

/// A change to a header. `Name: value` sets it, `+Name: value` adds a line, `-Name` removes it, and `~Name: expression -> value` replaces
/// a part of it.
#[derive(Clone, Debug)]
pub struct HeaderRule {
    action: Action,
    name: Box<str>,
    value: HeaderValue,
}

impl HeaderRule {
    /// Whether the rule could make a cache store a private response.
    pub(crate) fn promotes_caching(&self) -> bool {
        let name = self.name.to_ascii_lowercase();
        match &*name {
            "expires" | "pragma" | "surrogate-control" | "x-accel-expires" => true,
            "set-cookie" | "vary" => matches!(self.action, Action::Set | Action::Remove),
            _ => {
                name.ends_with("cache-control")
                    && !["no-store", "no-cache", "private"].iter().any(|word| self.value.text.contains(word))
            }
        }
    }

    /// Whether the rule lets a browser or a shared cache reuse the response without asking again.
    fn grants_lifetime(&self) -> bool {
        let (name, value) = (self.name.to_ascii_lowercase(), self.value.text.to_ascii_lowercase());
        if name == "expires" || name == "x-accel-expires" {
            let is_past = value
                .split([' ', '-'])
                .skip(1)
                .any(|word| word.parse().is_ok_and(|year: u16| PAST_YEARS.contains(&year)));
            return !(is_past || matches!(&*value, "" | "0" | "-1"));
        }
        if !(name.ends_with("cache-control") || name == "surrogate-control") || value.contains("no-store") {
            return false;
        }
        let mut ages = value.split("age=").skip(1).peekable();
        match ages.peek() {
            Some(_) => ages.any(|seconds| !seconds.starts_with('0')),
            None => (value.contains("public") || value.contains("immutable")) && !value.contains("no-cache"),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn variables(&self) -> impl Iterator<Item = &Variable> {
        self.value.variables.iter().map(|(_, variable)| variable)
    }

    pub(crate) fn is_for_authorization(&self) -> bool {
        self.name.eq_ignore_ascii_case("authorization")
    }

    /// Whether the rule sets `Host`.
    #[must_use]
    pub fn is_for_host(&self) -> bool {
        self.name.eq_ignore_ascii_case("host")
    }
}

impl FromStr for HeaderRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A header's name may begin with a tilde.
        let has_sign = text.starts_with(['+', '-']) || (text.starts_with('~') && text.contains(" ->"));
        let (sign, rest) = text.split_at(usize::from(has_sign));
        let (action, name, value) = match (sign, rest.split_once(':')) {
            ("", Some((name, value))) => (Action::Set, name, value),
            ("+", Some((name, value))) => (Action::Add, name, value),
            ("-", None) => (Action::Remove, rest, ""),
            ("~", Some((name, change))) => {
                let (old, new) = change.split_once(" ->").ok_or("write `~Name: expression -> value`")?;
                let old = RegexBuilder::new(old.trim()).unicode(false).case_insensitive(true).build();
                (Action::Replace(old.map_err(|error| error.to_string())?), name, new)
            }
            _ => return Err(
                "write `Name: value` to set a header, `+Name: value` to add one, or `-Name` to remove one"
                    .into(),
            ),
        };
        let (name, value) = (name.trim(), value.trim());
        if RESERVED_HEADERS.iter().any(|reserved| is_same_name(name.as_bytes(), reserved)) {
            return Err(format!(
                "{name} is a framing or hop-by-hop header, which rules cannot change; WebSockets and keep-alive need no rule"
            ));
        }
        check_field(name.as_bytes(), value.as_bytes()).map_err(|why| why.to_string())?;
        if name.contains('*') {
            return Err("a header name cannot contain a wildcard".into());
        }
        if sign == "~" && value.split('$').skip(1).any(|rest| rest.starts_with(char::is_numeric)) {
            return Err("a replacement has no groups, so match only the text that changes".into());
        }
        let rule = Self { action, name: name.into(), value: value.parse()? };
        if rule.is_for_host()
            && (!sign.is_empty() || value.is_empty() || !is_host(rule.value.text.as_bytes()))
        {
            return Err(
                "a request needs exactly one valid host, so write a rule such as `Host: example.com`".into(),
            );
        }
        Ok(rule)
    }
}

/// Compares header names. It treats `_` as `-` like CGI and WSGI do, so that a client cannot evade a rule for `X-User` by
/// sending `X_User`.
pub(crate) fn is_same_name(found: &[u8], name: impl AsRef<[u8]>) -> bool {
    let normal = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    found.iter().copied().map(normal).eq(name.as_ref().iter().copied().map(normal))
}

fn lines(mut head: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let end = memchr(b'\n', head).or(head.len().checked_sub(1))?;
        head.split_off(..=end)
    })
}

/// Returns the line's value if the line is a header of this name. A request line or status line never matches, because the
/// text before its first colon contains a space, unlike a header name.
fn value_of<'a>(line: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let (found, rest) = line.split_at_checked(name.len())?;
    let value = rest.strip_prefix(b":")?;
    is_same_name(found, name).then(|| value.trim_ascii())
}

/// Returns the values of a header in the text of a head, which may be incomplete.
pub(crate) fn values_in<'a>(head: &'a [u8], name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    lines(head).filter_map(move |line| value_of(line, name))
}

/// Edits a buffer that holds exactly one complete head. The caller must pass only valid names and values.
#[derive(Debug)]
pub(crate) struct HeadEditor<'a>(&'a mut Vec<u8>);

impl<'a> HeadEditor<'a> {
    pub(crate) fn new(head: &'a mut Vec<u8>) -> Self {
        debug_assert!(head.ends_with(b"\r\n\r\n"), "the head is incomplete");
        Self(head)
    }

    /// Applies the rules in order.
    pub(crate) fn apply<'r>(
        &mut self,
        rules: impl IntoIterator<Item = &'r HeaderRule>,
        values: &impl Values,
    ) {
        for rule in rules {
            let name = &*rule.name;
            let filled = rule.value.fill(values);
            let value = filled.trim_ascii();
            // As in nginx, a header whose variables are empty is not sent.
            let is_missing = value.is_empty() && !rule.value.variables.is_empty();
            match &rule.action {
                Action::Set if rule.is_for_host() && (is_missing || !is_host(value)) => {}
                Action::Set if !is_missing => self.set(name, value),
                Action::Set | Action::Remove => self.remove(name),
                Action::Add if is_missing => {}
                Action::Add => self.add(name, value),
                Action::Replace(old) => {
                    let lines: Vec<_> = values_in(self.0, name)
                        .map(|line| old.replace(line, NoExpand(value)).into_owned())
                        .collect();
                    self.remove(name);
                    lines.iter().for_each(|line| self.add(name, line.trim_ascii()));
                }
            }
        }
    }

    /// Applies the rules to a response. An error or a substitute for a missing file gets no lifetime, because a cache would keep it after
    /// the file has appeared.
    pub(crate) fn apply_to_response<'r>(
        &mut self,
        rules: impl IntoIterator<Item = &'r HeaderRule>,
        values: &impl Values,
        is_substitute: bool,
    ) {
        let is_temporary = is_substitute || self.is_error();
        for rule in rules {
            if is_temporary && rule.grants_lifetime() {
                self.apply_without_lifetime(rule);
            } else {
                self.apply([rule], values);
            }
        }
    }

    /// Keeps the restrictions of a rule: its `private`, and the removal of the lifetime that a replica has granted.
    fn apply_without_lifetime(&mut self, rule: &HeaderRule) {
        let name = &*rule.name;
        let present =
            values_in(self.0, name).map(String::from_utf8_lossy).collect::<String>().to_ascii_lowercase();
        let is_private =
            present.contains("private") || rule.value.text.to_ascii_lowercase().contains("private");
        if present.contains("no-store") {
            return;
        }
        if is_private {
            self.set(name, "private, no-cache");
        } else if !present.is_empty() && !matches!(rule.action, Action::Add) {
            self.set(name, if name.to_ascii_lowercase().ends_with("expires") { "0" } else { "no-cache" });
        }
    }

    /// Whether this is the head of a response with a status of at least 400.
    pub(crate) fn is_error(&self) -> bool {
        self.0.get("HTTP/1.1 ".len()).is_some_and(|digit| *digit >= b'4')
    }

    pub(crate) fn values(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        values_in(self.0, name)
    }

    pub(crate) fn set(&mut self, name: &str, value: impl AsRef<[u8]>) {
        self.remove(name);
        self.add(name, value);
    }

    pub(crate) fn add(&mut self, name: &str, value: impl AsRef<[u8]>) {
        debug_assert!(matches!(
            check_field(name.as_bytes(), value.as_ref()),
            Ok(()) | Err(Unsayable::Framing)
        ));
        self.0.truncate(self.0.len() - LINE_END.len());
        for part in [name.as_bytes(), b": ", value.as_ref(), LINE_END, LINE_END] {
            self.0.extend_from_slice(part);
        }
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.remove_lines(|line| value_of(line, name).is_some());
    }

    pub(crate) fn remove_lines(&mut self, is_removed: impl Fn(&[u8]) -> bool) {
        let mut start = 0;
        let mut kept = 0;
        while let Some(offset) = memchr(b'\n', &self.0[start..]) {
            let line = start..start + offset + 1;
            start = line.end;
            if !is_removed(&self.0[line.clone()]) {
                if kept < line.start {
                    self.0.copy_within(line.clone(), kept);
                }
                kept += line.len();
            }
        }
        self.0.truncate(kept);
    }
}
