//! Future events, ordered by virtual time. Events at the same instant run in random order: real systems do not
//! guarantee an order for simultaneous events, and a fixed order would hide bugs in code that relies on one.

use machine::{Instant, Rng};
use std::collections::BTreeMap;

/// Events ordered by time, then by a random number, then by insertion order.
#[derive(Debug)]
pub(crate) struct EventQueue<E> {
    events: BTreeMap<(Instant, u64, u64), E>,
    entered: u64,
}

impl<E> EventQueue<E> {
    pub(crate) fn new() -> Self {
        Self { events: BTreeMap::new(), entered: 0 }
    }

    pub(crate) fn schedule_event(&mut self, at: Instant, event: E, schedule: &mut Rng) {
        self.entered += 1;
        self.events.insert((at, schedule.next_u64(), self.entered), event);
    }

    pub(crate) fn earliest(&self) -> Option<Instant> {
        self.events.first_key_value().map(|((at, ..), _)| *at)
    }

    pub(crate) fn next(&mut self) -> Option<(Instant, E)> {
        self.events.pop_first().map(|((at, ..), event)| (at, event))
    }
}
