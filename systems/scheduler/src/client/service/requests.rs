//! Handles browser requests to the client page, and forwards JSON API requests to the nodes.

use super::{ClientPage, JOBS, Purpose};
use crate::api::{JOB_BYTES_MAX, http_config};
use crate::client::failover::OutgoingRequest;
use crate::client::payload::Payload;
use crate::config::Access;
use crate::download;
use crate::page::{HTML, JOB_PAGE};
use core::time::Duration;
use machine::Context;
use web::{BodyRule, HttpServer, Method, Query, Request, RequestId, Response, Route};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Endpoint {
    Page,
    JobPage,
    /// The page's form. The request body identifies the button that was pressed.
    Form,
    CreatePayload,
    SendPayload,
    /// The JSON interface of the nodes.
    Api,
    Download,
    Updates,
    /// The table of jobs, for the filters in the query.
    JobRows,
    Log,
    /// Cancels or retries a job.
    JobButton,
    StopNode,
}

/// The event stream that updates open pages.
pub(super) const UPDATES: u16 = 1;

/// The maximum size of a forwarded PUT body, in bytes. The largest such body is a file of job and schedule definitions.
const PUT_BYTES_MAX: usize = 16 << 20;

const NOTHING_HERE: &str = "there is no such route";

pub(super) fn http_server(access: &Access) -> HttpServer<Endpoint> {
    let api =
        |method| Route::new(method, "/api/{rest..}", Endpoint::Api).body(BodyRule::Whole(JOB_BYTES_MAX));
    let routes = [
        Route::get("/", Endpoint::Page).read_only(),
        Route::post("/", Endpoint::Form),
        Route::post("/generate_payload", Endpoint::CreatePayload),
        Route::post("/send_payload", Endpoint::SendPayload),
        Route::get("/news", Endpoint::Updates).read_only(),
        Route::get(download::ROUTES[0], Endpoint::Download).read_only(),
        Route::get(download::ROUTES[1], Endpoint::Download).read_only(),
        Route::get("/jobs", Endpoint::JobRows).read_only(),
        Route::get("/jobs/{id}", Endpoint::JobPage).read_only(),
        Route::get("/logging", Endpoint::Log).read_only(),
        Route::post("/jobs/{id}/{act}", Endpoint::JobButton),
        Route::post("/nodes/{id}/stop", Endpoint::StopNode),
        api(Method::Get).read_only(),
        api(Method::Post),
        api(Method::Put).body(BodyRule::Whole(PUT_BYTES_MAX)),
        api(Method::Delete),
    ];
    let mut server = HttpServer::new(http_config(&access.host_names), routes);
    server.guard(access.tokens.clone(), |_| false);
    if !access.allow_other_users {
        server.refuse_other_users(|_| false);
    }
    server
}

impl ClientPage {
    pub(super) fn on_request(&mut self, request: &Request<'_, Endpoint>, cx: &mut impl Context) {
        let id = request.id;
        match request.to {
            Endpoint::Page => self.open_page(id, cx),
            Endpoint::JobPage => self.server.respond(id, Response::new(200, HTML, JOB_PAGE.as_bytes()), cx),
            Endpoint::Form => {
                let form = String::from_utf8_lossy(&request.body);
                let has = |wanted: &str| {
                    Query::new(&form).pairs().any(|(name, value)| name == wanted || value == wanted)
                };
                if has("send_payload") {
                    self.send_payload(cx);
                } else if has("generate_payload") {
                    self.create_payload();
                } else {
                    let why = "the form must contain generate_payload or send_payload";
                    return self.server.refuse(id, 400, why, cx);
                }
                self.return_to_page(id, cx);
            }
            Endpoint::CreatePayload => {
                self.create_payload();
                self.return_to_page(id, cx);
            }
            Endpoint::SendPayload => {
                self.send_payload(cx);
                self.return_to_page(id, cx);
            }
            Endpoint::Api => self.forward(request, cx),
            Endpoint::Download => self.begin_download(request, cx),
            Endpoint::Updates => self.follow_updates(id, cx),
            Endpoint::JobRows => {
                let filters = request.head.query().unwrap_or_default();
                let target = format!("/api/v1/jobs?whole=1&limit={JOBS}&{filters}");
                self.send_with_token(OutgoingRequest::new("GET", Purpose::JobRows(id), target), cx);
            }
            Endpoint::Log => self.log_page.respond(request, "client", &self.log, &mut self.server, cx),
            Endpoint::JobButton => {
                let action = request.parameters.get("act");
                if !matches!(&*action, "cancel" | "retry") {
                    return self.server.refuse(id, 404, NOTHING_HERE, cx);
                }
                let target = format!("/api/v1/jobs/{}/{action}", request.parameters.get("id"));
                self.send_with_token(OutgoingRequest::new("POST", Purpose::Button(id), target), cx);
            }
            Endpoint::StopNode => {
                let name = request.parameters.get("id");
                let only_node = self.config.nodes.iter().position(|(known, _)| **known == *name);
                if only_node.is_none() {
                    return self.server.refuse(id, 404, "there is no such node", cx);
                }
                let stop = OutgoingRequest::new("GET", Purpose::Button(id), "/stop");
                self.send_with_token(OutgoingRequest { only_node, ..stop }, cx);
            }
        }
    }

    fn create_payload(&mut self) {
        let payload = Payload::generate(&mut self.rng);
        self.log(&format!("Created payload: {}", payload.id()));
        self.payload = Some(payload);
    }

    fn send_payload(&mut self, cx: &mut impl Context) {
        if let Some(payload) = self.payload.take() {
            self.view.sent.push(payload.clone());
            self.submit(payload, cx);
        }
    }

    /// Redirects to the page after a button press (RFC 9110, section 15.4.4).
    pub(super) fn return_to_page(&mut self, id: RequestId, cx: &mut impl Context) {
        self.polled_at = None;
        self.server.respond(id, Response::empty(303).with(&[("Location", "/")]), cx);
    }

    fn forward(&mut self, request: &Request<'_, Endpoint>, cx: &mut impl Context) {
        let method = match request.head.method {
            Method::Get | Method::Head => "GET",
            Method::Post => "POST",
            Method::Put => "PUT",
            Method::Delete => "DELETE",
            _ => {
                let why = "only GET, POST, PUT and DELETE are allowed";
                return self.server.refuse(request.id, 405, why, cx);
            }
        };
        let query = request.head.query().map(|query| format!("?{query}")).unwrap_or_default();
        let target = format!("{}{query}", request.head.path());
        let mut outgoing = OutgoingRequest::new(method, Purpose::Forward(request.id), target);
        outgoing.body = request.body.to_vec();
        outgoing.forward_fields(&request.head.fields);
        self.is_quiet &= method == "GET";
        let has_key = outgoing.fields.iter().any(|(name, _)| name == "idempotency-key");
        if method == "POST" && !has_key {
            // Add an idempotency key, so that resending the request to any node cannot create a duplicate job.
            let key = format!("client-{:016x}{:016x}", self.rng.next_u64(), self.rng.next_u64());
            outgoing.fields.push(("idempotency-key".to_owned(), key.into_bytes()));
        }
        if outgoing.target.starts_with("/api/v1/nodes") {
            // Refresh the members now, because this request may remove the last node that this page knows.
            self.refresh_members(Duration::ZERO, cx);
        }
        self.failover.send(outgoing, cx);
    }
}
