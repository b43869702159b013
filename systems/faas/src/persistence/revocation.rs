//! Cancels the tasks that have been revoked or have expired. See `tasks/revocation.rs`.

use super::record::Record;
use super::{REFUSED_MAX, Store};
use crate::pickle::ErrorClass;
use crate::tasks::{Outcome, REVOKED, REVOKED_IDS_MAX, REVOKED_IDS_TTL};
use crate::uuid::Uuid;
use machine::{Context, WallTime};
use state::queue::Keys;

/// The IDs that were revoked while no task had them.
#[derive(Debug, Default)]
pub(super) struct RevokedIds(Keys<u128>);

impl RevokedIds {
    pub(super) fn add(&mut self, id: Uuid, at: WallTime) {
        self.0.forget(at, REVOKED_IDS_TTL, REVOKED_IDS_MAX - 1);
        self.0.put(&id.0.to_le_bytes(), id.0, at);
    }

    pub(super) fn contains(&mut self, id: Uuid, now: WallTime) -> bool {
        self.0.forget(now, REVOKED_IDS_TTL, REVOKED_IDS_MAX);
        self.0.get(&id.0.to_le_bytes()).is_some()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Record<'static>> {
        self.0.iter().map(|(at, _, id)| Record::RevokedEarly { id: Uuid(id), at: at.micros() })
    }
}

impl Store {
    /// Cancels a task unless a worker has it, in which case the task gets no further attempt. Returns whether it was cancelled. If there
    /// is no such task, the revocation applies to a later submission.
    pub(crate) fn revoke(&mut self, id: Uuid, cx: &mut impl Context) -> bool {
        if self.tasks.find(id).is_none() {
            self.revoked_ids.add(id, cx.wall_time());
            self.log.append(&Record::RevokedEarly { id, at: cx.wall_time().micros() }, None, cx);
            return false;
        }
        if !self.tasks.is_dispatched(id) {
            return self.end(id, Outcome::Cancelled, ErrorClass::Cancelled, REVOKED, cx).is_some();
        }
        if self.tasks.mark_revoked(id) {
            self.log.append(&Record::Revoked { id }, None, cx);
        }
        false
    }

    /// Cancels a task that no worker has, if it must not start again. Returns whether it was cancelled.
    pub(super) fn cancel_if_unwanted(&mut self, id: Uuid, cx: &mut impl Context) -> bool {
        let why = self.tasks.find(id).and_then(|(task, _)| task.why_unwanted(cx.wall_time()));
        why.is_some_and(|why| self.end(id, Outcome::Cancelled, ErrorClass::Cancelled, why, cx).is_some())
    }

    /// Like `cancel_if_unwanted`, for the task at the front of the queue.
    pub(super) fn cancel_next_if_unwanted(&mut self, cx: &mut impl Context) -> bool {
        let Some(task) = self.tasks.front() else { return false };
        let id = task.id;
        if task.why_unwanted(cx.wall_time()).is_none() || !self.cancel_if_unwanted(id, cx) {
            return false;
        }
        let (count, recheck_at) = &mut self.refused;
        *count += 1;
        if *count >= REFUSED_MAX {
            *recheck_at = Some(cx.now());
        }
        true
    }
}
