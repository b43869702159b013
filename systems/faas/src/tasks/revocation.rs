//! Tasks that must not start again, because a client has revoked them or because they have expired. As in Celery, an attempt that is
//! already running may finish, and an expired task is cancelled only when a worker could take it.

use super::Tasks;
use super::task::Task;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::WallTime;

/// The errors of such tasks. Clients recognize these texts.
pub(crate) const REVOKED: &str = "the task was revoked";
pub(crate) const EXPIRED: &str = "the task has expired";

/// An ID may be revoked before its task is submitted. A core, or a shared store, remembers such IDs within the same limits as Celery.
pub(crate) const REVOKED_IDS_TTL: Duration = Duration::from_secs(3 * 3600);
pub(crate) const REVOKED_IDS_MAX: usize = 50_000;

impl Task {
    /// If the task must not start another attempt, returns the reason.
    pub(crate) fn why_unwanted(&self, now: WallTime) -> Option<&'static str> {
        let expires_at = self.call.options.expires_ms.map(|millis| self.times.accepted + millis * 1000);
        let has_expired = expires_at.is_some_and(|at| at <= now.micros());
        self.is_revoked.then_some(REVOKED).or(has_expired.then_some(EXPIRED))
    }
}

impl Tasks {
    /// Denies a task any further attempt. Returns `false` if it has ended or was already revoked.
    pub(crate) fn mark_revoked(&mut self, id: Uuid) -> bool {
        self.queue_key(id).is_some()
            && self.get_mut(id).is_some_and(|task| !core::mem::replace(&mut task.is_revoked, true))
    }
}
