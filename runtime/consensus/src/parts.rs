//! Transfers snapshots from a leader to lagging followers.
//!
//! A snapshot is sent in parts, because the whole state could exceed a link's message limit. The receiver acknowledges
//! each part, and at most two unacknowledged parts are in flight to a node. On a slow link, the transfer therefore
//! takes longer but needs no extra memory.

use crate::members::MemberId;
use crate::message::{Body, Meta};
use crate::store::Offer;
use core::time::Duration;
use machine::Instant;
use std::collections::BTreeMap;

/// The maximum number of unacknowledged parts per follower.
const WINDOW: usize = 2;

/// The maximum size of a snapshot, in bytes. A follower buffers a snapshot in memory until it is complete.
pub(crate) const SNAPSHOT_MAX: u64 = 4 << 30;

/// A transfer's timeout is extended by one second for every `BYTES_PER_EXTRA_SECOND` bytes of its snapshot. A large
/// snapshot needs this time, because the receiver restores it before acknowledging the last part. A timeout is costly,
/// because the transfer then starts again from the beginning.
const BYTES_PER_EXTRA_SECOND: usize = 8 << 20;

/// The snapshots that are being sent, and the snapshot that is being received.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    pub(crate) sending: BTreeMap<MemberId, Sending>,
    receiving: Option<Receiving>,
    /// Complete snapshots, which are kept until the library has accepted or ignored them.
    pub(crate) complete: Vec<(Meta, Vec<u8>)>,
}

/// A partly received snapshot. Another leader may serialize the same state differently, so parts from different senders
/// or terms are never combined.
#[derive(Debug)]
struct Receiving {
    from: (MemberId, u64),
    meta: Meta,
    bytes: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Sending {
    offer: Offer,
    sent: usize,
    arrived: usize,
    has_started: bool,
    /// The time by which the next acknowledgement is expected.
    deadline: Instant,
}

impl Sending {
    fn abandon_at(&self) -> Instant {
        self.deadline + Duration::from_secs((self.offer.bytes.len() / BYTES_PER_EXTRA_SECOND) as u64)
    }
}

impl Parts {
    /// Returns the index of the oldest snapshot that is being sent. The entries after that index must be kept, because
    /// the receiver will need them next.
    pub(crate) fn oldest_index(&self) -> Option<u64> {
        self.sending.values().map(|sending| sending.offer.meta.index).min()
    }

    /// Starts a transfer, unless the same snapshot is already being sent to that member.
    pub(crate) fn begin(&mut self, to: MemberId, offer: Offer, deadline: Instant) {
        let is_same = self.sending.get(&to).is_some_and(|sending| sending.offer.meta == offer.meta);
        if !is_same {
            self.sending.insert(to, Sending { offer, sent: 0, arrived: 0, has_started: false, deadline });
        }
    }

    /// Returns the parts that may be sent to the member now.
    pub(crate) fn next(&mut self, to: MemberId, part_max: usize) -> Vec<Body> {
        let Some(sending) = self.sending.get_mut(&to) else { return Vec::new() };
        let total = sending.offer.bytes.len();
        let mut parts = Vec::new();
        while (sending.sent < total || !sending.has_started)
            && sending.sent < sending.arrived + WINDOW * part_max
        {
            let end = total.min(sending.sent + part_max);
            parts.push(Body::Part {
                meta: sending.offer.meta.clone(),
                offset: sending.sent as u64,
                total: total as u64,
                bytes: sending.offer.bytes[sending.sent..end].to_vec(),
            });
            (sending.sent, sending.has_started) = (end, true);
        }
        parts
    }

    /// Records that a member has received the first `next` bytes of the snapshot at `index`. Returns whether the
    /// transfer is complete.
    pub(crate) fn arrived(&mut self, at: MemberId, index: u64, next: u64, deadline: Instant) -> bool {
        let Some(sending) = self.sending.get_mut(&at) else { return false };
        let next = usize::try_from(next).unwrap_or(usize::MAX);
        if sending.offer.meta.index != index || next > sending.sent {
            return false;
        }
        sending.arrived = sending.arrived.max(next);
        sending.deadline = deadline;
        sending.arrived >= sending.offer.bytes.len() && self.give_up(at)
    }

    /// Ends the transfer to a member. Returns whether a transfer was in progress.
    pub(crate) fn give_up(&mut self, to: MemberId) -> bool {
        self.sending.remove(&to).is_some()
    }

    /// Ends the transfers whose deadline has passed, and returns their receivers.
    pub(crate) fn overdue(&mut self, now: Instant) -> Vec<MemberId> {
        self.sending.extract_if(.., |_, sending| sending.abandon_at() <= now).map(|(node, _)| node).collect()
    }

    pub(crate) fn next_wake(&self) -> Option<Instant> {
        self.sending.values().map(Sending::abandon_at).min()
    }

    /// Adds a received part. `from` is the sender's member ID and term. Returns the number of bytes received so far and
    /// whether the snapshot is complete, or `None` if the part is ignored.
    pub(crate) fn take(
        &mut self,
        from: (MemberId, u64),
        meta: &Meta,
        offset: u64,
        total: u64,
        bytes: &[u8],
    ) -> Option<(u64, bool)> {
        if offset == 0 {
            self.receiving = Some(Receiving { from, meta: meta.clone(), bytes: Vec::new() });
        }
        let partial = self.receiving.as_mut()?;
        if partial.from != from
            || partial.meta != *meta
            || partial.bytes.len() as u64 != offset
            || total > SNAPSHOT_MAX
        {
            return None;
        }
        partial.bytes.extend_from_slice(bytes);
        let received = partial.bytes.len() as u64;
        if received == total {
            self.complete.extend(self.receiving.take().map(|partial| (partial.meta, partial.bytes)));
        }
        Some((received, received == total))
    }

    /// Removes and returns the bytes of a complete snapshot.
    pub(crate) fn take_complete(&mut self, meta: &Meta) -> Option<Vec<u8>> {
        let position = self.complete.iter().position(|(candidate, _)| candidate == meta)?;
        Some(self.complete.swap_remove(position).1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta(index: u64) -> Meta {
        Meta { index, term: 1, voters: vec![1, 2], learners: Vec::new() }
    }

    fn parts_of(bodies: Vec<Body>) -> Vec<(u64, u64, Vec<u8>)> {
        let part = |body| match body {
            Body::Part { offset, total, bytes, .. } => (offset, total, bytes),
            other => panic!("{other:?} is not a part"),
        };
        bodies.into_iter().map(part).collect()
    }

    #[test]
    fn transfers_any_length_with_at_most_two_parts_in_flight() {
        for length in [0, 1, 9, 10, 11, 20, 95] {
            let state: Vec<u8> = (0..length).collect();
            let (mut sender, mut receiver) = (Parts::default(), Parts::default());
            let (to, deadline) = (2, Instant::from_nanos(9));
            sender.begin(to, Offer { meta: meta(7), bytes: state.clone().into() }, deadline);
            let mut in_flight = parts_of(sender.next(to, 10));
            let mut is_complete = false;
            while !in_flight.is_empty() {
                assert!(in_flight.len() <= WINDOW);
                let (offset, total, bytes) = in_flight.remove(0);
                let (received, is_received) = receiver
                    .take((1, 1), &meta(7), offset, total, &bytes)
                    .expect("a part that arrived in order was ignored");
                is_complete = sender.arrived(to, 7, received, deadline);
                assert_eq!(is_complete, is_received, "snapshot of {length} bytes");
                in_flight.extend(parts_of(sender.next(to, 10)));
            }
            assert!(is_complete && sender.sending.is_empty());
            assert_eq!(receiver.take_complete(&meta(7)), Some(state));
        }
    }

    #[test]
    fn does_not_combine_parts_from_different_senders() {
        let mut parts = Parts::default();
        assert_eq!(parts.take((1, 1), &meta(7), 0, 4, b"ab"), Some((2, false)));
        assert_eq!(parts.take((3, 2), &meta(7), 2, 4, b"cd"), None);
        assert_eq!(parts.take((1, 1), &meta(8), 2, 4, b"cd"), None);
        assert_eq!(parts.take((1, 1), &meta(7), 3, 4, b"d"), None);
        assert_eq!(parts.take((1, 1), &meta(7), 2, 4, b"cd"), Some((4, true)));
        assert_eq!(parts.take_complete(&meta(7)), Some(b"abcd".to_vec()));
        assert_eq!(parts.take_complete(&meta(7)), None);
    }
}
