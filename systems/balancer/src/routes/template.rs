//! The text of a rewritten path or a `Location`, with parts of the request's path inserted.

use regex::bytes::Captures;
use std::str::FromStr;
use wire::http::path::encode;

/// A path or URL in which `{path}` stands for the request's normalized path, and `$0` to `$9` for the groups of the route's pattern.
#[derive(Clone, Debug)]
pub struct Template(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    Path,
    Group(usize),
}

impl Template {
    /// Returns the highest `$N`.
    #[must_use]
    pub fn last_group(&self) -> Option<usize> {
        self.0
            .iter()
            .filter_map(|part| if let Part::Group(number) = part { Some(*number) } else { None })
            .max()
    }

    /// Whether the template is a URL with a host.
    #[must_use]
    pub fn is_url(&self) -> bool {
        matches!(self.0.first(), Some(Part::Text(text)) if text.starts_with("http"))
    }

    /// Fills the template, and appends the request's query. The inserted text is percent-encoded, so it cannot add a query or a line. A path
    /// begins with exactly one slash, so it cannot name another host.
    pub(crate) fn fill(&self, path: &[u8], groups: Option<&Captures<'_>>, query: Option<&str>) -> String {
        let mut filled = String::new();
        for part in &self.0 {
            match part {
                Part::Text(text) => filled.push_str(text),
                Part::Path => encode(path, &mut filled),
                Part::Group(number) => {
                    let group = groups.and_then(|groups| groups.get(*number));
                    encode(group.map_or(&[], |group| group.as_bytes()), &mut filled);
                }
            }
        }
        if !self.is_url() {
            filled = format!("/{}", filled.trim_start_matches('/'));
        }
        if let Some(query) = query.filter(|query| !query.is_empty()) {
            filled.push(if filled.contains('?') { '&' } else { '?' });
            filled.push_str(query);
        }
        filled
    }
}

impl FromStr for Template {
    type Err = String;

    fn from_str(mut text: &str) -> Result<Self, String> {
        if !["/", "$", "{path}", "http://", "https://"].iter().any(|start| text.starts_with(start))
            || !text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
        {
            return Err(
                "write a percent-encoded path or URL without a fragment, such as /index.php{path} or /new/$1"
                    .into(),
            );
        }
        let mut parts = Vec::new();
        while !text.is_empty() {
            let (part, length) = match text.as_bytes() {
                [b'$', digit @ b'0'..=b'9', ..] => (Part::Group(usize::from(digit - b'0')), 2),
                _ if text.starts_with("{path}") => (Part::Path, "{path}".len()),
                [b'$' | b'{', ..] => return Err("the only placeholders are {path} and $0 to $9; the query is appended by itself, and https-redirect leads to HTTPS".into()),
                _ => {
                    let length = text.find(['$', '{']).unwrap_or(text.len());
                    (Part::Text(text[..length].into()), length)
                }
            };
            parts.push(part);
            text = &text[length..];
        }
        Ok(Self(parts))
    }
}
