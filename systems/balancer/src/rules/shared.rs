//! The lists of rules that applications and routes inherit. They are shared, so that a configuration with many rules and many routes
//! needs no copy of each rule for each route.

use super::{HeaderRule, Redirect, Rules};
use crate::routing::prefixes_of;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Chain;
use std::slice::Iter;
use std::sync::Arc;

/// Each list precedes the list of the same name in [`Rules`].
#[derive(Clone, Debug, Default)]
pub struct SharedRules {
    /// See [`Rules::redirects`].
    pub redirects: Arc<RedirectList>,
    /// See [`Rules::request_headers`].
    pub request_headers: Arc<[HeaderRule]>,
    /// See [`Rules::response_headers`].
    pub response_headers: Arc<[HeaderRule]>,
}

/// Redirects in their order.
#[derive(Debug, Default)]
pub struct RedirectList {
    rules: Vec<Redirect>,
    /// The hosts on which all paths below each prefix are redirected. An empty host stands for all hosts.
    covered: BTreeMap<Vec<u8>, BTreeSet<String>>,
}

impl From<Vec<Redirect>> for RedirectList {
    fn from(rules: Vec<Redirect>) -> Self {
        let mut covered = BTreeMap::<_, BTreeSet<_>>::new();
        for (host, prefix) in rules.iter().filter_map(Redirect::covered) {
            covered.entry(prefix.into()).or_default().insert(host.into());
        }
        Self { rules, covered }
    }
}

impl RedirectList {
    /// Returns the rules.
    #[must_use]
    pub fn rules(&self) -> &[Redirect] {
        &self.rules
    }

    /// Whether one rule matches every path under `prefix` on `host`.
    pub(super) fn covers(&self, host: &str, prefix: &str) -> bool {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let mut covering = prefixes_of(prefix.as_bytes()).filter_map(|prefix| self.covered.get(prefix));
        covering.any(|hosts| hosts.contains("") || hosts.contains(&host))
    }
}

/// A shared list, followed by the rules of one application or route.
#[derive(Debug)]
pub struct Joined<'a, T>(&'a [T], &'a [T]);

impl<'a, T> Joined<'a, T> {
    /// Returns the rules in their order.
    pub fn iter(&self) -> Chain<Iter<'a, T>, Iter<'a, T>> {
        self.0.iter().chain(self.1)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty() && self.1.is_empty()
    }
}

impl Rules {
    pub(crate) fn all_redirects(&self) -> Joined<'_, Redirect> {
        Joined(&self.shared.redirects.rules, &self.redirects)
    }

    /// Returns the shared rules for request headers, followed by the own rules.
    #[must_use]
    pub fn all_request_headers(&self) -> Joined<'_, HeaderRule> {
        Joined(&self.shared.request_headers, &self.request_headers)
    }

    pub(crate) fn all_response_headers(&self) -> Joined<'_, HeaderRule> {
        Joined(&self.shared.response_headers, &self.response_headers)
    }
}
