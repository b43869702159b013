//! Computes how many tasks this core asks the store for, and tracks whether asking is worthwhile.

use crate::dispatch::{Dispatcher, Reserve};
use crate::uuid::Uuid;
use crate::worker_kinds::WorkerKind;
use core::time::Duration;
use machine::Instant;
use serde::Serialize;
use std::collections::BTreeMap;

/// A core may claim more tasks than its workers have free slots. These extra tasks are the *reserve*. A task is claimed for the reserve
/// only if its function has run on this core within this time.
const RECENT: Duration = Duration::from_secs(1);

/// How many more tasks all workers of one kind can take together.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Offer {
    /// How many tasks they can take, regardless of the tasks' functions.
    free: u32,
    /// How many tasks they can take if the tasks' functions have short run times. This number includes `free`.
    reserve: u32,
}

/// The state of the ready tasks for a kind of worker, as of the last claim.
#[derive(Clone, Copy, Debug)]
pub(super) enum Backlog {
    /// No task is ready. The store publishes a notice when that changes.
    Empty,
    /// A task is ready, but it cannot be claimed for the reserve. It must wait for a free slot.
    NeedsSlot,
}

#[derive(Debug, Default)]
pub(super) struct Offers<'a> {
    pub by_kind: BTreeMap<&'a WorkerKind, Offer>,
    /// The mean run times of the functions that have run recently, in microseconds.
    pub run_times: Vec<(Uuid, u64)>,
    short_us: u64,
}

impl<'a> Offers<'a> {
    /// Computes the offers. `in_transit` is the number of tasks that are being loaded from the store or whose results
    /// are being uploaded. These tasks are subtracted from each offer, although no worker holds them.
    pub(super) fn new(dispatcher: &'a Dispatcher, reserve: Reserve, in_transit: usize, now: Instant) -> Self {
        let recent = dispatcher.store.functions.iter().filter(|(_, function)| function.used + RECENT > now);
        let run_times = recent.filter_map(|(id, function)| Some((id, function.run_us?))).collect();
        let mut offers = Self { by_kind: BTreeMap::new(), run_times, short_us: reserve.short_us() };
        // Assume that every task is as slow as the slowest function that qualifies for the reserve. A lower estimate could claim more tasks
        // than the workers can take.
        let run_us = offers.short().map(|(_, run_us)| *run_us).max();
        for (worker, _) in dispatcher.workers() {
            let offer = offers.by_kind.entry(worker.kind()).or_default();
            offer.free += worker.room(None);
            offer.reserve += worker.room(run_us);
        }
        for offer in offers.by_kind.values_mut() {
            offer.free = offer.free.saturating_sub(in_transit as u32);
            offer.reserve = offer.reserve.saturating_sub(in_transit as u32);
        }
        offers
    }

    pub(super) fn short(&self) -> impl Iterator<Item = &(Uuid, u64)> {
        self.run_times.iter().filter(|(_, run_us)| *run_us <= self.short_us)
    }

    /// Whether a claim may yield tasks.
    pub(super) fn are_promising(&self, backlogs: &BTreeMap<WorkerKind, Backlog>) -> bool {
        self.by_kind.iter().any(|(kind, offer)| match backlogs.get(kind) {
            Some(Backlog::Empty) => false,
            Some(Backlog::NeedsSlot) => offer.free > 0,
            None => offer.reserve > 0,
        })
    }
}
