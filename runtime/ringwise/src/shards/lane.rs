//! The calls and replies between this core and one other.
//!
//! Only calls that have not started are bounded. The start of a call never waits for another call to end, so calls that wait for each
//! other cannot deadlock on this bound.

use super::call::Envelope;
use super::layout::SetId;
use crate::executor::jobs::JOB_BYTES;
use std::collections::VecDeque;
use std::mem;

/// Further calls stay on the caller's core while this many bytes of calls have been sent, and are not known to have started.
const UNSTARTED_BYTES_MAX: usize = 1 << 20;
pub(super) const UNSTARTED_CALLS_MAX: usize = UNSTARTED_BYTES_MAX / JOB_BYTES;
/// The starts of calls are reported together with other traffic. They cause a parcel of their own only from this many bytes on.
const UNREPORTED_BYTES_MAX: usize = UNSTARTED_BYTES_MAX / 2;
/// A lane keeps this many emptied vectors, unless they have room for more than [`SPARE_CAPACITY_MAX`] envelopes.
const SPARES_MAX: usize = 4;
const SPARE_CAPACITY_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Lane {
    next: Bundle,
    spares: Vec<VecDeque<Envelope>>,
    unstarted_bytes: usize,
    /// The calls that the bound holds back, in order.
    held: VecDeque<Envelope>,
    /// The length of `held` after the abandoned calls were last removed from it.
    held_after_sweep: usize,
}

/// Everything that one core sends to another in a turn.
#[derive(Default)]
pub(super) struct Bundle {
    pub(super) calls: VecDeque<Envelope>,
    pub(super) replies: VecDeque<Envelope>,
    /// The bytes of the receiver's calls that have started since the last bundle.
    pub(super) started_bytes: usize,
}

impl Lane {
    /// Returns false if the call is held back.
    #[inline]
    pub(super) fn push_call(&mut self, call: Envelope) -> bool {
        // The call of a core cannot be withdrawn, so it must count in the runtime's back-pressure on the sockets instead.
        let has_room = self.unstarted_bytes < UNSTARTED_BYTES_MAX || call.address.set == SetId::CORES;
        if has_room {
            self.unstarted_bytes += call.address.bytes;
            push(&mut self.next.calls, call, &mut self.spares);
        } else {
            self.held.push_back(call);
        }
        has_room
    }

    pub(super) fn queued_calls(&self) -> usize {
        self.next.calls.len()
    }

    /// Takes the first call of the lane to this core itself.
    #[inline]
    pub(super) fn pop_call_if(&mut self, matches: impl FnOnce(&mut Envelope) -> bool) -> Option<Envelope> {
        self.next.calls.pop_front_if(matches)
    }

    #[inline]
    pub(super) fn push_reply(&mut self, reply: Envelope) {
        push(&mut self.next.replies, reply, &mut self.spares);
    }

    /// Keeps the emptied vectors of a received bundle for later ones.
    pub(super) fn reuse(&mut self, vectors: [VecDeque<Envelope>; 2]) {
        let kept = vectors.into_iter().filter(|vector| (1..=SPARE_CAPACITY_MAX).contains(&vector.capacity()));
        self.spares.extend(kept.take(SPARES_MAX - self.spares.len()));
    }

    /// Records that a call from the other core has started here.
    #[inline]
    pub(super) fn count_start(&mut self, bytes: usize) {
        self.next.started_bytes += bytes;
    }

    /// Lets held calls go, because calls of this core have started on the other core.
    #[inline]
    pub(super) fn on_started(&mut self, bytes: usize) {
        self.unstarted_bytes -= bytes;
        while let Some(call) = self.held.pop_front_if(|_| self.unstarted_bytes < UNSTARTED_BYTES_MAX) {
            self.push_call(call);
        }
        self.held_after_sweep = self.held_after_sweep.min(self.held.len());
    }

    /// Removes the held calls that nobody awaits, whenever the queue has doubled. Calls that time out therefore cannot pile up while the
    /// other core is stuck.
    pub(super) fn take_abandoned(&mut self) -> VecDeque<Envelope> {
        if self.held.len() <= 2 * self.held_after_sweep {
            return VecDeque::new();
        }
        let abandoned;
        (abandoned, self.held) = self.held.drain(..).partition(|call| call.is_abandoned(None));
        self.held_after_sweep = self.held.len();
        abandoned
    }

    #[inline]
    pub(super) fn has_bundle(&self) -> bool {
        let Bundle { calls, replies, started_bytes } = &self.next;
        !calls.is_empty() || !replies.is_empty() || *started_bytes >= UNREPORTED_BYTES_MAX
    }

    pub(super) fn take_bundle(&mut self) -> Option<Bundle> {
        self.has_bundle().then(|| mem::take(&mut self.next))
    }
}

#[inline]
fn push(envelopes: &mut VecDeque<Envelope>, envelope: Envelope, spares: &mut Vec<VecDeque<Envelope>>) {
    if envelopes.capacity() == 0 {
        *envelopes = spares.pop().unwrap_or_default();
    }
    envelopes.push_back(envelope);
}

impl Bundle {
    /// Returns its weight in the back-pressure between cores.
    pub(super) fn bytes(&self) -> usize {
        self.calls.iter().map(|call| call.address.bytes).sum::<usize>() + (1 + self.replies.len()) * JOB_BYTES
    }
}
