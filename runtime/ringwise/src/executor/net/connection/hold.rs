//! Holds back the replies to pipelined requests while their task waits for another core.
//!
//! Each such wait ends the turn. A task that makes one call for each request would therefore send each reply in its own system call, which
//! costs ten times as much as the call. Instead, the output stays in the stream until the task has run out of input.

use super::Connection;
use machine::Context;

/// A send of this size costs little for each reply.
const HELD_BYTES_MAX: usize = 16 * 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hold {
    None,
    /// The connection has output, but no request to apply it.
    Active,
    /// The task has used the stream again, and the connection is still on the list of the held ones.
    Interrupted,
}

impl Connection {
    #[inline]
    pub(in crate::executor::net) fn may_hold_output(&self) -> bool {
        self.has_input()
            && !self.output.is_empty()
            && self.output.has_room(HELD_BYTES_MAX)
            && self.writer.is_none()
            && !self.has_other_changes()
    }

    /// Returns true if the caller must put the connection on its list, and call [`end_hold`](Self::end_hold) later.
    #[inline]
    pub(in crate::executor::net) fn hold_output(&mut self) -> bool {
        std::mem::replace(&mut self.hold, Hold::Active) == Hold::None
    }

    /// Returns whether the output was held. The stream must then request its changes again.
    #[inline]
    pub(in crate::executor::net) fn interrupt_hold(&mut self) -> bool {
        let was_active = self.hold == Hold::Active;
        if was_active {
            self.hold = Hold::Interrupted;
        }
        was_active
    }

    #[inline]
    pub(in crate::executor::net) fn end_hold(&mut self, cx: &mut impl Context) {
        if std::mem::replace(&mut self.hold, Hold::None) == Hold::Active {
            self.apply_changes(cx);
        }
    }
}
