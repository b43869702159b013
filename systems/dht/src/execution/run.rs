//! A *run* is a sequence of one client's pipelined requests that cannot be executed at once on the client's core.
//!
//! Redis executes a pipeline in order. If its requests went to their cores in parallel, other clients could see a later write without an
//! earlier one, and so could the log. A request therefore starts only after the previous one has been *executed*. It does not wait until
//! that request is durable, so a pipeline still shares its syncs. The client's core reads no further request until the run has ended.
//!
//! A run *hops*: each core executes the requests at the front whose keys it owns, and passes the rest to the owner of the next key. That
//! takes no locks, and at most one message for each request. A core publishes its effects together with the hop, so they precede the
//! effects of the next core in the log.
//!
//! A run can also *borrow* keys, by means of a [transaction](super::transaction), which then passes the rest of the run on. It borrows the
//! keys of one request if they are locked or on several cores. It borrows the keys of all requests if hopping would take too long.

use crate::execution::generations::Generation;
use dht_data::commands::request;
use dht_data::protocol::buffer::{Buffer, Mark};
use machine::{CoreId, Instant, Now};
use state::Slot;

/// A run may always take this many hops, so that the short pipelines of many clients never wait for each other's locks.
const HOPS_FREE: usize = 16;
/// The messages that a transaction exchanges with each core whose keys it [claims](super::claims).
const MESSAGES_PER_STOP: usize = 3;

#[derive(Debug)]
pub(crate) struct Run {
    /// The core to which the client is connected.
    pub(super) home: CoreId,
    /// Encoded [requests](dht_data::commands::request).
    pub(super) requests: Buffer,
    /// The start of the requests that have not been executed yet.
    pub(super) position: Mark,
    /// The encoded [replies](super::replies) so far, except for those that wait for the log. They travel with the run, so that the
    /// client's core gets them in one message.
    pub(super) replies: Buffer,
    pub(super) began_at: Instant,
    /// The clocks of the previous core. The time must not go back between two requests.
    pub(super) now: Now,
    /// The [generation](super::generations) of the client's core in which the run began.
    pub(super) generation: Option<Generation>,
}

/// The requests of a run for which a transaction borrows the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Span {
    Next,
    Rest,
}

impl Run {
    pub(crate) fn new(home: CoreId, requests: Buffer, began_at: Instant) -> Box<Self> {
        Box::new(Self {
            home,
            requests,
            position: Mark::default(),
            replies: Buffer::default(),
            began_at,
            now: Now::default(),
            generation: None,
        })
    }

    /// Returns the slot of the next request's first key, or `None` if the run has ended.
    #[inline]
    pub(super) fn next_slot(&self) -> Option<Slot> {
        request::slot_at(&self.requests, self.position)
    }

    /// Returns a copy of the requests that have not been executed, or of the first of them.
    pub(super) fn copy(&self, span: Span) -> Buffer {
        let mut end = self.requests.end();
        if span == Span::Next {
            end = self.position;
            request::Decoded::next(&self.requests, &mut end, &mut Vec::new());
        }
        let mut requests = Buffer::default();
        self.requests.copy(self.position, end, &mut requests);
        requests
    }

    /// Records that a [copy](Self::copy) has been executed up to `position`.
    pub(super) fn skip(&mut self, position: Mark) {
        self.position.bytes += position.bytes;
        self.position.blobs += position.blobs;
    }
}

/// Whether a run with this many hops is better executed as one transaction.
pub(super) fn is_too_long(hops: usize, data_cores: u16) -> bool {
    hops > HOPS_FREE.max(MESSAGES_PER_STOP * usize::from(data_cores))
}
