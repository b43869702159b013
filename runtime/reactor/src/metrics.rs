//! Metrics. Each core keeps its own counters, which are collected only on request, so an idle program is not woken.

mod collect;
pub(crate) mod collector;
mod core_metrics;

use machine::{CoreId, Instant, Metrics, Ticket};
use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) turns: u64,
    pub(crate) completions: u64,
    pub(crate) sleeps: u64,
    /// Sleeps that ended by timeout.
    pub(crate) idle_sleeps: u64,
    pub(crate) idle_nanos: u64,
    /// The start of the idle time before this turn, which `idle_nanos` does not include yet.
    pub(crate) idle_since: Option<Instant>,
    /// The part of `idle_nanos` in which the core has spun instead of sleeping.
    pub(crate) spin_nanos: u64,
    pub(crate) sends: u64,
    pub(crate) accepted: u64,
    pub(crate) refused_by_address: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    pub(crate) no_buffers: u64,
}

/// The pending `collect_metrics` requests of this core's service. Each request is called a collection.
#[derive(Default)]
pub(crate) struct Collections {
    /// Collections are numbered consecutively in the order of their requests. This is the number of the first
    /// collection in `waiting`.
    first: u64,
    waiting: VecDeque<Collection>,
}

struct Collection {
    ticket: Ticket,
    cores: Vec<Metrics>,
    missing: usize,
    /// The deadline, after which the collection is delivered incomplete.
    by: Instant,
}

impl Collections {
    fn begin(&mut self, ticket: Ticket, cores: usize, by: Instant) -> u64 {
        self.waiting.push_back(Collection { ticket, cores: vec![Metrics::new(); cores], missing: cores, by });
        self.first + self.waiting.len() as u64 - 1
    }

    /// Adds one core's metrics. They are ignored if the collection has timed out.
    fn add(&mut self, number: u64, core: CoreId, metrics: Metrics) {
        let index = number.checked_sub(self.first).and_then(|index| usize::try_from(index).ok());
        if let Some(collection) = index.and_then(|index| self.waiting.get_mut(index)) {
            collection.cores[core.index()] = metrics;
            collection.missing -= 1;
        }
    }

    /// Removes the oldest collection if it is complete or has timed out.
    fn take_finished(&mut self, now: Instant) -> Option<(Ticket, Vec<Metrics>)> {
        self.waiting.front().filter(|first| first.missing == 0 || first.by <= now)?;
        self.first += 1;
        self.waiting.pop_front().map(|finished| (finished.ticket, finished.cores))
    }
}
