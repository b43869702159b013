//! The state of one connection: what is being read, the order of its responses, and its deadlines.
//!
//! Moving a timer for each request would cost more than the request. So a timer once set stays, and when it is due the true
//! deadline is looked up again.

use crate::limits::Limits;
use crate::request::{REQUESTS_MAX, RequestId, ResponseForm};
use core::time::Duration;
use machine::{ConnId, Context, Instant, NodeId, Progress, Reader, ReplyQueue, User};
use wire::http::{Body, RequestReader};
use wire::websocket::Socket;

#[derive(Debug)]
pub(crate) enum Reading {
    /// Between requests, or within a head.
    Head,
    /// Within a body that is brought whole: nothing of the request is used before it is there.
    Whole(RequestId, Gather),
    /// Within a body that is brought in parts.
    Parts(RequestId, Body),
    /// Within a body that nobody wants.
    Skip(Body),
    /// A WebSocket was asked for and not yet granted; nothing more is read.
    Asked(RequestId),
    /// A WebSocket.
    Socket(Box<Socket>),
    /// It listens to the events of that topic; what it still sends is ignored.
    Stream(u16),
    /// Nothing more is read: the last answer is on its way.
    Nothing,
}

/// How a body that is brought whole is gathered.
#[derive(Debug)]
pub(crate) enum Gather {
    /// It lies behind its head in the input, until so many bytes are there, the head counted.
    Length(usize),
    /// It comes in chunks: how far they were read, and what they hold.
    Chunks { body: Box<Body>, at: usize, plain: Vec<u8> },
}

/// Why a deadline is set, and what happens when it is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeadlineKind {
    /// The next request has not begun: closed without a word.
    Idle,
    /// A head or a body does not come: 408.
    Slow,
    /// The client reads nothing: reset.
    Stall,
    /// A stream or a WebSocket was silent: a sign of life is sent.
    Beat,
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) conn: ConnId,
    pub(crate) node: NodeId,
    /// Who runs the other side, once it was asked.
    user: Option<User>,
    pub(crate) reader: RequestReader,
    pub(crate) pipeline: ReplyQueue,
    pub(crate) reading: Reading,
    /// When the head or body at hand began.
    pub(crate) began: Instant,
    /// Bytes of a body that came, and when the last did. Of one that is brought whole: as far as was looked.
    pub(crate) came: u64,
    pub(crate) came_at: Instant,
    /// When it last was waiting for nothing but a request, or a socket last was heard.
    pub(crate) quiet_since: Instant,
    /// Since when the client reads nothing, though there is no room for more.
    pub(crate) stalled: Option<Instant>,
    /// How fast the client reads.
    pub(crate) takes: Reader,
    /// When its timer is due: never after the true deadline.
    pub(crate) armed: Option<Instant>,
    /// The last sign of life on a stream or a WebSocket.
    pub(crate) beat: Instant,
    /// A ping of ours is not answered.
    pub(crate) is_asked: bool,
    /// The client speaks HTTP/1.0, which has no chunks.
    pub(crate) is_old: bool,
    /// Events missed in a row.
    pub(crate) missed: u32,
    pub(crate) is_paused: bool,
    /// The service has paused the body.
    pub(crate) is_held: bool,
    /// It ends with its last answer.
    pub(crate) is_closing: bool,
}

impl Session {
    pub(crate) fn new(conn: ConnId, node: NodeId, now: Instant, limits: &Limits) -> Self {
        Self {
            conn,
            node,
            user: None,
            reader: RequestReader::new(limits.http),
            pipeline: ReplyQueue::new(),
            reading: Reading::Head,
            began: now,
            came: 0,
            came_at: now,
            quiet_since: now,
            stalled: None,
            takes: Reader::default(),
            armed: None,
            beat: now,
            is_asked: false,
            is_old: false,
            missed: 0,
            is_paused: false,
            is_held: false,
            is_closing: false,
        }
    }

    /// Who runs the other side.
    pub(crate) fn user(&mut self, cx: &impl Context) -> User {
        *self.user.get_or_insert_with(|| cx.user(self.conn))
    }

    /// Reserves the place of a request's response.
    pub(crate) fn reserve(&mut self, manner: ResponseForm) -> RequestId {
        let ticket = self.pipeline.reserve();
        let form = ResponseForm { keeps: manner.keeps && ticket.0 < REQUESTS_MAX, ..manner };
        RequestId { conn: self.conn, ticket, node: self.node, form }
    }

    /// Whether another request may be read now.
    pub(crate) fn may_read(&self, limits: &Limits, cx: &impl Context) -> bool {
        let has_places =
            self.pipeline.len() < limits.places_max && self.pipeline.buffered_bytes() < limits.held_max;
        !self.is_held
            && has_places
            && !matches!(self.reading, Reading::Asked(_))
            && cx.writable_bytes(self.conn) > 0
    }

    /// Whether it is over: the last answer was given.
    pub(crate) fn is_over(&self) -> bool {
        let is_plain = !matches!(self.reading, Reading::Socket(_) | Reading::Stream(_));
        self.is_closing && is_plain && self.pipeline.is_idle()
    }

    /// A deadline is due: who has taken or sent something since the last look is slow, and goes on. Whether what was said
    /// before that look may still wait to be read.
    pub(crate) fn note_progress(&mut self, now: Instant, progress: Progress) -> bool {
        let was_reading = self.takes.reads_until > now;
        let reads_until = self.takes.look(now, progress.taken);
        self.stalled = self.stalled.map(|since| since.max(reads_until));
        let came = progress.unread as u64;
        if matches!(self.reading, Reading::Whole(..)) && came > self.came {
            (self.came, self.came_at) = (came, now);
        }
        was_reading || (!progress.is_delivered && reads_until >= now)
    }

    /// The deadline of what the client is waited for; none while it waits for a response.
    pub(crate) fn deadline(&self, limits: &Limits) -> Option<(Instant, DeadlineKind)> {
        if let Some(since) = self.stalled {
            return Some((since + limits.stall, DeadlineKind::Stall));
        }
        match &self.reading {
            Reading::Head if self.reader.has_begun() => Some((self.began + limits.head, DeadlineKind::Slow)),
            Reading::Head if self.pipeline.is_idle() => {
                Some((self.quiet_since + limits.idle, DeadlineKind::Idle))
            }
            // The service that paused it is slow, not the client.
            Reading::Parts(..) if self.is_held => None,
            Reading::Whole(..) | Reading::Parts(..) | Reading::Skip(_) => {
                let earned = Duration::from_secs(self.came / limits.body_rate.max(1));
                let silent = self.came_at.max(self.began) + limits.body;
                Some(((self.began + limits.body + earned).min(silent), DeadlineKind::Slow))
            }
            Reading::Socket(_) | Reading::Stream(_) => Some((self.beat + limits.beat, DeadlineKind::Beat)),
            Reading::Head | Reading::Asked(_) | Reading::Nothing => None,
        }
    }
}
