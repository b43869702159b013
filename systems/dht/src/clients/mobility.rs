//! The conditions under which a session can move to another core.

use crate::clients::session::Session;

impl Session {
    /// Whether the session could move once its outstanding replies have arrived. A connection gets a new ID when it moves, so nothing else
    /// may refer to the session, and the session must have no other connections.
    pub(crate) fn is_movable(&self) -> bool {
        let is_reading =
            !(self.input.is_paused || self.is_closing || self.input.is_read_closed || self.held.for_access);
        let has_no_transaction = !self.held.by_transaction && self.exec.is_empty();
        let gets_no_pushes = self.wait.is_none() && !self.is_subscribed() && !self.tracking.is_on();
        let has_no_pipes =
            self.pipe.is_none() && self.routing.relay.is_none() && self.routing.declined.is_empty();
        is_reading
            && has_no_transaction
            && gets_no_pushes
            && has_no_pipes
            && self.waiting.is_empty()
            && !self.info.is_pinned
    }
}
