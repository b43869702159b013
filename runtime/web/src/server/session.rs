//! The state of one connection: what is being read, the order of its responses, and its deadlines.
//!
//! Every request postpones the connection's deadline, but resetting a timer each time would cost more than handling the
//! request. The timer therefore keeps its earlier time. When it fires, the server computes the actual deadline and sets
//! the timer again if that deadline has not passed.

use crate::limits::Limits;
use crate::request::{REQUESTS_MAX, RequestId, ResponseForm};
use core::time::Duration;
use machine::{ConnId, Context, Instant, NodeId, Progress, Reader, ReplyQueue, Ticket, User};
use std::net::IpAddr;
use wire::http::{Body, RequestReader};
use wire::websocket::Socket;

/// The progress of a client whose output buffer is full is polled this many times within the stall timeout. The timeout starts
/// at the poll that last saw progress, so it can be late by one interval.
const STALL_CHECKS: u32 = 12;

#[derive(Debug)]
pub(crate) enum Reading {
    /// Between requests, or within a head.
    Head,
    /// Buffering a body that is delivered whole. No byte of the request is consumed until it is complete.
    Whole(RequestId, BufferedBody),
    /// Streaming a body in parts.
    Parts(RequestId, Body),
    /// Discarding an unwanted body.
    Skip(Body),
    /// Waiting for the service to accept or refuse a WebSocket upgrade. Reading is paused.
    Upgrading(RequestId),
    /// A WebSocket.
    Socket(Box<Socket>),
    /// Sending the event stream of this topic. Further input is ignored.
    Stream(u16),
    /// Waiting to send the last response. Further input is ignored.
    Nothing,
}

/// The state of a body that is being buffered.
#[derive(Debug)]
pub(crate) enum BufferedBody {
    /// The body follows its head in the input. The value is their combined length in bytes.
    Length(usize),
    /// The body is chunked. The input has been decoded up to the offset `at`.
    Chunks { body: Box<Body>, at: usize, decoded: Vec<u8> },
}

/// The kind of a connection's timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadlineKind {
    /// The next request has not started. The connection is closed without a response.
    Idle,
    /// A head or a body is arriving too slowly. The client gets status 408.
    Slow,
    /// The client has stopped reading. The connection is reset.
    Stall,
    /// An event stream or a WebSocket is idle. A heartbeat is sent.
    Heartbeat,
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) conn: ConnId,
    pub(crate) node: NodeId,
    /// The client's address, if the service has provided it.
    pub(crate) from: Option<IpAddr>,
    /// The local user who runs the client process, cached after the first lookup.
    user: Option<User>,
    pub(crate) reader: RequestReader,
    pub(crate) replies: ReplyQueue,
    pub(crate) reading: Reading,
    /// The head of a request that the service has not received, if the server records its own answers.
    pub(crate) undelivered: Option<(Ticket, Box<[u8]>)>,
    /// The time at which the current head or body started.
    pub(crate) began: Instant,
    /// The number of body bytes received. For a buffered body, this field and `received_at` are updated only when the
    /// timer expires.
    pub(crate) received: u64,
    pub(crate) received_at: Instant,
    /// The start of the idle timeout. This is when the last response was completed or, before the first response, when
    /// the connection was accepted.
    pub(crate) idle_since: Instant,
    /// The start of the stall timeout. It is set only while the output buffer is full.
    pub(crate) stalled: Option<Instant>,
    /// Estimates how long the client needs to read its output.
    pub(crate) read_estimate: Reader,
    /// The time for which the timer is set, which is never later than the actual deadline.
    pub(crate) armed: Option<Instant>,
    /// The start of the current heartbeat interval of an event stream or a WebSocket, or the last write of a streamed body.
    pub(crate) heartbeat_at: Instant,
    /// Whether a ping is unanswered.
    pub(crate) awaits_pong: bool,
    /// Whether the client uses HTTP/1.0, which has no chunked encoding.
    pub(crate) is_http10: bool,
    /// The number of consecutive events that the client of an event stream has missed.
    pub(crate) missed: u32,
    pub(crate) is_paused: bool,
    /// Whether the connection was paused while some of its input was unconsumed. That input is delivered again when
    /// reading resumes.
    pub(crate) has_unread_input: bool,
    /// Whether the client closed its sending side while there was still unread input. The close is handled after that
    /// input has been read.
    pub(crate) is_end_deferred: bool,
    /// Whether the service has paused the reading of the request body.
    pub(crate) is_body_paused: bool,
    /// Whether the connection closes after its last pending response.
    pub(crate) is_closing: bool,
    /// Whether the client has closed its sending side.
    pub(crate) is_read_closed: bool,
    /// The number of unfinished [`OpenStream`](crate::OpenStream)s.
    pub(crate) streams: u32,
    /// An upper estimate of the received bytes of an incomplete WebSocket message.
    pub(crate) message_bytes: usize,
    /// The bytes that are charged to the runtime's buffer budget.
    charged: usize,
}

impl Session {
    pub(crate) fn new(conn: ConnId, node: NodeId, now: Instant, limits: &Limits) -> Self {
        Self {
            conn,
            node,
            from: None,
            user: None,
            reader: RequestReader::new(limits.http),
            replies: ReplyQueue::new(),
            reading: Reading::Head,
            undelivered: None,
            began: now,
            received: 0,
            received_at: now,
            idle_since: now,
            stalled: None,
            read_estimate: Reader::default(),
            armed: None,
            heartbeat_at: now,
            awaits_pong: false,
            is_http10: false,
            missed: 0,
            is_paused: false,
            has_unread_input: false,
            is_end_deferred: false,
            is_body_paused: false,
            is_closing: false,
            is_read_closed: false,
            streams: 0,
            message_bytes: 0,
            charged: 0,
        }
    }

    /// Returns the user who runs the client process.
    pub(crate) fn user(&mut self, cx: &impl Context) -> User {
        *self.user.get_or_insert_with(|| cx.user(self.conn))
    }

    /// Reserves a place in `replies` for a request's response.
    pub(crate) fn reserve(&mut self, form: ResponseForm) -> RequestId {
        let ticket = self.replies.reserve();
        let form = ResponseForm { keep_alive: form.keep_alive && ticket.0 < REQUESTS_MAX, ..form };
        RequestId { conn: self.conn, ticket, node: self.node, form }
    }

    /// Whether more input may be read now.
    pub(crate) fn may_read(&self, limits: &Limits, cx: &impl Context) -> bool {
        let has_capacity =
            self.replies.len() < limits.places_max && self.replies.buffered_bytes() < limits.held_max;
        // The limits apply only to further requests. A request whose body or event stream is in progress already has its place.
        !self.is_body_paused
            && (has_capacity || matches!(self.reading, Reading::Parts(..) | Reading::Stream(_)))
            && !matches!(self.reading, Reading::Upgrading(_))
            && cx.writable_bytes(self.conn) > 0
    }

    /// Returns whether the connection is closing and its last response has been written.
    pub(crate) fn is_over(&self) -> bool {
        let is_plain = !matches!(self.reading, Reading::Socket(_) | Reading::Stream(_));
        self.is_closing && is_plain && self.replies.is_idle()
    }

    /// Extends the timeouts if the client has read or sent anything since the last check. Returns whether the client
    /// may still be busy reading earlier output.
    pub(crate) fn note_progress(&mut self, now: Instant, progress: Progress) -> bool {
        let was_reading = self.read_estimate.reads_until > now;
        let reads_until = self.read_estimate.look(now, progress.taken);
        self.stalled = self.stalled.map(|since| since.max(reads_until));
        let received = progress.unread as u64;
        if matches!(self.reading, Reading::Whole(..)) && received > self.received {
            (self.received, self.received_at) = (received, now);
        }
        was_reading || (!progress.is_delivered && reads_until >= now)
    }

    /// Charges the buffers that the runtime cannot see to its budget.
    pub(crate) fn update_charge(&mut self, cx: &mut impl Context) {
        let decoded = match &self.reading {
            Reading::Whole(_, BufferedBody::Chunks { decoded, .. }) => decoded.len(),
            _ => 0,
        };
        let bytes = self.replies.buffered_bytes() + decoded + self.message_bytes;
        if bytes != self.charged {
            cx.charge_buffers(self.conn, core::mem::replace(&mut self.charged, bytes), bytes);
        }
    }

    /// Returns when the connection's timer must fire next.
    pub(crate) fn next_check(&self, limits: &Limits, now: Instant) -> Option<Instant> {
        let (at, kind) = self.deadline(limits)?;
        Some(if kind == DeadlineKind::Stall { at.min(now + limits.stall / STALL_CHECKS) } else { at })
    }

    /// Returns the deadline for the client's next action, or `None` if the client is waiting for the service.
    pub(crate) fn deadline(&self, limits: &Limits) -> Option<(Instant, DeadlineKind)> {
        if let Some(since) = self.stalled {
            return Some((since + limits.stall, DeadlineKind::Stall));
        }
        match &self.reading {
            Reading::Head if self.reader.has_begun() => Some((self.began + limits.head, DeadlineKind::Slow)),
            Reading::Head if self.replies.is_idle() => {
                Some((self.idle_since + limits.idle, DeadlineKind::Idle))
            }
            // The service has paused the body, so the client is not at fault.
            Reading::Parts(..) if self.is_body_paused => None,
            Reading::Whole(..) | Reading::Parts(..) | Reading::Skip(_) => {
                let extension = Duration::from_secs(self.received / limits.body_rate.max(1));
                let pause_deadline = self.received_at.max(self.began) + limits.body;
                Some(((self.began + limits.body + extension).min(pause_deadline), DeadlineKind::Slow))
            }
            Reading::Socket(_) | Reading::Stream(_) => {
                Some((self.heartbeat_at + limits.beat, DeadlineKind::Heartbeat))
            }
            // Only a write can show whether this client is still reading, so its stream must not stay silent forever.
            Reading::Head | Reading::Nothing if self.streams > 0 && self.is_read_closed => {
                Some((self.heartbeat_at + limits.idle, DeadlineKind::Idle))
            }
            Reading::Head | Reading::Upgrading(_) | Reading::Nothing => None,
        }
    }
}
