//! The order of replies: every client gets them in the order of its requests, even if a later reply is ready first.
//!
//! The replies of one event are appended to one buffer, which is written once. A reply that must wait for earlier ones is moved from there
//! to the session's [`ReplyQueue`](machine::ReplyQueue).
//!
//! Sending to a socket costs far more than passing a message between cores. So if some requests of a pipeline were forwarded to other
//! cores, the replies to earlier requests are withheld until the forwarded requests have been answered. All of these replies are then sent
//! together.

use crate::clients::session::Session;
use dht_data::protocol::buffer::{Buffer, Mark};
use machine::{Context, Piece, Ticket};

/// The capacity, in bytes, that the buffer keeps between events.
const CAPACITY_MAX: usize = 1024 * 1024;
/// Once the withheld replies reach this many bytes, they are sent without waiting for forwarded requests.
const WITHHELD_MAX: usize = 16 * 1024;

/// A buffer for one event's replies. It keeps only the replies that can be sent immediately, because no earlier reply is missing.
#[derive(Debug, Default)]
pub(crate) struct ReplyWriter {
    pub(crate) buffer: Buffer,
    /// The number of reply bytes that the current event may write.
    room: usize,
}

impl ReplyWriter {
    #[inline]
    pub(super) fn begin_event(&mut self, room: usize) {
        self.room = room;
    }

    /// Whether this event has written as much as it may.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.buffer.len() >= self.room
    }

    /// Queues the reply that starts at `start` in the buffer, if earlier replies of the session are still missing.
    #[inline]
    pub(crate) fn keep_order(&mut self, session: &mut Session, start: Mark) {
        if !session.replies.is_idle() {
            let mut unreachable = |_: Piece<'_>| unreachable!("an earlier reply is missing");
            session.waiting.expect(self.buffer.continuations(start, self.buffer.end()));
            self.buffer
                .pieces(start, self.buffer.end(), |piece| session.replies.reply_now(piece, &mut unreachable));
            self.buffer.truncate(start);
        }
    }

    /// Fills the place that `ticket` has reserved in the reply queue. The reply's bytes are between two marks of `source`.
    #[inline]
    pub(crate) fn complete(
        &mut self,
        session: &mut Session,
        ticket: Ticket,
        source: &Buffer,
        start: Mark,
        end: Mark,
    ) {
        session.waiting.expect(source.continuations(start, end));
        let mut release = |piece: Piece<'_>| self.buffer.push(piece);
        source.pieces(start, end, |piece| session.replies.part(ticket, piece, &mut release));
        session.replies.complete(ticket, &mut release);
    }

    #[inline]
    pub(super) fn end_event(&mut self, session: &mut Session, cx: &mut impl Context) {
        let Session { conn, replies, waiting, withheld, .. } = session;
        let is_short = withheld.len() + self.buffer.len() < WITHHELD_MAX && self.buffer.end().blobs == 0;
        if session.forwarding.is_awaited() && !replies.is_idle() && is_short {
            withheld.append(&mut self.buffer.bytes);
            return;
        }
        if !withheld.is_empty() {
            waiting.send(*conn, Piece::Bytes(withheld), cx);
            withheld.clear();
            withheld.shrink_to(512);
        }
        if !self.buffer.is_empty() {
            waiting.expect(self.buffer.continuations(Mark::default(), self.buffer.end()));
            self.buffer.pieces(Mark::default(), self.buffer.end(), |piece| waiting.send(*conn, piece, cx));
            self.buffer.truncate(Mark::default());
            self.buffer.bytes.shrink_to(CAPACITY_MAX);
        }
    }
}
