//! Chooses the application for a request by host and path.
//!
//! An exact host takes precedence over a wildcard, the narrowest wildcard over the others, and those over a route without hosts. Among
//! the routes for the same host pattern, the longest path prefix wins. A lookup takes a few hash table probes, regardless of the number of
//! routes.
//!
//! Applications disagree on the meaning of `/a/../api`, `/%61pi` and `//api`. If the balancer guessed, a request could
//! reach one application with a path that belongs to another. On a host that is routed by path prefix, an ambiguous path is
//! therefore refused. On all other hosts, such a path is forwarded unchanged.

use state::hash::hash64;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use wire::http::path::has_dots;

/// Selects the requests that an application receives, by host and path prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// Host names in lower case, without a port or a final dot. In `*.example.com`, the star stands for one label, and
    /// `**.example.com` matches one or more labels. An empty list matches every host.
    pub hosts: Vec<Box<str>>,
    /// The path prefix without a final slash. An empty prefix matches every path.
    pub path: Box<str>,
    /// Whether the prefix is removed before the request is forwarded.
    pub strips_path: bool,
    /// Whether the application gets requests only from the routes of other applications.
    pub is_internal: bool,
}

/// Why a request could not be routed to an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteError {
    NotFound,
    AmbiguousPath,
}

/// A hasher without a random seed. All keys come from the operator's routes, so clients cannot flood the table with collisions.
#[derive(Default)]
struct StableHasher(u64);

impl Hasher for StableHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = hash64(bytes, self.0);
    }

    fn write_usize(&mut self, length: usize) {
        self.0 ^= length as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

type Table<T> = HashMap<Box<[u8]>, T, BuildHasherDefault<StableHasher>>;

/// The routes of one host pattern.
#[derive(Debug, Default)]
struct Site<T> {
    root: Option<T>,
    prefixes: Table<T>,
    /// The length of the longest prefix. A lookup tries only prefixes up to this length, so a long path does not need more
    /// table probes.
    longest: usize,
}

/// Maps requests to values of type `T`.
#[derive(Debug, Default)]
pub(crate) struct Router<T> {
    exact: Table<Site<T>>,
    /// The wildcard hosts, without their leading `*.`.
    wildcards: Table<Site<T>>,
    /// The hosts that begin with `**.`, without that start.
    domains: Table<Site<T>>,
    /// The length of the longest key in `domains`, which limits the table probes for a host with many labels.
    longest_domain: usize,
    any_host: Site<T>,
    /// Buffers for the normalized host and path, so that a lookup does not allocate.
    host: Vec<u8>,
    path: Vec<u8>,
}

impl<T: Copy + Default + PartialEq> Router<T> {
    pub(crate) fn insert(&mut self, route: &Route, value: T) {
        if route.hosts.is_empty() && !route.is_internal {
            self.any_host.insert(&route.path, value);
        }
        for host in &route.hosts {
            let entry = match host.split_once('.') {
                Some(("*", parent)) => self.wildcards.entry(parent.as_bytes().into()),
                Some(("**", domain)) => {
                    self.longest_domain = self.longest_domain.max(domain.len());
                    self.domains.entry(domain.as_bytes().into())
                }
                Some(_) | None => self.exact.entry(host.as_bytes().into()),
            };
            entry.or_default().insert(&route.path, value);
        }
    }

    /// Finds the route for a `Host` header and an undecoded path.
    pub(crate) fn find(&mut self, host: &str, path: &str) -> Result<T, RouteError> {
        self.host.clear();
        self.host.extend_from_slice(host_name(host).as_bytes());
        self.host.make_ascii_lowercase();
        if let Some(site) = self.exact.get(&self.host[..])
            && let Some(found) = site.find(path, &mut self.path)?
        {
            return Ok(found);
        }
        if let Some(dot @ 1..) = self.host.iter().position(|byte| *byte == b'.')
            && let Some(site) = self.wildcards.get(&self.host[dot + 1..])
            && let Some(found) = site.find(path, &mut self.path)?
        {
            return Ok(found);
        }
        for dot in self.host.len().saturating_sub(self.longest_domain + 1).max(1)..self.host.len() {
            if self.host[dot] == b'.'
                && let Some(site) = self.domains.get(&self.host[dot + 1..])
                && let Some(found) = site.find(path, &mut self.path)?
            {
                return Ok(found);
            }
        }
        self.any_host.find(path, &mut self.path)?.ok_or(RouteError::NotFound)
    }
}

impl<T: Copy + PartialEq> Site<T> {
    fn insert(&mut self, prefix: &str, value: T) {
        if prefix.is_empty() {
            self.root = Some(value);
        } else {
            self.prefixes.insert(prefix.as_bytes().into(), value);
            self.longest = self.longest.max(prefix.len());
        }
    }

    fn find(&self, path: &str, normalized: &mut Vec<u8>) -> Result<Option<T>, RouteError> {
        if self.prefixes.is_empty() {
            return Ok(self.root);
        }
        let path = path.as_bytes();
        let found = self.longest_match(path);
        let is_unusual = |pair: &[u8]| matches!(pair, [b'/', b'/' | b'.'] | [_, b'%' | b'\\' | b';' | b'#']);
        if path.windows(2).any(is_unusual) {
            lenient_form(path, normalized);
            if has_dots(normalized) || self.longest_match(normalized) != found {
                return Err(RouteError::AmbiguousPath);
            }
        }
        Ok(found)
    }

    fn longest_match(&self, path: &[u8]) -> Option<T> {
        (1..=self.longest.min(path.len()))
            .rev()
            .filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/'))
            .find_map(|end| self.prefixes.get(&path[..end]).copied())
            .or(self.root)
    }
}

/// Returns the prefixes of a path that consist of whole segments, from the empty one to the path itself.
pub(crate) fn prefixes_of(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    (0..=path.len()).filter(|end| path.get(*end).is_none_or(|byte| *byte == b'/')).map(|end| &path[..end])
}

/// Returns a `Host` header without its port and its final dot.
pub(crate) fn host_name(host: &str) -> &str {
    let host = host.trim_end_matches(|each: char| each.is_ascii_digit()).strip_suffix(':').unwrap_or(host);
    host.strip_suffix('.').unwrap_or(host)
}

/// Writes the path to `into` as the most lenient application would interpret it. Percent escapes are decoded, backslashes
/// become slashes, and repeated slashes are merged. Within each segment, everything from a `;` or `#` onwards is dropped.
pub(crate) fn lenient_form(path: &[u8], into: &mut Vec<u8>) {
    let mut is_parameter = false;
    into.clear();
    for byte in percent_encoding::percent_decode(path) {
        match byte {
            b'/' | b'\\' => {
                is_parameter = false;
                if into.last() != Some(&b'/') {
                    into.push(b'/');
                }
            }
            b';' | b'#' => is_parameter = true,
            _ if is_parameter => {}
            _ => into.push(byte),
        }
    }
}
