//! Describes what the balancer would do with a request, for `balancer check --url`.

use crate::config::{Config, Handling};
use crate::routes::{Guard, split_script};
use crate::routing::{RouteError, Router};
use crate::selection::{Answer, Routes, Selection};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use web::Network;
use wire::http::{Method, RequestHead};

const BAD_PATH: &str = "status 400, because the path is invalid or ambiguous";

/// Returns the application, the route, the access rules and the outcome of a request, each on its own line.
#[must_use]
pub fn explain(config: &Config, head: &RequestHead<'_>, is_https: bool) -> Vec<String> {
    let Some(apps) = &config.applications else { return explain_in(config, "", head, is_https) };
    let mut router = Router::default();
    apps.iter().enumerate().for_each(|(index, app)| router.insert(&app.route, index));
    match router.find(head.host.unwrap_or_default(), head.path()) {
        Ok(index) => {
            let app = &apps[index];
            let stripped = if app.route.strips_path { &*app.route.path } else { "" };
            let mut lines = explain_in(&app.config, stripped, head, is_https);
            lines.insert(0, format!("application: {}", app.name));
            lines
        }
        Err(RouteError::NotFound) => {
            vec!["result: status 404, because no application serves this host and path".into()]
        }
        Err(RouteError::AmbiguousPath) => vec![format!("result: {BAD_PATH}")],
    }
}

fn explain_in(config: &Config, stripped: &str, head: &RequestHead<'_>, is_https: bool) -> Vec<String> {
    let routes = Routes::new(config, stripped, is_https);
    let Ok(mut selection) = routes.select(head) else { return vec![format!("result: {BAD_PATH}")] };
    let number = (selection.route < config.handling.routes.len()).then_some(selection.route + 1);
    let config = routes.config(selection.route);
    let inner = routes.inner_path(&selection);
    let script = config
        .handling
        .fastcgi
        .as_ref()
        .filter(|_| config.handling.fixed.is_none())
        .and_then(|_| split_script(&inner));
    let answer = Answer {
        path: script.map_or(&inner, |(script, _)| script),
        runs: script.is_some(),
        ..Answer::default()
    };
    let is_refused = answer.runs && !routes.may_run(head, &selection, &answer);
    selection.guards.extend(routes.further_guards(head, &selection, &answer));
    let guards = &selection.guards;
    let by_rule = config
        .rules
        .all_redirects()
        .iter()
        .find_map(|rule| Some((rule.status, rule.location(head, is_https)?)));
    let target = match (&selection.rewritten, head.path().strip_prefix(stripped)) {
        (Some((target, _)), _) => target,
        (None, Some("") | None) => "/",
        (None, Some(rest)) => rest,
    };
    let everyone = |ip: IpAddr| {
        Network::new(ip, 0).is_some_and(|all| {
            guards.iter().any(|guard| matches!(guard, Guard::Deny(list) if list.contains(&all)))
        })
    };
    let result = match by_rule.or_else(|| routes.slash_redirect(&selection, head)) {
        _ if everyone(Ipv4Addr::UNSPECIFIED.into()) && everyone(Ipv6Addr::UNSPECIFIED.into()) => {
            "every client is refused".into()
        }
        Some((status, url)) => format!("a redirect to {url} with status {status}"),
        None if config.rules.maintenance.is_some() => "status 503, because maintenance mode is on".into(),
        None if is_refused => "no script runs at this path, because a route limits it to static files".into(),
        None => outcome(&config.handling, head.method, target, selection.location.as_deref()),
    };
    let mut lines =
        vec![number.map_or_else(|| "route: none matches".into(), |number| format!("route: {number}"))];
    if config.traffic.https_redirect.is_some() && !is_https {
        lines.push("first: a redirect to HTTPS, if the host has a certificate".into());
    }
    lines.extend(guards.iter().filter_map(describe));
    lines.extend(guards_of_substitutes(&routes, head, &selection));
    lines.extend(config.handling.body_max.map(|bytes| format!("body-max: {bytes} bytes")));
    lines.push(format!("result: {result}"));
    lines
}

/// Describes the further access rules of the index files and the fallback that may answer.
fn guards_of_substitutes(routes: &Routes, head: &RequestHead<'_>, selection: &Selection) -> Vec<String> {
    let handling = &routes.config(selection.route).handling;
    let Some(files) = handling.files.as_ref().filter(|_| handling.fixed.is_none()) else { return Vec::new() };
    let inner = routes.inner_path(selection);
    let names = files.directory.index.iter().filter(|_| inner.ends_with(b"/"));
    let indexes = names.map(|name| ([&inner, name.as_bytes()].concat(), false));
    let mut lines = Vec::new();
    for (path, is_fallback) in indexes
        .chain(files.directory.fallbacks.iter().filter_map(|each| Some((each.path_for(&inner)?, true))))
    {
        let answer = Answer { path: &path, is_fallback, ..Answer::default() };
        for rule in routes.further_guards(head, selection, &answer).iter().filter_map(describe) {
            lines.push(format!("if {} answers, {rule}", String::from_utf8_lossy(&path)));
        }
    }
    lines.dedup();
    lines
}

fn describe(guard: &Guard) -> Option<String> {
    match guard {
        Guard::Allow(list) => Some(format!("allow: {}", networks(list))),
        Guard::Deny(list) => Some(format!("deny: {}", networks(list))),
        Guard::Passwords(file) => Some(format!("basic-auth-file: {}", file.display())),
        Guard::Service(service) => Some(format!("forward-auth: {}", service.url)),
        Guard::Internal => Some("internal: status 404, except after X-Accel-Redirect".into()),
        Guard::RateLimit(_) => None,
    }
}

fn networks(list: &[Network]) -> String {
    list.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn outcome(handling: &Handling, method: Method<'_>, target: &str, location: Option<&str>) -> String {
    let replicas = match (&handling.other_app, &handling.fastcgi) {
        (Some(app), _) => format!("{target} goes to the replicas of {app}"),
        (None, Some(_)) => format!("{target} goes to the replicas over FastCGI"),
        (None, None) if handling.lacks_replicas => {
            "status 404, because the application has no replicas".into()
        }
        (None, None) => format!("{target} goes to the replicas"),
    };
    match (&handling.fixed, &handling.files) {
        (Some(fixed), _) => {
            format!("status {}{}", fixed.status, location.map_or_else(String::new, |to| format!(" to {to}")))
        }
        (None, Some(files))
            if files.falls_back_to_replicas && !matches!(method, Method::Get | Method::Head) =>
        {
            replicas
        }
        (None, Some(files)) => {
            let (path, root) =
                (target.split('?').next().unwrap_or_default(), files.directory.root().display());
            let fallbacks = &files.directory.fallbacks;
            let paths = fallbacks.iter().filter_map(|fallback| fallback.path_for(path.as_bytes()));
            let mut choices: Vec<_> = paths.map(|path| String::from_utf8_lossy(&path).into_owned()).collect();
            if files.falls_back_to_replicas {
                choices.push(replicas);
            } else if fallbacks.iter().all(|fallback| fallback.fixed().is_none()) {
                choices.push("status 404".into());
            }
            let otherwise = choices.join(", or else ");
            match split_script(path.as_bytes()).map(|(script, _)| path.split_at(script.len())) {
                Some((script, "")) if files.runs_scripts => {
                    format!("the script {root}{script}, or else {otherwise}")
                }
                Some((script, info)) if files.runs_scripts => {
                    format!("the script {root}{script} with the PATH_INFO {info}, or else {otherwise}")
                }
                Some((_, "")) if fallbacks.is_empty() => {
                    format!("{otherwise}, because .php files are never sent")
                }
                Some(_) | None => format!("the file {root}{path}, or else {otherwise}"),
            }
        }
        (None, None) => replicas,
    }
}
