//! Redirects by host and path prefix.
//!
//! The host of a `Location` always comes from the rule. Text from the request is appended only after a slash or a question
//! mark, and a path never begins with two slashes, so a crafted request cannot cause a redirect to another site.

use crate::routing::{Route, prefixes_of};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use wire::http::{RequestHead, is_host};

/// A `Location` has escapes for all bytes outside visible ASCII, and for the backslash, which browsers read as a slash.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'\\');
const STATUSES: [u16; 5] = [301, 302, 303, 307, 308];
/// Unlike 301, status 308 makes clients keep the method and the body.
const DEFAULT_STATUS: u16 = 308;
/// A rule is rejected if its host ends with one of these file extensions. They are not top-level domains, so the operator
/// must have meant a path and forgotten its leading slash.
const FILE_EXTENSIONS: [&str; 6] = [".htm", ".html", ".pdf", ".php", ".txt", ".xml"];

/// A redirect, written as `[FROM] TO [STATUS]`.
///
/// `FROM` is a host, a path prefix or both. `TO` is a URL, a host or a path. The part of the request's path that follows
/// the `FROM` prefix is appended to `TO`, and so is the query. If `FROM` begins with `=`, it matches only that exact path.
/// If `TO` begins with `=`, nothing is appended to it.
#[derive(Clone, Debug)]
pub struct Redirect {
    from: Url,
    to: Url,
    pub(crate) status: u16,
}

/// One side of a redirect. Any part may be empty. A part that is present includes its delimiter, such as `://` or `?`.
#[derive(Clone, Debug)]
struct Url {
    is_exact: bool,
    scheme: &'static str,
    host: String,
    port: String,
    path: String,
    query: String,
    fragment: String,
}

impl Url {
    fn parse(text: &str) -> Result<Self, String> {
        let rest = text.strip_prefix('=').unwrap_or(text);
        let scheme =
            ["http://", "https://"].into_iter().find(|each| rest.starts_with(each)).unwrap_or_default();
        let (rest, fragment) = split_before(&rest[scheme.len()..], '#');
        let (rest, query) = split_before(rest, '?');
        let (authority, path) = split_before(rest, '/');
        let (host, port) = split_port(authority);
        let is_valid = match host {
            "" => scheme.is_empty() && port.is_empty() && !path.is_empty(),
            _ => is_host(authority.as_bytes()) && (port.is_empty() || port[1..].parse::<u16>().is_ok()),
        };
        if !is_valid || path.starts_with("//") || text.contains(char::is_control) {
            return Err(format!("{text:?} is not an HTTP URL, a host or a path"));
        }
        if FILE_EXTENSIONS.iter().any(|extension| host.ends_with(extension)) {
            return Err(format!("{host} would be read as a host; a path must begin with a slash"));
        }
        if text.contains(['*', '{']) {
            return Err("a redirect has no wildcards or placeholders: it matches a prefix and keeps the rest of the path".into());
        }
        Ok(Self {
            is_exact: text.starts_with('='),
            scheme,
            host: host.trim_end_matches('.').to_ascii_lowercase(),
            port: port.to_owned(),
            path: if path.is_empty() { "/".to_owned() } else { encode(path) },
            query: encode(query),
            fragment: encode(fragment),
        })
    }

    /// If the host and path match, returns the rest of the path, which is empty or begins with a slash.
    fn rest_of<'a>(&self, host: &str, path: &'a str) -> Option<&'a str> {
        if !self.host.is_empty() && !self.host.eq_ignore_ascii_case(host.trim_end_matches('.')) {
            return None;
        }
        if path == self.path {
            return Some("");
        }
        let rest = path.strip_prefix(self.path.trim_end_matches('/'))?;
        (!self.is_exact && (rest.is_empty() || rest.starts_with('/'))).then_some(rest)
    }
}

impl FromStr for Redirect {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut words: Vec<&str> = text.split_whitespace().collect();
        let status = match words.pop_if(|word| word.bytes().all(|byte| byte.is_ascii_digit())) {
            Some(word) => word.parse().ok().filter(|status| STATUSES.contains(status)),
            None => Some(DEFAULT_STATUS),
        };
        let status = status.ok_or("the status must be 301, 302, 303, 307 or 308")?;
        let (from, to) = match words[..] {
            [to] => (Url::parse("/")?, Url::parse(to)?),
            [from, to] => (Url::parse(from)?, Url::parse(to)?),
            _ => return Err("write `[FROM] TO [STATUS]`, such as `/old /new 301`".into()),
        };
        if [from.scheme, &from.port, &from.query, &from.fragment].iter().any(|part| !part.is_empty()) {
            return Err("a redirect matches only a host and a path, without a scheme, port or query".into());
        }
        let stays_on_host = to.host.is_empty() || (to.host == from.host && to.port.is_empty());
        if stays_on_host && from.rest_of(&from.host, &to.path).is_some() {
            return Err(
                "the target would be redirected again; write `=` before a path to match only that path"
                    .into(),
            );
        }
        Ok(Self { from, to, status })
    }
}

impl Redirect {
    /// Whether the route includes the hosts that the rules match. A rule without a host applies to every route.
    pub fn all_apply_to<'a>(rules: impl Iterator<Item = &'a Self>, route: &Route) -> bool {
        let hosts: BTreeSet<&str> = route.hosts.iter().map(|host| &**host).collect();
        rules.map(|rule| rule.from.host.as_str()).all(|host| {
            let has_wildcard = |(_, parent)| hosts.contains(&*format!("*.{parent}"));
            let has_domain = |(dot, _)| hosts.contains(&*format!("**{}", &host[dot..]));
            host.is_empty()
                || hosts.is_empty()
                || hosts.contains(host)
                || host.split_once('.').is_some_and(has_wildcard)
                || host.match_indices('.').any(has_domain)
        })
    }

    /// Returns a function that finds the route in which a rule would cause a loop. A rule does so if its target matches the rule again
    /// and is routed to the same application. `all` yields the routes of all applications.
    pub fn loop_finder<'a>(all: impl Iterator<Item = &'a Route>) -> impl Fn(&Self) -> Option<&'a Route> {
        let mut owners = BTreeMap::<&str, BTreeMap<&[u8], &Route>>::new();
        for route in all {
            for host in &route.hosts {
                owners.entry(host).or_default().insert(route.path.as_bytes(), route);
            }
        }
        move |Self { from, to, .. }| {
            from.rest_of(&to.host, &to.path).filter(|_| to.port.is_empty())?;
            let by_path = owners.get(to.host.as_str())?;
            prefixes_of(to.path.as_bytes()).rev().find_map(|prefix| by_path.get(prefix).copied())
        }
    }

    /// Returns the host and the prefix below which the rule matches every path, unless it matches only one path.
    pub(super) fn covered(&self) -> Option<(&str, &str)> {
        (!self.from.is_exact).then(|| (&*self.from.host, self.from.path.trim_end_matches('/')))
    }

    pub(crate) fn matches(&self, host: &str, path: &str) -> bool {
        self.from.rest_of(host, path).is_some()
    }

    /// Returns the value of `Location` if the request matches.
    pub(crate) fn location(&self, head: &RequestHead<'_>, is_https: bool) -> Option<String> {
        let to = &self.to;
        let (host, port) = split_port(head.host.unwrap_or_default());
        let rest = self.from.rest_of(host, head.path())?;
        let origin = if to.scheme.is_empty() && !to.host.is_empty() {
            let scheme = if is_https { "https://" } else { "http://" };
            [scheme, &to.host, if to.port.is_empty() { port } else { &to.port }]
        } else {
            [to.scheme, &to.host, &to.port]
        };
        let path = if to.is_exact || rest.is_empty() {
            to.path.clone()
        } else {
            [to.path.trim_end_matches('/'), &encode(rest)].concat()
        };
        let mut location = format!("{}/{}{}", origin.concat(), path.trim_start_matches('/'), to.query);
        if !to.is_exact
            && let Some(query) = head.query()
        {
            location.extend([if to.query.is_empty() { "?" } else { "&" }, &encode(query)]);
        }
        Some(location + &to.fragment)
    }
}

fn split_before(text: &str, delimiter: char) -> (&str, &str) {
    text.split_at(text.find(delimiter).unwrap_or(text.len()))
}

/// Splits off the port, which is empty or consists of a colon and digits.
fn split_port(authority: &str) -> (&str, &str) {
    let host = authority.trim_end_matches(|each: char| each.is_ascii_digit()).strip_suffix(':');
    authority.split_at(host.unwrap_or(authority).len())
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}
