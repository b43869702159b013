//! The state of a client connection and its current request.

use super::AppIndex;
use super::buffering::Output;
use super::caller::Caller;
use super::change_log::Change;
use super::forwarded::ClientAddress;
use super::plan::Plan;
use crate::access_log::Entry;
use crate::balancing::Key;
use crate::config::ClientIpFrom;
use crate::http2::{is_grpc, is_stream};
use crate::message::{Context, ControlAction};
use crate::replica_id::{PoolId, ReplicaIndex};
use crate::rules::{Affinity, SavedValues};
use machine::{ConnId, Instant, Reader, User};
use wire::http::{Asked, Body, Framing, Limits, RequestHead, RequestReader, Version};

/// The maximum number of attempts for one request, including the first.
pub(super) const ATTEMPTS_MAX: usize = 3;

/// A buffer up to this capacity is kept for the next request. A larger one is freed.
const BUFFER_KEPT_MAX: usize = 16 * 1024;

/// The port to which a client is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientPort {
    /// Its requests go to replicas.
    Traffic,
    /// Its requests are for the balancer itself.
    Admin,
}

/// The progress of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// There is no request, or its head is incomplete.
    Idle,
    /// A step of the request's plan is waiting for the thread pool or for an authentication service.
    Preparing,
    /// The request's body is being received before the request goes to a replica.
    Buffering,
    /// The request waits briefly until its whole body is in the unread input.
    Gathering,
    /// The request is waiting for a replica, or for a token of the rate limit.
    Queued,
    /// The request's head was sent to a replica, but part of the body may still have to be sent. No response has arrived yet.
    Sent,
    /// The response is being passed on.
    Responding,
    /// The connection was upgraded: bytes are passed on both ways.
    Tunnel,
    /// The request is for the balancer itself, and its body is arriving.
    ReceivingOwn,
    /// The request is for the balancer itself, and is waiting for the response.
    AwaitingOwn,
}

/// A request to the balancer itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OwnRequest {
    /// A request to list, add or remove replicas (`/rep`, `/add` or `/rm`).
    Control { app: Option<String>, action: ControlAction, is_json: bool, authorization: Option<String> },
    /// Any other request on the admin port.
    Admin(Box<AdminRequest>),
}

/// A request on the admin port, other than `/rep`, `/add` and `/rm`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdminRequest {
    pub(crate) method: Box<str>,
    pub(crate) target: Box<str>,
    pub(crate) caller: Caller,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) port: ClientPort,
    pub(super) address: ClientAddress,
    pub(super) reader: RequestReader,
    pub(super) phase: Phase,
    /// Whether the current request is for the replicas. Only such requests appear in the metrics.
    pub(super) is_traffic: bool,
    /// The request head to send to the replica, which is kept for retries. For a request to the balancer itself, this
    /// buffer holds the request body instead.
    pub(super) buffer: Vec<u8>,
    pub(super) own_request: Option<OwnRequest>,
    /// If the last request to the balancer itself is a change, its description for the log.
    pub(super) change: Option<Change>,
    /// The user who runs the client, once a request to the balancer itself has needed it.
    pub(super) user: Option<User>,
    /// The value of the `Allow` header, for a request to the balancer itself.
    pub(super) allowed_methods: &'static str,
    /// The path of the last control request. It is needed if the response is a redirect to the same URL.
    pub(super) control_path: &'static str,
    pub(super) app: AppIndex,
    pub(super) plan: Option<Box<Plan>>,
    /// The pool (the replicas of one version of the application) to which `tried` and `queued_for` refer.
    pub(super) pool: PoolId,
    pub(super) key: Key,
    /// If the application uses cookie affinity, the cookie that the client sent, or a new cookie if the client sent none.
    pub(super) affinity: Option<Affinity>,
    /// Whether the original client, which may be behind a trusted proxy, uses HTTPS. The field is set only if the application has redirects
    /// or cookie affinity.
    pub(super) is_https: bool,
    /// Whether errors are sent as HTML pages instead of JSON.
    pub(super) prefers_html: bool,
    /// How the request's method affects the framing of the response.
    pub(super) asked: Asked,
    pub(super) version: Version,
    /// Whether another request may follow on the connection.
    pub(super) keep_alive: bool,
    /// Whether the client would mistake a FIN for the normal end of the response. If so, a truncated response must end
    /// with a reset.
    pub(super) fin_hides_truncation: bool,
    pub(super) is_idempotent: bool,
    pub(super) is_grpc: bool,
    /// Whether the connection has not had a request yet.
    pub(super) is_new: bool,
    pub(super) is_event_stream: bool,
    /// Whether the head for the replica has credentials that log in a connection. See `private_upstreams`.
    pub(super) is_connection_login: bool,
    /// The addresses that a trusted proxy has reported for this request, before any header rule. See `private_upstreams`.
    pub(super) forwarded_for: Vec<u8>,
    pub(super) body: Body,
    pub(super) is_chunked: bool,
    /// The trailers received so far after a chunked body.
    pub(super) trailers: Vec<u8>,
    /// Whether part of the body has been forwarded to a replica. The body is not stored, so the request then cannot be retried.
    pub(super) is_body_sent: bool,
    /// The number of body bytes that have been forwarded, over all requests of the connection.
    pub(super) uploaded: u64,
    pub(super) tried: [ReplicaIndex; ATTEMPTS_MAX],
    pub(super) attempts: usize,
    /// A retry avoids the replicas in `tried`, except for this many entries at the start. Those replicas may be chosen again,
    /// for example because they have been replaced since they were tried.
    pub(super) attempts_forgiven: usize,
    pub(super) upstream: Option<ConnId>,
    pub(super) output: Output,
    /// Whether reading is paused. If so, the client's input is left unread until [`Client::resume`] is called.
    pub(super) is_paused: bool,
    /// Whether the client has closed its sending side.
    pub(super) is_read_closed: bool,
    /// The replica in whose queue the request is waiting, if any.
    pub(super) queued_for: Option<ReplicaIndex>,
    /// The number that identifies the request's current queue entry. This client's entries with any other number are stale.
    pub(super) ticket: u64,
    pub(super) received_at: Instant,
    /// When the request was last sent to a replica.
    pub(super) sent_at: Instant,
    /// The access log entry of the request, if it is logged.
    pub(super) log: Option<Box<Entry>>,
    /// When to probe whether the client has disconnected.
    pub(super) probe_at: Option<Instant>,
    /// When the connection opened, or its last request ended.
    pub(super) idle_since: Instant,
    /// If the request has lacked a descriptor, a port or memory, the time until which it may wait for one.
    pub(super) starved_until: Option<Instant>,
    /// When the current phase times out.
    pub(super) deadline: Instant,
    /// Tracks how much of the proxy's output the receiver has read. The receiver is the replica while the request is
    /// sent, and the client while the response is sent.
    pub(super) reading: Reader,
    /// When the timer fires. This is never later than [`Client::expires_at`] or `probe_at`.
    pub(super) timer_at: Option<Instant>,
}

impl Client {
    pub(super) fn new(port: ClientPort, address: ClientAddress, limits: Limits, now: Instant) -> Self {
        Self {
            port,
            address,
            reader: RequestReader::new(limits),
            phase: Phase::Idle,
            is_traffic: port == ClientPort::Traffic,
            buffer: Vec::new(),
            own_request: None,
            change: None,
            user: None,
            allowed_methods: "",
            control_path: "",
            app: AppIndex::DEFAULT,
            plan: None,
            pool: PoolId::DEFAULT,
            key: Key::of_id(0),
            affinity: None,
            is_https: false,
            prefers_html: false,
            asked: Asked::Plain,
            version: Version::Http11,
            keep_alive: true,
            fin_hides_truncation: false,
            is_idempotent: false,
            is_grpc: false,
            is_new: true,
            is_event_stream: false,
            is_connection_login: false,
            forwarded_for: Vec::new(),
            body: Body::new(Framing::None, limits),
            is_chunked: false,
            trailers: Vec::new(),
            is_body_sent: false,
            uploaded: 0,
            tried: [ReplicaIndex(u16::MAX); ATTEMPTS_MAX],
            attempts: 0,
            attempts_forgiven: 0,
            upstream: None,
            output: Output::default(),
            is_paused: false,
            is_read_closed: false,
            queued_for: None,
            ticket: 0,
            received_at: now,
            sent_at: now,
            log: None,
            probe_at: None,
            idle_since: now,
            starved_until: None,
            deadline: now,
            reading: Reader::default(),
            timer_at: None,
        }
    }

    /// Resets the state of the body and of the attempts, for a new request or after an internal redirect.
    #[inline]
    pub(super) fn begin_message(&mut self, head: &RequestHead<'_>, limits: Limits) {
        self.asked = head.asked();
        self.is_idempotent = head.method.is_idempotent() && head.upgrade.is_none();
        self.body = Body::new(head.framing, limits);
        self.is_chunked = head.framing == Framing::Chunked;
        self.is_grpc = self.is_chunked && head.fields.get("content-type").is_some_and(is_grpc);
        self.is_new = false;
        self.is_event_stream = false;
        self.is_body_sent = false;
        self.starved_until = None;
        self.trailers.clear();
        (self.attempts, self.attempts_forgiven) = (0, 0);
        self.buffer.clear();
    }

    /// Records for which visitor a trusted proxy has sent a new request.
    #[inline]
    pub(super) fn record_forwarded_for(&mut self, head: &RequestHead<'_>, source: &ClientIpFrom) {
        self.forwarded_for.clear();
        if self.address.is_trusted {
            let names = ["x-forwarded-for", "forwarded"].into_iter().chain(source.other_header());
            for value in names.flat_map(|name| head.fields.all(name)) {
                self.forwarded_for.extend_from_slice(value);
                self.forwarded_for.push(b',');
            }
        }
    }

    /// Returns the values for the variables in the rules for the response.
    pub(super) fn saved_values(&self) -> &SavedValues {
        self.plan.as_ref().map_or(SavedValues::NONE, |plan| &plan.values)
    }

    /// Returns the replicas that a retry must avoid.
    pub(super) fn tried(&self) -> &[ReplicaIndex] {
        let attempts = self.attempts.min(ATTEMPTS_MAX);
        &self.tried[self.attempts_forgiven.min(attempts)..attempts]
    }

    /// Whether a gRPC call to an HTTP/2 replica is streaming in either direction.
    pub(super) fn is_streaming_call(&self) -> bool {
        self.is_grpc
            && self.upstream.is_some_and(is_stream)
            && (self.phase == Phase::Responding || self.phase == Phase::Sent && !self.body.is_done())
    }

    /// Whether the request is a WebSocket or an event stream, which may never end.
    pub(super) fn has_stream(&self) -> bool {
        self.phase == Phase::Tunnel || (self.is_event_stream && self.upstream.is_some())
    }

    /// Whether a request has begun, and its response has not completely reached the client. This may make a system call.
    pub(super) fn has_open_request(&self, conn: ConnId, cx: &impl Context) -> bool {
        self.phase != Phase::Idle || self.reader.has_begun() || !cx.progress(conn).is_delivered
    }

    pub(super) fn is_waiting(&self, ticket: u64) -> bool {
        self.phase == Phase::Queued && self.ticket == ticket
    }

    /// Whether the client has closed its sending side and all of its input has been read.
    pub(super) fn has_ended(&self) -> bool {
        self.is_read_closed && !self.is_paused
    }

    /// Resumes reading, starting with the buffered input.
    pub(super) fn resume(&mut self, conn: ConnId, cx: &mut impl Context) {
        if core::mem::take(&mut self.is_paused) {
            redeliver_input(conn, cx);
        }
    }

    pub(super) fn trim_buffer(&mut self) {
        if self.buffer.capacity() > BUFFER_KEPT_MAX {
            self.buffer = Vec::new();
        }
    }
}

/// Makes the runtime deliver a connection's unread input again, even if no more arrives. The runtime does this whenever
/// a paused connection is resumed.
pub(super) fn redeliver_input(conn: ConnId, cx: &mut impl Context) {
    cx.pause(conn);
    cx.resume(conn);
}
