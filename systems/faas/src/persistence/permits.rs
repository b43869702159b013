//! Concurrency limits. If a function has a concurrency limit, each of its tasks needs a *permit* to run.
//!
//! The hash of the function's name determines which core grants its permits. That core serves tasks in order of priority, and then of age.
//! A task requests its permit only when a worker could take it, so it does not block other tasks while it waits for its start time, an
//! input (another task's result) or a suitable worker. The task releases the permit when its attempt ends.
//!
//! Permits are not logged. After a restart, no permit is granted until every core has reported its running tasks.

use super::Store;
use crate::message::{ArchivedPermitMessage, Message, PermitMessage};
use crate::tasks::{Task, TaskState, at_concurrency_limit};
use crate::uuid::Uuid;
use core::cmp::Reverse;
use machine::Now;
use state::hash::hash64;
use std::collections::{BTreeMap, BTreeSet};

/// The sort key that orders waiting requests: the task's priority, its acceptance time, and the request's number on the task's core.
type Rank = (Reverse<i8>, u64, u64);

#[derive(Debug, Default)]
pub(super) struct Permits {
    /// The requests of this core's tasks.
    requests: BTreeMap<Uuid, Request>,
    last_number: u64,
    /// The permits that this core grants, by the hash of the function's name.
    semaphores: BTreeMap<u64, Semaphore>,
}

#[derive(Debug)]
struct Request {
    name: u64,
    /// Distinguishes this request's grant from a late grant for an earlier attempt.
    number: u64,
    state: PermitState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PermitState {
    Requested,
    Granted,
    /// The permit was taken for an attempt that was already running. It does not allow another attempt.
    Taken,
}

#[derive(Debug, Default)]
struct Semaphore {
    holders: BTreeSet<Uuid>,
    /// The waiting tasks, each with its function's concurrency limit. Functions that share a name may have different limits.
    waiting: BTreeMap<(Rank, Uuid), u32>,
    ranks: BTreeMap<Uuid, Rank>,
}

impl Semaphore {
    fn remove(&mut self, task: Uuid) {
        self.holders.remove(&task);
        if let Some(rank) = self.ranks.remove(&task) {
            self.waiting.remove(&(rank, task));
        }
    }

    /// Grants a permit to the first waiting task if its limit allows. Returns the task and its request's number.
    fn grant_next(&mut self) -> Option<(Uuid, u64)> {
        let (&((_, _, number), task), &limit) = self.waiting.first_key_value()?;
        if self.holders.len() >= limit as usize {
            return None;
        }
        self.remove(task);
        self.holders.insert(task);
        Some((task, number))
    }
}

impl Store {
    /// If the task at the front of the queue lacks an input or a permit, holds it back and returns `true`.
    pub(super) fn hold_next(&mut self) -> bool {
        let Some(task) = self.tasks.front() else { return false };
        let id = task.id;
        let is_limited = self.functions.concurrency(task.call.function).is_some();
        if !self.tasks.inputs.is_waiting(id) {
            if !is_limited
                || self.permits.requests.get(&id).is_some_and(|request| request.state == PermitState::Granted)
            {
                return false;
            }
            self.request_permit(id, false);
        }
        self.tasks.hold(id);
        true
    }

    /// Requests a permit if the task's function has a limit. If `is_running` is true, the task takes a permit at once, even if that exceeds
    /// the limit.
    pub(super) fn request_permit(&mut self, id: Uuid, is_running: bool) {
        let Some((Task { call, times, .. }, _)) = self.tasks.find(id) else { return };
        let Some(limit) = self.functions.concurrency(call.function) else { return };
        let name = hash64(self.functions.name(call.function).as_bytes(), 0);
        self.permits.last_number += 1;
        let number = self.permits.last_number;
        let state = if is_running { PermitState::Taken } else { PermitState::Requested };
        self.permits.requests.insert(id, Request { name, number, state });
        let message = if is_running {
            PermitMessage::Take
        } else {
            PermitMessage::Request {
                limit,
                priority: call.options.priority,
                accepted: times.accepted,
                number,
            }
        };
        self.send_to_semaphore(name, id, message);
    }

    /// After recovery, takes the permits of the tasks that may still be running on remote workers.
    pub(super) fn restore_permits(&mut self) {
        let running = self.tasks.iter().filter(|(_, state)| *state == TaskState::Running);
        for id in running.map(|(task, _)| task.id).collect::<Vec<_>>() {
            self.request_permit(id, true);
        }
    }

    /// Releases the task's permit or withdraws its request, if it has either.
    pub(super) fn release_permit(&mut self, id: Uuid) {
        if let Some(request) = self.permits.requests.remove(&id) {
            self.send_to_semaphore(request.name, id, PermitMessage::Release);
        }
    }

    fn send_to_semaphore(&mut self, name: u64, id: Uuid, message: PermitMessage) {
        let owner = self.ownership.owner_of_key(&name.to_le_bytes());
        self.send(owner, Message::Permit { name, task: id.0, message }, None);
    }

    pub(crate) fn on_permit_message(
        &mut self,
        name: u64,
        task: Uuid,
        message: &ArchivedPermitMessage,
        now: Now,
    ) {
        let Permits { requests, semaphores, .. } = &mut self.permits;
        if let ArchivedPermitMessage::Grant { number } = message {
            if let Some(request) = requests.get_mut(&task).filter(|request| request.number == *number) {
                request.state = PermitState::Granted;
                self.tasks.end_hold(task, now);
            }
            return;
        }
        let semaphore = semaphores.entry(name).or_default();
        semaphore.remove(task);
        match message {
            ArchivedPermitMessage::Request { limit, priority, accepted, number } => {
                let rank = (Reverse(*priority), accepted.to_native(), number.to_native());
                semaphore.ranks.insert(task, rank);
                semaphore.waiting.insert((rank, task), limit.to_native());
            }
            ArchivedPermitMessage::Take => drop(semaphore.holders.insert(task)),
            ArchivedPermitMessage::Release | ArchivedPermitMessage::Grant { .. } => {}
        }
        self.grant_permits(name);
    }

    pub(super) fn grant_all_permits(&mut self) {
        for name in self.permits.semaphores.keys().copied().collect::<Vec<_>>() {
            self.grant_permits(name);
        }
    }

    fn grant_permits(&mut self, name: u64) {
        let Some(mut semaphore) = self.permits.semaphores.remove(&name) else { return };
        while self.recovering_cores == 0
            && let Some((task, number)) = semaphore.grant_next()
        {
            let message = PermitMessage::Grant { number };
            self.send(self.ownership.owner(task), Message::Permit { name, task: task.0, message }, None);
        }
        if !semaphore.holders.is_empty() || !semaphore.waiting.is_empty() {
            self.permits.semaphores.insert(name, semaphore);
        }
    }

    /// If the task is waiting for a permit, returns the explanation that `GET /status/{id}` shows.
    pub(crate) fn missing_permit(&self, task: &Task) -> Option<String> {
        let is_waiting = self.permits.requests.get(&task.id)?.state == PermitState::Requested;
        let limit = self.functions.concurrency(task.call.function)?;
        is_waiting.then(|| at_concurrency_limit(self.functions.name(task.call.function), limit))
    }
}
