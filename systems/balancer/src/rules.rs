//! The rules of an application: cookie affinity, redirects, header changes, rate limits, maintenance and error pages.
//!
//! Each rule is validated when it is parsed, so applying it cannot fail. This module performs no I/O. The proxy applies
//! the rules in `proxy/site_rules.rs`.

mod affinity;
mod error_pages;
mod headers;
mod rate_limit;
mod redirects;
mod shared;
mod variables;

pub(crate) use affinity::Affinity;
pub use affinity::{AffinityCookie, SameSite};
pub use error_pages::ErrorPage;
pub(crate) use error_pages::prefers_html;
pub use headers::HeaderRule;
pub(crate) use headers::{HeadEditor, RESERVED_HEADERS, is_same_name, values_in};
pub use rate_limit::RateLimit;
pub(crate) use rate_limit::{Bucket, Buckets};
pub use redirects::Redirect;
pub use shared::{RedirectList, SharedRules};
pub(crate) use variables::{SavedValues, Values, Variable};

use crate::routing::Route;
use std::time::Duration;
use web::Network;

/// The rules of one application. By default there are none.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// The cookie that keeps a client on its replica. It takes precedence over the request's key.
    pub cookie: Option<AffinityCookie>,
    /// The redirects. The first one that matches a request applies.
    pub redirects: Vec<Redirect>,
    /// Changes to the headers that replicas receive, in the order in which they apply.
    pub request_headers: Vec<HeaderRule>,
    /// Changes to the headers that clients receive, in the order in which they apply.
    pub response_headers: Vec<HeaderRule>,
    /// The limit on each client's requests.
    pub rate_limit: Option<RateLimit>,
    /// Clients to which the rate limit does not apply.
    pub rate_limit_exempt: Vec<Network>,
    /// The maintenance mode, if it is on.
    pub maintenance: Option<Maintenance>,
    /// Replacements for the built-in error page. If several pages match a status, the page with the narrowest range of
    /// statuses is used.
    pub error_pages: Vec<ErrorPage>,
    /// Whether every client gets error pages. Otherwise clients other than browsers get JSON.
    pub sends_html_errors: bool,
    /// Redirects and header rules that apply before those above.
    pub shared: SharedRules,
}

impl Rules {
    /// Whether every request of a route is redirected, so that its application needs no replicas.
    #[must_use]
    pub fn redirect_all_of(&self, route: &Route) -> bool {
        let own = RedirectList::from(self.redirects.clone());
        let is_covered =
            |host: &str| self.shared.redirects.covers(host, &route.path) || own.covers(host, &route.path);
        if route.hosts.is_empty() { is_covered("*") } else { route.hosts.iter().all(|host| is_covered(host)) }
    }
}

/// The settings of the maintenance mode, in which requests get status 503.
#[derive(Clone, Debug, Default)]
pub struct Maintenance {
    /// Clients whose requests still reach the replicas.
    pub allowed: Vec<Network>,
    /// The value of `Retry-After`. It is rounded up to whole seconds.
    pub retry_after: Duration,
    /// The HTML page that browsers get. It may contain the same placeholders as an [`ErrorPage`]. The default is the error
    /// page for status 503.
    pub page: Option<Box<str>>,
}
