//! The requests of one client that other cores execute: how many may be under way, and which ones its next send waits for.
//!
//! The length of a reply is not known when its request is forwarded. So the number of outstanding requests starts small, grows with
//! each reply, and shrinks when a reply is long.

use crate::commands::row::{Command, FAST, READONLY};

/// The requests that a new connection may have outstanding.
const WINDOW_FIRST: usize = 64;
/// The same after a command such as LRANGE or HGETALL, whose reply can be as long as a whole collection.
const WINDOW_SLOW: usize = 16;
/// The window aims at this many bytes of outstanding replies. Blobs are shared with the table, so they do not count.
const WINDOW_BYTES: usize = 8 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Forwarding {
    window: usize,
    /// The requests that the current event has forwarded.
    in_event: usize,
    /// The replies that must arrive before the next send.
    awaited: usize,
}

impl Default for Forwarding {
    fn default() -> Self {
        Self { window: WINDOW_FIRST, in_event: 0, awaited: 0 }
    }
}

impl Forwarding {
    /// The number of requests that may wait for a reply.
    #[inline]
    pub(super) fn window(&self) -> usize {
        self.window
    }

    #[inline]
    pub(crate) fn on_request(&mut self, command: &Command) {
        self.in_event += 1;
        if command.flags & (READONLY | FAST) == READONLY {
            self.window = self.window.min(WINDOW_SLOW);
        }
    }

    /// Later requests never prolong a wait that has begun.
    #[inline]
    pub(super) fn end_reading(&mut self) {
        let forwarded = core::mem::take(&mut self.in_event);
        if self.awaited == 0 {
            self.awaited = forwarded;
        }
    }

    /// A reply with this many copied bytes has arrived.
    #[inline]
    pub(crate) fn on_reply(&mut self, bytes: usize) {
        self.awaited = self.awaited.saturating_sub(1);
        self.window += 1;
        if self.window.saturating_mul(bytes) > WINDOW_BYTES {
            self.window = (WINDOW_BYTES / bytes).max(1);
        }
    }

    #[inline]
    pub(super) fn is_awaited(&self) -> bool {
        self.awaited > 0
    }
}
