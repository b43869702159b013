//! Concurrency and rate limits. If a function has either limit, each of its tasks needs a *permit* to run.
//!
//! The function's `limit_key` determines which core grants its permits. That core serves tasks in order of priority, and then of age.
//! A task requests its permit only when a worker could take it, so it does not block other tasks while it waits for its start time, an
//! input (another task's result) or a suitable worker. The task releases the permit when its attempt ends. A task without limits takes a
//! permit without waiting, and only if another function with the same key has a concurrency limit.
//!
//! Permits are not logged. After a restart, no permit is granted until every core has reported its running tasks.

use super::Store;
use super::record::Record;
use super::semaphores::Semaphores;
use crate::message::{ArchivedPermitMessage, Message, PermitMessage};
use crate::tasks::{Attempt, LeaseHolder, Task, TaskState, at_limit};
use crate::uuid::Uuid;
use machine::{Context, Instant};
use state::hash::hash64;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Permits {
    /// The requests of this core's tasks.
    requests: BTreeMap<Uuid, Request>,
    last_number: u64,
    /// The tasks that may hold a permit that they cannot use. The list is emptied after each event.
    unchecked: Vec<Uuid>,
    pub semaphores: Semaphores,
}

#[derive(Debug)]
struct Request {
    name: u64,
    /// Distinguishes this request's grant from a late grant for an earlier attempt.
    number: u64,
    has_rate_limit: bool,
    state: PermitState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PermitState {
    Requested,
    Granted,
    /// The permit belongs to an attempt that is already on a worker. It does not allow another attempt.
    Taken,
}

/// How a task gets its permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    Wait,
    /// The task is on a worker, and takes a permit even if that exceeds the limit.
    Take,
    /// A worker has resumed the task after it was requeued. The attempt is stopped if it exceeds the limit.
    Retake,
}

impl Store {
    /// If the task at the front of the queue lacks an input or a permit, holds it back and returns `true`.
    pub(super) fn hold_next(&mut self) -> bool {
        let Some(task) = self.tasks.front() else { return false };
        let id = task.id;
        let is_limited =
            self.functions.get(task.call.function).is_some_and(|function| function.settings.is_limited());
        if !self.tasks.inputs.is_waiting(id) {
            if !is_limited
                || self.permits.requests.get(&id).is_some_and(|request| request.state == PermitState::Granted)
            {
                return false;
            }
            self.request_permit(id, Claim::Wait);
        }
        self.tasks.hold(id);
        true
    }

    /// Counts a leased task that needed no permit towards the concurrency limits of its function's `limit_key`.
    pub(super) fn count_lease(&mut self, id: Uuid, function: Uuid) {
        if self.functions.is_counted(function) && !self.permits.requests.contains_key(&id) {
            self.request_permit(id, Claim::Take);
        }
    }

    /// Requests a permit if a limit concerns the task.
    pub(super) fn request_permit(&mut self, id: Uuid, claim: Claim) {
        let Some((Task { call, times, .. }, _)) = self.tasks.find(id) else { return };
        let Some(function) = self.functions.get(call.function) else { return };
        if !function.settings.is_limited() && !self.functions.is_counted(call.function) {
            return;
        }
        let name = function.limit_key();
        let interval_us = function.settings.rate_limit.as_ref().map_or(0, |limit| limit.interval_us);
        self.permits.last_number += 1;
        let number = self.permits.last_number;
        let state = if claim == Claim::Wait { PermitState::Requested } else { PermitState::Taken };
        self.permits.requests.insert(id, Request { name, number, has_rate_limit: interval_us > 0, state });
        let limit = function.settings.concurrency.unwrap_or(u32::MAX);
        let priority = call.options.priority;
        let message = match claim {
            Claim::Wait => {
                let needs = [&function.settings.queue, &function.python];
                let route =
                    needs.iter().fold(0, |seed, text| hash64(text.as_deref().unwrap_or("").as_bytes(), seed));
                PermitMessage::Request {
                    limit,
                    interval_us,
                    route,
                    priority,
                    accepted: times.accepted,
                    number,
                }
            }
            Claim::Take => PermitMessage::Take,
            Claim::Retake => PermitMessage::Retake { limit, number },
        };
        self.send_to_semaphore(name, id, message);
    }

    /// If a key has got its first concurrency limit, by recovery or by a registration, counts the tasks that are already on workers.
    pub(super) fn count_earlier_leases(&mut self) {
        if core::mem::take(&mut self.functions.has_new_limit) {
            let open = self.tasks.iter().filter(|(_, state)| state.result().is_none());
            let leased = open.filter(|(task, _)| self.tasks.is_dispatched(task.id));
            for (id, function) in leased.map(|(task, _)| (task.id, task.call.function)).collect::<Vec<_>>() {
                self.count_lease(id, function);
            }
        }
    }

    /// Records that an attempt has got a slot, which begins the next interval of its rate limit.
    pub(crate) fn mark_running(&mut self, attempt: Attempt, holder: LeaseHolder) {
        self.tasks.mark_running(attempt, holder);
        if let Some(request) = self.permits.requests.get_mut(&attempt.task)
            && request.state == PermitState::Granted
            && matches!(self.tasks.find(attempt.task), Some((_, TaskState::Running)))
        {
            request.state = PermitState::Taken;
            let Request { name, has_rate_limit, .. } = *request;
            self.send_to_semaphore(name, attempt.task, PermitMessage::Started { has_rate_limit });
        }
    }

    /// Counts the start of a prefetched attempt that ends before it has been reported as running.
    pub(super) fn count_unreported_start(&mut self, attempt: Attempt, holder: LeaseHolder) {
        if self.permits.requests.contains_key(&attempt.task) {
            self.mark_running(attempt, holder);
        }
    }

    /// Handles a task that was requeued without having run.
    pub(super) fn return_permit(&mut self, id: Uuid) {
        match self.permits.requests.get(&id) {
            Some(&Request { name, state: PermitState::Taken, .. }) => {
                self.permits.requests.remove(&id);
                self.send_to_semaphore(name, id, PermitMessage::Returned);
            }
            Some(_) => self.permits.unchecked.push(id),
            None => {}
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
        cx: &mut impl Context,
    ) {
        let Permits { requests, semaphores, unchecked, .. } = &mut self.permits;
        match message {
            ArchivedPermitMessage::Grant { number } => {
                if let Some(request) = requests.get_mut(&task).filter(|request| request.number == *number) {
                    request.state = PermitState::Granted;
                    unchecked.push(task);
                    self.tasks.end_hold(task, cx.clocks());
                }
            }
            ArchivedPermitMessage::Recall { number } => {
                if let Some(request) = requests.get_mut(&task).filter(|request| request.number == *number)
                    && request.state == PermitState::Granted
                    && !self.tasks.is_dispatched(task)
                {
                    request.state = PermitState::Requested;
                    self.tasks.hold(task);
                    self.send_to_semaphore(name, task, PermitMessage::Yielded);
                }
            }
            ArchivedPermitMessage::Revoke { number } => {
                if requests.get(&task).is_some_and(|request| request.number == *number)
                    && let Some((attempt, holder)) = self.tasks.revoke(task)
                {
                    let core = if let LeaseHolder::Core(core) = holder { core } else { self.core };
                    self.send(core, Message::CancelAttempt { task: task.0, attempt }, None);
                    self.release_permit(task);
                }
            }
            ArchivedPermitMessage::Retake { limit, number } => {
                semaphores.on_message(name, task, message, cx.now());
                if semaphores.holders(name) > limit.to_native() as usize {
                    let message = PermitMessage::Revoke { number: number.to_native() };
                    self.send(
                        self.ownership.owner(task),
                        Message::Permit { name, task: task.0, message },
                        None,
                    );
                }
            }
            ArchivedPermitMessage::Started { has_rate_limit: true } => {
                semaphores.on_message(name, task, message, cx.now());
                self.log.append(&Record::LimitedStart { name, at: cx.wall_time().micros() }, None, cx);
            }
            ArchivedPermitMessage::Request { .. }
            | ArchivedPermitMessage::Started { has_rate_limit: false }
            | ArchivedPermitMessage::Stalled
            | ArchivedPermitMessage::Yielded
            | ArchivedPermitMessage::Take
            | ArchivedPermitMessage::Returned
            | ArchivedPermitMessage::Release => semaphores.on_message(name, task, message, cx.now()),
        }
    }

    /// Schedules a check of all permits, because workers may have gone.
    pub(crate) fn recheck_permits(&mut self) {
        let held =
            self.permits.requests.iter().filter(|(_, request)| request.state != PermitState::Requested);
        self.permits.unchecked.extend(held.map(|(id, _)| *id));
    }

    /// Releases a queued task's permit if it belongs to an earlier attempt or no connected worker can use it, and else reports it as stalled.
    fn check_permit(&mut self, id: Uuid) {
        let (Some(request), Some((task, _))) = (self.permits.requests.get(&id), self.tasks.find(id)) else {
            return;
        };
        if self.tasks.is_dispatched(id) {
            return;
        }
        match request.state {
            PermitState::Requested => {}
            PermitState::Granted if self.missing_kind(task).is_none() => {
                self.send_to_semaphore(request.name, id, PermitMessage::Stalled);
            }
            PermitState::Granted | PermitState::Taken => self.release_permit(id),
        }
    }

    /// Releases useless permits, and grants those that are due. Call this after assigning tasks. Returns when to call it again.
    pub(crate) fn poll_permits(&mut self, now: Instant) -> Option<Instant> {
        self.count_earlier_leases();
        while let Some(id) = self.permits.unchecked.pop() {
            self.check_permit(id);
        }
        if self.recovering_cores > 0 {
            return None;
        }
        while let Some((name, task, message)) = self.permits.semaphores.poll(now) {
            self.send(self.ownership.owner(task), Message::Permit { name, task: task.0, message }, None);
        }
        self.permits.semaphores.next_due()
    }

    /// If the task is waiting for a permit, returns the explanation that `GET /status/{id}` shows.
    pub(crate) fn missing_permit(&self, task: &Task) -> Option<String> {
        let is_waiting = self.permits.requests.get(&task.id)?.state == PermitState::Requested;
        let function = self.functions.get(task.call.function)?;
        let rate = function.settings.rate_limit.as_ref().map_or("", |limit| &limit.text);
        is_waiting.then(|| at_limit(&function.name, function.settings.concurrency.unwrap_or(0), rate))
    }
}
