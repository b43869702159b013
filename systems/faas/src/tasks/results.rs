//! Results: how tasks end.
//!
//! A finished task is *ending* until its result is durable, and only then *ended* and visible to clients. A result that
//! a client has seen is therefore never undone.

use super::Tasks;
use super::task::{LeaseHolder, Outcome, Stage, Task, TaskResult, Times};
use crate::config::FailureFormat;
use crate::data::DataId;
use crate::pickle::{self, ErrorClass};
use crate::uuid::Uuid;
use machine::{Blob, Instant, Now, WallTime};
use state::queue::State;
use std::sync::Arc;

impl Tasks {
    /// Ends a task without a report from a worker. Returns its previous state, or `None` if it had already ended.
    pub(crate) fn end(&mut self, id: Uuid, result: TaskResult) -> Option<State<LeaseHolder>> {
        let state = self.queue.remove(self.queue_key(id)?)?;
        self.set_ending(id, result);
        Some(state)
    }

    pub(super) fn set_ending(&mut self, id: Uuid, result: TaskResult) {
        self.prefetched.remove(&id);
        self.data_uses.add(&result.data);
        let mut unused: Arc<[DataId]> = Arc::default();
        self.change(id, |task| {
            if result.outcome != Outcome::Dead {
                unused = task.call.data.clone();
            }
            if !result.allows_retry() {
                task.call.payload = Blob::from(Vec::new());
                task.call.data = Arc::default();
            }
            task.times.returned = result.at;
            task.last_error = None;
            task.stage = Stage::Ending(Box::new(result));
        });
        self.data_uses.remove(&unused);
    }

    pub(crate) fn ending(&self, id: Uuid) -> Option<(&Task, &TaskResult)> {
        let task = self.get(id)?;
        match &task.stage {
            Stage::Ending(result) => Some((task, result)),
            Stage::Queued(_) | Stage::Ended(_) => None,
        }
    }

    /// Publishes a task's result once it is durable. Returns `false` if the task was not ending.
    pub(crate) fn set_ended(&mut self, id: Uuid, now: Now) -> bool {
        let Self { by_id, tasks, ended, counts, data_uses, inputs, .. } = self;
        let Some(task) = by_id.get(&id).and_then(|key| tasks.get_mut(*key)) else { return false };
        let Stage::Ending(result) = &task.stage else { return false };
        match result.outcome {
            Outcome::Completed => counts.completed += 1,
            Outcome::Failed => counts.failed += 1,
            Outcome::Cancelled => counts.cancelled += 1,
            Outcome::Dead => counts.dead += 1,
        }
        for data in [result.held_arguments(&task.call), &result.data] {
            data_uses.add_result(id, data, false);
            data_uses.remove(data);
        }
        if result.outcome != Outcome::Dead && task.call.links.is_some() {
            inputs.remove_dependent(id);
        }
        let is_ignored = task.call.options.ignores_result && result.outcome == Outcome::Completed;
        task.times.stored_us = now.wall.micros().saturating_sub(result.at);
        task.stage = Stage::Ended(result.clone());
        task.end = ended.add(id, task.bytes(), now.at);
        if is_ignored {
            self.set_fetched(id);
        }
        true
    }

    /// Restores an ended task during recovery.
    pub(crate) fn recover_end(&mut self, id: Uuid, result: TaskResult, times: Times, attempts: u32) {
        let stored = WallTime::from_micros(result.at + times.stored_us);
        if self.end(id, result).is_some() {
            if let Some(task) = self.get_mut(id) {
                (task.times, task.attempts) = (times, attempts);
            }
            self.set_ended(id, Now { at: Instant::ZERO, wall: stored });
        }
    }

    /// Finishes recovery. Restarts the TTL of every result, because clients could not fetch results while the service
    /// was down. Also reapplies the delays of tasks.
    pub(crate) fn start(&mut self, now: Now) {
        self.recovered = core::mem::take(&mut self.counts);
        self.ended.restart_ttls(now.at);
        self.recover_arrivals();
        let early = self.tasks.iter().filter(|(_, task)| task.not_before > now.wall.micros());
        for id in early.map(|(_, task)| task.id).collect::<Vec<_>>() {
            self.pause(id, now);
        }
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        let Some(task) = self.by_id.remove(&id).and_then(|key| self.tasks.remove(key)) else { return };
        self.bytes.remove(&task);
        self.groups.remove(&task);
        self.inputs.remove_dependent(id);
        let uses = &mut self.data_uses;
        match &task.stage {
            Stage::Queued(item) => {
                uses.remove(&task.call.data);
                self.queue.remove(*item);
                self.prefetched.remove(&id);
            }
            Stage::Ending(result) => {
                uses.remove(result.held_arguments(&task.call));
                uses.remove(&result.data);
            }
            Stage::Ended(result) => {
                uses.remove_result(id, result.held_arguments(&task.call));
                uses.remove_result(id, &result.data);
            }
        }
        self.ended.remove(task.end);
        self.counts.expired += 1;
    }
}

/// Builds the result value for a task that the service, rather than a worker, has marked as failed. Depending on
/// `format`, the value is a pickled exception of `class` or a pickled string.
pub(crate) fn failure(format: FailureFormat, class: ErrorClass, message: &str) -> Blob {
    Blob::from(match format {
        FailureFormat::Exception => pickle::exception(class, message),
        FailureFormat::Text => pickle::text(message),
    })
}
