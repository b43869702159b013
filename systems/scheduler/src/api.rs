//! A node's REST API, web page, log and metrics.

mod backup;
mod definition_file;
mod definitions;
mod files;
mod jobs;
mod listing;
mod lookup;
mod nodes;
mod output;
mod parameters;
mod permissions;
mod routes;
mod runs;
mod schedules;
mod secrets;
mod status;
pub(crate) mod submission;
mod views;

pub use submission::check_job;

use crate::config::Access;
use crate::download::Downloads;
use crate::job::JobId;
use crate::node::Node;
use crate::page::{self, Buttons, LogPage};
use crate::state_machine::Reply;
use core::time::Duration;
use machine::{Address, BlockingWork, ConnId, Context, DisconnectReason, Input, Instant, Metrics, Ticket};
use routes::{Answer, PendingCall, TopicRoute};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use web::{
    BodyRule, HttpConfig, HttpEvent, HttpServer, Method, Request, RequestId, Response, Route, Slash, Watched,
};

/// The maximum size of a job as JSON, in bytes. It leaves room for every field at its maximum size, and for JSON escaping.
pub(crate) const JOB_BYTES_MAX: usize = 1024 * 1024;

/// Web pages that are open in a browser are updated at most once in this interval.
const UPDATE_EVERY: Duration = Duration::from_millis(250);

/// The event stream that updates open pages.
const UPDATES: u16 = 1;

/// The route tables of all features. See the module `routes`.
const TABLES: &[&[TopicRoute]] = &[
    files::ROUTES,
    listing::ROUTES,
    nodes::ROUTES,
    runs::ROUTES,
    definitions::ROUTES,
    schedules::ROUTES,
    secrets::ROUTES,
    status::ROUTES,
    lookup::ROUTES,
    backup::ROUTES,
];

const METRICS: Ticket = Ticket(1);

/// Handlers pass slow computations to the thread pool under the ticket `COMPUTATION`. While `COMPUTATIONS_MAX` computations are in
/// progress, a request that needs another one gets status 503.
pub(crate) const COMPUTATION: Ticket = Ticket(2);
const COMPUTATIONS_MAX: usize = 32;

const STOPPED: &str = "I am simulating a crash, please do not bother me";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Page,
    JobPage,
    Log,
    /// Starts or ends a simulated crash.
    Stop,
    Submit,
    Transfer(files::Transfer),
    Topic(&'static TopicRoute),
    Job,
    Result,
    /// The output that a program has printed so far.
    Output,
    Cancel,
    Retry,
    Nodes,
    Updates,
    Metrics,
    Health,
    Unknown,
}

pub(crate) struct Api {
    pub(crate) server: HttpServer<Endpoint>,
    pub(crate) downloads: Downloads,
    log_page: LogPage,
    calls: BTreeMap<RequestId, PendingCall>,
    computations: BlockingWork<RequestId, Result<Answer, Reply>>,
    /// The source port of each client connection, for log lines.
    ports: BTreeMap<ConnId, u16>,
    /// The jobs whose result has been sent to a client. They are remembered so that each job's delivery is logged only once.
    results_sent: BTreeSet<JobId>,
    /// When open pages were last updated. It is reset to `None` when a page connects, which forces an update.
    updated_at: Option<Instant>,
    metrics_requests: Vec<RequestId>,
}

/// Returns the settings that this crate's HTTP servers share: assets, JSON errors and host names.
pub(crate) fn http_config(host_names: &[Box<str>]) -> HttpConfig {
    HttpConfig {
        assets: page::ASSETS,
        slash: Slash::Ignored,
        refusal,
        host_names: host_names.to_vec(),
        ..HttpConfig::default()
    }
}

fn refusal(_: u16, sentence: &str, into: &mut Vec<u8>) -> &'static str {
    let text = json!({ "error": sentence }).to_string();
    into.extend_from_slice(text.as_bytes());
    web::JSON
}

impl Api {
    pub(crate) fn new(access: &Access) -> Self {
        let http = HttpConfig { watched: Watched::Elsewhere, ..http_config(&access.host_names) };
        let submit = Route::new(Method::Post, "/api/v1/jobs", Endpoint::Submit);
        let routes = [
            Route::get("/", Endpoint::Page).read_only(),
            Route::get("/jobs/{id}", Endpoint::JobPage).read_only(),
            Route::get("/logging", Endpoint::Log).read_only(),
            Route::get("/stop", Endpoint::Stop),
            Route::post("/stop", Endpoint::Stop),
            submit.body(BodyRule::Whole(JOB_BYTES_MAX)),
            Route::get("/api/v1/jobs/{id}", Endpoint::Job).read_only(),
            Route::get("/api/v1/jobs/{id}/result", Endpoint::Result).read_only(),
            Route::get("/api/v1/jobs/{id}/output", Endpoint::Output).read_only(),
            Route::post("/api/v1/jobs/{id}/cancel", Endpoint::Cancel),
            Route::post("/api/v1/jobs/{id}/retry", Endpoint::Retry),
            Route::post("/jobs/{id}/cancel", Endpoint::Cancel),
            Route::post("/jobs/{id}/retry", Endpoint::Retry),
            Route::get("/api/v1/nodes", Endpoint::Nodes).read_only(),
            Route::get("/news", Endpoint::Updates).read_only(),
            Route::get("/metrics", Endpoint::Metrics).read_only(),
            Route::get("/healthz", Endpoint::Health).read_only(),
        ];
        let routes: Vec<_> = routes.into_iter().chain(routes::all()).chain(files::transfers()).collect();
        let mut server = HttpServer::new(http, routes).with_fallback(Endpoint::Unknown);
        server.guard(access.tokens.clone(), |to| to == Endpoint::Health);
        if !access.allow_other_users {
            server.refuse_other_users(|to| matches!(to, Endpoint::Health | Endpoint::Metrics));
        }
        Self {
            server,
            downloads: Downloads::new(),
            log_page: LogPage::default(),
            calls: BTreeMap::new(),
            computations: BlockingWork::new().ticket(COMPUTATION).pending_max(COMPUTATIONS_MAX),
            ports: BTreeMap::new(),
            results_sent: BTreeSet::new(),
            updated_at: None,
            metrics_requests: Vec::new(),
        }
    }

    pub(crate) fn on_open(&mut self, conn: ConnId, from: &Address, cx: &mut impl Context) {
        if let Address::Ip(at) = from {
            self.ports.insert(conn, at.port());
        }
        self.server.on_open_from(conn, from, cx);
    }

    pub(crate) fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        node: &mut Node,
        cx: &mut impl Context,
    ) {
        while let Some(event) = self.server.on_bytes(conn, input, cx) {
            match event {
                HttpEvent::Request(request) => self.on_request(&request, node, cx),
                HttpEvent::BodyPart(..) | HttpEvent::BodyEnd(_) | HttpEvent::Message(..) => {
                    unreachable!("no route has streamed bodies or WebSockets")
                }
            }
        }
    }

    pub(crate) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) {
        self.ports.remove(&conn);
        self.log_page.on_close(conn);
        self.server.on_close(conn, reason, cx);
    }

    pub(crate) fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context) {
        if ticket != METRICS {
            return;
        }
        let text = Metrics::prometheus(cores);
        for request in core::mem::take(&mut self.metrics_requests) {
            self.server.respond(request, Response::new(200, PROMETHEUS, text.as_bytes()), cx);
        }
    }

    /// Updates open pages, and ends log streams that have expired.
    pub(crate) fn tick(&mut self, node: &mut Node, cx: &mut impl Context) {
        self.log_page.end_expired(&mut self.server, cx);
        let is_due = self.updated_at.is_none_or(|at| cx.now().since(at) >= UPDATE_EVERY);
        if !is_due || node.is_stopped || !self.server.has_listeners(UPDATES) {
            return;
        }
        if core::mem::take(&mut node.is_changed) || self.updated_at.is_none() {
            self.updated_at = Some(cx.now());
            let overview = views::overview(node, cx.now());
            let buttons = if node.config.api.serves_front_page { Buttons::Jobs } else { Buttons::None };
            let update = page::Update::new(&overview, &overview, &summary(&overview), buttons).to_json(None);
            self.server.publish(UPDATES, "", &update, cx);
        }
    }

    fn on_request(&mut self, request: &Request<'_, Endpoint>, node: &mut Node, cx: &mut impl Context) {
        let id = request.id;
        if request.to == Endpoint::Stop && request.head.method != Method::Head {
            return self.stop(id, node, cx);
        }
        if node.is_stopped {
            return self.server.respond(id, Response::text(418, STOPPED), cx);
        }
        if let Some(why) = parameters::refusal(request.to, request.query(), &request.body) {
            return self.server.refuse(id, 400, &why, cx);
        }
        match request.to {
            Endpoint::Page => {
                let overview = views::overview(node, cx.now());
                let html = match node.config.api.serves_front_page {
                    true => page::front_page(None, &overview, &overview, &summary(&overview)),
                    false => page::node_page(&node.me.name, &overview, &summary(&overview)),
                };
                self.server.respond(id, Response::new(200, page::HTML, html.as_bytes()), cx);
            }
            Endpoint::JobPage => {
                self.server.respond(id, Response::new(200, page::HTML, page::JOB_PAGE.as_bytes()), cx);
            }
            Endpoint::Log => {
                self.log_page.respond(request, &node.me.name, node.shown_log(), &mut self.server, cx);
            }
            Endpoint::Submit => self.submit(request, node, cx),
            Endpoint::Topic(route) => self.on_topic_request(route, request, node, cx),
            Endpoint::Job | Endpoint::Result | Endpoint::Cancel | Endpoint::Retry => {
                self.on_job_request(request, node, cx);
            }
            Endpoint::Transfer(transfer) => {
                if let Err(reply) = self.on_transfer(transfer, request, node, cx) {
                    self.send_reply(id, &reply, cx);
                }
            }
            Endpoint::Output => self.output(request, node, cx),
            Endpoint::Nodes => self.server.respond_json(id, 200, &views::nodes(node, cx.now()), cx),
            Endpoint::Updates => {
                self.server.begin_events(id, UPDATES, cx);
                self.updated_at = None;
            }
            Endpoint::Metrics => {
                self.metrics_requests.push(id);
                cx.collect_metrics(METRICS);
            }
            Endpoint::Health => match node.unavailable_reason(cx.now()) {
                Some(why) => self.server.refuse(id, 503, &why, cx),
                None => self.server.respond(id, Response::text(200, "ok\n"), cx),
            },
            Endpoint::Unknown => self.server.refuse(id, 404, "there is no such route", cx),
            Endpoint::Stop => {
                // Only a HEAD request gets here. Every GET route also accepts HEAD, but a HEAD request must not stop the node.
                let allow = [("Allow", "GET, POST, OPTIONS")];
                let mut text = Vec::new();
                let media = refusal(405, "use GET or POST to stop a node", &mut text);
                self.server.respond(id, Response::new(405, media, &text).with(&allow), cx);
            }
        }
    }

    /// Starts or ends a simulated crash. Pending requests get the same response as requests that arrive while the node
    /// is stopped.
    fn stop(&mut self, id: RequestId, node: &mut Node, cx: &mut impl Context) {
        let waiting = node.waiting_requests();
        self.calls.clear();
        let is_stopped = node.toggle_stopped(cx);
        for request in waiting.into_iter().chain(core::mem::take(&mut self.metrics_requests)) {
            self.downloads.forget(request);
            self.server.respond(request, Response::text(418, STOPPED), cx);
        }
        self.log_page.end_all(&mut self.server, cx);
        let answer = if is_stopped { "True" } else { "False" };
        self.server.respond(id, Response::text(200, answer), cx);
    }
}

fn summary(overview: &serde_json::Value) -> String {
    let counts = &overview["counts"];
    let jobs = format!(
        "{} waiting, {} on workers, {} ended, {} late results",
        counts["waiting"], counts["held"], counts["ended"], counts["late"]
    );
    match (overview["minority"].as_str(), overview["leader"].as_str()) {
        (Some(why), _) => format!("{why}; {jobs}"),
        (None, Some(leader)) => format!("{leader} leads; jobs: {jobs}"),
        (None, None) => format!("no leader at present; jobs: {jobs}"),
    }
}
