//! The routes of the admin port and their handlers.
//!
//! Most reports cover all cores, so they wait until every core has sent its metrics. Key shares, replica loads and
//! replica choices come from core 0 alone, which is the core that serves the admin port.

mod algorithm_shares;
mod explain;
mod reports;

use crate::control::{JSON, error_body};
use crate::message::Context;
use crate::proxy::Proxy;
use crate::replicas::ReplicaRegistry;
use algorithm_shares::AlgorithmShares;
use machine::{ConnId, Metrics, Rng, Seed, Ticket};
use serde_json::json;
use std::collections::BTreeMap;
use wire::http::{decode, pairs};

/// The content type of the Prometheus text format.
const METRICS_TYPE: &str = "text/plain; version=0.0.4";

const PAGE: &str = include_str!("admin/page/page.html");
const STYLE: &str = include_str!("admin/page/page.css");
const SCRIPT: &str = include_str!("admin/page/page.js");

const PATHS: &str = "Not found. The routes are /, /explain, /distribution, /replicas, /metrics, /healthz, POST /kill, POST /reload, \
                     /rep, /add and /rm";

enum Route {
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
    Error(u16, &'static str),
}

#[derive(Clone, Copy, Debug)]
enum Report {
    Metrics,
    Distribution,
    Replicas,
}

impl Route {
    fn of(method: &str, target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let wrong_method = Self::Error(405, "Method not allowed");
        let found = match path {
            "/" => Self::File(PAGE, "text/html; charset=utf-8"),
            "/page.css" => Self::File(STYLE, "text/css; charset=utf-8"),
            "/page.js" => Self::File(SCRIPT, "text/javascript; charset=utf-8"),
            "/kit.css" => Self::asset(&web::STYLE),
            "/kit.js" => Self::asset(&web::SCRIPT),
            "/icon.svg" => Self::asset(&web::ICON),
            "/healthz" => Self::Health,
            "/metrics" => Self::Report(Report::Metrics),
            "/distribution" => Self::Report(Report::Distribution),
            "/replicas" => Self::Report(Report::Replicas),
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
    waiting: BTreeMap<u64, (ConnId, Report)>,
    next_ticket: u64,
    /// Connections that requested a configuration reload and are waiting for its outcome.
    reloading: Vec<ConnId>,
    algorithm_shares: AlgorithmShares,
    rng: Rng,
}

impl AdminPort {
    pub(crate) fn new(seed: &Seed) -> Self {
        Self {
            waiting: BTreeMap::new(),
            next_ticket: 0,
            reloading: Vec::new(),
            algorithm_shares: AlgorithmShares::default(),
            rng: seed.stream("draws"),
        }
    }

    pub(crate) fn on_request(
        &mut self,
        conn: ConnId,
        method: &str,
        target: &str,
        registry: &mut ReplicaRegistry,
        proxy: &mut Proxy,
        cx: &mut impl Context,
    ) {
        let (status, content_type, text) = match Route::of(method, target) {
            Route::File(text, content_type) => (200, content_type, text.to_owned()),
            Route::Health => match registry.why_none_is_healthy() {
                None => (200, "text/plain", "ok\n".to_owned()),
                Some(message) => (503, "text/plain", message + "\n"),
            },
            Route::Report(report) => {
                let ticket = self.next_ticket;
                self.next_ticket += 1;
                self.waiting.insert(ticket, (conn, report));
                return cx.collect_metrics(Ticket(ticket));
            }
            Route::Explain(key) => {
                (200, JSON, explain::explain(&proxy.config, &mut proxy.view, &key, &mut self.rng))
            }
            Route::Kill(name) if registry.kill(&name, cx.now()) => {
                (200, JSON, format!("{}\n", json!({ "killed": name })))
            }
            Route::Kill(_) => (404, JSON, error_body("There is no replica of that name")),
            Route::Reload => {
                self.reloading.push(conn);
                return cx.reload_config();
            }
            Route::Error(status, message) => (status, JSON, error_body(message)),
        };
        proxy.respond(conn, status, content_type, text.as_bytes(), cx);
    }

    /// Responds to the pending reload requests. The response lists the settings that are not in effect, or reports why the reload failed.
    pub(crate) fn on_reload(
        &mut self,
        outcome: Result<Vec<Box<str>>, &str>,
        proxy: &mut Proxy,
        cx: &mut impl Context,
    ) {
        let (status, text) = match outcome {
            Ok(held) => {
                (200, format!("{}\n", json!({ "message": { "held_back": held }, "status": "successful" })))
            }
            Err(why) => (400, error_body(why)),
        };
        for conn in self.reloading.drain(..) {
            proxy.respond(conn, status, JSON, text.as_bytes(), cx);
        }
    }

    pub(crate) fn on_metrics(
        &mut self,
        ticket: Ticket,
        cores: &[Metrics],
        registry: &ReplicaRegistry,
        proxy: &mut Proxy,
        cx: &mut impl Context,
    ) {
        let Some((conn, report)) = self.waiting.remove(&ticket.0) else { return };
        let (content_type, text) = match report {
            Report::Metrics => (METRICS_TYPE, Metrics::prometheus(cores)),
            Report::Distribution => (JSON, reports::distribution(registry, &mut proxy.view, cores)),
            Report::Replicas => {
                let names: Vec<&str> = registry.names().collect();
                let algorithms = self.algorithm_shares.of(&names);
                let (config, view) = (&proxy.config, &mut proxy.view);
                (JSON, reports::replicas(config, registry, view, algorithms, cores, cx.now()))
            }
        };
        proxy.respond(conn, 200, content_type, text.as_bytes(), cx);
    }
}
