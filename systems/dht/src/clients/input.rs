//! How far a client's input has been read, and the reasons for which its next request must wait.

use machine::Instant;

#[derive(Debug, Default)]
pub(crate) struct InputState {
    /// Reading is paused because too much is outstanding.
    pub(super) is_paused: bool,
    /// The input may contain complete requests that were not read because the session was blocked. The runtime delivers them again when the
    /// connection is resumed, even if the client has shut down its write side.
    pub(super) has_unread: bool,
    /// During an event, the size of its input in bytes. Between events, the number of bytes that the previous event left unread.
    pub(super) unread: usize,
    /// Bytes that are still to be read after the shutdown has begun.
    unread_at_shutdown: usize,
    /// The client will send nothing more.
    pub(super) is_read_closed: bool,
    /// The client has reset the connection. More of its input may still be delivered.
    pub(super) is_reset: bool,
}

impl InputState {
    #[inline]
    pub(super) fn begin_event(&mut self, bytes: usize) {
        (self.unread, self.has_unread) = (bytes, false);
    }

    #[inline]
    pub(super) fn end_event(&mut self, before: usize, unread: usize) {
        self.unread = unread;
        // Unless the session was blocked, the remaining bytes are an incomplete request, for which a shutdown does not wait.
        let left = self.unread_at_shutdown.saturating_sub(before - unread);
        self.unread_at_shutdown = if self.has_unread { left } else { 0 };
    }

    /// Records how much input was left unread because the session was blocked, so that this input is still read during the shutdown. Later
    /// input is read only if it arrives together with the last of those bytes.
    pub(super) fn begin_shutdown(&mut self) {
        self.unread_at_shutdown = if self.has_unread { self.unread } else { 0 };
    }

    /// Whether the client has closed the connection or its write side, so that none of its commands may stay blocked.
    pub(crate) fn has_left(&self) -> bool {
        self.is_read_closed || self.is_reset
    }

    /// During a shutdown, whether all input from before it has been read.
    pub(super) fn is_drained(&self) -> bool {
        self.unread_at_shutdown == 0
    }
}

/// The reasons for which a client's next request is held back. Several can apply at once.
#[derive(Debug, Default)]
pub(crate) struct Held {
    /// One of the client's transactions, runs or blocking commands is in progress. No request is read, because it could overtake that one.
    pub(crate) by_transaction: bool,
    /// No request is read until all outstanding replies have arrived. This is set after a request such as SAVE or CONFIG SET, which the
    /// client's next request must not overtake.
    pub(crate) at_barrier: bool,
    /// The next request waits until this node may serve it, or until it can be forwarded to the leader.
    pub(crate) for_access: bool,
    /// The time at which the client's requests began to wait for a leader or a lease.
    pub(crate) unserved_since: Option<Instant>,
}

impl Held {
    #[inline]
    pub(super) fn is_any(&self) -> bool {
        self.by_transaction || self.at_barrier || self.for_access
    }
}
