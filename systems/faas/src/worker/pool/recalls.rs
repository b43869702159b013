//! Takes back the tasks that wait behind a long one: first from their slot, and then from this worker.
//!
//! A slot reads nothing while it runs a task, so a *recall* goes through the zygote (see `python/recalls.py`). A task leaves its slot only
//! when the slot is certain to skip it, so no task runs twice. Either the zygote or the slot's next report confirms this, whichever comes
//! first.

use super::SlotPool;
use crate::dispatch::protocol::ReturnReason;
use crate::worker::slot::Stage;
use core::time::Duration;
use machine::{Context, Instant};

/// Once a task has run for this long, the tasks behind it in its slot are recalled. The time is well above a time slice of the kernel, so
/// that a busy machine causes few recalls.
const RECALL_AFTER: Duration = Duration::from_millis(20);

/// If no slot finishes a task for this long, the waiting tasks are returned to the service, because another worker may have room for them.
const STUCK: Duration = Duration::from_millis(50);

/// The waiting tasks are also returned once the first of them has been on this worker for this long. This happens if the tasks of a quick
/// function become slower. The time is twice the work that the service assigns in advance with the slowest shared store.
const WAIT_MAX: Duration = Duration::from_millis(250);

impl SlotPool {
    /// Recalls the tasks behind each long task. Returns when to call this again.
    pub(super) fn recall_from_slots(&mut self, cx: &mut impl Context) -> Option<Instant> {
        let mut next = None;
        for slot in &mut self.slots {
            if slot.stage != Stage::Ready || slot.sent.len() < 2 || slot.is_recalling {
                continue;
            }
            let due = slot.since + RECALL_AFTER;
            if due <= cx.now() {
                slot.is_recalling = true;
                self.zygote.recall(slot.launch, slot.reported + 1, slot.sent.len() - 1, cx);
            } else {
                next = Some(due.min(next.unwrap_or(due)));
            }
        }
        next
    }

    /// Handles the zygote's confirmation that a slot will skip the tasks behind its task `number`.
    pub(super) fn on_recalled(&mut self, launch: u64, number: u64, cx: &mut impl Context) {
        if let Some(slot) = self.launched(launch).filter(|slot| slot.reported + 1 == number) {
            let skipped = slot.take_skipped(1);
            self.requeue(skipped, cx);
        }
    }

    /// Returns the waiting tasks to the service if they have waited too long. Returns when to call this again.
    pub(super) fn return_stuck(&mut self, cx: &mut impl Context) -> Option<Instant> {
        // Each slot that is about to become ready will take one task.
        let coming =
            self.slots.iter().filter(|slot| slot.stage != Stage::Ready && slot.is_reliable()).count();
        let due = (self.last_progress + STUCK).min(self.waiting.get(coming)?.received + WAIT_MAX);
        if due > cx.now() {
            return Some(due);
        }
        self.run_times.on_stall();
        for task in self.waiting.split_off(coming) {
            self.return_task(&task, ReturnReason::NoRoom, cx);
        }
        None
    }
}
