//! Holds the replies of commands whose events are on their way to [other shards](crate::broadcast).
//!
//! An event leaves only when its command's writes are committed, so such a reply need not wait for the log as well.

use crate::execution::outbox::Outbox;
use crate::protocol::buffer::Buffer;
use machine::CoreId;
use std::collections::VecDeque;

/// While this many bytes of a core's events are undelivered, each publisher may have only one message outstanding.
const WINDOW_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    events: VecDeque<Undelivered>,
    bytes: usize,
    /// The last event belongs to an execution whose reply has not been added yet.
    pub(super) expects_reply: bool,
}

#[derive(Debug)]
struct Undelivered {
    bytes: usize,
    /// The client's core and its encoded replies, if this is the last event of an execution.
    replies: Option<(CoreId, Buffer)>,
}

impl Deliveries {
    pub(super) fn add_event(&mut self, bytes: usize) {
        self.events.push_back(Undelivered { bytes, replies: None });
        self.bytes += bytes;
        self.expects_reply = true;
    }

    /// Returns the buffer for the replies of the execution that has just ended, if it has sent an event.
    #[inline]
    pub(super) fn reply_buffer(&mut self, home: CoreId) -> Option<&mut Buffer> {
        let event = core::mem::take(&mut self.expects_reply).then(|| self.events.back_mut())??;
        Some(&mut event.replies.insert((home, Buffer::default())).1)
    }

    /// Releases the replies that wait for the next `count` events.
    pub(super) fn confirm(&mut self, count: u64, outbox: &mut Outbox) {
        for event in self.events.drain(..count as usize) {
            self.bytes -= event.bytes;
            if let Some((home, mut replies)) = event.replies {
                replies.move_tail(Default::default(), outbox.replies(home));
            }
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.events.is_empty()
    }

    /// Whether events are under way, and further messages may be pipelined behind them.
    pub(crate) fn accepts_pipelining(&self) -> bool {
        (1..WINDOW_BYTES).contains(&self.bytes)
    }
}
