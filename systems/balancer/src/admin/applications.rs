//! The routes below `/apps`: the state and output of applications, and the operations on them.
//!
//! A request only selects an operation and passes at most one number to it, such as the number of replicas. A request cannot
//! supply a command or an image; those come only from the configuration.

use super::reports::line;
use super::{Report, Route, parameter, problems};
use crate::config::{OutputQuery, Role, Version, WHOLE_SHARE};
use crate::control::REPLICAS_MAX;
use crate::controller::{App, Controller, Order};
use crate::metrics::{self, Totals};
use crate::proxy::Caller;
use machine::{Instant, Metrics};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// `/apps/NAME/logs` returns `LINES_DEFAULT` lines unless the request asks for another number, and never more than `LINES_MAX`.
const LINES_DEFAULT: usize = 100;
const LINES_MAX: usize = 10_000;

/// Parses a request for `/apps/{rest}`.
pub(super) fn route(method: &str, rest: &str, query: &str) -> Route {
    let (name, action) = rest.split_once('/').unwrap_or((rest, ""));
    let name = name.to_owned();
    let order = match (action, method) {
        ("", "GET" | "HEAD") => return Route::Report(Report::App(name)),
        ("logs", "GET" | "HEAD") => {
            let Ok(lines) = parameter(query, "lines").map_or(Ok(LINES_DEFAULT), |text| text.parse()) else {
                return Route::Error(400, "The number of lines must be a whole number");
            };
            let after = parameter(query, "after");
            return Route::Output(
                name,
                OutputQuery { lines: lines.min(LINES_MAX), after, ..OutputQuery::default() },
            );
        }
        ("deploy", "POST") if query.is_empty() => Order::Deploy(None),
        // If there is a query string, it must contain a valid `canary` percentage. Otherwise a misspelled parameter would send all traffic
        // to a version that should get only a share.
        ("deploy", "POST") => match parameter(query, "canary").as_deref().and_then(share) {
            Some(share) => Order::Deploy(Some(share)),
            None => return Route::Error(400, "The share of a canary must be a percentage from 0.01 to 100"),
        },
        ("rollback", "POST") if query.is_empty() => Order::Rollback,
        ("rollback", "POST") => match parameter(query, "to").and_then(|text| text.parse().ok()) {
            Some(number) => Order::RollbackTo(number),
            None => return Route::Error(400, "The parameter `to` must be the number of a version"),
        },
        ("restart", "POST") => Order::Restart,
        ("promote", "POST") => Order::Promote,
        ("abort", "POST") => Order::Abort,
        ("scale", "POST") => match parameter(query, "replicas").and_then(|text| text.parse().ok()) {
            Some(count @ 0..=REPLICAS_MAX) => Order::Scale(count),
            _ => return Route::Error(400, "The number of replicas must be from 0 to 1024"),
        },
        ("" | "logs" | "deploy" | "rollback" | "restart" | "promote" | "abort" | "scale", _) => {
            return Route::Error(405, "Method not allowed");
        }
        _ => {
            return Route::Error(
                404,
                "Not found. An application has /logs, /deploy, /rollback, /restart, /promote, /abort and /scale",
            );
        }
    };
    Route::Order(name, order)
}

fn share(percentage: &str) -> Option<u32> {
    let percent: f64 = percentage.strip_suffix('%').unwrap_or(percentage).trim().parse().ok()?;
    (0.01..=100.0).contains(&percent).then(|| (percent / 100.0 * f64::from(WHOLE_SHARE)).round() as u32)
}

pub(super) fn report_all(
    controller: &Controller,
    cores: &[Metrics],
    caller: &Caller,
    now: Instant,
) -> String {
    let totals = Totals::new(cores);
    let apps: Vec<Value> =
        controller.apps.values().map(|app| report(controller, app, &totals, caller, now)).collect();
    let held_back =
        if *caller == Caller::Viewer { controller.held_back() } else { controller.held_back_or_unusable() };
    line(&BTreeMap::from([
        ("apps", Value::Array(apps)),
        ("held_back", json!(held_back)),
        ("server_problems", problems::texts(controller, "", caller, now)),
    ]))
}

pub(super) fn report(
    controller: &Controller,
    app: &App,
    totals: &Totals<'_>,
    caller: &Caller,
    now: Instant,
) -> Value {
    let name = &app.configured.name;
    let route = &app.configured.route;
    let history = &app.history;
    let (healthy, scale) = controller.pools[&app.active].registry.counts();
    let statuses = totals.statuses_of(name);
    let latency = totals.histogram(&metrics::of_app(metrics::APP_REQUEST_TIME, name));
    let quantile = |part| latency.as_ref().map_or(0, |times| times.value_at_quantile(part));
    let replicas = app.pools.iter().map(|id| &controller.pools[id]).flat_map(|pool| {
        let labels = metrics::version_labels(name, pool.number());
        pool.registry.replicas().iter().map(move |replica| {
            json!({
                "hostname": replica.name,
                "version": pool.number(),
                "state": replica.status(),
                "at": replica.reached_at().filter(|_| pool.config.role == Role::Replicas).map(|address| address.to_string()),
                "since_s": now.since(replica.since).as_secs(),
                "trouble": replica.problem().as_deref().map(|why| caller.visible_part(why)),
                "requests": totals.count(&metrics::responses_of(&labels, &replica.name)),
            })
        })
    });
    json!({
        "name": name,
        "hosts": route.hosts,
        "path": if route.path.is_empty() { "/" } else { &route.path },
        "strip_path": route.strips_path,
        "static": history.active.code.is_static(),
        "maintenance": app.configured.config.rules.maintenance.is_some(),
        "redirects_only": app.configured.config.rules.redirect_all_of(route),
        "has_replicas": !app.configured.lacks_replicas(),
        "runs_nothing": app.configured.runs_nothing(),
        "internal": route.is_internal,
        "problems": problems::texts(controller, name, caller, now),
        "version": history.active.number,
        "previous": history.previous.last().map(|version| version.number),
        "canary": history.canary.as_ref().map(|canary| json!({ "version": canary.version.number, "percent": canary.percent() })),
        "operation": app.operation.as_ref().map(|operation| operation.name()),
        "last_failure": app.last_failure.as_deref().map(|why| caller.visible_part(why)),
        "redacted": *caller == Caller::Viewer,
        "changed": app.is_changed(),
        "scale": scale,
        "healthy": healthy,
        "restarts": app.restarts,
        "requests": statuses.values().sum::<u64>(),
        "statuses": statuses,
        "p50_us": quantile(0.5),
        "p99_us": quantile(0.99),
        "versions": versions(controller, app, caller),
        "replicas": replicas.collect::<Vec<_>>(),
    })
}

/// Lists the versions that are running or that a rollback can restore, newest first.
fn versions(controller: &Controller, app: &App, caller: &Caller) -> Vec<Value> {
    let running = app.pools.iter().filter_map(|id| {
        let pool = Some(&controller.pools[id]).filter(|pool| pool.config.role == Role::Replicas)?;
        let state = match *id {
            id if id == app.active => "active",
            id if Some(id) == app.canary => "canary",
            _ if pool.registry.is_retiring() => "draining",
            _ => "starting",
        };
        Some((pool.version.as_ref()?, state))
    });
    let describe = |(version, state): (&Version, &str)| {
        let entry = json!({
            "version": version.number,
            "state": state,
            "runs": match caller {
                _ if version.code.lacks_replicas() => "-".to_owned(),
                Caller::Viewer => "***".to_owned(),
                Caller::Operator(_) => version.code.description(),
            },
            "directory": version.code.directory,
            "created_at": version.created_at,
        });
        (version.number, entry)
    };
    // A version can occur more than once, for example as a previous version whose pool of replicas is still draining. The map keeps the
    // last entry, which has the state of the version's newest pool.
    let all = app.history.previous.iter().map(|version| (version, "previous")).chain(running);
    all.map(describe).collect::<BTreeMap<_, _>>().into_values().rev().collect()
}
