//! Takes back the tasks that wait behind a long one: first from their slot, and then from this worker.
//!
//! A slot reads nothing while it runs a task, so a *recall* goes through the zygote. `worker/recall.rs` states the rules.

use super::SlotPool;
use crate::dispatch::protocol::ReturnReason;
use crate::worker::recall::RecallEvent;
use crate::worker::slot::{KillReason, Stage};
use core::time::Duration;
use machine::{Context, Instant};

/// If no slot finishes a task for this long, the waiting tasks are returned to the service, because another worker may have room for them.
const STUCK: Duration = Duration::from_millis(50);

/// The waiting tasks are also returned once the first of them has been on this worker for this long. This happens if the tasks of a quick
/// function become slower. The time is twice the work that the service assigns in advance with the slowest shared store.
const WAIT_MAX: Duration = Duration::from_millis(250);

impl SlotPool {
    /// Recalls the unstarted tasks of each slot that has a long, cancelled or timed-out task. Returns when to call this again.
    pub(super) fn recall_from_slots(&mut self, cx: &mut impl Context) -> Option<Instant> {
        let mut next = None;
        for slot in self.slots.iter_mut().filter(|slot| slot.stage == Stage::Ready) {
            let Some(due) = slot.recall_due() else { continue };
            if due <= cx.now() {
                // A wanted first task stays in the slot, so that its timeout ends a process that has stopped reading.
                let kept = if slot.sent[0].is_cancelled { 0 } else { slot.sent[0].sequence };
                slot.recall.on_request(slot.last_sequence);
                self.zygote.recall(slot.launch, kept, slot.last_sequence, cx);
            } else {
                next = Some(due.min(next.unwrap_or(due)));
            }
        }
        next
    }

    pub(super) fn on_recall_event(&mut self, launch: u64, event: RecallEvent, cx: &mut impl Context) {
        let Some(slot) = self.launched(launch) else { return };
        match event {
            RecallEvent::Recalled { started } => {
                let skipped = slot.take_recalled(started);
                self.requeue(skipped, cx);
            }
            RecallEvent::Refused => slot.recall.on_refused(cx.now()),
            RecallEvent::Ended { started } => slot.end_after(started),
        }
    }

    /// Kills a slot whose first task is cancelled or has timed out, unless other tasks must be recalled first.
    pub(super) fn stop_first_task(&mut self, at: usize, cx: &mut impl Context) {
        let slot = &mut self.slots[at];
        let Some(task) = slot.sent.front() else { return };
        let reason = if task.is_cancelled {
            KillReason::Cancelled
        } else if self.is_shutting_down && !slot.children.is_empty() {
            // This worker no longer runs the children that the task may be waiting for, so the task is requeued instead of failed.
            KillReason::Stopped
        } else {
            KillReason::TimedOut
        };
        if !(slot.has_neighbours() && slot.recall.delay_kill(task.sequence, cx.now())) {
            self.kill(at, reason, cx);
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
