//! The routing table, which maps a method and a path to a value that the service chooses.
//!
//! A segment in braces, as in `/tasks/{id}`, matches any non-empty segment and captures it under that name. A final
//! `{name..}` captures the rest of the path, including slashes. If several routes match, the first one wins.

use crate::query::decoded;
use std::borrow::Cow;
use wire::http::Method;

/// The maximum number of path parameters in one route.
pub const PARAMETERS_MAX: usize = 4;

/// How a route receives request bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyRule {
    /// The body is buffered and delivered whole. A request whose body exceeds this many bytes gets status 413. Each
    /// connection that sends a body can take up this much memory.
    Whole(usize),
    /// The body is delivered in parts as it arrives, up to this many bytes in total.
    Parts(u64),
}

/// The protocol of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RouteKind {
    /// An ordinary request and response.
    Plain(BodyRule),
    /// A WebSocket.
    Socket,
}

/// An entry of the routing table.
#[derive(Clone, Copy, Debug)]
pub struct Route<R> {
    method: Method<'static>,
    path: &'static str,
    pub(crate) to: R,
    pub(crate) kind: RouteKind,
    /// Whether the route never changes state. Only such routes accept cross-site requests.
    pub(crate) is_read_only: bool,
    /// Whether a read-only token is enough.
    pub(crate) is_for_readers: bool,
}

/// The default body limit of a route: 64 KiB.
pub const BODY_MAX: usize = 64 * 1024;

impl<R> Route<R> {
    /// Creates a route that maps a method and a path to `to`. A GET route also matches HEAD.
    #[must_use]
    pub const fn new(method: Method<'static>, path: &'static str, to: R) -> Self {
        Self {
            method,
            path,
            to,
            kind: RouteKind::Plain(BodyRule::Whole(BODY_MAX)),
            is_read_only: false,
            is_for_readers: false,
        }
    }

    /// A route for GET and HEAD. The route is assumed to change state, so other sites cannot request it or link to it.
    /// To allow requests and links from other sites, mark the route as [`read_only`](Self::read_only).
    #[must_use]
    pub const fn get(path: &'static str, to: R) -> Self {
        Self::new(Method::Get, path, to)
    }

    /// A route for POST.
    #[must_use]
    pub const fn post(path: &'static str, to: R) -> Self {
        Self::new(Method::Post, path, to)
    }

    /// A route for DELETE.
    #[must_use]
    pub const fn delete(path: &'static str, to: R) -> Self {
        Self::new(Method::Delete, path, to)
    }

    /// A route for WebSockets. A GET without the upgrade gets status 426.
    #[must_use]
    pub const fn socket(path: &'static str, to: R) -> Self {
        Self {
            method: Method::Get,
            path,
            to,
            kind: RouteKind::Socket,
            is_read_only: false,
            is_for_readers: false,
        }
    }

    /// Declares that the route never changes state, so other sites may link to it, and a read-only token is enough to
    /// request it.
    ///
    /// # Panics
    /// Panics unless this is a plain GET route.
    #[must_use]
    pub const fn read_only(mut self) -> Self {
        assert!(matches!(self.method, Method::Get) && matches!(self.kind, RouteKind::Plain(_)));
        self.is_read_only = true;
        self.for_readers(true)
    }

    /// Sets whether a read-only token may request the route. This setting does not affect cross-site requests.
    #[must_use]
    pub const fn for_readers(mut self, is_allowed: bool) -> Self {
        self.is_for_readers = is_allowed;
        self
    }

    /// Sets how the route receives request bodies.
    #[must_use]
    pub fn body(mut self, rule: BodyRule) -> Self {
        self.kind = RouteKind::Plain(rule);
        self
    }
}

/// Whether a trailing slash is significant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Slash {
    /// `/tasks/` and `/tasks` are different paths.
    #[default]
    Means,
    /// `/tasks/` is treated as `/tasks`.
    Ignored,
}

/// The path parameters that a route has captured.
#[derive(Clone, Copy, Debug, Default)]
pub struct Parameters<'i> {
    found: [(&'static str, &'i str); PARAMETERS_MAX],
    count: usize,
}

impl<'i> Parameters<'i> {
    /// Returns the percent-decoded parameter, or an empty string if the route has none with that name.
    #[must_use]
    pub fn get(&self, name: &str) -> Cow<'i, str> {
        let found = self.found[..self.count].iter().find(|(known, _)| *known == name);
        found.map_or(Cow::Borrowed(""), |(_, text)| decoded(text))
    }

    /// Returns the name and the percent-decoded value of every parameter.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, Cow<'i, str>)> {
        self.found[..self.count].iter().map(|(name, text)| (*name, decoded(text)))
    }

    fn push(&mut self, name: &'static str, text: &'i str) {
        self.found[self.count] = (name, text);
        self.count += 1;
    }
}

/// The result of a route lookup.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Found<'t, 'i, R> {
    /// A route matches.
    Route(&'t Route<R>, Parameters<'i>),
    /// Routes match the path, but not the method.
    OtherMethods,
    /// No route matches the path.
    Nothing,
}

#[derive(Clone, Debug)]
pub(crate) struct Routes<R> {
    all: Vec<Route<R>>,
    slash: Slash,
}

impl<R: Copy> Routes<R> {
    pub(crate) fn new(all: Vec<Route<R>>, slash: Slash) -> Self {
        for route in &all {
            let named = route.path.split('/').filter(|part| name_of(part).is_some()).count();
            assert!(named <= PARAMETERS_MAX, "{} has more than {PARAMETERS_MAX} parameters", route.path);
        }
        Self { all, slash }
    }

    pub(crate) fn find<'i>(&self, method: &Method<'_>, path: &'i str) -> Found<'_, 'i, R> {
        let mut is_known = false;
        for route in &self.all {
            if let Some(parameters) = match_path(route.path, path, self.slash) {
                if route.accepts(method) {
                    return Found::Route(route, parameters);
                }
                is_known = true;
            }
        }
        if is_known { Found::OtherMethods } else { Found::Nothing }
    }

    /// Returns the value of the `Allow` header for a path (RFC 9110, section 10.2.1).
    pub(crate) fn allowed(&self, path: &str) -> String {
        let mut methods: Vec<&str> = Vec::new();
        for route in self.all.iter().filter(|route| match_path(route.path, path, self.slash).is_some()) {
            let with_head = if route.method == Method::Get { &["GET", "HEAD"][..] } else { &[] };
            for name in with_head.iter().copied().chain([route.method.as_str()]) {
                if !methods.contains(&name) {
                    methods.push(name);
                }
            }
        }
        methods.push("OPTIONS");
        methods.join(", ")
    }
}

impl<R> Route<R> {
    fn accepts(&self, method: &Method<'_>) -> bool {
        self.method == *method || (self.method == Method::Get && *method == Method::Head)
    }
}

/// The name in `{name}` or `{name..}`.
fn name_of(part: &'static str) -> Option<&'static str> {
    part.strip_prefix('{').and_then(|part| part.strip_suffix('}'))
}

/// Matches a path against a pattern and returns the captured parameters.
fn match_path<'i>(pattern: &'static str, path: &'i str, slash: Slash) -> Option<Parameters<'i>> {
    let path = match path.strip_suffix('/') {
        Some(bare) if slash == Slash::Ignored && !bare.is_empty() => bare,
        _ => path,
    };
    let mut parameters = Parameters::default();
    let mut rest = Some(path.strip_prefix('/')?);
    for part in pattern.strip_prefix('/')?.split('/') {
        let here = rest?;
        if let Some(name) = name_of(part).and_then(|name| name.strip_suffix("..")) {
            parameters.push(name, here);
            return Some(parameters);
        }
        let (text, after) = here.split_once('/').map_or((here, None), |(text, after)| (text, Some(after)));
        match name_of(part) {
            Some(_) if text.is_empty() => return None,
            Some(name) => parameters.push(name, text),
            None if part == text => {}
            None => return None,
        }
        rest = after;
    }
    rest.is_none().then_some(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum To {
        Home,
        Tasks,
        New,
        Task,
        Cancel,
        Files,
        Live,
    }

    fn routes(slash: Slash) -> Routes<To> {
        Routes::new(
            vec![
                Route::get("/", To::Home),
                Route::get("/tasks", To::Tasks),
                Route::post("/tasks", To::New),
                Route::get("/tasks/{id}", To::Task),
                Route::post("/tasks/{id}/cancel", To::Cancel),
                Route::get("/files/{path..}", To::Files),
                Route::socket("/live", To::Live),
            ],
            slash,
        )
    }

    /// Formats a lookup result as the route and its parameter, `other methods` or `nothing`.
    fn found(slash: Slash, method: &str, path: &str) -> String {
        match routes(slash).find(&Method::of(method), path) {
            Found::Route(route, parameters) => {
                let named = ["id", "path"].map(|name| parameters.get(name)).concat();
                format!("{:?} {named}", route.to).trim_end().to_owned()
            }
            Found::OtherMethods => "other methods".to_owned(),
            Found::Nothing => "nothing".to_owned(),
        }
    }

    #[test]
    fn finds_the_matching_route() {
        #[track_caller]
        fn check(request: &str, expected: &str) {
            let (method, path) = request.split_once(' ').expect("a method and a path");
            assert_eq!(found(Slash::Means, method, path), expected, "{request}");
        }
        check("GET /", "Home");
        check("HEAD /", "Home");
        check("GET /tasks", "Tasks");
        check("POST /tasks", "New");
        check("DELETE /tasks", "other methods");
        check("GET /tasks/", "nothing");
        check("GET /tasks/7", "Task 7");
        check("GET /tasks/a%20b%2Fc", "Task a b/c");
        check("GET /tasks/7/", "nothing");
        check("POST /tasks/7/cancel", "Cancel 7");
        check("GET /tasks/7/cancel", "other methods");
        check("GET /files/a/b//c", "Files a/b//c");
        check("GET /files/", "Files");
        check("GET /files", "nothing");
        check("GET /live", "Live");
        check("GET //", "nothing");
        check("GET *", "nothing");
        check("GET /Tasks", "nothing");
        check("BREW /tasks", "other methods");
    }

    #[test]
    fn trailing_slash_can_be_ignored() {
        assert_eq!(found(Slash::Ignored, "GET", "/tasks/"), "Tasks");
        assert_eq!(found(Slash::Ignored, "GET", "/tasks/7/"), "Task 7");
        assert_eq!(found(Slash::Ignored, "GET", "/"), "Home");
        assert_eq!(found(Slash::Ignored, "GET", "/tasks//"), "nothing");
    }

    #[test]
    fn allow_lists_every_method_once() {
        let routes = routes(Slash::Means);
        assert_eq!(routes.allowed("/tasks"), "GET, HEAD, POST, OPTIONS");
        assert_eq!(routes.allowed("/tasks/7/cancel"), "POST, OPTIONS");
        assert_eq!(routes.allowed("/live"), "GET, HEAD, OPTIONS");
    }
}
