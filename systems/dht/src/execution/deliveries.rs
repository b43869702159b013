//! Holds the replies of commands whose events are on their way to [other shards](crate::broadcast).
//!
//! An event, such as a published message, is sent to other shards only after the writes of its command are committed. A reply that waits
//! for the delivery of the event therefore need not wait for the log separately.

use crate::execution::outbox::Outbox;
use dht_data::protocol::buffer::Buffer;
use machine::CoreId;
use std::collections::VecDeque;

/// Once the undelivered events of a core reach this many bytes, publishers cannot pipeline: each must wait for the reply to one message
/// before its next message is read.
const WINDOW_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Deliveries {
    events: VecDeque<Undelivered>,
    bytes: usize,
    /// Set if the command or transaction that produced the last event in `events` has not added its reply yet.
    pub(super) expects_reply: bool,
}

#[derive(Debug)]
struct Undelivered {
    bytes: usize,
    /// The client's core, and the encoded replies that are sent there once this event is delivered. If a command or transaction produces
    /// several events, only the last event holds the replies.
    replies: Option<(CoreId, Buffer)>,
}

impl Deliveries {
    pub(super) fn add_event(&mut self, bytes: usize) {
        self.events.push_back(Undelivered { bytes, replies: None });
        self.bytes += bytes;
        self.expects_reply = true;
    }

    /// If the command or transaction that has just ended has sent an event to other shards, returns the buffer in which the replies must
    /// wait for that event's delivery.
    #[inline]
    pub(super) fn reply_buffer(&mut self, home: CoreId) -> Option<&mut Buffer> {
        let event = core::mem::take(&mut self.expects_reply).then(|| self.events.back_mut())??;
        Some(&mut event.replies.insert((home, Buffer::default())).1)
    }

    /// Records that the oldest `count` events have been delivered, and sends the replies that were waiting for them.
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

    /// Whether a publisher may pipeline further messages. This is the case while there are undelivered events and their total size is below
    /// `WINDOW_BYTES`.
    pub(crate) fn accepts_pipelining(&self) -> bool {
        (1..WINDOW_BYTES).contains(&self.bytes)
    }
}
