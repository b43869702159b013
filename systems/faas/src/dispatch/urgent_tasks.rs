//! Applies the order of tasks across cores. A task's [`Rank`] consists of its priority and, for the task of an application, its arrival.
//!
//! Each core publishes the rank of its next task. Before a core assigns a task to a worker, it checks whether another core has a task with
//! a higher rank that the worker can run. If so, it offers the worker's room to that core and waits for the answer. The answer follows the
//! other core's new rank, so an outdated rank causes at most one offer.
//!
//! A published arrival is rounded to its period (see `tasks/order.rs`), and is omitted until that period has ended. The rank therefore
//! changes once for all tasks of a period, and tasks that start without much waiting cause no message.
//!
//! The default priority 0 outranks only negative priorities. Without an arrival, it is therefore published only once another core has
//! published a negative priority.

use super::Dispatcher;
use crate::message::{Cx, DispatchMessage, Message, NextRank, Rank, WorkerKind};
use crate::tasks::{Owner, period_end};
use machine::{ConnId, CoreId, Instant};
use std::collections::BTreeMap;

const DEFAULT: Rank = Rank::of_priority(0);

#[derive(Debug, Default)]
pub(super) struct UrgentTasks {
    /// The ranks that other cores have published.
    others: BTreeMap<CoreId, NextRank>,
    published: NextRank,
    /// When to publish an arrival that has been omitted.
    pub publish_at: Option<Instant>,
    /// Whether this core is waiting for the answer to an offer.
    pub is_offering: bool,
}

impl NextRank {
    fn for_kind(&self, kind: &WorkerKind) -> Option<Rank> {
        self.exceptions.iter().find(|(other, _)| other == kind).map_or(self.highest, |(_, rank)| *rank)
    }

    fn is_negative(&self) -> bool {
        let exceptions = self.exceptions.iter().map(|(_, rank)| *rank);
        exceptions.chain([self.highest]).flatten().any(|rank| rank.priority < 0)
    }
}

impl UrgentTasks {
    pub(super) fn on_published(&mut self, core: CoreId, next: NextRank) {
        match next.highest {
            Some(_) => self.others.insert(core, next),
            None => self.others.remove(&core),
        };
    }

    /// Returns the published ranks of the tasks that this kind of worker can run.
    fn ranks(&self, kind: &WorkerKind) -> impl Iterator<Item = (Rank, CoreId)> {
        self.others.iter().filter_map(|(core, next)| Some((next.for_kind(kind)?, *core)))
    }

    /// Returns the core with the most urgent task for this kind of worker, if that task's rank exceeds `rank`.
    pub(super) fn outranking(&self, kind: &WorkerKind, rank: Rank) -> Option<CoreId> {
        self.ranks(kind).max().and_then(|(highest, core)| (highest > rank).then_some(core))
    }

    /// Returns the core with the most urgent task for this kind of worker, if that task's arrival has been published.
    pub(super) fn oldest(&self, kind: &WorkerKind) -> Option<CoreId> {
        self.ranks(kind).max().and_then(|(highest, core)| highest.has_arrival().then_some(core))
    }
}

impl Dispatcher {
    pub(super) fn publish_rank(&mut self, cx: &mut impl Cx) {
        let Self { urgent, store, .. } = self;
        // A published 0 is not withdrawn when the last negative task leaves its queue, because that task may be on its way to a worker.
        let is_default_needed =
            urgent.published.highest == Some(DEFAULT) || urgent.others.values().any(NextRank::is_negative);
        urgent.publish_at = None;
        let mut round = |rank: Rank| {
            rank.rounded(cx.now()).unwrap_or_else(|| {
                urgent.publish_at = Some(period_end(cx.now()));
                Rank::of_priority(rank.priority)
            })
        };
        store.tasks.end_passes();
        let highest = store.tasks.front_rank().filter(|_| !store.is_paused()).map(&mut round);
        let highest = highest.filter(|rank| *rank != DEFAULT || is_default_needed);
        let exceptions = highest.map_or_else(Vec::new, |highest| store.kinds_below(highest, round));
        let next = NextRank { highest, exceptions };
        if next != urgent.published {
            for core in cx.shard().other_cores() {
                cx.send_to_core(core, Message::Dispatch(DispatchMessage::NextRank(next.clone())));
            }
            urgent.published = next;
        }
    }

    /// Offers the room of a worker for which this core has no task to the core with the oldest one. If the room were announced to all
    /// cores, they would all lend their tasks, and most of those would have to be returned.
    pub(super) fn offer_to_oldest(&mut self, cx: &mut impl Cx) {
        let free = self.workers.values().filter(|worker| worker.room(self.last_run_us) > 0);
        let offers = free.filter_map(|worker| Some((self.urgent.oldest(worker.kind())?, worker.conn)));
        for (core, conn) in offers.collect::<Vec<_>>() {
            if !self.returns.is_empty() || self.offer_to_urgent(core, conn, Rank::MIN, cx) {
                return;
            }
        }
    }

    /// Offers a worker's room to `core`, for the tasks that outrank `rank` and that no third core outranks. Returns `false` if those tasks
    /// must wait for a free slot, because the worker's reserve has refused them.
    pub(super) fn offer_to_urgent(
        &mut self,
        core: CoreId,
        conn: ConnId,
        rank: Rank,
        cx: &mut impl Cx,
    ) -> bool {
        if self.urgent.is_offering || self.offers.is_waiting || self.returns.awaits(Owner::Core(core)) {
            return true;
        }
        let kind = self.workers[&conn].kind();
        let run_us = self.last_run_us.filter(|_| !self.lending.is_refused(core));
        let alike = self.workers.values().filter(|worker| worker.kind() == kind);
        let tasks = alike.map(|worker| worker.room(run_us)).sum();
        if tasks > 0 {
            let third = self.urgent.ranks(kind).filter(|(_, other)| *other != core);
            let rank_min = third.map(|(rank, _)| rank).fold(rank.successor(), Rank::max);
            let offer = DispatchMessage::Offer { tasks, kinds: vec![kind.clone()], rank_min };
            cx.send_to_core(core, Message::Dispatch(offer));
            self.lending.reset_announcement(core);
            self.urgent.is_offering = true;
        }
        self.urgent.is_offering
    }
}
