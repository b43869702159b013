//! The guards of an application's routes. Each kind of guard comes from the first matching route that sets it.

use crate::config::InnerRoute;
use crate::routes::{AccessRule, Guard};

/// The indexes of the routes that set one kind of guard, in order. A route without a value turns the guard off.
#[derive(Debug, Default)]
pub(super) struct Kind(Vec<(usize, Option<Guard>)>);

impl Kind {
    /// Returns the route that decides.
    pub(super) fn first(&self, is_match: impl Fn(usize) -> bool) -> Option<usize> {
        self.0.iter().map(|(route, _)| *route).find(|route| is_match(*route))
    }
}

#[derive(Debug)]
pub(super) struct GuardTable {
    /// The kinds that are on anywhere.
    kinds: Vec<Kind>,
}

impl GuardTable {
    /// The last of `routes` stands for the application.
    pub(super) fn new(routes: &[InnerRoute]) -> Self {
        let mut kinds: [Kind; 5] = Default::default();
        for (index, InnerRoute { settings, .. }) in routes.iter().enumerate() {
            let is_application = index + 1 == routes.len();
            let access = &settings.handling.access;
            let rules = [
                access.allow.map(|list| Guard::Allow(list[..].into())),
                access.deny.map(|list| Guard::Deny(list[..].into())),
                access.passwords.map(|file| Guard::Passwords(file.clone())),
                access.forward_auth.map(|service| Guard::Service(service.clone())),
                match settings.rules.rate_limit {
                    _ if !is_application && settings.handling.rate_limit_scope.is_none() => AccessRule::Unset,
                    Some(_) => AccessRule::On(Guard::RateLimit(index)),
                    None => AccessRule::Off,
                },
            ];
            for (kind, rule) in
                kinds.iter_mut().zip(rules).filter(|(_, rule)| rule.is_set() || is_application)
            {
                kind.0.push((index, rule.value().cloned()));
            }
        }
        Self {
            kinds: kinds.into_iter().filter(|kind| kind.0.iter().any(|(_, guard)| guard.is_some())).collect(),
        }
    }

    /// Whether some requests have other guards than others.
    pub(super) fn depends_on_routes(&self) -> bool {
        self.kinds.iter().any(|kind| kind.0.len() > 1)
    }

    /// Adds the guards of the routes that `is_match` selects, without repeating any.
    pub(super) fn add(&self, is_match: impl Fn(usize) -> bool, guards: &mut Vec<Guard>) {
        self.add_unless(is_match, |_, _| false, guards);
    }

    /// Like [`add`](Self::add), but omits a guard if `is_waived` returns true for its kind and its route.
    pub(super) fn add_unless(
        &self,
        is_match: impl Fn(usize) -> bool,
        is_waived: impl Fn(&Kind, usize) -> bool,
        guards: &mut Vec<Guard>,
    ) {
        for kind in &self.kinds {
            if let Some((route, Some(guard))) = kind.0.iter().find(|(route, _)| is_match(*route))
                && !guards.contains(guard)
                && !is_waived(kind, *route)
            {
                guards.push(guard.clone());
            }
        }
    }
}
