//! Applies priorities across cores.
//!
//! Each core publishes the priority of its next task. Before a core assigns a task to a worker, it checks whether another core has a task
//! with a higher priority that the worker can run. If so, it offers the worker's room to that core and waits for the answer. The answer
//! follows the other core's new priority, so an outdated priority causes at most one offer.
//!
//! The default priority 0 outranks only negative priorities. It is therefore published only once another core has published a negative
//! priority, and a service whose tasks have no priorities sends none of these messages.

use super::Dispatcher;
use crate::message::{Cx, DispatchMessage, Message, NextPriority, WorkerKind};
use machine::{ConnId, CoreId};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct UrgentTasks {
    /// The priorities that other cores have published.
    others: BTreeMap<CoreId, NextPriority>,
    published: NextPriority,
    /// Whether this core is waiting for the answer to an offer.
    pub is_offering: bool,
}

impl NextPriority {
    fn for_kind(&self, kind: &WorkerKind) -> Option<i8> {
        self.exceptions
            .iter()
            .find(|(other, _)| other == kind)
            .map_or(self.highest, |(_, priority)| *priority)
    }

    fn is_negative(&self) -> bool {
        let exceptions = self.exceptions.iter().map(|(_, priority)| *priority);
        exceptions.chain([self.highest]).flatten().any(|priority| priority < 0)
    }
}

impl UrgentTasks {
    pub(super) fn on_published(&mut self, core: CoreId, next: NextPriority) {
        match next.highest {
            Some(_) => self.others.insert(core, next),
            None => self.others.remove(&core),
        };
    }

    /// Returns the core with the most urgent task for this kind of worker, if that task's priority exceeds `priority`.
    pub(super) fn outranking(&self, kind: &WorkerKind, priority: i8) -> Option<CoreId> {
        let (highest, core) = self.others.iter().map(|(core, next)| (next.for_kind(kind), *core)).max()?;
        (highest > Some(priority)).then_some(core)
    }
}

impl Dispatcher {
    pub(super) fn publish_priority(&mut self, cx: &mut impl Cx) {
        // A published 0 is not withdrawn when the last negative task leaves its queue, because that task may be on its way to a worker.
        let is_default_needed = self.urgent.published.highest == Some(0)
            || self.urgent.others.values().any(NextPriority::is_negative);
        self.store.tasks.end_passes();
        let highest = self.store.tasks.front().map(|task| task.call.options.priority);
        let highest =
            highest.filter(|priority| !self.store.is_paused() && (*priority != 0 || is_default_needed));
        let exceptions = highest.map_or_else(Vec::new, |highest| self.store.kinds_below(highest));
        let next = NextPriority { highest, exceptions };
        if next != self.urgent.published {
            for core in cx.shard().other_cores() {
                cx.send_to_core(core, Message::Dispatch(DispatchMessage::NextPriority(next.clone())));
            }
            self.urgent.published = next;
        }
    }

    /// Offers a worker's room to `core`, for tasks with a higher priority than `priority`. Returns `false` if those tasks must wait for a
    /// free slot, because the worker's reserve has refused them.
    pub(super) fn offer_to_urgent(
        &mut self,
        core: CoreId,
        conn: ConnId,
        priority: i8,
        cx: &mut impl Cx,
    ) -> bool {
        if self.urgent.is_offering || self.offers.is_waiting {
            return true;
        }
        let worker = &self.workers[&conn];
        let tasks = worker.room(self.last_run_us.filter(|_| !self.lending.is_refused(core)));
        if tasks > 0 {
            let kinds = vec![worker.kind().clone()];
            let offer = DispatchMessage::Offer { tasks, kinds, priority_min: priority + 1 };
            cx.send_to_core(core, Message::Dispatch(offer));
            self.lending.reset_announcement(core);
            self.urgent.is_offering = true;
        }
        self.urgent.is_offering
    }
}
