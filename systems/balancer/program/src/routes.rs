//! Reads the `[[app.NAME.route]]` tables of the configuration file. A route begins with a copy of its application's options.

use super::handling_options::{HandlingOptions, Replicas};
use super::options::{Protocol, RouteSection, Section, Serve};
use super::route_options::RouteKeys;
use balancer::{AccessRule, Config, FixedResponse, InnerRoute, Matcher, Rewrite, Template};
use clap::{Arg, ArgMatches, Args as _, Command, FromArgMatches as _};
use cli::options::sections::Place;
use reactor::ExitError;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// The keys of an application that a route may set too, besides those of [`HandlingOptions`].
const SHARED_KEYS: [&str; 16] = [
    "body-timeout",
    "error-page",
    "html-errors",
    "https-redirect",
    "maintenance",
    "maintenance-allow",
    "maintenance-page",
    "maintenance-retry-after",
    "queue-timeout",
    "rate-limit",
    "rate-limit-burst",
    "rate-limit-exempt",
    "redirect",
    "request-header",
    "response-header",
    "response-timeout",
];

pub(super) const ACCESS_KEYS: [&str; 5] = ["allow", "deny", "basic-auth-file", "forward-auth", "internal"];

const DEFAULT_REDIRECT: u16 = 308;
/// A pattern is compared with only this many entries of a directory, so that a huge directory cannot delay a reload.
const LISTED_MAX: usize = 10_000;
/// These directories count as existing, because a build or the first upload often creates them after the configuration is loaded.
const USUAL_DIRECTORIES: [&str; 8] = ["assets", "css", "fonts", "images", "img", "js", "static", "uploads"];

/// Returns all options that the parser of routes knows, and a function that tells whether a route may set one.
pub(super) fn grammar() -> (Command, impl Fn(&Arg) -> bool) {
    let own = RouteKeys::augment_args(HandlingOptions::augment_args(Command::new("route")));
    let is_allowed = move |arg: &Arg| {
        arg.get_long().is_some_and(|key| SHARED_KEYS.contains(&key))
            || own.get_arguments().any(|known| known.get_id() == arg.get_id())
    };
    (RouteKeys::augment_args(Serve::augment_args_for_update(Command::new("route"))), is_allowed)
}

/// Checks that each application to which a route leads can take its requests.
pub(super) fn check_targets(sections: &[Section]) -> Result<(), ExitError> {
    let by_name: BTreeMap<_, _> = sections.iter().map(|section| (&section.place.name, section)).collect();
    let mut checked = BTreeSet::new();
    for route in sections.iter().flat_map(|section| &section.routes) {
        let Some(name) = route.keys.app.as_ref().filter(|name| checked.insert(*name)) else { continue };
        let why = match by_name.get(name) {
            None => format!("there is no section [app.{name}]"),
            Some(Section { args, .. })
                if !args.names_replicas()? || args.replica_protocol == Protocol::FastCgi =>
            {
                format!("{name} has no replicas that speak HTTP")
            }
            // For an application, `internal` is no access rule.
            Some(Section { place, routes, .. })
                if routes.iter().any(|route| sets_access(&route.place))
                    || ACCESS_KEYS.iter().any(|key| *key != "internal" && place.sets(key)) =>
            {
                format!("this route would bypass the access rules of {name}: move them to this application")
            }
            Some(_) => continue,
        };
        return Err(route.place.error_at("app", &why));
    }
    Ok(())
}

impl RouteKeys {
    fn matcher(&self) -> Matcher {
        let Self { path, pattern, raw_path, query, scheme, method, header, .. } = self.clone();
        let is_https = scheme.map(|scheme| scheme == "https");
        Matcher { paths: path, pattern, raw_path, query, is_https, methods: method, headers: header }
    }
}

impl RouteSection {
    /// `app_path` is the prefix by which requests reach the application.
    pub(super) fn new(
        app: &Serve,
        app_path: &str,
        place: Place,
        matches: &ArgMatches,
    ) -> Result<Self, ExitError> {
        let invalid = |error: clap::Error| place.error_at("", &error.to_string());
        let keys = RouteKeys::from_arg_matches(matches).map_err(invalid)?;
        let mut args = app.clone();
        if place.sets("files") || keys.app.is_some() {
            (args.handling.files, args.handling.fallback) = (None, Vec::new());
        }
        args.update_from_arg_matches(matches).map_err(invalid)?;
        if place.sets("fastcgi-param") {
            args.handling.fastcgi_param.splice(..0, app.handling.fastcgi_param.clone());
        }
        if place.sets("file-header") {
            args.handling.file_header.splice(..0, app.handling.file_header.clone());
        }
        args.rules.share_redirects(place.sets("redirect"));
        if keys.search_versions == Some(true) {
            args.handling
                .search_versions(args.replica.replica_directory.as_deref())
                .map_err(|why| place.error_at("search-versions", why))?;
        }
        let mut route = Self { matcher: keys.matcher(), place, keys, args };
        route.check(app_path).map_err(|(key, why)| route.place.error_at(key, &why))?;
        route.args.handling.share_lists(|key| route.place.sets(key));
        Ok(route)
    }

    /// Refuses a route that would silently do something other than it says.
    fn check(&self, app_path: &str) -> Result<(), (&'static str, String)> {
        let RouteKeys { path, method, header, rewrite, location, respond, .. } = &self.keys;
        let lists = [("path", path.is_empty()), ("method", method.is_empty()), ("header", header.is_empty())];
        if let Some((key, _)) = lists.into_iter().find(|(key, is_empty)| *is_empty && self.place.sets(key)) {
            return Err((key, format!("the list is empty; omit {key} to match every request")));
        }
        self.args.check_allow_list(&self.place).map_err(|why| ("allow", why))?;
        let is_within = |outer: &[u8], inner: &[u8]| {
            inner.strip_prefix(outer).is_some_and(|rest| matches!(rest, [] | [b'/', ..]))
        };
        if !path.iter().all(|path| {
            is_within(app_path.as_bytes(), path.prefix()) || is_within(path.prefix(), app_path.as_bytes())
        }) {
            return Err((
                "path",
                format!("a route matches the whole path, so it must begin with {app_path}"),
            ));
        }
        for (key, template) in [("rewrite", rewrite), ("location", location)] {
            if template.as_ref().and_then(Template::last_group) > self.matcher.last_group() {
                return Err((key, format!("{key} uses a group that `pattern` does not have")));
            }
        }
        if let Some(key) = ["raw-path", "query"].into_iter().find(|key| self.place.sets(key))
            && sets_access(&self.place)
        {
            return Err((
                key,
                format!("a {} has too many spellings to select an access rule", key.replace('-', " ")),
            ));
        }
        if rewrite.as_ref().is_some_and(Template::is_url) {
            return Err(("rewrite", "rewrite takes a path; to redirect the client, use `location`".into()));
        }
        if rewrite.as_ref().is_some_and(Template::has_fragment) {
            return Err(("rewrite", "a request cannot have a fragment; write %23, or use `location`".into()));
        }
        if matches!(respond, Some(301..=303 | 307 | 308)) && location.is_none() {
            return Err(("respond", "a redirect needs a `location`".into()));
        }
        if self.fixed().is_some() && self.place.sets("files") {
            return Err(("files", "a route either serves files or has a fixed response".into()));
        }
        if self.place.sets("forward-auth-headers") && !self.place.sets("forward-auth") {
            return Err(("forward-auth-headers", "set forward-auth in this route too".into()));
        }
        Ok(())
    }

    fn fixed(&self) -> Option<FixedResponse> {
        let RouteKeys { respond, body, content_type, location, .. } = self.keys.clone();
        let status =
            respond.or(location.as_ref().map(|_| DEFAULT_REDIRECT)).or(body.as_ref().map(|_| 200))?;
        let content = body
            .map(|body| (content_type.unwrap_or_else(|| "text/plain; charset=utf-8".into()), body.into()));
        Some(FixedResponse { status, content, location })
    }

    /// Builds the route from its application's settings. `stripped` is the prefix that the application removes, and `number` counts its
    /// routes.
    pub(super) fn load(
        &self,
        app: &Config,
        stripped: &str,
        replicas: Replicas,
        number: usize,
    ) -> Result<InnerRoute, ExitError> {
        let Self { place, keys, matcher, args } = self;
        let mut config = app.clone();
        config.timeouts = args.timeouts(&app.replicas.driver);
        config.traffic.https_redirect = args.https_redirect()?;
        config.rules = args.rules.load(app.rules.cookie.is_some())?;
        let replicas = if keys.app.is_some() { Replicas::Http } else { replicas };
        let mut handling =
            args.handling.load(replicas, place.sets("files") && args.handling.directory().is_some())?;
        let access = &mut handling.access;
        keep_if(place.sets("allow"), &mut access.allow);
        keep_if(place.sets("deny"), &mut access.deny);
        keep_if(place.sets("basic-auth-file"), &mut access.passwords);
        keep_if(place.sets("forward-auth"), &mut access.forward_auth);
        access.internal = match keys.internal {
            Some(true) => AccessRule::On(()),
            Some(false) => AccessRule::Off,
            None => AccessRule::Unset,
        };
        let strip = keys.strip_path.filter(|strips| *strips).map(|_| Rewrite::StripPrefix);
        handling.rewrite = keys.rewrite.clone().map(Rewrite::Replace).or(strip);
        handling.fixed = self.fixed();
        handling.other_app = keys.app.as_deref().map(Into::into);
        handling.is_unlogged = keys.log == Some(false);
        handling.rate_limit_scope =
            place.sets("rate-limit").then(|| format!("{}/{number}", place.name).into());
        config.handling = handling;
        Ok(InnerRoute {
            matcher: matcher.clone(),
            file_paths: self.file_paths(stripped.as_bytes()),
            names_fallback: place.sets("fallback"),
            config: config.into(),
        })
    }

    /// While the directory is missing, any path may turn out to be in it.
    fn file_paths(&self, stripped: &[u8]) -> Option<Matcher> {
        let root = self.args.handling.directory().map(Path::new);
        let exists = |path: &[u8]| {
            let inner = path.get(stripped.len() + 1..).map(OsStr::from_bytes);
            root.zip(inner).is_some_and(|(root, inner)| {
                !root.exists() || root.join(inner).exists() || is_usual(root, Path::new(inner))
            })
        };
        let listing = root.filter(|_| self.keys.pattern.is_some()).and_then(|root| root.read_dir().ok());
        let entries = listing.into_iter().flatten().flatten().take(LISTED_MAX);
        let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_file()));
        let paths = directories.map(|entry| [stripped, b"/", entry.file_name().as_bytes(), b"/"].concat());
        let named = self.keys.pattern.iter().flat_map(|pattern| pattern.named_paths(stripped, exists));
        self.matcher.for_files(exists, &paths.chain(named).collect::<Vec<_>>())
    }
}

fn is_usual(root: &Path, inner: &Path) -> bool {
    USUAL_DIRECTORIES.iter().any(|name| inner.ends_with(name))
        && inner.parent().is_some_and(|parent| root.join(parent).is_dir())
}

pub(super) fn sets_access(place: &Place) -> bool {
    ACCESS_KEYS.iter().any(|key| place.sets(key))
}

fn keep_if<T>(is_set: bool, rule: &mut AccessRule<T>) {
    if !is_set {
        *rule = AccessRule::Unset;
    }
}
