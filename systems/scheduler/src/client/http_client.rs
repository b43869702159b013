//! An HTTP client for the nodes: each request has a connection of its own, and is sent to the next node where one does not
//! answer or can promise nothing. Sending again is safe: a job has its key, and everything else may happen twice.

use super::response_parser::{NotHttp, ResponseParser};
use core::time::Duration;
use machine::{Address, ConnId, Context, Dial, Input, Instant};
use std::collections::{BTreeMap, VecDeque};
use wire::http::{Fields, Framing, HeadWriter, Method, Version};

/// Requests under way; one more is refused.
const REQUESTS_MAX: usize = 4096;

/// How long one node may take before the next is asked: longer than it waits for a majority itself.
const NODE_TIMEOUT: Duration = Duration::from_secs(7);

/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);

/// How long all nodes may take together.
const TIMEOUT: Duration = Duration::from_secs(12);

/// The wait after all nodes were asked, before they are asked again.
const ROUND_PAUSE: Duration = Duration::from_millis(150);

/// Fields of a client's request that are forwarded to the node.
const REQUEST_FIELDS: &[&str] = &["idempotency-key", "authorization", "content-type", "accept"];

/// A request to the nodes. `P` tells what it is for.
#[derive(Clone, Debug)]
pub(super) struct OutgoingRequest<P> {
    pub(super) purpose: P,
    /// GET or POST.
    pub(super) method: &'static str,
    /// Path and query.
    pub(super) target: String,
    pub(super) body: Vec<u8>,
    pub(super) fields: Vec<(String, Vec<u8>)>,
    /// Only this node is asked: its place among all.
    pub(super) only_node: Option<usize>,
}

impl<P> OutgoingRequest<P> {
    pub(super) fn new(method: &'static str, purpose: P, target: impl Into<String>) -> Self {
        let (body, fields, only_node) = (Vec::new(), Vec::new(), None);
        Self { purpose, method, target: target.into(), body, fields, only_node }
    }

    /// Copies the fields of a client's request that are forwarded.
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
            // A value that cannot be written was not received either.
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
    /// 503 also where no node answered.
    pub(super) status: u16,
    pub(super) media: String,
    /// The fields that are forwarded.
    pub(super) fields: Vec<(&'static str, String)>,
    pub(super) body: Vec<u8>,
    pub(super) node: usize,
}

struct Exchange<P> {
    request: OutgoingRequest<P>,
    began: Instant,
    /// The node that is asked now, since when, and how many were before it.
    node: usize,
    asked_at: Instant,
    tried: usize,
    response: ResponseParser,
    /// The last refusal of a node, with status 503: its media type and body.
    refusal: Option<(String, Vec<u8>)>,
}

pub(super) struct HttpClient<P> {
    nodes: Vec<Address>,
    /// The node that new requests ask first.
    preferred: usize,
    exchanges: BTreeMap<ConnId, Exchange<P>>,
    /// Requests that all nodes have refused, and when they are sent again.
    paused: Vec<(Instant, Exchange<P>)>,
    /// Those that nobody has taken yet.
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
            return self.give_up(exchange, "too many requests are under way");
        }
        self.dial(exchange, cx);
    }

    fn dial(&mut self, mut exchange: Exchange<P>, cx: &mut impl Context) {
        let Some(to) = self.nodes.get(exchange.node).cloned() else {
            return self.give_up(exchange, "there is no such node");
        };
        exchange.asked_at = cx.now();
        exchange.response = ResponseParser::new();
        // A node refuses a name that is not among its --host-name options, but always accepts `localhost`.
        let host = if let Address::Ip(at) = &to { at.to_string() } else { "localhost".to_owned() };
        let bytes = exchange.request.to_bytes(&host);
        let conn = cx.dial(Dial { to, from: None, tls: None, by: cx.now() + CONNECT_TIMEOUT });
        cx.write(conn, &bytes);
        self.exchanges.insert(conn, exchange);
    }

    fn give_up(&mut self, exchange: Exchange<P>, why: &str) {
        let Exchange { request, node, refusal, .. } = exchange;
        let reason = || serde_json::json!({ "error": why }).to_string().into_bytes();
        let (media, body) = refusal.unwrap_or_else(|| (web::JSON.to_owned(), reason()));
        let (purpose, fields) = (request.purpose, Vec::new());
        self.responses.push_back(NodeResponse { purpose, status: 503, media, fields, body, node });
    }

    /// Asks the next node; after all of them there is a pause, and in the end no other.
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
            // All nodes have refused it twice.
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
                let exchange = self.exchanges.remove(&conn).expect("it was just there");
                self.try_next(exchange, cx);
            }
        }
    }

    /// The whole response is here.
    fn finish(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(mut exchange) = self.exchanges.remove(&conn) else { return };
        let response = core::mem::replace(&mut exchange.response, ResponseParser::new());
        let ResponseParser { head: Some(head), fields, body, .. } = response else {
            return self.try_next(exchange, cx);
        };
        // A node that simulates a crash, or has no majority: another may do better.
        if matches!(head.status, 418 | 503) && exchange.request.only_node.is_none() {
            if head.status == 503 {
                exchange.refusal = Some((head.media, body));
            }
            return self.try_next(exchange, cx);
        }
        // It names another node, which has the output of a job: that is no worse than this one.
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

    /// The node will send nothing more. Whether the connection is one to a node.
    pub(super) fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) -> bool {
        let is_own = self.owns(conn);
        if is_own {
            cx.abort(conn);
            self.on_close(conn, cx);
        }
        is_own
    }

    /// A connection ended, or could not be made. Whether it was one to a node.
    pub(super) fn on_close(&mut self, conn: ConnId, cx: &mut impl Context) -> bool {
        let Some(exchange) = self.exchanges.get(&conn) else { return false };
        if exchange.response.ends_with_connection() {
            self.finish(conn, cx);
        } else if let Some(exchange) = self.exchanges.remove(&conn) {
            self.try_next(exchange, cx);
        }
        true
    }

    /// Gives up nodes that are too slow, and sends again what has paused.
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
