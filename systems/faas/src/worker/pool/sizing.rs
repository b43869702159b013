//! Grows and shrinks the pool.
//!
//! A task needs a *place* to run, and there is one place for each configured slot. The pool needs more processes than configured slots in
//! two cases. A *blocked* task, which waits for other tasks, keeps its process but frees its place. Also, functions with different
//! environment variables need different processes, because imported modules remember the variables that they have read.

use super::SlotPool;
use crate::worker::slot::{BLOCKED_MAX, KillReason, Slot, Stage};
use core::time::Duration;
use machine::{Context, Instant};

/// The pool may have up to this many more processes than places, to serve functions with different environment variables.
const SPARE_MAX: usize = 8;

/// A surplus process is stopped after it has been idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(2);

/// Once `BLOCKED_MAX` tasks are blocked, any further task that blocks keeps its place. If such tasks occupy all places and no task ends for
/// this long, the worker fails the most recently started blocked task to free a place.
const DEADLOCK_AFTER: Duration = Duration::from_secs(30);

/// A stopping worker takes no tasks, so the tasks for which its blocked tasks wait may never start. It waits this long for other workers to
/// run them.
const BLOCKED_STOP_MAX: Duration = Duration::from_secs(80);

/// Whether a client has reserved the slot's process for its initializer.
fn has_initializer(slot: &Slot) -> bool {
    slot.env.as_ref().is_some_and(|env| env.iter().any(|(name, _)| &**name == "FAAS_INITIALIZER"))
}

impl SlotPool {
    /// Returns the number of places that blocked tasks have freed.
    pub(super) fn freed_places(&self) -> usize {
        self.blocked.min(BLOCKED_MAX)
    }

    /// Returns how many processes may have tasks at the same time: the configured places, plus those that blocked tasks have freed.
    pub(super) fn places(&self) -> usize {
        usize::from(self.config.slots) + self.freed_places()
    }

    pub(super) fn free_places(&self) -> usize {
        self.places().saturating_sub(self.slots.iter().filter(|slot| !slot.sent.is_empty()).count())
    }

    /// Starts additional processes if places are free but no idle process is suitable for the queued tasks.
    pub(super) fn grow(&mut self, cx: &mut impl Context) {
        if self.waiting.is_empty() || !self.can_start() || !self.slots.iter().all(Slot::is_reliable) {
            return;
        }
        let coming = self.slots.iter().filter(|slot| slot.stage != Stage::Ready).count();
        for _ in coming..self.waiting.len().min(self.free_places()) {
            if self.slots.len() < self.places() + SPARE_MAX {
                self.slots.push(Slot::default());
                self.start_slot(self.slots.len() - 1, cx);
            } else if let Some(at) = self.longest_idle() {
                self.stop_idle(at, cx);
            }
        }
    }

    /// Stops surplus processes. Returns when to call this again.
    pub(super) fn shrink(&mut self, cx: &mut impl Context) -> Option<Instant> {
        while self.slots.iter().filter(|slot| slot.stage == Stage::Ready).count() > self.places() {
            let at = self.longest_idle()?;
            let due = self.slots[at].since + IDLE_MAX;
            if due > cx.now() {
                return Some(due);
            }
            self.stop_idle(at, cx);
        }
        None
    }

    /// Stops an idle process. A process that may have exit handlers loses its connection, and is killed only if it then does not exit.
    fn stop_idle(&mut self, at: usize, cx: &mut impl Context) {
        if self.has_exit_handlers(&self.slots[at]) {
            self.slots[at].disconnect(self.config.app.is_some(), cx);
        } else {
            self.kill(at, KillReason::Stopped, cx);
        }
    }

    /// Stops the processes that may have exit handlers, once the worker has no tasks left. Returns whether all of them have ended.
    pub(in crate::worker) fn stop_applications(&mut self, cx: &mut impl Context) -> bool {
        for at in 0..self.slots.len() {
            if self.slots[at].stage == Stage::Ready && self.has_exit_handlers(&self.slots[at]) {
                self.stop_idle(at, cx);
            }
        }
        !self.slots.iter().any(|slot| slot.stage == Stage::Ending && self.has_exit_handlers(slot))
            && (self.config.app.is_none() || self.zygote.stop(cx))
    }

    fn has_exit_handlers(&self, slot: &Slot) -> bool {
        self.config.app.is_some() || has_initializer(slot)
    }

    /// Whether the slot has no process, and should be removed instead of restarted.
    pub(super) fn is_surplus(&self, at: usize) -> bool {
        matches!(self.slots[at].stage, Stage::Absent(_))
            && self.slots.len() > self.places()
            && self.waiting.is_empty()
    }

    /// If blocked tasks occupy all places, the tasks that they wait for cannot run here. In that case, fails one blocked task after
    /// `DEADLOCK_AFTER`. Returns when to call this again.
    pub(super) fn break_deadlock(&mut self, cx: &mut impl Context) -> Option<Instant> {
        if self.blocked < self.places() {
            return None;
        }
        if self.last_progress + DEADLOCK_AFTER <= cx.now() {
            let blocked = (0..self.slots.len()).filter(|at| self.slots[*at].is_blocked);
            let newest = blocked.max_by_key(|at| self.slots[*at].since)?;
            self.kill(newest, KillReason::Deadlock, cx);
            self.last_progress = cx.now();
        }
        Some(self.last_progress + DEADLOCK_AFTER)
    }

    /// Kills the blocked tasks of a worker that has been stopping for `BLOCKED_STOP_MAX`, which requeues them. Returns when to call this again.
    pub(super) fn requeue_blocked(&mut self, cx: &mut impl Context) -> Option<Instant> {
        let due =
            (self.is_shutting_down && self.blocked > 0).then(|| self.shutdown_began + BLOCKED_STOP_MAX)?;
        for at in 0..self.slots.len() {
            if due <= cx.now() && self.slots[at].is_blocked {
                self.kill(at, KillReason::Stopped, cx);
            }
        }
        Some(due)
    }

    fn longest_idle(&self) -> Option<usize> {
        let is_idle = |slot: &Slot| slot.stage == Stage::Ready && slot.sent.is_empty();
        (0..self.slots.len()).filter(|at| is_idle(&self.slots[*at])).min_by_key(|at| self.slots[*at].since)
    }
}
