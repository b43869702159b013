//! The routes of the admin port and their handlers.
//!
//! Most reports cover all cores, so they wait until every core has sent its metrics. Three kinds of data come only from core 0,
//! which serves the admin port: each replica's share of the keys, each replica's current load, and the replica that would be
//! chosen for a key.

mod algorithm_shares;
mod applications;
mod explain;
mod problems;
mod reports;

use crate::balancing::CoreView;
use crate::config::OutputQuery;
use crate::control::{JSON, Requester, error_body};
use crate::controller::App;
use crate::controller::{Controller, Order, Refusal, Waiter};
use crate::message::Context;
use crate::metrics::Totals;
use crate::proxy::{AdminRequest, Caller, Proxy};
use crate::replica_id::PoolId;
use crate::routing;
use algorithm_shares::AlgorithmShares;
use machine::{ConnId, Metrics, Rng, Seed, Ticket};
use serde_json::json;
use std::collections::BTreeMap;
use wire::http::{decode, pairs};

/// The content type of the Prometheus text format.
const METRICS_TYPE: &str = "text/plain; version=0.0.4";
const SCRIPT_TYPE: &str = "text/javascript; charset=utf-8";

const PAGE: &str = include_str!("admin/page/page.html");
const STYLE: &str = include_str!("admin/page/page.css");
const SCRIPT: &str = include_str!("admin/page/page.js");
const OVERVIEW_SCRIPT: &str = include_str!("admin/page/overview.js");
const VIEW_SCRIPT: &str = include_str!("admin/page/view.js");

const PATHS: &str = "Not found. The routes are /, /explain, /distribution, /replicas, /problems, /certificates, /metrics, /healthz, POST /kill, POST /reload, \
                     /apps, /rep, /add and /rm";

const OUTPUT_IS_HIDDEN: &str =
    "A read-only token cannot read the output of replicas: use a token from --auth-file";

enum Route {
    Page,
    /// A static file and its content type.
    File(&'static str, &'static str),
    /// `/healthz`: whether any replica is healthy.
    Health,
    /// A report that needs the metrics of all cores.
    Report(Report),
    /// `/explain?key=K`
    Explain(String),
    /// `POST /kill?hostname=NAME`
    Kill(String),
    Reload,
    Certificates,
    /// `POST /apps/NAME/deploy` and the other operations.
    Order(String, Order),
    /// `/apps/NAME/logs`
    Output(String, OutputQuery),
    Error(u16, &'static str),
}

#[derive(Debug)]
enum Report {
    Metrics,
    Distribution(Option<String>),
    Replicas(Option<String>),
    Problems,
    Apps,
    App(String),
}

impl Report {
    fn has_problems(&self) -> bool {
        matches!(self, Self::Problems | Self::Apps | Self::App(_))
    }
}

impl Route {
    fn of(method: &str, target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        if let Some(rest) = path.strip_prefix("/apps/") {
            return applications::route(method, rest, query);
        }
        let wrong_method = Self::Error(405, "Method not allowed");
        let found = match path {
            "/" => Self::Page,
            "/page.css" => Self::File(STYLE, "text/css; charset=utf-8"),
            "/page.js" => Self::File(SCRIPT, SCRIPT_TYPE),
            "/overview.js" => Self::File(OVERVIEW_SCRIPT, SCRIPT_TYPE),
            "/view.js" => Self::File(VIEW_SCRIPT, SCRIPT_TYPE),
            "/kit.css" => Self::asset(&web::STYLE),
            "/kit.js" => Self::asset(&web::SCRIPT),
            "/icon.svg" => Self::asset(&web::ICON),
            "/healthz" => Self::Health,
            "/certificates" => Self::Certificates,
            "/metrics" => Self::Report(Report::Metrics),
            "/distribution" => Self::Report(Report::Distribution(parameter(query, "app"))),
            "/replicas" => Self::Report(Report::Replicas(parameter(query, "app"))),
            "/problems" => Self::Report(Report::Problems),
            "/apps" => Self::Report(Report::Apps),
            "/explain" => parameter(query, "key")
                .map_or(Self::Error(400, "Missing key: use /explain?key=K"), Self::Explain),
            "/kill" if method == "POST" => {
                return parameter(query, "hostname")
                    .map_or(Self::Error(400, "Missing hostname: use /kill?hostname=NAME"), Self::Kill);
            }
            "/reload" if method == "POST" => return Self::Reload,
            "/kill" | "/reload" => return wrong_method,
            _ => return Self::Error(404, PATHS),
        };
        if matches!(method, "GET" | "HEAD") { found } else { wrong_method }
    }

    fn asset(asset: &'static web::Asset) -> Self {
        Self::File(std::str::from_utf8(asset.bytes).unwrap_or_default(), asset.media)
    }
}

fn parameter(query: &str, name: &str) -> Option<String> {
    let (_, value) = pairs(query).find(|(found, _)| *found == name)?;
    let bytes = decode(value.unwrap_or_default()).ok()?;
    String::from_utf8(bytes.into_owned()).ok()
}

/// Handles requests on the admin port.
#[derive(Debug)]
pub(crate) struct AdminPort {
    waiting: BTreeMap<u64, (ConnId, Report, Caller)>,
    next_ticket: u64,
    algorithm_shares: AlgorithmShares,
    rng: Rng,
}

impl AdminPort {
    pub(crate) fn new(seed: &Seed) -> Self {
        Self {
            waiting: BTreeMap::new(),
            next_ticket: 0,
            algorithm_shares: AlgorithmShares::default(),
            rng: seed.stream("draws"),
        }
    }

    pub(crate) fn on_request(
        &mut self,
        conn: ConnId,
        request: AdminRequest,
        controller: &mut Controller,
        proxy: &mut Proxy,
        cx: &mut impl Context,
    ) {
        if let Err((status, message)) = self.handle(conn, request, controller, proxy, cx) {
            proxy.respond(conn, status, JSON, error_body(&message).as_bytes(), cx);
        }
    }

    fn handle(
        &mut self,
        conn: ConnId,
        request: AdminRequest,
        controller: &mut Controller,
        proxy: &mut Proxy,
        cx: &mut impl Context,
    ) -> Result<(), Refusal> {
        let AdminRequest { method, target, caller } = request;
        let app = target.split_once('?').and_then(|(_, query)| parameter(query, "app"));
        let app = app.as_deref();
        let requester = Requester { core: cx.shard().core, conn };
        match Route::of(&method, &target) {
            Route::Page => {
                // The attribute `data-applications` makes the page request `/apps`, for which a remote visitor needs a token.
                // If there are no applications, the attribute is omitted, so that the visitor is not asked for a token
                // needlessly.
                let body = if controller.config.applications.is_some() {
                    "<body data-applications>"
                } else {
                    "<body>"
                };
                proxy.respond(
                    conn,
                    200,
                    "text/html; charset=utf-8",
                    PAGE.replace("<body>", body).as_bytes(),
                    cx,
                );
            }
            Route::File(text, content_type) => proxy.respond(conn, 200, content_type, text.as_bytes(), cx),
            Route::Health => match health_problem(controller, app, &caller)? {
                None => proxy.respond(conn, 200, "text/plain", b"ok\n", cx),
                Some(message) => proxy.respond(conn, 503, "text/plain", (message + "\n").as_bytes(), cx),
            },
            Route::Report(report) => {
                let ticket = self.next_ticket;
                self.next_ticket += 1;
                if report.has_problems() && caller != Caller::Viewer {
                    controller.await_inspection(Waiter::Report(Ticket(ticket)), cx);
                } else {
                    cx.collect_metrics(Ticket(ticket));
                }
                self.waiting.insert(ticket, (conn, report, caller));
            }
            Route::Explain(key) => {
                let (id, pool) = controller.active_pool(app)?;
                let text = explain::explain(&pool.config, view_of(proxy, id)?, &key, &mut self.rng);
                proxy.respond(conn, 200, JSON, text.as_bytes(), cx);
            }
            Route::Kill(name) => {
                let (_, pool) = controller.active_pool(app)?;
                if !pool.registry.kill(&name, cx.now()) {
                    return Err((404, "There is no replica of that name".to_owned()));
                }
                proxy.respond(conn, 200, JSON, reports::line(&json!({ "killed": name })).as_bytes(), cx);
            }
            Route::Certificates => {
                let report = proxy.config.https.report(cx.wall_time());
                proxy.respond(conn, 200, JSON, report.as_bytes(), cx);
            }
            Route::Reload => controller.request_reload(requester, None, cx)?,
            Route::Order(name, order) => controller.order(&name, order, requester, cx)?,
            Route::Output(..) if caller == Caller::Viewer => return Err((403, OUTPUT_IS_HIDDEN.to_owned())),
            Route::Output(name, query) => {
                controller.app(&name)?;
                controller.send_output(&name, query, requester, cx);
            }
            Route::Error(status, message) => return Err((status, message.to_owned())),
        }
        Ok(())
    }

    pub(crate) fn on_metrics(
        &mut self,
        ticket: Ticket,
        cores: &[Metrics],
        controller: &mut Controller,
        proxy: &mut Proxy,
        cx: &mut impl Context,
    ) {
        let Some((conn, report, caller)) = self.waiting.remove(&ticket.0) else { return };
        let content_type = if matches!(report, Report::Metrics) { METRICS_TYPE } else { JSON };
        let now = cx.now();
        if report.has_problems() {
            controller.update_problems(cx);
        }
        let text = match report {
            Report::Problems => Ok(problems::report(controller, &caller, now)),
            Report::Metrics => Ok(Metrics::prometheus(cores)),
            Report::Distribution(app) => controller
                .active_pool(app.as_deref())
                .and_then(|(id, pool)| Ok(reports::distribution(pool, view_of(proxy, id)?, cores))),
            Report::Replicas(app) => controller.active_pool(app.as_deref()).and_then(|(id, pool)| {
                let algorithms = self.algorithm_shares.of(&pool.registry.names().collect::<Vec<_>>());
                Ok(reports::replicas(pool, view_of(proxy, id)?, algorithms, cores, &caller, now))
            }),
            Report::Apps => Ok(applications::report_all(controller, cores, &caller, now)),
            Report::App(name) => controller.app(&name).map(|app| {
                let mut report = applications::report(controller, app, &Totals::new(cores), &caller, now);
                report["server_problems"] = problems::texts(controller, "", &caller, now);
                reports::line(&report)
            }),
        };
        match text {
            Ok(text) => proxy.respond(conn, 200, content_type, text.as_bytes(), cx),
            Err((status, message)) => proxy.respond(conn, status, JSON, error_body(&message).as_bytes(), cx),
        }
    }
}

/// Returns core 0's replica table for a pool (the replicas of one version of an application). Fails with status 503 if the pool is so new
/// that the proxy has not yet received the message that announces the pool.
fn view_of(proxy: &mut Proxy, id: PoolId) -> Result<&mut CoreView, Refusal> {
    proxy
        .pools
        .get_mut(id)
        .map(|pool| &mut pool.view)
        .ok_or_else(|| (503, "The application is starting".to_owned()))
}

/// Returns why `/healthz` fails, or `None` if it passes. If `app` is given, only that application is checked. Without `app`,
/// the check fails only if all applications are down, so that one broken application cannot make a monitor restart the whole
/// balancer.
fn health_problem(
    controller: &mut Controller,
    app: Option<&str>,
    caller: &Caller,
) -> Result<Option<String>, Refusal> {
    if controller.is_shutting_down() {
        return Ok(Some("the balancer is shutting down".to_owned()));
    }
    let lacks_replicas = match app {
        _ if controller.config.applications.is_none() => {
            controller.config.lacks_replicas(&routing::Route::default())
        }
        Some(name) => controller.app(name)?.configured.lacks_replicas(),
        None => {
            let has_files = |app: &App| app.configured.config.handling.files.is_some();
            controller.apps.values().all(|app| app.configured.lacks_replicas())
                || controller.apps.values().any(|app| app.configured.lacks_replicas() && has_files(app))
        }
    };
    if lacks_replicas {
        return Ok(None);
    }
    if app.is_some() || controller.config.applications.is_none() {
        let (_, pool) = controller.active_pool(app)?;
        return Ok(pool.registry.why_none_is_healthy_with(|why| caller.visible_part(why)));
    }
    let is_down = controller.pools.values().all(|pool| pool.registry.why_none_is_healthy().is_some());
    Ok(is_down.then(|| "no application has a healthy replica".to_owned()))
}
