//! Sends the output of running tasks to the service. The zygote, which is the process that forks the slots, reads the output from the
//! slots' files, so the tasks do no extra work. Nothing is read for a task that ends quickly. When a slot ends in the middle of a task, the
//! zygote sends the rest of the output unasked.

use super::SlotPool;
use crate::worker::output_stream::OutputStream;
use crate::worker::slot::Stage;
use crate::worker::zygote::OutputRead;
use core::time::Duration;
use machine::{Context, Instant};

/// How often output is read. A task's output is read only once the task has run for half of this interval.
const INTERVAL: Duration = Duration::from_millis(200);

impl SlotPool {
    /// Requests new output from the zygote if that is due. Returns when to call this again.
    pub(super) fn poll_output(&mut self, cx: &mut impl Context) -> Option<Instant> {
        let now = cx.now();
        if self.output_at.take_if(|at| *at <= now).is_some() && self.service.takes_output(cx) {
            for slot in self.slots.iter_mut().filter(|slot| slot.stage == Stage::Ready) {
                if let Some(task) = slot.sent.front()
                    && slot.since + INTERVAL / 2 <= now
                    && self.service.session() == Some(task.session)
                    && !slot.output.is_requested
                {
                    slot.output.is_requested = true;
                    self.zygote.read_output(slot.launch, task.id, slot.output.received, cx);
                }
            }
        }
        if self.output_at.is_none() && self.slots.iter().any(|slot| !slot.sent.is_empty()) {
            self.output_at = Some(now + INTERVAL);
        }
        self.output_at
    }

    /// Makes the pool send each running task's output again from the beginning. The service that the worker connects to next may not have
    /// the earlier output.
    pub(in crate::worker) fn rewind_output(&mut self) {
        self.slots.iter_mut().for_each(|slot| slot.output = OutputStream::default());
    }

    pub(super) fn on_output_read(&mut self, read: &OutputRead, cx: &mut impl Context) {
        let Some(at) = self.slots.iter().position(|slot| slot.launch == read.launch) else { return };
        let slot = &mut self.slots[at];
        let is_expected = slot.output.is_requested || slot.stage == Stage::Ending;
        if !is_expected || slot.sent.front().is_none_or(|task| task.id != read.task) {
            return;
        }
        if read.is_for_result {
            return slot.printed.extend_from_slice(&read.bytes);
        }
        slot.output.add(read.position, &read.bytes);
        if read.bytes.is_empty() {
            slot.output.is_requested = false;
            self.send_output(at, cx);
        }
    }

    pub(super) fn send_output(&mut self, at: usize, cx: &mut impl Context) {
        let slot = &mut self.slots[at];
        let (offset, text) = slot.output.take();
        if let Some(task) = slot.sent.front() {
            self.service.send_output((task.id, task.attempt), offset, &text, cx);
        }
    }
}
