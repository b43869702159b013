//! An HTTP client for the nodes. Each request uses its own connection, and fails over to the next node if a node does
//! not respond or is unavailable. Resending is safe, because submissions carry a key and all other requests are
//! idempotent.

use super::response_parser::{NotHttp, ResponseParser};
use core::time::Duration;
use machine::{Address, ConnId, Context, Dial, DisconnectReason, Input, Instant};
use std::collections::{BTreeMap, VecDeque};
use wire::http::{Fields, Framing, HeadWriter, Method, Version};

/// The maximum number of requests in flight. Further requests fail.
const REQUESTS_MAX: usize = 4096;

/// The timeout for one node. It is longer than the node's own wait for a majority.
const NODE_TIMEOUT: Duration = Duration::from_secs(7);

/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// The overall timeout of a request, across all nodes.
const TIMEOUT: Duration = Duration::from_secs(12);

/// The pause after every node has been tried, before the next round.
const ROUND_PAUSE: Duration = Duration::from_millis(150);

/// The request headers that are forwarded to the node.
const REQUEST_FIELDS: &[&str] = &["idempotency-key", "authorization", "content-type", "accept"];

/// A request to the nodes. `P` identifies its purpose.
#[derive(Clone, Debug)]
pub(super) struct OutgoingRequest<P> {
    pub(super) purpose: P,
    /// GET or POST.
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

    fn to_bytes(&self, host: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        let Ok(mut head) = HeadWriter::request(&mut bytes, Method::of(self.method), &self.target) else {
            return Vec::new();
        };
        head.known("Host", host);
        for (name, value) in &self.fields {
            // This cannot fail, because an invalid header value would have been rejected on receipt.
            let _ = head.field(name, value);
        }
        head.persistence(Version::Http11, false);
        let length = self.body.len() as u64;
        head.framing(if self.method == "GET" { Framing::None } else { Framing::Length(length) });
        head.end();
        bytes.extend_from_slice(&self.body);
        bytes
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

struct Exchange<P> {
    request: OutgoingRequest<P>,
    began: Instant,
    /// The node that is being tried, when it was contacted, and how many tries came before.
    node: usize,
    asked_at: Instant,
    tried: usize,
    response: ResponseParser,
    /// The media type and body of the last 503 response or TLS failure.
    refusal: Option<(String, Vec<u8>)>,
}

/// Returns the media type and body of an error response.
fn json_error(why: &str) -> (String, Vec<u8>) {
    (web::JSON.to_owned(), serde_json::json!({ "error": why }).to_string().into_bytes())
}

pub(super) struct HttpClient<P> {
    nodes: Vec<Address>,
    /// The node that new requests try first.
    preferred: usize,
    exchanges: BTreeMap<ConnId, Exchange<P>>,
    /// Requests that have failed on every node, each with the time of its next round.
    paused: Vec<(Instant, Exchange<P>)>,
    /// Completed responses that the caller has not taken yet.
    pub(super) responses: VecDeque<NodeResponse<P>>,
}

impl<P> HttpClient<P> {
    pub(super) fn new(nodes: Vec<Address>) -> Self {
        let (exchanges, paused, responses) = (BTreeMap::new(), Vec::new(), VecDeque::new());
        Self { nodes, preferred: 0, exchanges, paused, responses }
    }

    pub(super) fn len(&self) -> usize {
        self.exchanges.len() + self.paused.len()
    }

    pub(super) fn send(&mut self, request: OutgoingRequest<P>, cx: &mut impl Context) {
        let exchange = Exchange {
            began: cx.now(),
            node: request.only_node.unwrap_or(self.preferred),
            asked_at: cx.now(),
            tried: 0,
            response: ResponseParser::new(),
            refusal: None,
            request,
        };
        if self.len() >= REQUESTS_MAX {
            return self.give_up(exchange, "too many requests are in flight");
        }
        self.dial(exchange, cx);
    }

    fn dial(&mut self, mut exchange: Exchange<P>, cx: &mut impl Context) {
        let Some(to) = self.nodes.get(exchange.node).cloned() else {
            return self.give_up(exchange, "there is no such node");
        };
        exchange.asked_at = cx.now();
        exchange.response = ResponseParser::new();
        // A node refuses a host name that is not among its --host-name options, but always accepts IP addresses and `localhost`.
        let host = if let Address::Ip(at) = &to { at.to_string() } else { "localhost".to_owned() };
        let bytes = exchange.request.to_bytes(&host);
        let conn = cx.dial(Dial { to, from: None, tls: None, by: cx.now() + CONNECT_TIMEOUT });
        cx.write(conn, &bytes);
        self.exchanges.insert(conn, exchange);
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
        let is_over = cx.now().since(exchange.began) >= TIMEOUT;
        if is_over || exchange.request.only_node.is_some() {
            return self.give_up(exchange, "no node answers");
        }
        let nodes = self.nodes.len().max(1);
        exchange.node = (exchange.node + 1) % nodes;
        if exchange.tried == 1 {
            self.preferred = exchange.node;
        }
        if !exchange.tried.is_multiple_of(nodes) {
            self.dial(exchange, cx);
        } else if exchange.refusal.is_some() && exchange.tried >= 2 * self.nodes.len() {
            // Every node has been tried twice, and at least one has refused the request.
            self.give_up(exchange, "no node answers");
        } else {
            self.paused.push((cx.now() + ROUND_PAUSE, exchange));
        }
    }

    pub(super) fn owns(&self, conn: ConnId) -> bool {
        self.exchanges.contains_key(&conn)
    }

    pub(super) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(exchange) = self.exchanges.get_mut(&conn) else { return };
        match exchange.response.read(input) {
            Ok(false) => {}
            Ok(true) => {
                input.consume(input.bytes().len());
                cx.close(conn);
                self.finish(conn, cx);
            }
            Err(NotHttp) => {
                input.consume(input.bytes().len());
                cx.abort(conn);
                let exchange = self.exchanges.remove(&conn).expect("the exchange was looked up above");
                self.try_next(exchange, cx);
            }
        }
    }

    /// Handles a complete response.
    fn finish(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(mut exchange) = self.exchanges.remove(&conn) else { return };
        let response = core::mem::replace(&mut exchange.response, ResponseParser::new());
        let ResponseParser { head: Some(head), fields, body, .. } = response else {
            return self.try_next(exchange, cx);
        };
        // The node that responded is simulating a crash or has no majority, so try another node.
        if matches!(head.status, 418 | 503) && exchange.request.only_node.is_none() {
            if head.status == 503 {
                exchange.refusal = Some((head.media, body));
            }
            return self.try_next(exchange, cx);
        }
        // A redirect means that another node has the job's output. The node that responded is healthy, so the preferred
        // node does not change.
        if head.status == 307 && exchange.request.only_node.is_none() {
            let preferred = self.preferred;
            self.try_next(exchange, cx);
            self.preferred = preferred;
            return;
        }
        let Exchange { request, node, .. } = exchange;
        let (purpose, status, media) = (request.purpose, head.status, head.media);
        self.responses.push_back(NodeResponse { purpose, status, media, fields, body, node });
    }

    /// Handles EOF. Returns whether `conn` is a connection to a node.
    pub(super) fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) -> bool {
        let is_own = self.owns(conn);
        if is_own {
            cx.abort(conn);
            self.on_close(conn, DisconnectReason::Closed, cx);
        }
        is_own
    }

    /// Handles a closed or failed connection. Returns whether `conn` was a connection to a node.
    pub(super) fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) -> bool {
        let Some(exchange) = self.exchanges.get_mut(&conn) else { return false };
        if reason == DisconnectReason::Untrusted {
            let node = &self.nodes[exchange.node];
            exchange.refusal = Some(json_error(&format!(
                "TLS with {node} failed; the log of `scheduler client` has the reason"
            )));
        }
        if exchange.response.ends_with_connection() {
            self.finish(conn, cx);
        } else if let Some(exchange) = self.exchanges.remove(&conn) {
            self.try_next(exchange, cx);
        }
        true
    }

    /// Fails over from nodes that have timed out, and resumes paused requests that are due.
    pub(super) fn tick(&mut self, cx: &mut impl Context) {
        let now = cx.now();
        let is_slow = |exchange: &Exchange<P>| now.since(exchange.asked_at) >= NODE_TIMEOUT;
        let slow: Vec<(ConnId, Exchange<P>)> =
            self.exchanges.extract_if(.., |_, exchange| is_slow(exchange)).collect();
        for (conn, exchange) in slow {
            cx.abort(conn);
            self.try_next(exchange, cx);
        }
        let due: Vec<(Instant, Exchange<P>)> = self.paused.extract_if(.., |(at, _)| *at <= now).collect();
        for (_, exchange) in due {
            self.dial(exchange, cx);
        }
    }
}
