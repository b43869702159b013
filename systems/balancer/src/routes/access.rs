//! The rules that decide who may send a request. A request must pass all of them.

use std::net::IpAddr;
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

    pub(crate) fn is_set(&self) -> bool {
        !matches!(self, Self::Unset)
    }
}

/// The access rules of an application or a route.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// Only these clients are admitted.
    pub allow: AccessRule<Vec<Network>>,
    /// These clients are refused.
    pub deny: AccessRule<Vec<Network>>,
    /// The htpasswd file for basic authentication.
    pub passwords: AccessRule<Arc<Path>>,
    /// The service that approves each request.
    pub forward_auth: AccessRule<Arc<ForwardAuth>>,
}

impl Access {
    pub(crate) fn is_open(&self) -> bool {
        let Self { allow, deny, passwords, forward_auth } = self;
        allow.value().or(deny.value()).is_none()
            && passwords.value().is_none()
            && forward_auth.value().is_none()
    }

    pub(crate) fn sets_any(&self) -> bool {
        self.allow.is_set() || self.deny.is_set() || self.passwords.is_set() || self.forward_auth.is_set()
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

/// The access rules that apply to one request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Guards<'a> {
    pub(crate) allow: Option<&'a Vec<Network>>,
    pub(crate) deny: Option<&'a Vec<Network>>,
    pub(crate) passwords: Option<&'a Arc<Path>>,
    pub(crate) forward_auth: Option<&'a Arc<ForwardAuth>>,
}

impl<'a> Guards<'a> {
    /// Takes each rule from the first of `sources` that sets it.
    pub(crate) fn first_of(sources: impl Iterator<Item = &'a Access> + Clone) -> Self {
        fn first<'a, T: 'a>(mut rules: impl Iterator<Item = &'a AccessRule<T>>) -> Option<&'a T> {
            rules.find(|rule| rule.is_set())?.value()
        }
        Self {
            allow: first(sources.clone().map(|access| &access.allow)),
            deny: first(sources.clone().map(|access| &access.deny)),
            passwords: first(sources.clone().map(|access| &access.passwords)),
            forward_auth: first(sources.map(|access| &access.forward_auth)),
        }
    }

    /// Returns the rules of both, or `None` if they have different rules of the same kind.
    pub(crate) fn union(self, other: Self) -> Option<Self> {
        fn either<T: PartialEq>(one: Option<T>, other: Option<T>) -> Option<Option<T>> {
            (one.is_none() || other.is_none() || one == other).then(|| one.or(other))
        }
        Some(Self {
            allow: either(self.allow, other.allow)?,
            deny: either(self.deny, other.deny)?,
            passwords: either(self.passwords, other.passwords)?,
            forward_auth: either(self.forward_auth, other.forward_auth)?,
        })
    }

    /// Whether the address lists admit a client. A client whose address is unknown passes no list.
    pub(crate) fn admit(&self, client: impl Fn() -> Option<IpAddr>) -> bool {
        let is_listed = |list: &[Network]| client().map(|ip| list.iter().any(|network| network.contains(ip)));
        self.allow.is_none_or(|list| is_listed(list) == Some(true))
            && self.deny.is_none_or(|list| is_listed(list) == Some(false))
    }
}
