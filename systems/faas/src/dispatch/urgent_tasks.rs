//! Applies priorities across cores while a worker has tasks that wait for other tasks.
//!
//! A running task (the *parent*) can submit other tasks (its *children*) and wait for them. Children have a higher priority than their
//! parent, but they usually belong to other cores. If a worker kept taking parents from one core while their children were queued on
//! another, the worker would fill up with waiting parents. Each core therefore publishes the priority of its next task if that priority is
//! positive. When a worker with waiting parents has room for another task, that room is offered first to the core that has published the
//! highest priority.

use super::Dispatcher;
use crate::message::{Cx, DispatchMessage, Message};
use machine::{ConnId, CoreId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct UrgentTasks {
    /// The priorities that other cores have published. When this core sends an offer to another core, it removes that core's entry. The
    /// other core publishes the same priority again only if it has used the offer. A task that no worker here can run therefore causes only
    /// one offer.
    pub priorities: BTreeMap<CoreId, i8>,
    /// The priority that this core has published, or `None` if it must publish again.
    published: Option<i8>,
    /// Whether this core is waiting for the answer to an offer.
    pub is_offering: bool,
}

impl UrgentTasks {
    pub(super) fn on_offer_used(&mut self) {
        self.published.take_if(|priority| *priority > 0);
    }
}

impl Dispatcher {
    pub(super) fn publish_priority(&mut self, cx: &mut impl Cx) {
        self.store.tasks.end_passes();
        let priority = self.store.tasks.front().map_or(0, |task| task.call.options.priority.max(0));
        if self.urgent.published.replace(priority) != Some(priority) {
            for core in cx.shard().other_cores() {
                cx.send_to_core(core, Message::Dispatch(DispatchMessage::NextPriority { priority }));
            }
        }
    }

    /// Called before a task of this priority is assigned to a worker. Returns `true` if the task must wait, because this core has offered
    /// the worker's room to a core with a more urgent task, and has no answer yet.
    pub(super) fn offer_to_urgent(&mut self, conn: ConnId, priority: i8, cx: &mut impl Cx) -> bool {
        let Self { urgent, workers, lending, offers, .. } = self;
        if !urgent.is_offering
            && !offers.is_waiting
            && let Some(worker) = workers.get(&conn).filter(|worker| worker.blocked > 0)
            && let Some((&core, &highest)) = urgent.priorities.iter().max_by_key(|(_, priority)| **priority)
            && highest > priority.max(0)
        {
            let (tasks, kinds) = (worker.room(None).max(1), vec![worker.kind().clone()]);
            let offer = DispatchMessage::Offer { tasks, kinds, priority_min: priority + 1 };
            cx.send_to_core(core, Message::Dispatch(offer));
            lending.forget_announcement(core);
            urgent.priorities.remove(&core);
            urgent.is_offering = true;
        }
        urgent.is_offering
    }
}
