//! Future events, ordered by virtual time. Events at the same instant run in random order: real systems do not
//! guarantee an order for simultaneous events, and a fixed order would hide bugs in code that relies on one.

use core::cmp::Reverse;
use machine::id::Key;
use machine::{Instant, Rng, Slab};
use std::collections::BinaryHeap;

/// Events ordered by time, then by a random number. The heap has only their keys, because events are large.
#[derive(Debug)]
pub(crate) struct EventQueue<E> {
    order: BinaryHeap<Reverse<(Instant, u64, u64)>>,
    events: Slab<E>,
}

impl<E> EventQueue<E> {
    pub(crate) fn new() -> Self {
        Self { order: BinaryHeap::new(), events: Slab::new() }
    }

    pub(crate) fn schedule_event(&mut self, at: Instant, event: E, schedule: &mut Rng) {
        self.order.push(Reverse((at, schedule.next_u64(), self.events.insert(event).to_bits())));
    }

    pub(crate) fn earliest(&self) -> Option<Instant> {
        self.order.peek().map(|Reverse((at, ..))| *at)
    }

    pub(crate) fn next(&mut self) -> Option<(Instant, E)> {
        let Reverse((at, _, key)) = self.order.pop()?;
        Some((at, self.events.remove(Key::from_bits(key)).expect("each key has its event")))
    }
}
