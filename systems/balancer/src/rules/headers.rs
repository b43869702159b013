//! Rules that set, add and remove headers.
//!
//! The rules edit a head after the proxy has written it. They therefore also apply to the headers that the proxy adds,
//! and the code that writes heads does no work for an application without rules.

use memchr::memchr;
use std::str::FromStr;
use wire::http::{Unsayable, check_field, is_host};

/// Headers that frame a message or describe one connection. Rules may not change them, because they must match how the
/// proxy actually sends the message and uses the connection.
const RESERVED: [&str; 12] = [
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

/// In a rule for requests, this text stands for the client's address.
const CLIENT_IP: &str = "{client-ip}";

const LINE_END: &[u8] = b"\r\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Set,
    Add,
    Remove,
}

/// A change to a header. `Name: value` sets it, `+Name: value` adds a line, and `-Name` removes it.
#[derive(Clone, Debug)]
pub struct HeaderRule {
    action: Action,
    name: Box<str>,
    value: Box<str>,
}

impl HeaderRule {
    /// Whether the rule could make a cache store a private response.
    pub(crate) fn promotes_caching(&self) -> bool {
        let name = self.name.to_ascii_lowercase();
        match &*name {
            "expires" | "pragma" | "surrogate-control" | "x-accel-expires" => true,
            "set-cookie" | "vary" => self.action != Action::Add,
            _ => {
                name.ends_with("cache-control")
                    && !["no-store", "no-cache", "private"].iter().any(|word| self.value.contains(word))
            }
        }
    }
}

impl FromStr for HeaderRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (action, rest) = match text.split_at_checked(1) {
            Some(("+", rest)) => (Action::Add, rest),
            Some(("-", rest)) => (Action::Remove, rest),
            _ => (Action::Set, text),
        };
        let (name, value) = match (action, rest.split_once(':')) {
            (Action::Set | Action::Add, Some((name, value))) => (name.trim(), value.trim()),
            (Action::Remove, None) => (rest.trim(), ""),
            _ => return Err(
                "write `Name: value` to set a header, `+Name: value` to add one, or `-Name` to remove one"
                    .into(),
            ),
        };
        if RESERVED.iter().any(|reserved| is_same_name(name.as_bytes(), reserved)) {
            return Err(format!("{name} is a framing or hop-by-hop header, which rules cannot change"));
        }
        check_field(name.as_bytes(), value.as_bytes()).map_err(|why| why.to_string())?;
        if name.contains('*') {
            return Err("a header name cannot contain a wildcard".into());
        }
        if let Some(unknown) = placeholders(value).find(|each| *each != CLIENT_IP) {
            return Err(format!("{unknown} is unknown; the only placeholder is {CLIENT_IP}"));
        }
        if name.eq_ignore_ascii_case("host")
            && (action != Action::Set || value.is_empty() || !is_host(value.as_bytes()))
        {
            return Err(
                "a request needs exactly one valid host, so write a rule such as `Host: example.com`".into(),
            );
        }
        Ok(Self { action, name: name.into(), value: value.into() })
    }
}

/// Returns the placeholders in a header value, such as `{client-ip}`, including their braces. A JSON object is not mistaken
/// for a placeholder.
fn placeholders(value: &str) -> impl Iterator<Item = &str> {
    value.split_inclusive('}').filter_map(|part| {
        let braced = &part[part.rfind('{')?..];
        let name = braced[1..].strip_suffix('}')?;
        let is_name = name.bytes().all(|byte| byte.is_ascii_alphabetic() || b"._-".contains(&byte));
        (is_name && !name.is_empty()).then_some(braced)
    })
}

/// Compares header names. It treats `_` as `-` like CGI and WSGI do, so that a client cannot evade a rule for `X-User` by
/// sending `X_User`.
pub(crate) fn is_same_name(found: &[u8], name: &str) -> bool {
    let normal = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    found.iter().copied().map(normal).eq(name.bytes().map(normal))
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

    /// Applies the rules in order. `client_ip` is `None` for a response.
    pub(crate) fn apply(&mut self, rules: &[HeaderRule], client_ip: Option<&str>) {
        for HeaderRule { action, name, value } in rules {
            let filled =
                client_ip.filter(|_| value.contains(CLIENT_IP)).map(|ip| value.replace(CLIENT_IP, ip));
            let value = filled.as_deref().unwrap_or(value);
            match action {
                Action::Set => self.set(name, value),
                Action::Add => self.add(name, value),
                Action::Remove => self.remove(name),
            }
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
        let mut start = 0;
        let mut kept = 0;
        while let Some(offset) = memchr(b'\n', &self.0[start..]) {
            let line = start..start + offset + 1;
            start = line.end;
            if value_of(&self.0[line.clone()], name).is_none() {
                if kept < line.start {
                    self.0.copy_within(line.clone(), kept);
                }
                kept += line.len();
            }
        }
        self.0.truncate(kept);
    }
}
