//! The text of a rewritten path or a `Location`, with parts of the request's path inserted.

use crate::routing::host_name;
use regex::bytes::Captures;
use std::str::FromStr;
use wire::http::RequestHead;
use wire::http::path::encode;

/// A path or URL in which `{path}` stands for the request's normalized path, and `$0` to `$9` for the groups of the route's pattern.
/// A URL may have `{host}`, which is the request's host without its port. As in nginx, a final `?` drops the request's query.
#[derive(Clone, Debug)]
pub struct Template {
    parts: Vec<Part>,
    keeps_query: bool,
}

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    Host,
    Path,
    Group(usize),
}

impl Template {
    /// Returns the highest `$N`.
    #[must_use]
    pub fn last_group(&self) -> Option<usize> {
        self.parts
            .iter()
            .filter_map(|part| if let Part::Group(number) = part { Some(*number) } else { None })
            .max()
    }

    /// Whether the template is a URL with a host.
    #[must_use]
    pub fn is_url(&self) -> bool {
        matches!(self.parts.first(), Some(Part::Text(text)) if text.starts_with("http"))
    }

    /// Whether the template has a `#`.
    #[must_use]
    pub fn has_fragment(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Text(text) if text.contains('#')))
    }

    /// Fills the template, and adds the request's query before any fragment. The inserted path is percent-encoded, so it cannot add a query
    /// or a line. A path begins with exactly one slash, so it cannot name another host. `path` is the normalized path of `head`.
    pub(crate) fn fill(&self, head: &RequestHead<'_>, path: &[u8], groups: Option<&Captures<'_>>) -> String {
        let mut filled = String::new();
        for (index, part) in self.parts.iter().enumerate() {
            // Servlet containers ignore the rest of a segment after a semicolon, which could be a suffix such as `.png`.
            let ends_segment = self
                .parts
                .get(index + 1)
                .is_none_or(|next| matches!(next, Part::Text(text) if text.starts_with(['/', '?', '#'])));
            let mut append = |text: &[u8]| {
                if ends_segment {
                    insert(text, head.path(), &mut filled);
                } else {
                    encode(text, &mut filled);
                }
            };
            match part {
                Part::Text(text) => filled.push_str(text),
                // The parser has validated the host. Without one, the path would become the URL's host.
                Part::Host => filled.push_str(
                    head.host.map(host_name).filter(|host| !host.is_empty()).unwrap_or("localhost"),
                ),
                Part::Path => append(path),
                Part::Group(number) => {
                    let group = groups.and_then(|groups| groups.get(*number));
                    append(group.map_or(&[], |group| group.as_bytes()));
                }
            }
        }
        if !self.is_url() {
            filled = format!("/{}", filled.trim_start_matches('/'));
        }
        if let Some(query) = head.query().filter(|query| self.keeps_query && !query.is_empty()) {
            let fragment = filled.split_off(filled.find('#').unwrap_or(filled.len()));
            filled.push(if filled.contains('?') { '&' } else { '?' });
            filled.extend([query, &fragment]);
        }
        filled
    }
}

/// Appends a part of the path. Before the query, a delimiter stays bare unless the client has encoded it anywhere, so data never becomes a
/// delimiter.
fn insert(part: &[u8], sent: &str, filled: &mut String) {
    let start = filled.len();
    encode(part, filled);
    if filled[start..].contains('%') && !filled.contains('?') {
        let sent = sent.to_ascii_uppercase();
        let mut text = filled.split_off(start);
        for (escape, bare) in [("%26", "&"), ("%27", "'"), ("%2B", "+"), ("%3B", ";"), ("%3D", "=")] {
            if !sent.contains(escape) {
                text = text.replace(escape, bare);
            }
        }
        filled.push_str(&text);
    }
}

impl FromStr for Template {
    type Err = String;

    fn from_str(whole: &str) -> Result<Self, String> {
        let mut text = whole.strip_suffix('?').unwrap_or(whole);
        let keeps_query = text == whole;
        if !["/", "$", "{path}", "http://", "https://"].iter().any(|start| text.starts_with(start))
            || !text.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err("write a percent-encoded path or URL, such as /index.php{path} or /new/$1".into());
        }
        let mut parts = Vec::new();
        while !text.is_empty() {
            let (part, length) = match text.as_bytes() {
                [b'$', digit @ b'0'..=b'9', ..] => (Part::Group(usize::from(digit - b'0')), 2),
                _ if text.starts_with("{host}") && whole.starts_with("http") => (Part::Host, "{host}".len()),
                _ if text.starts_with("{path}") => (Part::Path, "{path}".len()),
                [b'$' | b'{', ..] => return Err("the only placeholders are {path}, $0 to $9, and in a URL {host}; the query is appended by itself, and https-redirect leads to HTTPS".into()),
                _ => {
                    let length = text.find(['$', '{']).unwrap_or(text.len());
                    (Part::Text(text[..length].into()), length)
                }
            };
            parts.push(part);
            text = &text[length..];
        }
        Ok(Self { parts, keeps_query })
    }
}
