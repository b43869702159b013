//! Chooses the route and the access rules for a request.
//!
//! The first route that matches a request handles it. Each access rule comes from the first matching route that sets it, so a route cannot
//! hide the protection of a later one by accident.
//!
//! Routes match the normalized path, but a replica gets the path as the client has spelled it, and applications disagree on its meaning. For
//! some, `/ADMIN`, `/admin;x` or `/public/..;/admin` is the admin page; for others, `/admin/../public` is. A request therefore gets the access
//! rules of all these readings, and is refused if they conflict. It also gets the rules for its PHP script, and for its rewritten path.

use crate::config::{Handling, InnerRoute, Rewrite, Settings};
use crate::routes::{Access, Comparison, Guards, Matcher, Template, split_script};
use crate::routing::lenient_form;
use std::sync::Arc;
use wire::http::path::{BadPath, encode, has_dots, normalize, resolve_dots};
use wire::http::{RequestHead, decode};

/// One core's copy of an application's routes. Its reference counts and the caches of its patterns are not shared with other cores.
#[derive(Debug)]
pub(crate) struct Routes {
    routes: Vec<InnerRoute>,
    own: Arc<Settings>,
    /// Whether the path makes a difference.
    reads_path: bool,
    /// The headers that only an authentication service may set. They are removed on every route.
    pub(crate) identity_headers: Vec<Box<str>>,
}

/// The route, the settings and the access rules that apply to a request.
#[derive(Debug)]
pub(crate) struct Selection<'a> {
    /// The route's position, counted from 1.
    pub(crate) number: Option<usize>,
    pub(crate) settings: &'a Arc<Settings>,
    pub(crate) guards: Guards<'a>,
    /// The normalized path as the client has sent it. It is empty if no setting depends on it.
    pub(crate) path: Vec<u8>,
    /// The new target, and the prefix that was removed from it.
    pub(crate) rewritten: Option<(String, String)>,
    /// The `Location` of a fixed response.
    pub(crate) location: Option<String>,
    /// The index files that have further access rules, and so must not answer for their directory.
    pub(crate) guarded_indexes: Vec<Box<str>>,
}

impl Routes {
    pub(crate) fn new(settings: &Settings) -> Self {
        let mut own = settings.clone();
        let mut routes = core::mem::take(&mut own.handling.routes);
        for route in &mut routes {
            route.settings = Arc::new(Settings::clone(&route.settings));
        }
        let all = routes.iter().map(|route| &*route.settings).chain([&own]);
        let services = all.filter_map(|settings| settings.handling.access.forward_auth.value());
        let identity_headers = services.flat_map(|service| service.headers.clone()).collect();
        let handling = &own.handling;
        let reads_path = !routes.is_empty()
            || handling.files.is_some()
            || handling.fastcgi.is_some()
            || handling.access.forward_auth.value().is_some();
        Self { routes, own: own.into(), reads_path, identity_headers }
    }

    pub(crate) fn select(&self, head: &RequestHead<'_>) -> Result<Selection<'_>, BadPath> {
        let path = if self.reads_path { normalize(head.path())? } else { Vec::new() };
        let guards = Guards::first_of([&self.own.handling.access].into_iter());
        let mut selection = Selection {
            number: None,
            settings: &self.own,
            guards,
            path,
            rewritten: None,
            location: None,
            guarded_indexes: Vec::new(),
        };
        let is_match = |route: &InnerRoute| route.matcher.matches(head, &selection.path, Comparison::Exact);
        if let Some(index) = self.routes.iter().position(is_match) {
            selection.number = Some(index + 1);
            selection.settings = &self.routes[index].settings;
            selection.fill_templates(&self.routes[index].matcher, head)?;
        }
        if self.guarded().next().is_some() {
            selection.guards = self.guards(head, &selection).ok_or(BadPath)?;
            selection.guarded_indexes = self.guarded_indexes(head, &selection);
        }
        // The service sees only the normalized path, and may have rules of its own.
        if selection.guards.forward_auth.is_some() && has_dots(&lenient(head.path())) {
            return Err(BadPath);
        }
        Ok(selection)
    }

    fn guarded(&self) -> impl Iterator<Item = &InnerRoute> + Clone {
        self.routes.iter().filter(|route| route.settings.handling.access.sets_any())
    }

    /// Returns the rules of the routes that `is_match` selects.
    fn rules(&self, is_match: impl Fn(&Matcher) -> bool + Clone) -> impl Iterator<Item = &Access> + Clone {
        self.guarded()
            .filter(move |route| is_match(&route.matcher))
            .map(|route| &route.settings.handling.access)
    }

    fn guards<'a>(&'a self, head: &RequestHead<'_>, selection: &Selection<'a>) -> Option<Guards<'a>> {
        let normal = &selection.path[..];
        let of = |is_match: &dyn Fn(&Matcher) -> bool| {
            Guards::first_of(self.rules(is_match).chain([&self.own.handling.access]))
        };
        let mut guards = of(&|route| route.matches(head, normal, Comparison::Exact));
        // A path that is not decoded could never match a route whose own path needs encoding.
        if !is_canonical(head.path(), normal) {
            guards =
                guards.union(of(&|route| route.matches(head, head.path().as_bytes(), Comparison::Exact)))?;
        }
        for path in lenient_readings(head.path())? {
            guards = guards.union(of(&|route| route.matches(head, &path, Comparison::Loose)))?;
        }
        // `/admin.php/x.css` is not a style sheet. Only a prefix such as `/index.php/public` may refer to a part of a script.
        if let Some((script, _)) = split_script(normal).filter(|_| self.own.handling.fastcgi.is_some()) {
            let has_prefix = |route: &Matcher| {
                route.prefix_of(normal).len() > script.len() && route.matches(head, normal, Comparison::Exact)
            };
            guards = guards
                .union(of(&|route| route.matches(head, script, Comparison::Loose) || has_prefix(route)))?;
        }
        let handling = &selection.settings.handling;
        if let Some((target, _)) = selection
            .rewritten
            .as_ref()
            .filter(|_| handling.other_app.is_none() && !self.has_other_files(handling))
        {
            for path in lenient_readings(target.split('?').next().unwrap_or_default())? {
                let matching = self.rules(|route| route.matches(head, &path, Comparison::Loose));
                guards = guards.union(Guards::first_of([&handling.access].into_iter().chain(matching)))?;
            }
        }
        Some(guards)
    }

    /// Whether only a directory other than the application's can answer.
    fn has_other_files(&self, handling: &Handling) -> bool {
        let own = self.own.handling.files.as_ref().map(|files| files.directory.root());
        handling
            .files
            .as_ref()
            .is_some_and(|files| !files.falls_back_to_replicas && Some(files.directory.root()) != own)
    }

    fn guarded_indexes(&self, head: &RequestHead<'_>, selection: &Selection<'_>) -> Vec<Box<str>> {
        let files = selection.settings.handling.files.as_ref().filter(|_| selection.path.ends_with(b"/"));
        let is_guarded = |name: &str| {
            let path = [&selection.path, name.as_bytes()].concat();
            let guards = Guards::first_of(self.rules(|route| route.matches(head, &path, Comparison::Exact)));
            selection.guards.union(guards) != Some(selection.guards)
        };
        files
            .into_iter()
            .flat_map(|files| &files.directory.index)
            .filter(|name| is_guarded(name))
            .cloned()
            .collect()
    }
}

fn lenient(path: &str) -> Vec<u8> {
    let mut form = Vec::new();
    lenient_form(path.as_bytes(), &mut form);
    form
}

/// Returns the lenient form of a path with and without its dot segments.
fn lenient_readings(path: &str) -> Option<[Vec<u8>; 2]> {
    let form = lenient(path);
    Some([resolve_dots(&form).ok()?, form])
}

/// Whether a path differs from its normal form only in escapes that every application decodes, such as those of spaces and umlauts.
fn is_canonical(path: &str, normal: &[u8]) -> bool {
    let is_needless = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
    let mut escapes = path.split('%').skip(1).filter_map(|rest| u8::from_str_radix(rest.get(..2)?, 16).ok());
    decode(path).is_ok_and(|decoded| *decoded == *normal) && !escapes.any(is_needless)
}

impl Selection<'_> {
    fn fill_templates(&mut self, matcher: &Matcher, head: &RequestHead<'_>) -> Result<(), BadPath> {
        let handling = &self.settings.handling;
        let fill = |template: &Template| {
            template.fill(&self.path, matcher.captures(&self.path).as_ref(), head.query())
        };
        self.location = handling.fixed.as_ref().and_then(|fixed| fixed.location.as_ref()).map(fill);
        self.rewritten = match &handling.rewrite {
            None => return Ok(()),
            Some(Rewrite::Replace(template)) => Some((fill(template), String::new())),
            Some(Rewrite::StripPrefix) => Some(strip(matcher.prefix_of(&self.path), &self.path, head)),
        };
        // With the pattern `^/a(.*)` and the template `/b/$1`, the path `/a../c` would leave `/b`.
        let path = self.rewritten.as_ref().and_then(|(target, _)| target.split('?').next());
        if has_dots(&lenient(path.unwrap_or_default())) { Err(BadPath) } else { Ok(()) }
    }
}

/// Returns the target without `prefix`, and the encoded prefix. The rest keeps its spelling if it can, because applications such as GitLab
/// distinguish `%2F` from a slash.
fn strip(prefix: &[u8], path: &[u8], head: &RequestHead<'_>) -> (String, String) {
    let (mut target, mut removed) = (String::new(), String::new());
    encode(prefix, &mut removed);
    match head.path().strip_prefix(&removed).filter(|rest| rest.starts_with('/')) {
        Some(rest) => target.push_str(rest),
        None if path.len() == prefix.len() => target.push('/'),
        None => encode(&path[prefix.len()..], &mut target),
    }
    target.extend(head.query().into_iter().flat_map(|query| ["?", query]));
    (target, removed)
}
