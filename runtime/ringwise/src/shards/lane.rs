//! The calls and replies between this core and one other.
//!
//! Only calls that have not started are bounded. The start of a call never waits for another call to end, so calls that wait for each
//! other cannot deadlock on this bound.
//!
//! The calls of groups have a bound of their own, because they start only at the pace of their groups. The calls to one shard must still
//! start in order. A call from outside of groups therefore takes along the calls of groups that are held back for its shard.

use super::call::{Address, Envelope};
use super::layout::SetId;
use crate::executor::jobs::JOB_BYTES;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::Bound;

/// Further calls stay on the caller's core while this many bytes of calls have been sent, and are not known to have started.
const UNSTARTED_BYTES_MAX: usize = 1 << 20;
pub(super) const UNSTARTED_CALLS_MAX: usize = UNSTARTED_BYTES_MAX / JOB_BYTES;
/// The starts of calls are reported together with other traffic. They cause a parcel of their own only from this many bytes on.
const UNREPORTED_BYTES_MAX: usize = UNSTARTED_BYTES_MAX / 2;
/// A lane keeps this many emptied vectors, unless they have room for more than [`SPARE_CAPACITY_MAX`] envelopes.
const SPARES_MAX: usize = 4;
const SPARE_CAPACITY_MAX: usize = 256;
const FIRST_CAPACITY: usize = 16;

#[derive(Default)]
pub(super) struct Lane {
    next: Bundle,
    spares: Vec<VecDeque<Envelope>>,
    unstarted: Weights,
    /// A call outside of groups that the bound holds back, and all later calls.
    held: VecDeque<Envelope>,
    /// The calls of groups that their bound holds back, by their shards. They precede those in `held`.
    held_of_groups: BTreeMap<Shard, VecDeque<Envelope>>,
    /// The shards in `held_of_groups` take turns. This one was the last.
    last_released: Option<Shard>,
    /// The number of all held calls, and its value after the abandoned ones were last removed.
    held_count: usize,
    held_after_sweep: usize,
}

type Shard = (SetId, usize);

/// The bytes of some calls.
#[derive(Clone, Copy, Default)]
pub(super) struct Weights {
    foreground: usize,
    groups: usize,
}

/// Everything that one core sends to another in a turn.
#[derive(Default)]
pub(super) struct Bundle {
    pub(super) calls: VecDeque<Envelope>,
    pub(super) replies: VecDeque<Envelope>,
    /// The receiver's calls that have started since the last bundle.
    pub(super) started: Weights,
}

impl Weights {
    #[inline]
    pub(super) fn of(Address { bytes, is_of_group, .. }: Address) -> Self {
        if is_of_group {
            Self { foreground: 0, groups: bytes }
        } else {
            Self { foreground: bytes, groups: 0 }
        }
    }

    #[inline]
    pub(super) fn total(self) -> usize {
        self.foreground + self.groups
    }

    #[inline]
    fn add(&mut self, call: Address) {
        *if call.is_of_group { &mut self.groups } else { &mut self.foreground } += call.bytes;
    }
}

impl Lane {
    /// Returns false if any calls are held back.
    #[inline(always)]
    pub(super) fn push_call(&mut self, call: Envelope) -> bool {
        // The call of a core cannot be withdrawn, so it must count in the runtime's back-pressure on the sockets instead.
        if self.held_count == 0 && self.unstarted.total() < UNSTARTED_BYTES_MAX
            || call.address.set == SetId::CORES
        {
            self.send(call);
            return true;
        }
        self.held_count += 1;
        self.held.push_back(call);
        self.release_held();
        self.held_count == 0
    }

    #[inline(always)]
    fn send(&mut self, call: Envelope) {
        self.unstarted.add(call.address);
        push(&mut self.next.calls, call, &mut self.spares);
    }

    /// Sends the held calls that the bounds allow.
    #[cold]
    fn release_held(&mut self) {
        let sent_before = self.next.calls.len();
        while let Some(call) = self
            .held
            .pop_front_if(|call| call.address.is_of_group || self.unstarted.foreground < UNSTARTED_BYTES_MAX)
        {
            let shard = (call.address.set, call.address.partition);
            if call.address.is_of_group {
                self.held_of_groups.entry(shard).or_default().push_back(call);
            } else {
                let earlier = self.held_of_groups.remove(&shard).unwrap_or_default();
                earlier.into_iter().chain([call]).for_each(|call| self.send(call));
            }
        }
        while self.unstarted.groups < UNSTARTED_BYTES_MAX
            && let Some(call) = self.pop_held_of_groups()
        {
            self.send(call);
        }
        self.held_count -= self.next.calls.len() - sent_before;
        self.held_after_sweep = self.held_after_sweep.min(self.held_count);
    }

    fn pop_held_of_groups(&mut self) -> Option<Envelope> {
        let later = (self.last_released.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let (&shard, _) = self.held_of_groups.range(later).chain(&self.held_of_groups).next()?;
        self.last_released = Some(shard);
        let calls = self.held_of_groups.get_mut(&shard)?;
        let call = calls.pop_front();
        if calls.is_empty() {
            self.held_of_groups.remove(&shard);
        }
        call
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
    pub(super) fn count_start(&mut self, call: Address) {
        self.next.started.add(call);
    }

    /// Lets held calls go, because calls of this core have started on the other core.
    #[inline]
    pub(super) fn on_started(&mut self, started: Weights) {
        self.unstarted.foreground -= started.foreground;
        self.unstarted.groups -= started.groups;
        if self.held_count > 0 {
            self.release_held();
        }
    }

    /// Removes the held calls that nobody awaits, whenever their number has doubled. Calls that time out therefore cannot pile up while the
    /// other core is stuck.
    pub(super) fn take_abandoned(&mut self) -> Vec<Envelope> {
        let mut abandoned = Vec::new();
        if self.held_count > 2 * self.held_after_sweep {
            for calls in self.held_of_groups.values_mut().chain([&mut self.held]) {
                for call in mem::take(calls) {
                    if call.is_abandoned(None) { abandoned.push(call) } else { calls.push_back(call) }
                }
            }
            self.held_of_groups.retain(|_, calls| !calls.is_empty());
            self.held_count -= abandoned.len();
            self.held_after_sweep = self.held_count;
            self.release_held();
        }
        abandoned
    }

    #[inline]
    pub(super) fn has_bundle(&self) -> bool {
        let Bundle { calls, replies, started } = &self.next;
        !calls.is_empty() || !replies.is_empty() || started.total() >= UNREPORTED_BYTES_MAX
    }

    pub(super) fn take_bundle(&mut self) -> Option<Bundle> {
        self.has_bundle().then(|| mem::take(&mut self.next))
    }
}

#[inline(always)]
fn push(envelopes: &mut VecDeque<Envelope>, envelope: Envelope, spares: &mut Vec<VecDeque<Envelope>>) {
    if envelopes.capacity() == 0 {
        *envelopes = spares.pop().unwrap_or_else(|| VecDeque::with_capacity(FIRST_CAPACITY));
    }
    envelopes.push_back(envelope);
}

impl Bundle {
    /// Returns its weight in the back-pressure between cores.
    pub(super) fn bytes(&self) -> usize {
        self.calls.iter().map(|call| call.address.bytes).sum::<usize>() + (1 + self.replies.len()) * JOB_BYTES
    }
}
