//! Keeps the tasks of applications in order when one of them is returned to another core or to the shared store.
//!
//! The owner may already have sent later tasks, which would overtake the returned one. Until the owner has requeued all returned tasks,
//! this core therefore returns those later tasks too, and asks the owner for no more.

use super::{Dispatcher, LeaseEvent};
use crate::message::{Cx, DispatchMessage, Message};
use crate::tasks::{LeasedTask, Owner, is_ordered};
use crate::uuid::Uuid;
use machine::{ConnId, CoreId};

/// The owner of each returned task that has not been requeued yet.
#[derive(Debug, Default)]
pub(crate) struct Returns(Vec<Owner>);

impl Returns {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn awaits(&self, owner: Owner) -> bool {
        self.0.contains(&owner)
    }

    pub(super) fn on_requeued(&mut self, core: CoreId) {
        if let Some(at) = self.0.iter().position(|owner| *owner == Owner::Core(core)) {
            self.0.swap_remove(at);
        }
    }

    /// Call this when an exchange with the shared store begins. An exchange claims tasks only after it has requeued the returned ones.
    pub(crate) fn on_exchange(&mut self) {
        self.0.clear();
    }
}

impl Dispatcher {
    /// Call this after a task of `function` has been returned to `owner`.
    pub(super) fn await_requeue(&mut self, owner: Owner, function: Uuid, cx: &mut impl Cx) {
        if !is_ordered(function) || owner == Owner::Core(cx.core()) {
            return;
        }
        self.returns.0.push(owner);
        if let Owner::Core(core) = owner {
            cx.send_to_core(core, Message::Dispatch(DispatchMessage::ConfirmReturn));
        }
    }

    /// Call this after a worker has returned a task of `function`. If the worker is full, its unsent tasks could overtake that task.
    pub(super) fn return_unsent(&mut self, conn: ConnId, function: Uuid, cx: &mut impl Cx) {
        while let Some(worker) =
            self.workers.get_mut(&conn).filter(|worker| worker.is_full && is_ordered(function))
            && let Some(LeasedTask { attempt, owner, call, .. }) = worker.batch.pop()
        {
            worker.withdraw(attempt);
            worker.is_full = true;
            self.notify_owner(owner, conn, LeaseEvent::Returned(attempt), cx);
            self.await_requeue(owner, call.function, cx);
        }
    }

    /// Returns the borrowed tasks that could overtake a returned one.
    pub(super) fn return_overtaking(&mut self, cx: &mut impl Cx) {
        if self.returns.is_empty() {
            return;
        }
        for task in self.lending.take_if(|task| task.call.is_ordered() && self.returns.awaits(task.owner)) {
            self.notify_lender(task.owner, LeaseEvent::Returned(task.attempt), cx);
            self.await_requeue(task.owner, task.call.function, cx);
        }
    }
}
