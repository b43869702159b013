//! The guards of an application's routes. Each kind of guard comes from the first matching route that sets it.

use crate::config::InnerRoute;
use crate::routes::{AccessRule, Guard};

/// The indexes of the routes that set one kind of guard, in order. A route without a value turns the guard off.
#[derive(Debug, Default)]
pub(super) struct Kind(Vec<(usize, Option<Guard>)>);

impl Kind {
    /// Returns the route that decides among `routes`, which are in ascending order.
    pub(super) fn first(&self, routes: &[usize]) -> Option<usize> {
        self.deciding(routes).map(|(route, _)| *route)
    }

    fn deciding(&self, routes: &[usize]) -> Option<&(usize, Option<Guard>)> {
        let position =
            routes.iter().find_map(|route| self.0.binary_search_by_key(route, |each| each.0).ok())?;
        Some(&self.0[position])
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
        let mut kinds: [Kind; 6] = Default::default();
        for (index, InnerRoute { config, .. }) in routes.iter().enumerate() {
            let is_application = index + 1 == routes.len();
            let access = &config.handling.access;
            let rules = [
                access.allow.map(|list| Guard::Allow(list.clone().into())),
                access.deny.map(|list| Guard::Deny(list.clone().into())),
                access.passwords.map(|file| Guard::Passwords(file.clone())),
                access.forward_auth.map(|service| Guard::Service(service.clone())),
                access.internal.map(|()| Guard::Internal),
                match config.rules.rate_limit {
                    _ if !is_application && config.handling.rate_limit_scope.is_none() => AccessRule::Unset,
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

    /// Whether `guards` has every guard that a route sets.
    pub(super) fn are_among(&self, route: usize, guards: &[Guard]) -> bool {
        self.kinds
            .iter()
            .filter_map(|kind| kind.deciding(&[route])?.1.as_ref())
            .all(|guard| guards.contains(guard))
    }

    /// Adds the guards of `routes`, which are in ascending order, without repeating any.
    pub(super) fn add(&self, routes: &[usize], guards: &mut Vec<Guard>) {
        self.add_unless(routes, |_, _| false, guards);
    }

    /// Like [`add`](Self::add), but omits a guard if `is_waived` returns true for its kind and its route.
    pub(super) fn add_unless(
        &self,
        routes: &[usize],
        is_waived: impl Fn(&Kind, usize) -> bool,
        guards: &mut Vec<Guard>,
    ) {
        for kind in &self.kinds {
            if let Some((route, Some(guard))) = kind.deciding(routes)
                && !guards.contains(guard)
                && !is_waived(kind, *route)
            {
                guards.push(guard.clone());
            }
        }
    }
}
