//! Chooses the route and the access rules for a request.
//!
//! The first route that matches a request handles it. Each access rule comes from the first matching route that sets it, so a route cannot
//! hide the protection of a later one by accident. Nor can a later route lift a rule that the handling route inherits from the application.
//!
//! Routes match the normalized path, but a replica gets the path as the client has spelled it, and applications disagree on its meaning. For
//! some, `/ADMIN`, `/admin;x` or `/public/..;/admin` is the admin page; for others, `/admin/../public` is. A request therefore gets the access
//! rules of all these readings, and those for its PHP script and for its rewritten path. Once the file that answers is known, [`answer`] adds
//! the rules for that file. Rate limits are chosen like access rules.

mod answer;
mod guards;
mod index;
mod mounts;

pub(crate) use answer::Answer;

use crate::config::{Config, Handling, InnerRoute, Rewrite};
use crate::routes::{Comparison, Guard, Matcher, Template, USER_HEADER, split_script};
use crate::routing::{host_name, lenient_form};
use crate::rules::HeaderRule;
use guards::GuardTable;
use index::{Matches, PathIndex};
use mounts::Mounts;
use std::sync::Arc;
use wire::http::path::{BadPath, encode, has_dots, normalize, resolve_dots};
use wire::http::{Method, RequestHead, decode};

/// One core's copy of an application's routes. Its reference counts and the caches of its patterns are not shared with other cores.
#[derive(Debug)]
pub(crate) struct Routes {
    /// The last entry matches every request, and has the application's own settings.
    routes: Vec<InnerRoute>,
    index: PathIndex,
    guards: GuardTable,
    mounts: Mounts,
    /// The prefix that the application removes from paths. It may be empty.
    stripped: Box<[u8]>,
    /// The scheme of the requests that these routes are for.
    is_https: bool,
    /// Whether the path makes a difference.
    reads_path: bool,
    pub(crate) has_internal_route: bool,
    /// Whether any route compresses responses. A client may send their tags to any other route.
    pub(crate) compresses: bool,
    /// Whether any route has static files or scripts.
    has_files: bool,
    /// The headers that only a password check or an authentication service may set. They are removed on every route.
    pub(crate) identity_headers: Vec<Box<str>>,
}

/// The route and the guards that apply to a request.
#[derive(Debug)]
pub(crate) struct Selection {
    /// The index of the route, or the number of routes if none matches.
    pub(crate) route: usize,
    pub(crate) guards: Vec<Guard>,
    /// The normalized path as the client has sent it. It is empty if no setting depends on it.
    pub(crate) path: Vec<u8>,
    /// The new target, and the prefix that was removed from it.
    pub(crate) rewritten: Option<(String, String)>,
    /// The `Location` of a fixed response.
    pub(crate) location: Option<String>,
}

impl Routes {
    pub(crate) fn new(config: &Config, stripped: &str, is_https: bool) -> Self {
        let mut own = config.clone();
        let mut routes = core::mem::take(&mut own.handling.routes);
        let handling = &own.handling;
        let reads_path = !routes.is_empty()
            || handling.files.is_some()
            || handling.fastcgi.is_some()
            || handling.access.forward_auth.value().is_some();
        routes.push(InnerRoute {
            matcher: Matcher::default(),
            file_paths: None,
            names_fallback: false,
            config: own.into(),
        });
        for route in &mut routes {
            let mut config = Config::clone(&route.config);
            config.handling.files = config.handling.files.as_deref().cloned().map(Arc::new);
            route.config = config.into();
        }
        let handlings = || routes.iter().map(|route| &route.config.handling);
        let mut rules = handlings().map(|handling| &handling.access);
        let services = rules.clone().filter_map(|access| access.forward_auth.value());
        let user = rules.any(|access| access.passwords.value().is_some()).then(|| USER_HEADER.into());
        Self {
            identity_headers: services.flat_map(|service| service.headers.clone()).chain(user).collect(),
            has_internal_route: handlings().any(|handling| handling.access.internal.value().is_some()),
            compresses: handlings().any(|handling| handling.compresses),
            has_files: handlings().any(|handling| handling.files.is_some() || handling.fastcgi.is_some()),
            index: PathIndex::default(),
            guards: GuardTable::new(&routes),
            mounts: Mounts::new(&routes, stripped.as_bytes()),
            stripped: stripped.as_bytes().into(),
            routes,
            is_https,
            reads_path,
        }
    }

    /// Whether `X-Accel-Redirect` is followed in the response to a client, which may be a trusted proxy.
    pub(crate) fn follows_redirects(&self, is_trusted: bool) -> bool {
        self.has_internal_route || (self.has_files && !is_trusted)
    }

    pub(crate) fn config(&self, route: usize) -> &Arc<Config> {
        &self.routes[route].config
    }

    fn handling(&self, route: usize) -> &Handling {
        &self.config(route).handling
    }

    /// Returns the index of the application's own entry.
    fn own(&self) -> usize {
        self.routes.len() - 1
    }

    /// Returns the routes that match a request with one form of its path. The application's own entry is always the last.
    fn matching(&self, head: &RequestHead<'_>, path: &[u8]) -> Matches {
        let mut found = self.matching_path(path);
        found
            .exact
            .retain(|route| self.routes[*route].matcher.matches_head(head, self.is_https, Comparison::Exact));
        found
            .loose
            .retain(|route| self.routes[*route].matcher.matches_head(head, self.is_https, Comparison::Loose));
        found
    }

    fn matching_path(&self, path: &[u8]) -> Matches {
        self.index.find(self.routes.iter().map(|route| &route.matcher), path)
    }

    pub(crate) fn select(&self, head: &RequestHead<'_>) -> Result<Selection, BadPath> {
        let path = if self.reads_path { normalize(head.path())? } else { Vec::new() };
        let found = self.matching(head, &path);
        let script = split_script(&path).filter(|(_, info)| !info.is_empty());
        let of_script = script.map(|(script, _)| self.matching(head, script));
        let route = self.choose(&path, &found, of_script.as_ref());
        let mut selection = Selection { route, guards: Vec::new(), path, rewritten: None, location: None };
        selection.fill_templates(&self.routes[route], head)?;
        selection.guards = self.request_guards(head, &selection, &found, of_script).ok_or(BadPath)?;
        check_for_services(head, &selection.guards)?;
        Ok(selection)
    }

    /// A `PATH_INFO` neither brings a script to a route for other files, nor takes it past a route that refuses it.
    fn choose(&self, path: &[u8], found: &Matches, of_script: Option<&Matches>) -> usize {
        let Some(of_script) = of_script.filter(|_| self.handling(self.own()).fastcgi.is_some()) else {
            return found.exact[0];
        };
        let handles = |index: &&usize| {
            let route = &self.routes[**index];
            route.config.handling.fixed.is_some()
                || !(passes_to_scripts(route) && expects_files(route) && is_misled(route, path))
        };
        let refuses =
            |route: &&usize| self.handling(**route).fixed.as_ref().is_some_and(|fixed| fixed.status >= 400);
        let candidates = [found.exact.iter().find(handles), of_script.exact.iter().find(refuses)];
        candidates.into_iter().flatten().copied().min().unwrap_or(self.own())
    }

    /// Returns the normalized path after rewriting, which is the path within the directory.
    pub(crate) fn inner_path(&self, selection: &Selection) -> Vec<u8> {
        let path = match selection.rewritten_path() {
            Some(path) => normalize(path).ok(),
            None => selection.path.get(self.stripped.len()..).map(<[u8]>::to_vec),
        };
        path.filter(|path| !path.is_empty()).unwrap_or_else(|| b"/".into())
    }

    /// Returns the encoded prefix that the route or else the application removes from the request's path. It may be empty.
    pub(crate) fn removed_prefix<'a>(&'a self, selection: &'a Selection) -> &'a str {
        match &selection.rewritten {
            Some((_, prefix)) if !prefix.is_empty() => prefix,
            Some(_) | None => str::from_utf8(&self.stripped).unwrap_or_default(),
        }
    }

    /// Returns the status and the URL that add a slash to the bare prefix, without which a page's relative links would leave the prefix.
    /// WebSocket clients do not follow redirects, and API clients may not, so by default only requests for a page are redirected.
    pub(crate) fn slash_redirect(
        &self,
        selection: &Selection,
        head: &RequestHead<'_>,
    ) -> Option<(u16, String)> {
        let handling = self.handling(selection.route);
        let is_read = matches!(head.method, Method::Get | Method::Head);
        let is_for_page = || {
            is_read
                && handling.files.is_none()
                && head.fields.get("accept").is_some_and(|types| types.starts_with(b"text/html"))
        };
        if handling.fixed.is_some()
            || head.upgrade.is_some()
            || head.path() != self.removed_prefix(selection)
            || !handling.rewrites_redirects.unwrap_or_else(is_for_page)
        {
            return None;
        }
        let mut url = [head.path(), "/"].concat();
        let routes = self.matching(head, &[&selection.path[..], b"/"].concat()).exact;
        let next = self.config(routes[0]);
        let host = host_name(head.host.unwrap_or_default());
        // A site that removes final slashes would send the client back.
        let is_redirected = next.handling.redirects()
            || next.rules.all_redirects().iter().any(|rule| rule.matches(host, &url));
        if is_redirected || !routes.contains(&selection.route) {
            return None;
        }
        url.extend(head.query().into_iter().flat_map(|query| ["?", query]));
        Some((if is_read { 301 } else { 308 }, url))
    }

    /// `found` has the routes for the normalized path. If that has a `PATH_INFO`, `of_script` has the routes for its script.
    fn request_guards(
        &self,
        head: &RequestHead<'_>,
        selection: &Selection,
        found: &Matches,
        of_script: Option<Matches>,
    ) -> Option<Vec<Guard>> {
        let mut guards = Vec::new();
        let normal = &selection.path[..];
        let mut add = |routes: &[usize]| self.guards.add(routes, &mut guards);
        add(&found.exact);
        if !self.guards.depends_on_routes() {
            return Some(guards);
        }
        add(&[selection.route, self.own()]);
        // A path that is not decoded could never match a route whose own path needs encoding.
        if !is_canonical(head.path(), normal) {
            add(&self.matching(head, head.path().as_bytes()).exact);
        }
        for path in lenient_readings(head.path())? {
            let routes = if path == normal { &found.loose } else { &self.matching(head, &path).loose };
            add(routes);
            self.inheriting(routes, selection).iter().for_each(|routes| add(routes));
        }
        for mut routes in of_script.into_iter().flat_map(|found| [found.exact, found.loose]) {
            if routes.contains(&selection.route) {
                self.inheriting(&routes, selection).iter().for_each(|routes| add(routes));
            }
            // Only a route that names the script, such as `/index.php/public`, may refer to a part of it.
            routes.extend(found.exact.iter().filter(|route| !is_misled(&self.routes[**route], normal)));
            routes.sort_unstable();
            add(&routes);
        }
        let handling = self.handling(selection.route);
        if let Some(target) = selection.rewritten_path()
            && !self.has_other_files(handling)
        {
            let readings: Vec<_> =
                lenient_readings(target)?.map(|path| [&self.stripped, &path[..]].concat()).collect();
            let scripts = readings.iter().filter_map(|path| Some(split_script(path)?.0));
            for path in readings.iter().map(Vec::as_slice).chain(scripts) {
                let mut routes = self.matching(head, path).loose;
                if handling.other_app.is_some() && !self.any_passes_on_like(handling, &routes) {
                    continue;
                }
                routes.retain(|route| *route != self.own());
                self.guards.add_unless(
                    &routes,
                    |kind, _| kind.first(&[selection.route]).is_some(),
                    &mut guards,
                );
            }
        }
        Some(guards)
    }

    /// `routes` match another form of a request's path. Returns the route that would handle that form, and the application, whose rules
    /// it inherits. A redirect has nothing to protect, and the one from `/a` to `/a/` must not close its own target.
    ///
    /// If a redirect takes only some requests for a path, a later route serves the others. That route counts, unless the request really
    /// gets the redirect.
    fn inheriting(&self, routes: &[usize], selection: &Selection) -> Option<[usize; 2]> {
        let redirects = |route| self.handling(route).redirects();
        let route = routes.iter().copied().find(|route| {
            !redirects(*route) || *route == selection.route || self.routes[*route].matcher.tests_only_path()
        })?;
        (!redirects(route)).then(|| [route, self.own()])
    }

    /// Whether one of `routes` sends an unchanged path to the same other application. Only then are their rules meant for its paths.
    fn any_passes_on_like(&self, handling: &Handling, routes: &[usize]) -> bool {
        let mut others = routes.iter().map(|route| self.handling(*route));
        others.any(|other| other.other_app == handling.other_app && other.rewrite.is_none())
    }

    /// Whether only a directory other than the application's can answer.
    fn has_other_files(&self, handling: &Handling) -> bool {
        let own = self.handling(self.own()).files.as_ref().map(|files| files.directory.root());
        handling
            .files
            .as_ref()
            .is_some_and(|files| !files.falls_back_to_replicas && Some(files.directory.root()) != own)
    }
}

/// Whether a route matches a path only because of its `PATH_INFO`.
fn is_misled(route: &InnerRoute, path: &[u8]) -> bool {
    split_script(path).is_some_and(|(script, info)| route.matcher.is_misled_by(script, info))
}

/// Whether a route leaves the path as it is, and is not limited to existing files.
fn passes_to_scripts(route: &InnerRoute) -> bool {
    let handling = &route.config.handling;
    handling.rewrite.is_none()
        && handling
            .fastcgi
            .as_ref()
            .is_some_and(|fastcgi| fastcgi.front_controller.is_some() || !route.names_fallback)
        && handling.files.as_ref().is_none_or(|files| files.runs_scripts)
}

/// Whether a route selects static files, or makes its responses cacheable. Other patterns, such as `/dav/`, may refer to a `PATH_INFO`.
fn expects_files(route: &InnerRoute) -> bool {
    route.file_paths.is_some()
        || route.config.rules.all_response_headers().iter().any(HeaderRule::promotes_caching)
}

/// An authentication service sees only the normalized path, and may have rules of its own.
pub(crate) fn check_for_services(head: &RequestHead<'_>, guards: &[Guard]) -> Result<(), BadPath> {
    let has_service = guards.iter().any(|guard| matches!(guard, Guard::Service(_)));
    if has_service && has_dots(&lenient(head.path())) { Err(BadPath) } else { Ok(()) }
}

fn lenient(path: &str) -> Vec<u8> {
    let mut form = Vec::new();
    lenient_form(path.as_bytes(), &mut form);
    form
}

/// Returns the lenient form of a path without its dot segments, and also with them if it has any. In PCRE and Python, `$` also matches before
/// a final line feed, so a path that has one is also read without it.
fn lenient_readings(path: &str) -> Option<impl Iterator<Item = Vec<u8>>> {
    let form = lenient(path);
    let resolved = resolve_dots(&form).ok()?;
    let unresolved = (form != resolved).then_some(form);
    let trimmed = resolved.strip_suffix(b"\n").map(<[u8]>::to_vec);
    Some([resolved].into_iter().chain(unresolved).chain(trimmed))
}

/// Whether a path differs from its normal form only in escapes that every application decodes, such as those of spaces and umlauts.
fn is_canonical(path: &str, normal: &[u8]) -> bool {
    let is_needless = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
    let mut escapes = path.split('%').skip(1).filter_map(|rest| u8::from_str_radix(rest.get(..2)?, 16).ok());
    decode(path).is_ok_and(|decoded| *decoded == *normal) && !escapes.any(is_needless)
}

impl Selection {
    fn rewritten_path(&self) -> Option<&str> {
        self.rewritten.as_ref()?.0.split('?').next()
    }

    fn fill_templates(&mut self, route: &InnerRoute, head: &RequestHead<'_>) -> Result<(), BadPath> {
        let InnerRoute { matcher, config, .. } = route;
        let handling = &config.handling;
        let fill =
            |template: &Template| template.fill(head, &self.path, matcher.captures(&self.path).as_ref());
        self.location = handling.fixed.as_ref().and_then(|fixed| fixed.location.as_ref()).map(fill);
        self.rewritten = match &handling.rewrite {
            None => return Ok(()),
            Some(Rewrite::Replace(template)) => Some((fill(template), String::new())),
            Some(Rewrite::StripPrefix) => Some(strip(matcher.prefix_of(&self.path), &self.path, head)),
        };
        // With the pattern `^/a(.*)` and the template `/b/$1`, the path `/a../c` would leave `/b`.
        if has_dots(&lenient(self.rewritten_path().unwrap_or_default())) { Err(BadPath) } else { Ok(()) }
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
