//! Makes clients wait for a slow disk: writers while the log is seconds behind, and all clients while it is congested.

use super::Clients;
use super::session::Session;
use crate::message::LogState;
use machine::Context;

impl Clients {
    /// Stops or resumes reading. No request is read while the log has too much unwritten data.
    pub(crate) fn set_log_state(&mut self, state: LogState, cx: &mut impl Context) {
        if matches!(core::mem::replace(&mut self.log_state, state), LogState::Behind | LogState::Congested) {
            self.delayed_writers.clear();
            self.resume_all(cx);
        }
    }

    #[inline]
    pub(crate) fn is_log_behind(&self) -> bool {
        self.log_state == LogState::Behind
    }

    /// Stops reading from a client if its next request is a write and the disk is far behind. Returns whether the client must wait.
    pub(crate) fn wait_if_log_is_behind(&mut self, session: &Session, is_write: bool) -> bool {
        let must_wait = is_write && self.is_log_behind() && !session.must_authenticate();
        if must_wait {
            self.delayed_writers.insert(session.conn);
        }
        must_wait
    }

    #[cold]
    pub(super) fn waits_for_log(&self, session: &Session) -> bool {
        self.log_state == LogState::Congested || self.delayed_writers.contains(&session.conn)
    }
}
