//! The `Service` behind the *client page*, the web page from which users submit and watch jobs. It routes events to the HTTP server, the
//! HTTP client or the node supervisor. It polls the nodes while a page is open or a result is awaited.

mod downloads;
mod members;
mod requests;

use super::ClientPageConfig;
use super::cluster_view::ClusterView;
use super::failover::{Failover, NodeResponse, OutgoingRequest};
use super::node_supervisor::NodeSupervisor;
use super::payload::Payload;
use crate::download::Downloads;
use crate::event_log::EventLog;
use crate::members::member::port;
use crate::page::{HTML, LogPage, Update, filtered_jobs};
use core::time::Duration;
use machine::{
    ChildEvent, ChildId, ConnId, Context, DisconnectReason, Input, Instant, ListenerId, Listening, Metrics,
    Opened, Rng, Service, Ticket, TimerId,
};
use requests::{Endpoint, UPDATES, http_server};
use web::{HttpEvent, HttpServer, RequestId, Response};

const TICK: TimerId = TimerId(1);
const TICK_EVERY: Duration = Duration::from_millis(100);
/// The tick interval while nothing waits for a tick. Any event restores `TICK_EVERY`.
const IDLE_TICK_EVERY: Duration = Duration::from_secs(1);

/// The minimum interval between polls of the nodes.
const POLL_EVERY: Duration = Duration::from_millis(300);

/// The poll interval while no job is changing, so that an open page does not keep an idle cluster busy.
const QUIET_POLL_EVERY: Duration = Duration::from_secs(1);

/// How long a request for the page waits for the nodes. After this time, the page is rendered from the last known state.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of jobs on the page.
const JOBS: usize = 50;

#[derive(Clone, Debug)]
enum Purpose {
    /// An API request whose response is forwarded to the client.
    Forward(RequestId),
    Download(ConnId, downloads::Piece),
    /// A button press, after which the browser is redirected to the page.
    Button(RequestId),
    /// A filtered list of jobs, which is returned as the rows of a table.
    JobRows(RequestId),
    PollJobs,
    PollNodes,
    Submit(Payload),
    /// A check for whether there is a leader.
    CheckHealth,
    RefreshMembers,
}

/// The client page service. It runs entirely on the first core.
pub struct ClientPage {
    config: ClientPageConfig,
    server: HttpServer<Endpoint>,
    failover: Failover<Purpose>,
    downloads: Downloads,
    known_nodes: members::KnownNodes,
    supervisor: NodeSupervisor,
    rng: Rng,
    /// The *payload* (a generated sample job) that has been created but not sent yet.
    payload: Option<Payload>,
    /// Payloads that no node accepted. They are resent at the next tick.
    refused: Vec<Payload>,
    view: ClusterView,
    /// The last update that was sent to open pages.
    update: Option<Update>,
    /// Whether the last two polls returned the same jobs.
    is_quiet: bool,
    /// When the nodes were last polled. `None` forces an immediate poll.
    polled_at: Option<Instant>,
    /// The number of outstanding responses to the current poll.
    polls: u8,
    /// Page requests that are waiting for a poll, each with its arrival time.
    page_requests: Vec<(RequestId, Instant)>,
    log: EventLog,
    log_page: LogPage,
    is_ready: bool,
    ticked_at: Instant,
    is_checking_health: bool,
    is_shutting_down: bool,
}

impl ClientPage {
    fn log(&mut self, line: &str) {
        let line = self.log.add(line).to_owned();
        (self.config.print_line)(&format!("client,{line}"));
    }

    /// Submits a payload, with this page's own token if tokens are configured.
    fn submit(&mut self, payload: Payload, cx: &mut impl Context) {
        let key = ("idempotency-key".to_owned(), payload.key.clone().into_bytes());
        let body = payload.to_json();
        let mut request = OutgoingRequest::new("POST", Purpose::Submit(payload), "/api/v1/jobs");
        request.body = body;
        request.fields.push(key);
        self.send_with_token(request, cx);
    }

    fn send_with_token(&mut self, mut request: OutgoingRequest<Purpose>, cx: &mut impl Context) {
        if let Some(token) = &self.config.own_token {
            request.fields.push(("authorization".to_owned(), format!("Bearer {token}").into_bytes()));
        }
        self.failover.send(request, cx);
    }

    /// Responds with the page as soon as the nodes have answered.
    fn open_page(&mut self, id: RequestId, cx: &mut impl Context) {
        self.polled_at = None;
        self.page_requests.push((id, cx.now()));
        self.poll(cx);
    }

    fn follow_updates(&mut self, id: RequestId, cx: &mut impl Context) {
        self.server.begin_events(id, UPDATES, cx);
        if let Some(update) = &self.update {
            self.server.send_event(id, "", &update.to_json(None), cx);
        }
        self.polled_at = None;
    }

    /// Requests the job and node lists, if a poll is due.
    fn poll(&mut self, cx: &mut impl Context) {
        let every = if self.is_quiet { QUIET_POLL_EVERY } else { POLL_EVERY };
        if self.polls > 0 || self.polled_at.is_some_and(|at| cx.now().since(at) < every) {
            return;
        }
        self.polled_at = Some(cx.now());
        self.polls = 2;
        let jobs = format!("/api/v1/jobs?whole=1&limit={JOBS}");
        self.send_with_token(OutgoingRequest::new("GET", Purpose::PollJobs, jobs), cx);
        self.send_with_token(OutgoingRequest::new("GET", Purpose::PollNodes, "/api/v1/nodes"), cx);
    }

    /// Handles all completed responses. A handler may send another request. If that request fails immediately, this call handles its
    /// failure too.
    fn handle_responses(&mut self, cx: &mut impl Context) {
        cx.set_timer_at(TICK, self.ticked_at + TICK_EVERY);
        self.continue_downloads(cx);
        while let Some(response) = self.failover.next_response(cx) {
            self.handle_response(response, cx);
            self.continue_downloads(cx);
        }
    }

    fn handle_response(&mut self, response: NodeResponse<Purpose>, cx: &mut impl Context) {
        let NodeResponse { purpose, status, media, fields, body, node } = response;
        match purpose {
            Purpose::Button(request) if status < 400 => self.return_to_page(request, cx),
            Purpose::JobRows(request) if status == 200 => {
                let jobs = serde_json::from_slice(&body).unwrap_or_default();
                self.server.respond_json(request, 200, &filtered_jobs(&jobs), cx);
            }
            // If a button's action failed, forward the error so that the user sees why.
            Purpose::Forward(request) | Purpose::Button(request) | Purpose::JobRows(request) => {
                let mut fields: Vec<(&str, &str)> =
                    fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
                if status == 503 {
                    fields.push(("Retry-After", "1"));
                }
                self.server.respond(request, Response::new(status, &media, &body).with(&fields), cx);
            }
            Purpose::Download(conn, piece) => self.on_piece((conn, piece), status, body, cx),
            Purpose::Submit(payload) => self.on_submitted(payload, status, node),
            Purpose::PollJobs => {
                if let Some(jobs) = self.view.on_answer(status, &body) {
                    for id in self.view.set_jobs(jobs) {
                        self.log(&format!("Received result: {id}"));
                    }
                }
                self.on_polled(cx);
            }
            Purpose::PollNodes => {
                if let Some(nodes) = self.view.on_answer(status, &body) {
                    self.view.nodes = nodes;
                }
                self.on_polled(cx);
            }
            Purpose::RefreshMembers => self.on_members(&body),
            Purpose::CheckHealth => {
                self.is_checking_health = false;
                if status == 200 && !self.is_ready {
                    self.is_ready = true;
                    (self.config.on_ready)();
                }
            }
        }
    }

    fn on_submitted(&mut self, payload: Payload, status: u16, node: usize) {
        match status {
            201 => {
                let (id, port) = (payload.id(), self.config.nodes.get(node).map_or(0, |(_, at)| port(at)));
                self.log(&format!("Sent payload: {id} for execution to port: {port}"));
                self.view.awaited.insert(id, 0);
            }
            418 | 429 | 503 => self.refused.push(payload),
            _ => self.view.on_refused(&payload, status),
        }
        self.polled_at = None;
    }

    fn on_polled(&mut self, cx: &mut impl Context) {
        self.polls -= 1;
        if self.polls == 0 {
            self.show(cx);
        }
    }

    /// Responds to requests for the page, and updates open pages if something has changed.
    fn show(&mut self, cx: &mut impl Context) {
        for (request, _) in core::mem::take(&mut self.page_requests) {
            let html = self.view.page(self.payload.as_ref());
            let response = Response::new(200, HTML, html.as_bytes());
            self.server.respond(request, response.with(&[("Cache-Control", "no-store")]), cx);
        }
        let update = self.view.page_update();
        let before = self.update.as_ref();
        self.is_quiet = before.is_some_and(|before| update.has_same_jobs(before));
        if before != Some(&update) {
            self.server.publish(UPDATES, "", &update.to_json(before), cx);
            self.update = Some(update);
        }
    }

    fn tick(&mut self, cx: &mut impl Context) {
        self.ticked_at = cx.now();
        self.supervisor.start_due(cx);
        self.failover.tick(cx);
        self.refresh_members(members::REFRESH_EVERY, cx);
        for payload in core::mem::take(&mut self.refused) {
            self.submit(payload, cx);
        }
        let is_watched =
            self.view.is_waiting() || self.server.has_listeners(UPDATES) || !self.page_requests.is_empty();
        if is_watched {
            self.poll(cx);
        }
        if self.page_requests.iter().any(|(_, since)| cx.now().since(*since) >= PAGE_TIMEOUT) {
            self.view.on_no_answer();
            self.show(cx);
        }
        if !self.is_ready && !self.is_checking_health && self.supervisor.is_ready() {
            self.is_checking_health = true;
            let request = OutgoingRequest::new("GET", Purpose::CheckHealth, "/healthz");
            self.failover.send(request, cx);
        }
        self.log_page.send_new_lines(&self.log, &mut self.server, cx);
        self.log_page.end_expired(&mut self.server, cx);
        self.handle_responses(cx);
        let is_steady = self.is_ready && self.supervisor.are_all_running() && !self.is_shutting_down;
        if is_steady && !is_watched && self.refused.is_empty() && !self.failover.has_paused() {
            cx.set_timer(TICK, IDLE_TICK_EVERY);
        }
        self.finish_shutdown(cx);
    }

    fn finish_shutdown(&self, cx: &mut impl Context) {
        if self.is_shutting_down && self.supervisor.has_ended() {
            cx.shutdown_complete();
        }
    }

    /// If a child node has exited because it cannot run, exits this process with the same exit status.
    fn fail_with_node(&self) {
        if let Some((status, why)) = self.supervisor.failure().filter(|_| !self.is_shutting_down) {
            (self.config.fail)(status, &why);
        }
    }
}

impl Service for ClientPage {
    type Config = ClientPageConfig;
    type Message = ();

    fn start(config: &ClientPageConfig, cx: &mut impl Context<Message = ()>) -> Self {
        Self {
            server: http_server(&config.access),
            failover: Failover::new(config.nodes.iter().map(|(_, at)| at.clone()).collect()),
            known_nodes: members::KnownNodes::new(config.nodes.clone(), cx.now()),
            supervisor: NodeSupervisor::new(&config.local_nodes, config.restart_after),
            rng: cx.seed().stream("client"),
            downloads: Downloads::new(),
            payload: None,
            refused: Vec::new(),
            view: ClusterView::default(),
            update: None,
            is_quiet: false,
            polled_at: None,
            polls: 0,
            page_requests: Vec::new(),
            log: EventLog::default(),
            log_page: LogPage::default(),
            is_ready: false,
            ticked_at: cx.now(),
            is_checking_health: false,
            is_shutting_down: false,
            config: config.clone(),
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        if cx.core().0 == 0 {
            cx.listen(self.config.http.clone());
            self.tick(cx);
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = ()>) {
        match opened {
            Opened::Accepted { from, .. } => self.server.on_open_from(conn, &from, cx),
            Opened::Pipe(child, kind) => self.supervisor.on_open(conn, child, kind),
            Opened::Dialled => self.failover.http.on_open(conn, cx),
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        if let Some((lines, used)) = self.supervisor.on_bytes(conn, input.bytes()) {
            lines.iter().for_each(|line| (self.config.print_line)(line));
            return input.consume(used);
        }
        if self.failover.http.owns(conn) {
            self.failover.http.on_bytes(conn, input, cx);
        } else {
            while let Some(event) = self.server.on_bytes(conn, input, cx) {
                match event {
                    HttpEvent::Request(request) => self.on_request(&request, cx),
                    HttpEvent::BodyPart(..) | HttpEvent::BodyEnd(_) | HttpEvent::Message(..) => {
                        unreachable!("no route has streamed bodies or WebSockets")
                    }
                }
            }
        }
        self.handle_responses(cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        self.failover.http.on_writable(conn, cx);
        self.server.on_writable(conn, cx);
        self.handle_responses(cx);
    }

    fn on_work_done(&mut self, _: Ticket, result: machine::Parcel, cx: &mut impl Context<Message = ()>) {
        self.downloads.on_work_done(result, &mut self.server, cx);
        self.handle_responses(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        if self.supervisor.on_close(conn) {
            return self.fail_with_node();
        }
        if self.failover.http.owns(conn) {
            self.failover.http.on_read_closed(conn, cx);
        } else {
            self.server.on_read_closed(conn, cx);
        }
        self.handle_responses(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        if self.supervisor.on_close(conn) {
            return self.fail_with_node();
        }
        if self.failover.http.owns(conn) {
            self.failover.http.on_close(conn, reason, cx);
        } else {
            self.log_page.on_close(conn);
            self.server.on_close(conn, reason, cx);
        }
        self.handle_responses(cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = ()>) {
        match timer {
            TICK => return self.tick(cx),
            other if self.failover.http.on_timer(other, cx) => {}
            other => assert!(self.server.on_timer(other, cx), "unknown timer {other:?}"),
        }
        self.handle_responses(cx);
    }

    fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &mut impl Context<Message = ()>) {
        cx.set_timer_at(TICK, self.ticked_at + TICK_EVERY);
        if let Some(line) = self.supervisor.on_child(cx.now(), child, &event) {
            (self.config.print_line)(&line);
        }
        self.fail_with_node();
        self.finish_shutdown(cx);
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, _: &mut impl Context<Message = ()>) {
        if let Listening::Failed(why) = event {
            (self.config.print_line)(&why);
        }
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Context<Message = ()>) {
        self.server.on_metrics(ticket, cores, cx);
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = ()>) {
        self.is_shutting_down = true;
        self.server.drain(cx);
        self.supervisor.stop_all(cx);
        self.finish_shutdown(cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        self.server.metrics(into);
        let requests = self.failover.len() as i64;
        into.gauge("scheduler_client_requests", "requests in flight to the nodes", requests);
    }
}
