//! Keeps the replies of each connection in request order, even if some of them are produced later by another core, a
//! timer or a disk write.
//!
//! The size of a reply is unknown until it arrives. Each connection therefore has a window, which is the number of its requests that may be
//! in flight. The window grows by one with each short reply, and shrinks at once after a long one.

use crate::context::Context;
use crate::id::ConnId;
use crate::input::Input;
use crate::reply_queue::{Piece, ReplyQueue, Ticket};
use std::collections::{BTreeMap, BTreeSet};

/// The first window admits a common pipeline without a pause.
const WINDOW_FIRST: usize = 16;
/// The largest window. It bounds the memory if long replies follow short ones.
const WINDOW_MAX: usize = 128;
/// A window's replies have at most this many bytes, if each is as long as the latest one.
const WINDOW_BYTES: usize = 256 * 1024;

/// Sends the replies of each connection of a core in request order.
///
/// Read each request with [`next_request`](Self::next_request), which bounds the replies in flight. Reserve a slot for its reply, and fill
/// the slot when the reply is ready. The service must pass its `on_writable`, `on_read_closed` and `on_shutdown` events to the methods of
/// this type that have the same names.
#[derive(Debug, Default)]
pub struct Replies {
    /// The connections that have unanswered or unread requests.
    open: BTreeMap<ConnId, Open>,
    /// The ticket number at which a newly created reply queue starts. A connection's queue is dropped whenever it has
    /// no pending replies, and is created again for the next request. This counter ensures that the new queue does not
    /// reuse the tickets of the old queue. A duplicate reply to an old request therefore matches no slot and is
    /// ignored.
    next: u64,
    is_shutting_down: bool,
    /// The length of `open` at which the connections that have ended while they were paused are removed.
    sweep_at: usize,
}

#[derive(Debug)]
struct Open {
    queue: ReplyQueue,
    /// Whether to close the connection after its last pending reply.
    close_when_idle: bool,
    window: usize,
    backlog: Backlog,
}

/// Whether [`Replies::next_request`] has left requests in a connection's input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backlog {
    None,
    Paused,
    /// The runtime delivers the requests again.
    Resumed,
}

impl Replies {
    /// Creates an instance with no pending replies.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of a connection's requests whose replies have not been sent yet.
    #[must_use]
    pub fn waiting(&self, conn: ConnId) -> usize {
        self.open.get(&conn).map_or(0, |open| open.queue.len())
    }

    /// Takes the next request from `input` with `parse`, such as [`Input::line`] or `|input| input.frame(1024).transpose()`. Call this method
    /// in `on_bytes` until it returns `None`.
    ///
    /// While the connection's output is full or too many of its replies are pending, this method pauses the connection and returns `None`.
    /// The service **must** forward [`on_writable`](Self::on_writable), or a slow client stays paused. A reply must not wait for a later
    /// request of the same connection.
    ///
    /// A connection may have 16 pending replies at first. That number then varies between 1 and 128, so that they have about 256 KiB.
    pub fn next_request<'i, T>(
        &mut self,
        conn: ConnId,
        input: &mut Input<'i>,
        parse: impl FnOnce(&mut Input<'i>) -> Option<T>,
        cx: &mut impl Context,
    ) -> Option<T> {
        let open = self.open.get_mut(&conn);
        if self.is_shutting_down || open.as_ref().is_some_and(|open| open.backlog == Backlog::Paused) {
            return None;
        }
        let is_full = open.as_ref().is_some_and(|open| open.queue.len() >= open.window);
        if !input.bytes().is_empty() && (is_full || cx.writable_bytes(conn) == 0) {
            self.pause(conn, cx);
            return None;
        }
        let request = parse(input);
        if request.is_none()
            && let Some(open) = open.filter(|open| open.backlog == Backlog::Resumed)
        {
            open.backlog = Backlog::None;
            self.advance(conn, cx);
        }
        request
    }

    /// Reserves a slot for the reply to a new request, and returns a ticket that identifies the slot. The ticket and the connection's id
    /// can be sent to other cores.
    pub fn reserve(&mut self, conn: ConnId) -> Ticket {
        self.entry(conn).queue.reserve()
    }

    /// Fills a slot. The reply is sent once all earlier slots are filled, or dropped if the connection has ended.
    pub fn reply(&mut self, conn: ConnId, ticket: Ticket, bytes: &[u8], cx: &mut impl Context) {
        let Some(open) = self.open.get_mut(&conn) else { return };
        open.queue.reply(ticket, bytes, conn, cx);
        open.window = (WINDOW_BYTES / bytes.len().max(1)).clamp(1, WINDOW_MAX).min(open.window + 1);
        self.advance(conn, cx);
    }

    /// Resumes a connection that [`next_request`](Self::next_request) has paused because its output was full.
    pub fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.advance(conn, cx);
    }

    /// Handles the end of a connection's input. The connection is closed after its last reply.
    pub fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        match self.open.get_mut(&conn) {
            Some(open) => open.close_when_idle = true,
            None => cx.close(conn),
        }
    }

    /// Starts a graceful shutdown. The core reports completion once all pending requests have been answered.
    pub fn on_shutdown(&mut self, cx: &mut impl Context) {
        self.is_shutting_down = true;
        self.open.retain(|_, open| !open.queue.is_idle());
        for conn in cx.connections() {
            if let Some(open) = self.open.get_mut(&conn) {
                open.close_when_idle = true;
                open.backlog = Backlog::None;
                cx.pause(conn);
            } else {
                cx.close(conn);
            }
        }
        // Forget the pending replies of connections that have already ended, so that the shutdown does not wait for
        // them.
        let connections = cx.connections();
        self.open.retain(|conn, _| connections.contains(conn));
        self.end_if_done(cx);
    }

    fn entry(&mut self, conn: ConnId) -> &mut Open {
        self.open.entry(conn).or_insert_with(|| Open {
            queue: ReplyQueue::beginning_at(self.next),
            close_when_idle: self.is_shutting_down,
            window: WINDOW_FIRST,
            backlog: Backlog::None,
        })
    }

    fn pause(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.entry(conn).backlog = Backlog::Paused;
        cx.pause(conn);
        if self.open.len() >= self.sweep_at {
            let connections = BTreeSet::from_iter(cx.connections());
            self.open.retain(|conn, _| connections.contains(conn));
            self.sweep_at = 2 * connections.len();
        }
    }

    /// Resumes a connection that has room again, and releases one that has no more requests.
    fn advance(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(open) = self.open.get_mut(&conn) else { return };
        match open.backlog {
            Backlog::Paused if open.queue.len() <= open.window / 2 && cx.writable_bytes(conn) > 0 => {
                open.backlog = Backlog::Resumed;
                cx.resume(conn);
            }
            Backlog::None if open.queue.is_idle() => {
                if open.close_when_idle {
                    cx.close(conn);
                }
                self.next = self.next.max(open.queue.next_ticket());
                self.open.remove(&conn);
                self.end_if_done(cx);
            }
            Backlog::None | Backlog::Paused | Backlog::Resumed => {}
        }
    }

    fn end_if_done(&self, cx: &mut impl Context) {
        if self.is_shutting_down && self.open.is_empty() {
            cx.shutdown_complete();
        }
    }
}

impl ReplyQueue {
    /// Completes a reserved slot with `bytes`, which are written to `conn` once all earlier slots are complete.
    pub fn reply(&mut self, ticket: Ticket, bytes: &[u8], conn: ConnId, cx: &mut impl Context) {
        self.complete_with(ticket, Piece::Bytes(bytes), &mut |piece| cx.write_piece(conn, piece));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Key;

    #[test]
    fn tickets_are_not_reused() {
        let conn = ConnId(Key { index: 1, generation: 1 });
        let mut replies = Replies::new();
        let first = replies.reserve(conn);
        let open = replies.open.get_mut(&conn).expect("the connection has a pending reply");
        open.queue.complete(first, &mut |_| {});
        replies.next = open.queue.next_ticket();
        replies.open.remove(&conn);
        assert_ne!(replies.reserve(conn), first);
    }
}
