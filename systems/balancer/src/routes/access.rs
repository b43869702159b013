//! The rules that decide who may send a request. A request must pass all of them.

use std::path::Path;
use std::sync::Arc;
use web::Network;

/// One access rule of an application or a route.
#[derive(Clone, Debug, Default)]
pub enum AccessRule<T> {
    /// A later route or the application decides.
    #[default]
    Unset,
    /// The rule is turned off.
    Off,
    /// The rule applies.
    On(T),
}

impl<T> AccessRule<T> {
    /// Returns the rule if it is on.
    pub fn value(&self) -> Option<&T> {
        match self {
            Self::On(value) => Some(value),
            Self::Unset | Self::Off => None,
        }
    }

    pub(crate) fn map<U>(&self, convert: impl FnOnce(&T) -> U) -> AccessRule<U> {
        match self {
            Self::Unset => AccessRule::Unset,
            Self::Off => AccessRule::Off,
            Self::On(value) => AccessRule::On(convert(value)),
        }
    }

    pub(crate) fn is_set(&self) -> bool {
        !matches!(self, Self::Unset)
    }
}

/// The access rules of an application or a route.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Only these clients are admitted.
    pub allow: AccessRule<Arc<[Network]>>,
    /// These clients are refused.
    pub deny: AccessRule<Arc<[Network]>>,
    /// The htpasswd file for basic authentication.
    pub passwords: AccessRule<Arc<Path>>,
    /// The service that approves each request.
    pub forward_auth: AccessRule<Arc<ForwardAuth>>,
    /// Only requests that a replica has redirected with `X-Accel-Redirect` are admitted.
    pub internal: AccessRule<()>,
}

impl Access {
    pub(crate) fn is_open(&self) -> bool {
        let Self { allow, deny, passwords, forward_auth, internal } = self;
        allow.value().or(deny.value()).is_none()
            && passwords.value().is_none()
            && internal.value().is_none()
            && forward_auth.value().is_none()
    }
}

/// An authentication service, such as Authelia or oauth2-proxy.
#[derive(Debug, PartialEq, Eq)]
pub struct ForwardAuth {
    /// The URL that gets a GET request for each request.
    pub url: Box<str>,
    /// The headers that are copied from an approval to the request.
    pub headers: Vec<Box<str>>,
}

/// All applications that inherit a list share it. Requests change only the outer reference count, which belongs to one core.
type SharedList = Arc<Arc<[Network]>>;

/// An access rule or a rate limit that a request must pass.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Guard {
    Allow(SharedList),
    Deny(SharedList),
    Passwords(Arc<Path>),
    Service(Arc<ForwardAuth>),
    Internal,
    /// The limit of the route with this index. The application's index follows those of its routes.
    RateLimit(usize),
}
