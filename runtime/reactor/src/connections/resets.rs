//! Delivers the remaining input of a connection that its peer has reset, if the service has asked for that.
//!
//! A client that closes without reading answers the first reply with a reset. Its later requests may then still be in our buffers or in
//! the socket, from which Linux lets us read them. The connection therefore stays open, and the reset counts as the end of its input.

use super::connection::{Receive, ResetState};
use super::{Connections, tag};
use crate::context::{CoreContext, PendingEvent};
use crate::io_uring::Op;
use machine::ConnId;
use std::io;

impl Connections {
    /// Stores the number of an error. `EPIPE` replaces no other, because every send returns it once the cause has been reported.
    pub(super) fn record_error(&mut self, id: ConnId, error: &io::Error) {
        if let Some(conn) = self.usable(id)
            && (conn.os_error.is_none() || error.raw_os_error() != Some(libc::EPIPE))
        {
            conn.os_error = error.raw_os_error();
        }
    }

    pub(crate) fn keep_input_after_reset(&mut self, id: ConnId) {
        if let Some(conn) = self.usable(id).filter(|conn| conn.reset == ResetState::Fatal) {
            conn.reset = ResetState::Tolerated;
        }
    }
}

impl<M> CoreContext<M> {
    /// Handles a reset by the peer. Returns false if the caller must end the connection.
    pub(super) fn survive_reset(&mut self, id: ConnId) -> bool {
        let Some(conn) = self.connections.usable(id).filter(|conn| conn.reset != ResetState::Fatal) else {
            return false;
        };
        if std::mem::replace(&mut conn.reset, ResetState::Received) == ResetState::Tolerated {
            self.pending.push_back(PendingEvent::Reset(id));
            // The socket causes no further wake-up, so a multishot receive might never complete. Single receives replace it.
            if matches!(conn.receive, Receive::Anything) {
                conn.receive = Receive::Cancelled;
                self.ring.cancel(tag(Op::Receive, id));
            }
        }
        conn.os_error.get_or_insert(libc::EPIPE);
        conn.output.clear();
        // The next flush reports that the connection is writable again.
        self.mark_dirty(id);
        true
    }
}
