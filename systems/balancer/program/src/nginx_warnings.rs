//! Finds valid settings that behave differently from the nginx configuration that they resemble.

use super::options::{Protocol, RouteSection, Section, Serve};
use super::routes::ACCESS_KEYS;
use balancer::{Config, EarlierRoutes, Handling, HeaderRule};
use cli::options::sections::Place;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

const CONDITIONS: [&str; 7] = ["path", "pattern", "raw-path", "query", "scheme", "method", "header"];
/// A request that a route sends to another application gets these settings from the route.
const OF_THE_ROUTE: [&str; 9] = [
    "body-max",
    "compress",
    "rate-limit",
    "redirect",
    "request-header",
    "response-header",
    "response-timeout",
    "rewrite-redirects",
    "strip-path",
];

const NO_SITES: &str = "there is no site, because include matches no file with an [app.NAME] section";
const STRIPPED: &str = "with strip-path, a Location such as /login does not get the prefix, and only browsers are redirected to the prefix's \
                        final slash: set rewrite-redirects = true to change both, or redirect = \"=/PREFIX /PREFIX/ 301\" to match nginx";
const REWRITTEN: &str = "rewrite changes the prefix, but a replica's redirects do not get it back: add the response-header \
                         `~Location: ^/NEW/ -> /OLD/`, or set rewrite-redirects = false";
const FINAL_SLASH: &str = "unlike in nginx's proxy_pass, the final slash of replica-address does not remove this prefix: set strip-path = true, \
                           or omit the slash";
const VIRTUAL_HOST: &str = "replicas get the visitor's Host, whereas nginx sends the name in the URL: add the request-header `Host: NAME`, \
                            or `Host: $http_host` to keep the visitor's";
const UNUSED_REPLICAS: &str = "no request reaches the replicas, because routes inherit files and fallback: set files = \"\" in a route for them";
const ONLY_LOCALHOST: &str = "other hosts than localhost get status 404, because there is no default server: omit host to match every host";

fn top_level(args: &Serve) -> Option<Place> {
    Place::top_level(args.common.config.as_deref()?)
}

/// Returns a sentence for each setting that is almost certainly a mistake.
pub(super) fn mistakes(args: &Serve) -> Vec<String> {
    let mut warnings: Vec<String> = top_level(args).iter().flat_map(in_texts).collect();
    for section in args.sections.iter().flatten() {
        let place = &section.place;
        warnings.extend(in_texts(place));
        for key in OF_THE_ROUTE.iter().filter(|key| section.route.is_internal && place.sets(key)) {
            let why = format!(
                "{key} has no effect in an internal application; move it to the route that leads here"
            );
            warnings.push(place.error_at(key, &why).sentence);
        }
        let mut earlier = EarlierRoutes::default();
        for (index, route) in section.routes.iter().enumerate() {
            warnings.extend(in_texts(&route.place));
            let found = [hidden(route, &earlier), root_for_alias(route), endless_redirect(route, index)];
            earlier.push(index + 1, &route.matcher);
            warnings.extend(
                found.into_iter().flatten().map(|(key, why)| route.place.error_at(key, &why).sentence),
            );
        }
    }
    warnings
}

fn in_texts(place: &Place) -> impl Iterator<Item = String> {
    let mut set_headers = BTreeSet::new();
    place.texts().filter_map(move |(key, text)| {
        let why = balancer::foreign_syntax(key, text).or_else(|| {
            let (name, _) = text.split_once(':')?;
            let sets_header = key.ends_with("-header") && text.starts_with(char::is_alphabetic);
            (sets_header && !set_headers.insert((key, name.to_ascii_lowercase()))).then(|| {
                format!("the second rule for {name} replaces the first; write `+{name}` to send both")
            })
        })?;
        Some(place.error_at(key, &why).sentence)
    })
}

/// Finds a route, or one of its paths, whose requests all go to an earlier route. Access rules and rate limits apply nevertheless.
fn hidden(route: &RouteSection, earlier: &EarlierRoutes<'_>) -> Option<(&'static str, String)> {
    let is_guard = |key: &str| ACCESS_KEYS.iter().chain(&["rate-limit"]).any(|guard| key.starts_with(guard));
    let mut effects = route.place.keys().filter(|key| !CONDITIONS.contains(key)).peekable();
    if effects.peek().is_some() && effects.all(is_guard) {
        return None;
    }
    let (number, path) = earlier.hiding_a_path(&route.matcher)?;
    let requests = path.map_or("a request", |path| path.text());
    let why = format!(
        "this route never handles {requests}, because route {number} matches first; move this route above it"
    );
    Some(("path", why))
}

/// Finds a directory that is named like the route's prefix, such as `staticfiles` for `/static`, but does not contain that prefix.
fn root_for_alias(route: &RouteSection) -> Option<(&'static str, String)> {
    let RouteSection { place, keys, args, .. } = route;
    if !place.sets("files") || place.sets("strip-path") || place.sets("rewrite") {
        return None;
    }
    let root = Path::new(args.handling.directory()?);
    keys.path.iter().find_map(|path| {
        let prefix = Path::new(OsStr::from_bytes(path.prefix().get(1..)?));
        let served = root.join(prefix);
        let is_named_alike = root.file_name()?.as_bytes().starts_with(prefix.file_name()?.as_bytes());
        (is_named_alike && !served.exists()).then(|| {
            (
                "files",
                format!("this route serves {}; for nginx's alias, set strip-path = true", served.display()),
            )
        })
    })
}

/// Finds a `location` that was meant as a condition. In a later route, it may be a catch-all whose target an earlier route handles.
fn endless_redirect(route: &RouteSection, index: usize) -> Option<(&'static str, String)> {
    let is_for_all = index == 0 && !CONDITIONS.iter().any(|key| route.place.sets(key));
    (is_for_all && !route.keys.location.as_ref()?.is_url()).then(|| {
        (
            "location",
            "location redirects every request to this path; nginx's location is called `path`".into(),
        )
    })
}

/// Returns the differences from nginx that a working site may have on purpose. They are not problems, so only `check` reports them.
pub(super) fn differences(args: &Serve, config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    let Some((sections, apps)) = args.sections.as_ref().zip(config.applications.as_deref()) else {
        warnings.extend(lacks_host_rule(args, config).then(|| VIRTUAL_HOST.into()));
        return warnings;
    };
    warnings.extend(sections.is_empty().then(|| NO_SITES.into()));
    let has_only_localhost =
        sections.iter().all(|Section { route, .. }| route.is_internal || route.hosts == ["localhost".into()]);
    let by_name: BTreeMap<_, _> = sections.iter().map(|section| (&section.place.name, section)).collect();
    let all_routes = sections.iter().flat_map(|section| &section.routes);
    let targets: BTreeSet<_> = all_routes.filter_map(|route| route.keys.app.as_ref()).collect();
    for (Section { place, route, routes, args, .. }, app) in sections.iter().zip(apps) {
        if route.is_internal {
            continue;
        }
        if !targets.contains(&place.name) && has_unused_replicas(&app.config.handling) {
            warnings.push(place.error_at("fallback", UNUSED_REPLICAS).sentence);
        }
        if has_only_localhost && !args.common.main_address().is_loopback() {
            warnings.push(place.error_at("host", ONLY_LOCALHOST).sentence);
        }
        warnings.extend(in_forwarding(place, args, &app.config, !route.path.is_empty(), route.strips_path));
        for (RouteSection { place, keys, .. }, loaded) in routes.iter().zip(&app.config.handling.routes) {
            let other = keys.app.as_ref().and_then(|name| by_name.get(name));
            let strips = keys.strip_path == Some(true);
            if other.is_some() || strips || loses_prefix(place) {
                let has_prefix = keys.path.iter().any(|path| !path.prefix().is_empty());
                warnings.extend(in_forwarding(
                    place,
                    other.map_or(args, |other| &other.args),
                    &loaded.config,
                    has_prefix,
                    strips,
                ));
            }
        }
    }
    warnings
}

fn has_unused_replicas(app: &Handling) -> bool {
    let mut all = app.routes.iter().map(|route| &route.config.handling).chain([app]);
    !app.lacks_replicas && !all.any(|handling| handling.may_forward() && handling.other_app.is_none())
}

/// Examines a section or a route whose requests go to the replicas of `target`.
fn in_forwarding(
    place: &Place,
    target: &Serve,
    config: &Config,
    has_prefix: bool,
    strips: bool,
) -> Vec<String> {
    let handling = &config.handling;
    if handling.lacks_replicas || !handling.may_forward() || target.replica_protocol == Protocol::FastCgi {
        return Vec::new();
    }
    let keeps_prefix = has_prefix && !place.sets("strip-path") && !place.sets("rewrite");
    let differences = [
        (
            has_prefix && strips && handling.rewrites_redirects.is_none() && !place.sets("redirect"),
            "strip-path",
            STRIPPED,
        ),
        (loses_prefix(place) && handling.rewrites_redirects != Some(false), "rewrite", REWRITTEN),
        (keeps_prefix && target.addresses().any(|url| url.ends_with('/')), "path", FINAL_SLASH),
        (lacks_host_rule(target, config), "replica-address", VIRTUAL_HOST),
    ];
    differences
        .into_iter()
        .filter(|(applies, ..)| *applies)
        .map(|(_, key, why)| place.error_at(key, why).sentence)
        .collect()
}

/// Whether a route rewrites `/old/(.*)` to `/new/$1`, and has no rule for `Location`.
fn loses_prefix(place: &Place) -> bool {
    let before = |key: &str, group: &str| {
        place
            .texts()
            .find(|(found, _)| *found == key)?
            .1
            .split_once(group)
            .map(|(prefix, _)| prefix.trim_matches(['^', '/']))
    };
    before("pattern", "(").zip(before("rewrite", "$1")).is_some_and(|(old, new)| old != new)
        && !place.texts().any(|(_, text)| text.to_ascii_lowercase().starts_with("~location"))
}

/// A URL with a domain and no port usually names a hosted service, which selects the site by `Host`.
fn lacks_host_rule(target: &Serve, config: &Config) -> bool {
    let mut hosts = target.addresses().filter_map(|url| Some(url.split_once("://")?.1));
    hosts.any(|host| host.contains('.') && !host.contains(':') && host.contains(char::is_alphabetic))
        && !config.rules.all_request_headers().iter().any(HeaderRule::is_for_host)
}
