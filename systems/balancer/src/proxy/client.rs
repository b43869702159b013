//! One client's connection, and the request on it.

use super::forwarded::ClientAddress;
use crate::access_log::Entry;
use crate::balancing::Key;
use crate::message::{Context, ControlAction};
use crate::replica_id::ReplicaIndex;
use machine::{ConnId, Instant, Reader};
use wire::http::{Asked, Body, Framing, Limits, RequestReader, Version};

/// So many replicas are tried for one request.
pub(super) const ATTEMPTS_MAX: usize = 3;

/// Capacity of a buffer that is kept for the next request; a larger one is freed.
const BUFFER_KEPT_MAX: usize = 16 * 1024;

/// To which port a client is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientPort {
    /// Its requests go to replicas.
    Traffic,
    /// Its requests are for the balancer itself.
    Admin,
}

/// How far a client's request is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// There is none, or its head has not arrived whole.
    Idle,
    /// It waits until a replica may take it.
    Queued,
    /// It was sent to a replica, perhaps without the end of its body, and nothing of a response has arrived.
    Sent,
    /// The response is being passed on.
    Responding,
    /// The connection was upgraded: bytes are passed on both ways.
    Tunnel,
    /// It is for the balancer itself, and its body is arriving.
    ReceivingOwn,
    /// It is for the balancer itself, and the response is awaited.
    AwaitingOwn,
}

/// A request to the balancer itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OwnRequest {
    /// One of the control interface.
    Control { action: ControlAction, is_json: bool },
    /// Any other on the admin port.
    Admin { method: Box<str>, target: Box<str> },
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) port: ClientPort,
    pub(super) address: ClientAddress,
    pub(super) reader: RequestReader,
    pub(super) phase: Phase,
    /// Whether the current request is for the replicas. Only such requests appear in the metrics.
    pub(super) is_traffic: bool,
    /// The head that is sent to the replica, stored for a retry; the body of a request to the balancer itself.
    pub(super) buffer: Vec<u8>,
    pub(super) own_request: Option<OwnRequest>,
    /// The methods that the path of such a request has.
    pub(super) allowed_methods: &'static str,
    pub(super) key: Key,
    /// How the request's method frames the response.
    pub(super) asked: Asked,
    pub(super) version: Version,
    /// Whether another request may follow on the connection.
    pub(super) keep_alive: bool,
    /// To a client that gets no more of the response, a FIN would look like its end.
    pub(super) fin_looks_whole: bool,
    pub(super) is_idempotent: bool,
    pub(super) body: Body,
    pub(super) is_chunked: bool,
    /// What has arrived of the trailers behind a chunked body.
    pub(super) trailers: Vec<u8>,
    /// A part of the body was sent to a replica and is not stored here.
    pub(super) is_body_sent: bool,
    pub(super) tried: [ReplicaIndex; ATTEMPTS_MAX],
    pub(super) attempts: usize,
    /// So many of the first attempts no longer count against their replicas, which may have been replaced.
    pub(super) attempts_forgiven: usize,
    pub(super) upstream: Option<ConnId>,
    /// What it sent waits, until [`Client::resume`].
    pub(super) is_paused: bool,
    /// The client will send nothing more.
    pub(super) is_read_closed: bool,
    /// The replica that the request waits for, where it waits for one.
    pub(super) queued_for: Option<ReplicaIndex>,
    /// Names the wait, so that an entry of an earlier one is recognized.
    pub(super) ticket: u64,
    pub(super) received_at: Instant,
    /// What the access log will say of the request, where it gets a line.
    pub(super) log: Option<Box<Entry>>,
    /// When it is to be found out whether the client has hung up.
    pub(super) probe_at: Option<Instant>,
    /// When what is waited for is too late.
    pub(super) deadline: Instant,
    /// The progress of whoever reads what the proxy wrote.
    pub(super) reading: Reader,
    /// When the timer is due: never after the deadline or `probe_at`.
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
            allowed_methods: "",
            key: Key::of_id(0),
            asked: Asked::Plain,
            version: Version::Http11,
            keep_alive: true,
            fin_looks_whole: false,
            is_idempotent: false,
            body: Body::new(Framing::None, limits),
            is_chunked: false,
            trailers: Vec::new(),
            is_body_sent: false,
            tried: [ReplicaIndex(u16::MAX); ATTEMPTS_MAX],
            attempts: 0,
            attempts_forgiven: 0,
            upstream: None,
            is_paused: false,
            is_read_closed: false,
            queued_for: None,
            ticket: 0,
            received_at: now,
            log: None,
            probe_at: None,
            deadline: now,
            reading: Reader::default(),
            timer_at: None,
        }
    }

    /// The replicas that are not tried again.
    pub(super) fn tried(&self) -> &[ReplicaIndex] {
        let attempts = self.attempts.min(ATTEMPTS_MAX);
        &self.tried[self.attempts_forgiven.min(attempts)..attempts]
    }

    pub(super) fn is_waiting(&self, ticket: u64) -> bool {
        self.phase == Phase::Queued && self.ticket == ticket
    }

    /// Whether nothing more will arrive that was not read yet.
    pub(super) fn has_ended(&self) -> bool {
        self.is_read_closed && !self.is_paused
    }

    /// Reads on, beginning with what waits.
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

/// Has what was left unread of a connection's input delivered again, though nothing more arrives: that is done for those that
/// are resumed after a pause.
pub(super) fn redeliver_input(conn: ConnId, cx: &mut impl Context) {
    cx.pause(conn);
    cx.resume(conn);
}
