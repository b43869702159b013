//! Offers, with which a core makes its workers' *room* (their capacity for more tasks) available to other cores, even though it has queued
//! tasks of its own.
//!
//! Normally, a core announces its room to the other cores only when none of its own tasks can use it. That rule alone would starve a task
//! whose core has no suitable worker, for example no worker with the right label. A busy core therefore regularly
//! offers a worker's room to each core that has no worker of that kind. The busy core assigns none of its own tasks until the offer is
//! answered. Among tasks of equal priority, the cores take turns.
//!
//! The workers of applications are not offered in this way, because their tasks go by arrival (see `urgent_tasks`).

use super::Dispatcher;
use crate::apps::is_app;
use crate::message::{Cx, DispatchMessage, Message, Rank};
use core::time::Duration;
use machine::{CoreId, Instant};
use std::collections::BTreeSet;

/// The minimum time between two rounds of offers. Each offer leaves free slots idle for a round trip between cores.
const ROUND_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct Offers {
    next_round_at: Instant,
    /// The core that comes first in the current round. It advances by one with each round.
    first: u16,
    /// The number of cores that remain in this round.
    left: u16,
    /// Whether the round has reached the offering core itself. Cores later in the round get room only for tasks with a
    /// higher priority than the offering core's next task.
    is_own_turn: bool,
    pub is_waiting: bool,
}

impl Offers {
    pub(super) fn on_answer(&mut self, now: Instant) {
        self.next_round_at = now + ROUND_INTERVAL;
        self.is_waiting = false;
    }
}

impl Dispatcher {
    /// Called before this core assigns one of its own tasks. `priority` is that task's priority. Returns `true` if the
    /// task must wait, because the room is on offer to another core.
    pub(super) fn offer_room(&mut self, priority: i8, cx: &mut impl Cx) -> bool {
        let Self { offers, workers, lending, store, last_run_us, .. } = self;
        let cores = cx.shard().cores;
        if !offers.is_waiting && offers.next_round_at <= cx.now() {
            let first = (offers.first + 1) % cores;
            *offers =
                Offers { next_round_at: cx.now() + ROUND_INTERVAL, first, left: cores, ..Offers::default() };
        }
        while !offers.is_waiting && offers.left > 0 {
            let core = CoreId((offers.first + cores - offers.left) % cores);
            offers.left -= 1;
            if core == cx.core() {
                offers.is_own_turn = true;
                continue;
            }
            let free =
                workers.values().filter(|worker| worker.room(*last_run_us) > 0 && !is_app(worker.kind()));
            let needed = free.filter(|worker| {
                !store.worker_kinds.is_on(core, worker.kind()) && !lending.has_announced(core, worker.kind())
            });
            let tasks = needed.clone().map(|worker| worker.room(*last_run_us)).sum();
            if tasks > 0 {
                let kinds: BTreeSet<_> = needed.map(|worker| worker.kind()).collect();
                let kinds = kinds.into_iter().cloned().collect();
                let rank_min = Rank::of_priority(priority.saturating_add(offers.is_own_turn.into()));
                cx.send_to_core(core, Message::Dispatch(DispatchMessage::Offer { tasks, kinds, rank_min }));
                lending.forget_announcement(core);
                offers.is_waiting = true;
            }
        }
        offers.is_waiting
    }
}
