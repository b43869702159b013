//! Keeps the replies of each connection in request order, even if some of them are produced later by another core, a
//! timer or a disk write.

use crate::context::Context;
use crate::id::ConnId;
use crate::reply_queue::{Piece, ReplyQueue, Ticket};
use std::collections::BTreeMap;

/// Sends the replies of each connection of a core in request order.
///
/// Reserve a slot in the connection's reply queue when a request arrives, and fill the slot when the reply is ready. The service must pass
/// its `on_read_closed` and `on_shutdown` events to the methods of this type that have the same names, so that a connection is closed only
/// after its last reply.
#[derive(Debug, Default)]
pub struct Replies {
    /// The connections that have unanswered requests.
    open: BTreeMap<ConnId, Open>,
    /// The ticket number at which a newly created reply queue starts. A connection's queue is dropped whenever it has
    /// no pending replies, and is created again for the next request. This counter ensures that the new queue does not
    /// reuse the tickets of the old queue. A duplicate reply to an old request therefore matches no slot and is
    /// ignored.
    next: u64,
    is_shutting_down: bool,
}

#[derive(Debug)]
struct Open {
    queue: ReplyQueue,
    /// Whether to close the connection after its last pending reply.
    close_when_idle: bool,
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

    /// Reserves a slot for the reply to a new request, and returns a ticket that identifies the slot. The ticket and the connection's id
    /// can be sent to other cores.
    pub fn reserve(&mut self, conn: ConnId) -> Ticket {
        let (next, close_when_idle) = (self.next, self.is_shutting_down);
        let open = self.open.entry(conn);
        open.or_insert_with(|| Open { queue: ReplyQueue::beginning_at(next), close_when_idle })
            .queue
            .reserve()
    }

    /// Fills a slot. The reply is sent once all earlier slots are filled, or dropped if the connection has ended.
    pub fn reply(&mut self, conn: ConnId, ticket: Ticket, bytes: &[u8], cx: &mut impl Context) {
        let Some(open) = self.open.get_mut(&conn) else { return };
        open.queue.reply(ticket, bytes, conn, cx);
        if open.queue.is_idle() {
            let close_when_idle = open.close_when_idle;
            self.next = self.next.max(open.queue.next_ticket());
            self.open.remove(&conn);
            if close_when_idle {
                cx.close(conn);
            }
            self.end_if_done(cx);
        }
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
        for conn in cx.connections() {
            if let Some(open) = self.open.get_mut(&conn) {
                open.close_when_idle = true;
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
