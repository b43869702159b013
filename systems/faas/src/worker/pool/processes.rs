//! Starts and kills slot processes through the zygote, which is the Python process that forks them.

use super::SlotPool;
use crate::dispatch::protocol::{AttemptEnd, FailureKind, Report, ReturnReason};
use crate::pickle::{self, ErrorClass};
use crate::worker::slot::{AssignedTask, KillReason, Slot, Stage, TaskEnd};
use crate::worker::zygote::ZygoteEvent;
use machine::{ChildEvent, ChildId, ConnId, Context, Input, Instant};
use std::collections::VecDeque;

impl SlotPool {
    /// Handles input from the zygote, a slot, or a connection that relays a task's requests to the service.
    pub(in crate::worker) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if self.relay.owns(conn) {
            return self.on_relay_bytes(conn, input, cx);
        }
        if !self.zygote.owns(conn) {
            return self.on_slot_bytes(conn, input, cx);
        }
        let events = self.zygote.on_output(conn, input.bytes(), self.config.log_line);
        input.consume(input.bytes().len());
        for (launch, event) in core::mem::take(&mut self.zygote.recalls) {
            self.on_recall_event(launch, event, cx);
        }
        for event in events {
            self.on_zygote_event(event, cx.now());
        }
        // The events come first, because the last output of a slot is accepted only once the slot is known to have ended.
        for read in core::mem::take(&mut self.zygote.reads) {
            self.on_output_read(&read, cx);
        }
    }

    fn on_zygote_event(&mut self, event: ZygoteEvent, now: Instant) {
        let log_line = self.config.log_line;
        match event {
            ZygoteEvent::Ready(python) => {
                if !python.remarks.is_empty() {
                    log_line(&format!("sandbox restrictions that are unavailable: {}", python.remarks));
                }
            }
            ZygoteEvent::Failed(why) => log_line(&format!("Python cannot run slots: {why}")),
            ZygoteEvent::Ended(launch, exit) => {
                if let Some(slot) = self.launched(launch) {
                    slot.on_exit(exit);
                }
            }
            ZygoteEvent::Gone(launch) => self.on_gone(launch, now),
            ZygoteEvent::Unstarted(launch, why) => {
                log_line(&format!("a slot cannot be forked: {why}"));
                self.on_gone(launch, now);
            }
        }
    }

    pub(super) fn launched(&mut self, launch: u64) -> Option<&mut Slot> {
        self.slots.iter_mut().find(|slot| slot.launch == launch)
    }

    fn on_gone(&mut self, launch: u64, now: Instant) {
        if let Some(slot) = self.launched(launch) {
            slot.on_gone(now);
        }
    }

    /// Handles an event of a child process. When the zygote exits, all slots end with it.
    pub(in crate::worker) fn on_child(&mut self, child: ChildId, event: ChildEvent, now: Instant) {
        let why = match event {
            ChildEvent::Started { .. } => return,
            ChildEvent::Unstarted(why) => why.into_string(),
            ChildEvent::Stopped(cause) => format!("it was stopped: {cause}"),
            ChildEvent::Exited(status) => format!("it ended with status {status}"),
            ChildEvent::Killed(signal) => format!("it was ended by signal {signal}"),
        };
        if !self.zygote.on_exit(child, now) {
            return;
        }
        if !self.is_shutting_down {
            (self.config.log_line)(&format!(
                "the Python process that forks slots has exited ({why}); restarting it"
            ));
        }
        for slot in &mut self.slots {
            match slot.stage {
                Stage::Absent(_) => {}
                Stage::Starting(_) | Stage::Ready | Stage::Ending => slot.on_gone(now),
            }
        }
    }

    pub(in crate::worker) fn kill_busy(&mut self, reason: KillReason, cx: &mut impl Context) {
        for at in 0..self.slots.len() {
            if !self.slots[at].sent.is_empty() {
                self.kill(at, reason, cx);
            }
        }
    }

    pub(super) fn kill(&mut self, at: usize, reason: KillReason, cx: &mut impl Context) {
        if self.slots[at].kill(reason) {
            self.counts.killed += 1;
            self.zygote.kill_slot(self.slots[at].launch, cx);
        }
    }

    /// Runs after each event. Starts and kills processes as needed, and sends waiting tasks to the slots. Returns when to call this
    /// again.
    pub(in crate::worker) fn poll(&mut self, cx: &mut impl Context) -> Option<Instant> {
        let mut at = 0;
        while at < self.slots.len() {
            if self.slots[at].is_over(cx.now()) {
                self.end_slot(at, cx);
            }
            if self.is_surplus(at) {
                self.slots.remove(at);
            } else {
                self.poll_slot(at, cx);
                at += 1;
            }
        }
        self.count_blocked(cx);
        self.send_waiting(cx);
        self.grow(cx);
        let upkeep = [
            self.shrink(cx),
            self.break_deadlock(cx),
            self.requeue_blocked(cx),
            self.poll_output(cx),
            self.recall_from_slots(cx),
            self.return_stuck(cx),
        ];
        let now = cx.now();
        let zygote = self.zygote.start_at.filter(|_| !self.is_shutting_down);
        if zygote.is_some_and(|at| at <= now) {
            self.zygote.start(&self.config, cx);
        }
        // No slot can start without a zygote, so ignore the start times of slots without a process until the zygote is ready.
        // `poll` runs again when the zygote reports that it is ready.
        let slots =
            self.slots.iter().filter(|slot| self.can_start() || !matches!(slot.stage, Stage::Absent(_)));
        let others = upkeep.into_iter().chain([zygote]).flatten().filter(|at| *at > now);
        slots.filter_map(Slot::due).chain(others).min()
    }

    pub(super) fn can_start(&self) -> bool {
        self.zygote.python().is_some() && !self.is_shutting_down
    }

    fn poll_slot(&mut self, at: usize, cx: &mut impl Context) {
        if self.slots[at].due().is_none_or(|due| due > cx.now()) {
            return;
        }
        match self.slots[at].stage {
            Stage::Absent(_) if self.can_start() => self.start_slot(at, cx),
            Stage::Absent(_) => {}
            Stage::Starting(_) => self.kill(at, KillReason::Stopped, cx),
            Stage::Ready => self.stop_first_task(at, cx),
            // The connection is closed but the process is still alive, so a function must have closed the slot's
            // descriptor.
            Stage::Ending => {
                self.slots[at].on_conn_closed(cx.now());
                self.kill(at, KillReason::ConnectionClosed, cx);
            }
        }
    }

    pub(super) fn start_slot(&mut self, at: usize, cx: &mut impl Context) {
        self.launches += 1;
        self.counts.launched += 1;
        let mut secret = [0; 16];
        self.secrets.fill(&mut secret);
        self.slots[at].start(self.launches, secret, cx.now());
        self.zygote.start_slot(self.launches, &secret, cx);
    }

    /// Cleans up after a slot has ended. Reports the tasks that may have started, and requeues the others.
    fn end_slot(&mut self, at: usize, cx: &mut impl Context) {
        let (now, slot) = (cx.now(), &mut self.slots[at]);
        let ends: Vec<_> =
            slot.sent.iter().map_while(|task| slot.task_end(task, &self.config.sandbox.limits)).collect();
        let run_us = now.nanos_since(slot.since) / 1000;
        let mut left = core::mem::take(&mut slot.sent);
        let mut printed = core::mem::take(&mut slot.printed);
        slot.restart(now);
        for (task, end) in left.drain(..ends.len()).zip(ends) {
            self.cancel_children(at, cx);
            // Only the output of the first task is known.
            let printed = &core::mem::take(&mut printed);
            let times = ((now.nanos_since(task.received) / 1000).saturating_sub(run_us), run_us);
            match end {
                TaskEnd::Failed(kind, class, message) => {
                    if kind != FailureKind::Cancelled {
                        self.zygote.log_failure(&task, class, &message, &self.config, cx);
                    }
                    let exception = &pickle::exception(class, &message);
                    let end = AttemptEnd::Failed { kind, message: &message, exception };
                    self.report(&task, &Report { printed, ..task.report(times, end) }, cx);
                }
                TaskEnd::Returned(reason, message) => {
                    // The service may be unreachable, so the worker logs this too.
                    if self.is_shutting_down && reason == ReturnReason::SlotLost {
                        let line =
                            format!("task {} did not finish within --drain-timeout: {message}", task.id);
                        (self.config.log_line)(&line);
                    } else if reason == ReturnReason::SlotLost {
                        self.zygote.log_failure(&task, ErrorClass::Runtime, &message, &self.config, cx);
                    }
                    let end = AttemptEnd::Returned { reason, message: &message };
                    self.report(&task, &task.report(times, end), cx);
                }
            }
        }
        self.requeue(left, cx);
    }

    /// Moves a slot's unstarted tasks back to the front of the queue.
    pub(super) fn requeue(&mut self, tasks: VecDeque<AssignedTask>, cx: &mut impl Context) {
        for task in tasks.into_iter().rev() {
            if task.is_cancelled {
                self.report_cancelled(&task, cx);
            } else {
                self.waiting.push_front(task);
            }
        }
        self.last_progress = cx.now();
    }
}
