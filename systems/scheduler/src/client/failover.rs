//! Sends HTTP requests to the scheduler's nodes. Each request uses its own connection, and fails over to the next node if a node does not
//! respond or is unavailable. Resending is safe, because submissions carry an idempotency key and all other requests are idempotent.

use crate::members::member::port;
use core::time::Duration;
use machine::{Address, Context, DisconnectReason, Instant};
use std::collections::VecDeque;
use web::client::{ClientConfig, ClientError, ClientErrorKind, ClientRequest, ClientResponse, HttpClient};
use wire::http::{Fields, Method};

/// The maximum number of requests in flight. Further requests fail.
const REQUESTS_MAX: usize = 4096;

/// How long to wait for one node's response. It is longer than the time for which the node itself waits for a majority.
const NODE_TIMEOUT: Duration = Duration::from_secs(7);

/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// The overall timeout of a request, across all nodes.
const TIMEOUT: Duration = Duration::from_secs(12);

/// The timeouts of a PUT request grow by this much for each KiB of its body. The body may contain thousands of job and schedule
/// definitions, which the node must validate and replicate.
const PUT_TIME_PER_KIB: Duration = Duration::from_millis(10);

/// The pause after every node has been tried, before the next round.
const ROUND_PAUSE: Duration = Duration::from_millis(150);

/// The request headers that are forwarded to the node.
const REQUEST_FIELDS: &[&str] = &["idempotency-key", "authorization", "content-type", "accept"];

/// The response headers that are forwarded to the client.
const RESPONSE_FIELDS: &[&str] = &["Location", "Allow"];

/// The maximum size of a response body, in bytes.
const BODY_MAX: usize = 64 << 20;

/// A request to the nodes. `P` is the caller's tag for the request, and is returned with the response.
#[derive(Clone, Debug)]
pub(super) struct OutgoingRequest<P> {
    pub(super) purpose: P,
    pub(super) method: &'static str,
    /// Path and query.
    pub(super) target: String,
    pub(super) body: Vec<u8>,
    pub(super) fields: Vec<(String, Vec<u8>)>,
    /// If set, the index of the only node to try.
    pub(super) only_node: Option<usize>,
}

impl<P> OutgoingRequest<P> {
    pub(super) fn new(method: &'static str, purpose: P, target: impl Into<String>) -> Self {
        let (body, fields, only_node) = (Vec::new(), Vec::new(), None);
        Self { purpose, method, target: target.into(), body, fields, only_node }
    }

    /// Copies the `REQUEST_FIELDS` headers from a client's request.
    pub(super) fn forward_fields(&mut self, fields: &Fields<'_>) {
        for name in REQUEST_FIELDS {
            if let Some(value) = fields.get(name) {
                self.fields.push(((*name).to_owned(), value.to_vec()));
            }
        }
    }

    fn extra_time(&self) -> Duration {
        if self.method == "PUT" { PUT_TIME_PER_KIB * (self.body.len() / 1024) as u32 } else { Duration::ZERO }
    }

    fn for_node(&self, node: &Address) -> ClientRequest {
        // A node refuses a host name that is not among its --host-name options, but always accepts IP addresses and `localhost`.
        let host = if let Address::Ip(at) = node { at.to_string() } else { "localhost".to_owned() };
        let mut request = ClientRequest::new(Method::of(self.method), &self.target).header("Host", host);
        for (name, value) in &self.fields {
            request = request.header(name, value);
        }
        request.body(&*self.body).timeout(NODE_TIMEOUT + self.extra_time()).connect_to(node.clone())
    }
}

#[derive(Clone, Debug)]
pub(super) struct NodeResponse<P> {
    pub(super) purpose: P,
    /// The status code of the node's response, or 503 if no node responded.
    pub(super) status: u16,
    pub(super) media: String,
    /// The response headers that are forwarded to the client.
    pub(super) fields: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
    pub(super) node: usize,
}

pub(super) struct Exchange<P> {
    request: OutgoingRequest<P>,
    began: Instant,
    /// `node` is the index of the node that is being tried, and `tried` is the number of earlier tries.
    node: usize,
    tried: usize,
    /// The media type and body of the last 503 response or TLS failure.
    refusal: Option<(String, Vec<u8>)>,
}

/// Returns the media type and body of an error response.
fn json_error(why: &str) -> (String, Vec<u8>) {
    (web::JSON.to_owned(), serde_json::json!({ "error": why }).to_string().into_bytes())
}

pub(super) struct Failover<P> {
    nodes: Vec<Address>,
    /// The node that new requests try first.
    preferred: usize,
    /// The service forwards events to this client, and then calls `next_response`.
    pub(super) http: HttpClient<Exchange<P>>,
    /// Requests that have failed on every node, each with the time of its next round.
    paused: Vec<(Instant, Exchange<P>)>,
    /// Completed responses that the caller has not taken yet.
    responses: VecDeque<NodeResponse<P>>,
}

impl<P> Failover<P> {
    pub(super) fn has_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    pub(super) fn new(nodes: Vec<Address>) -> Self {
        let mut config = ClientConfig::default();
        config.timeout = NODE_TIMEOUT;
        config.connect_timeout = CONNECT_TIMEOUT;
        // Never reuse a connection. If a node is down, connecting to it fails within `CONNECT_TIMEOUT`, whereas a request on a reused
        // connection would fail only after `NODE_TIMEOUT`.
        config.idle_timeout = Duration::ZERO;
        config.body_max = BODY_MAX;
        config.origin_connections_max = REQUESTS_MAX;
        config.requests_max = REQUESTS_MAX;
        Self {
            nodes,
            preferred: 0,
            http: HttpClient::new(config),
            paused: Vec::new(),
            responses: VecDeque::new(),
        }
    }

    /// Replaces the nodes. A request in flight keeps its node index, which then refers to the new list.
    pub(super) fn set_nodes(&mut self, nodes: Vec<Address>) {
        let preferred = self.nodes.get(self.preferred);
        self.preferred = nodes.iter().position(|node| Some(node) == preferred).unwrap_or(0);
        self.paused.iter_mut().for_each(|(_, exchange)| exchange.node = self.preferred);
        self.nodes = nodes;
    }

    /// Whether the target of a redirect could be one of the known nodes. Only ports are compared, because a host can have several names.
    fn may_reach(&self, redirect: &[u8]) -> bool {
        let body: serde_json::Value = serde_json::from_slice(redirect).unwrap_or_default();
        let wanted =
            body["address"].as_str().and_then(|address| address.rsplit(':').next()?.parse::<u16>().ok());
        wanted.is_none_or(|wanted| self.nodes.iter().any(|node| port(node) == wanted))
    }

    pub(super) fn len(&self) -> usize {
        self.http.len() + self.paused.len()
    }

    pub(super) fn send(&mut self, request: OutgoingRequest<P>, cx: &mut impl Context) {
        let exchange = Exchange {
            began: cx.now(),
            node: request.only_node.unwrap_or(self.preferred),
            tried: 0,
            refusal: None,
            request,
        };
        if self.len() >= REQUESTS_MAX {
            return self.give_up(exchange, "too many requests are in flight");
        }
        self.try_node(exchange, cx);
    }

    fn try_node(&mut self, exchange: Exchange<P>, cx: &mut impl Context) {
        match self.nodes.get(exchange.node) {
            Some(node) => self.http.send(exchange.request.for_node(node), exchange, cx),
            None => self.give_up(exchange, "there is no such node"),
        }
    }

    fn give_up(&mut self, exchange: Exchange<P>, why: &str) {
        let Exchange { request, node, refusal, .. } = exchange;
        let (media, body) = refusal.unwrap_or_else(|| json_error(why));
        let (purpose, fields) = (request.purpose, Vec::new());
        self.responses.push_back(NodeResponse { purpose, status: 503, media, fields, body, node });
    }

    /// Fails over to the next node. Pauses after each full round, and eventually gives up.
    fn try_next(&mut self, mut exchange: Exchange<P>, cx: &mut impl Context) {
        exchange.tried += 1;
        let is_over = cx.now().since(exchange.began) >= TIMEOUT + exchange.request.extra_time();
        if is_over || exchange.request.only_node.is_some() {
            return self.give_up(exchange, "no node answers");
        }
        let nodes = self.nodes.len().max(1);
        exchange.node = (exchange.node + 1) % nodes;
        if exchange.tried == 1 {
            self.preferred = exchange.node;
        }
        if !exchange.tried.is_multiple_of(nodes) {
            self.try_node(exchange, cx);
        } else if exchange.refusal.is_some() && exchange.tried >= 2 * self.nodes.len() {
            // Every node has been tried twice, and at least one has refused the request.
            self.give_up(exchange, "no node answers");
        } else {
            self.paused.push((cx.now() + ROUND_PAUSE, exchange));
        }
    }

    /// Handles the attempts that have ended, and returns the next final response.
    pub(super) fn next_response(&mut self, cx: &mut impl Context) -> Option<NodeResponse<P>> {
        while let Some((exchange, result)) = self.http.finished() {
            match result {
                Ok(response) => self.on_response(exchange, response, cx),
                Err(error) => self.on_error(exchange, &error, cx),
            }
        }
        self.responses.pop_front()
    }

    fn on_response(&mut self, mut exchange: Exchange<P>, response: ClientResponse, cx: &mut impl Context) {
        let media = response.header("content-type").unwrap_or_default().to_owned();
        let field = |name: &&'static str| Some((*name, response.header(name)?.to_owned()));
        let fields = RESPONSE_FIELDS.iter().filter_map(field).collect();
        let ClientResponse { status, body, .. } = response;
        // The node that responded is simulating a crash or has no majority, so try another node.
        if matches!(status, 418 | 503) && exchange.request.only_node.is_none() {
            if status == 503 {
                exchange.refusal = Some((media, body));
            }
            return self.try_next(exchange, cx);
        }
        // A redirect means that another node has the job's output. Try the next node, but keep the preferred node, because the node that
        // responded is healthy. The redirect is passed on to the client if every known node has been tried and the redirect points to none
        // of them.
        let is_unknown = || exchange.tried >= self.nodes.len() && !self.may_reach(&body);
        if status == 307 && !is_unknown() && exchange.request.only_node.is_none() {
            let preferred = self.preferred;
            self.try_next(exchange, cx);
            self.preferred = preferred;
            return;
        }
        let Exchange { request, node, .. } = exchange;
        let purpose = request.purpose;
        self.responses.push_back(NodeResponse { purpose, status, media, fields, body, node });
    }

    fn on_error(&mut self, mut exchange: Exchange<P>, error: &ClientError, cx: &mut impl Context) {
        if let ClientErrorKind::Connect(reason) | ClientErrorKind::Disconnected(reason) = error.kind()
            && *reason == DisconnectReason::Untrusted
            && let Some(node) = self.nodes.get(exchange.node)
        {
            exchange.refusal = Some(json_error(&format!(
                "TLS with {node} failed; the log of `scheduler client` has the reason"
            )));
        }
        self.try_next(exchange, cx);
    }

    /// Resumes the paused requests that are due.
    pub(super) fn tick(&mut self, cx: &mut impl Context) {
        let now = cx.now();
        let due: Vec<(Instant, Exchange<P>)> = self.paused.extract_if(.., |(at, _)| *at <= now).collect();
        for (_, exchange) in due {
            self.try_node(exchange, cx);
        }
    }
}
