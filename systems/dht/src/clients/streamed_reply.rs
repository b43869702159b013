//! A reply that is produced in parts, as fast as the client reads it. It is the last reply on its connection.

use super::Clients;
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::reply::ReplyTo;
use machine::{ConnId, Context, Piece};

impl Clients {
    pub(crate) fn is_connected(&self, conn: ConnId) -> bool {
        self.sessions.get(conn).is_some()
    }

    /// Whether a client's connection has room for another part. If it has no room, the runtime calls the service's `on_writable` once there
    /// is room again.
    pub(crate) fn has_room(&self, conn: ConnId, cx: &impl Context) -> bool {
        self.sessions.get(conn).is_some_and(|session| session.waiting.is_empty())
            && cx.writable_bytes(conn) > 0
    }

    /// Sends parts of a reply, unless the client has disconnected. No earlier reply may be outstanding.
    pub(crate) fn send_parts(
        &mut self,
        to: ReplyTo,
        parts: impl IntoIterator<Item = Vec<u8>>,
        cx: &mut impl Context,
    ) {
        let Some(mut session) = self.sessions.take(to.conn) else { return };
        for part in parts.into_iter().filter(|part| !part.is_empty()) {
            session
                .replies
                .part(to.ticket, Piece::Blob(part.into()), &mut |piece| self.writer.buffer.push(piece));
        }
        self.release(session, cx);
    }

    /// Sends bytes that are no reply, such as the stream for a replica, unless the client has disconnected.
    pub(crate) fn send_raw<'a>(
        &mut self,
        conn: ConnId,
        pieces: impl IntoIterator<Item = Piece<'a>>,
        cx: &mut impl Context,
    ) {
        let Some(mut session) = self.sessions.take(conn) else { return };
        pieces.into_iter().for_each(|piece| self.reply_raw(&mut session, piece));
        self.release(session, cx);
    }

    /// Completes the reply, and closes the connection once the client has read it.
    pub(crate) fn end_parts(&mut self, to: ReplyTo, cx: &mut impl Context) {
        let Some(mut session) = self.sessions.take(to.conn) else { return };
        session.is_closing = true;
        self.writer.complete(&mut session, to.ticket, &Buffer::default(), Mark::default(), Mark::default());
        self.release(session, cx);
    }

    /// Resets the connection, so that the client cannot mistake an incomplete reply for a complete one.
    pub(crate) fn abort(&mut self, conn: ConnId, cx: &mut impl Context) {
        if let Some(session) = self.sessions.take(conn) {
            cx.abort(conn);
            self.sessions.remove(session);
        }
    }
}
