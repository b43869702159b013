//! Describes what the balancer would do with a request, for `balancer check --url`.

use crate::config::{Handling, Settings};
use crate::routes::split_script;
use crate::routing::{RouteError, Router};
use crate::rules::Redirect;
use crate::selection::{Routes, Selection};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use web::Network;
use wire::http::{Method, RequestHead};

const BAD_PATH: &str = "status 400, because the path is invalid or ambiguous";

/// Returns the application, the route, the access rules and the outcome of a request, each on its own line.
#[must_use]
pub fn explain(settings: &Settings, head: &RequestHead<'_>, is_https: bool) -> Vec<String> {
    let Some(apps) = &settings.applications else { return explain_in(settings, "", head, is_https) };
    let mut router = Router::default();
    apps.iter().enumerate().for_each(|(index, app)| router.insert(&app.route, index));
    match router.find(head.host.unwrap_or_default(), head.path()) {
        Ok(index) => {
            let app = &apps[index];
            let stripped = if app.route.strips_path { &*app.route.path } else { "" };
            let mut lines = explain_in(&app.settings, stripped, head, is_https);
            lines.insert(0, format!("application: {}", app.name));
            lines
        }
        Err(RouteError::NotFound) => {
            vec!["result: status 404, because no application serves this host and path".into()]
        }
        Err(RouteError::AmbiguousPath) => vec![format!("result: {BAD_PATH}")],
    }
}

fn explain_in(settings: &Settings, stripped: &str, head: &RequestHead<'_>, is_https: bool) -> Vec<String> {
    let routes = Routes::new(settings);
    let Ok(selection) = routes.select(head) else { return vec![format!("result: {BAD_PATH}")] };
    let Selection { guards, settings, .. } = &selection;
    let redirect = |rule: &Redirect| {
        Some(format!("a redirect to {} with status {}", rule.location(head, is_https)?, rule.status))
    };
    let target = match (&selection.rewritten, head.path().strip_prefix(stripped)) {
        (Some((target, _)), _) => target,
        (None, Some("") | None) => "/",
        (None, Some(rest)) => rest,
    };
    let everyone = |ip: IpAddr| {
        guards.deny.is_some_and(|list| Network::new(ip, 0).is_some_and(|all| list.contains(&all)))
    };
    let result = match settings.rules.redirects.iter().find_map(redirect) {
        _ if everyone(Ipv4Addr::UNSPECIFIED.into()) && everyone(Ipv6Addr::UNSPECIFIED.into()) => {
            "every client is refused".into()
        }
        Some(redirect) => redirect,
        None if settings.rules.maintenance.is_some() => "status 503, because maintenance mode is on".into(),
        None => outcome(&settings.handling, head.method, target, selection.location.as_deref()),
    };
    let lines = [
        Some(
            selection
                .number
                .map_or_else(|| "route: none matches".into(), |number| format!("route: {number}")),
        ),
        (settings.redirects_to_https && !is_https)
            .then(|| "first: a redirect to HTTPS, if the host has a certificate".into()),
        guards.allow.map(|list| format!("allow: {}", networks(list))),
        guards.deny.map(|list| format!("deny: {}", networks(list))),
        guards.passwords.map(|file| format!("basic-auth-file: {}", file.display())),
        guards.forward_auth.map(|service| format!("forward-auth: {}", service.url)),
        settings.handling.body_max.map(|bytes| format!("body-max: {bytes} bytes")),
        Some(format!("result: {result}")),
    ];
    lines.into_iter().flatten().collect()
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
            let otherwise = match &files.directory.fallback {
                Some(path) => String::from_utf8_lossy(path).into_owned(),
                None if files.falls_back_to_replicas => replicas,
                None => "status 404".into(),
            };
            let (path, root) =
                (target.split('?').next().unwrap_or_default(), files.directory.root().display());
            match split_script(path.as_bytes()).map(|(script, _)| path.split_at(script.len())) {
                Some((script, "")) if files.runs_scripts => {
                    format!("the script {root}{script}, or else {otherwise}")
                }
                Some((script, info)) if files.runs_scripts => {
                    format!("the script {root}{script} with the PATH_INFO {info}, or else {otherwise}")
                }
                Some((_, "")) if files.directory.fallback.is_none() => {
                    format!("{otherwise}, because .php files are never sent")
                }
                Some(_) | None => format!("the file {root}{path}, or else {otherwise}"),
            }
        }
        (None, None) => replicas,
    }
}
