//! Flow control for forwarding one client's requests to other cores: how many requests may be in flight, and which replies must arrive
//! before the next write to the client's connection.
//!
//! The length of a reply is not known when its request is forwarded. So the number of outstanding requests starts small, grows with
//! each reply, and shrinks when a reply is long.

use dht_data::commands::row::{COPIES, Command, FAST, READONLY};

/// The initial window, which is the number of requests that may be outstanding. A command that copies an element into its reply, such as
/// HGET, also narrows a larger window to this size.
const WINDOW_FIRST: usize = 64;
/// A command such as LRANGE or HGETALL narrows the window to this size, because its reply can be as long as a whole collection.
const WINDOW_SLOW: usize = 16;
/// The window is sized so that the outstanding replies total about this many bytes. Blobs do not count, because they share their memory
/// with the stored values.
const WINDOW_BYTES: usize = 8 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Forwarding {
    window: usize,
    /// The number of requests that the current event has forwarded.
    in_event: usize,
    /// The number of replies that must arrive before the next write to the client's connection.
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
        self.expect_reply_to(command);
    }

    /// Narrows the window for a command whose reply may be long.
    #[inline]
    pub(crate) fn expect_reply_to(&mut self, command: &Command) {
        if command.flags & (READONLY | FAST) == READONLY {
            self.window = self.window.min(WINDOW_SLOW);
        } else if command.has(COPIES) {
            self.window = self.window.min(WINDOW_FIRST);
        }
    }

    /// Delays the next write to the client until the requests that this event forwarded have been answered. If a write is already being
    /// delayed, the delay is not extended.
    #[inline]
    pub(super) fn end_reading(&mut self) {
        let forwarded = core::mem::take(&mut self.in_event);
        if self.awaited == 0 {
            self.awaited = forwarded;
        }
    }

    /// Records the arrival of a reply. `bytes` is its length, not counting blobs.
    #[inline]
    pub(crate) fn on_reply(&mut self, bytes: usize) {
        self.awaited = self.awaited.saturating_sub(1);
        self.window += 1;
        self.expect_bytes(bytes);
    }

    /// Narrows the window for replies of this length.
    #[inline]
    pub(crate) fn expect_bytes(&mut self, bytes: usize) {
        if self.window.saturating_mul(bytes) > WINDOW_BYTES {
            self.window = (WINDOW_BYTES / bytes).max(1);
        }
    }

    #[inline]
    pub(super) fn is_awaited(&self) -> bool {
        self.awaited > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dht_data::commands::table;

    #[test]
    fn short_replies_do_not_widen_the_window_for_commands_that_copy_elements() {
        for (name, window) in [("get", 1064), ("hget", 64), ("lmove", 64), ("lrange", 16)] {
            let mut forwarding = Forwarding::default();
            (0..1000).for_each(|_| forwarding.on_reply(5));
            forwarding.on_request(table::find(name.as_bytes()).unwrap());
            assert_eq!(forwarding.window(), window, "{name}");
        }
    }
}
