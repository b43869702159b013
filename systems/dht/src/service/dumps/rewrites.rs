//! Decides when the append-only files are replaced. Nothing is ever appended to them, so they are only as current as the last *rewrite*.
//! Every dump of a server with `appendonly yes` includes one.

use core::time::Duration;
use machine::Instant;

/// A rewrite begins at most this long after a write. A copy of the files is thus at most an hour behind, even if a rewrite is slow.
const DELAY_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    Routine,
    /// A client has asked for the rewrite, and can see in INFO whether it has failed.
    Requested,
    /// A backup job waits only until no rewrite is in progress, and then copies the files. So this one is in progress until it succeeds.
    Backup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rewrite {
    due: Instant,
    urgency: Urgency,
}

#[derive(Debug, Default)]
pub(in crate::service) struct Rewrites {
    next: Option<Rewrite>,
    is_running: bool,
    /// The rewrite that was `next` when the running one began. It is scheduled again after a failure.
    covered: Option<Rewrite>,
    has_last_failed: bool,
}

impl Rewrites {
    /// Notes that the files lack a write that was made `age` ago.
    pub(super) fn on_change(&mut self, age: Duration, now: Instant) {
        self.next
            .get_or_insert(Rewrite { due: now + DELAY_MAX.saturating_sub(age), urgency: Urgency::Routine });
    }

    pub(super) fn request(&mut self, urgency: Urgency, now: Instant) {
        self.schedule(Rewrite { due: now, urgency });
    }

    fn schedule(&mut self, new: Rewrite) {
        let old = self.next.unwrap_or(new);
        self.next = Some(Rewrite { due: old.due.min(new.due), urgency: old.urgency.max(new.urgency) });
    }

    pub(super) fn time_until_due(&self, now: Instant) -> Option<Duration> {
        self.next.map(|next| next.due.max(now).since(now))
    }

    pub(super) fn on_began(&mut self) {
        self.is_running = true;
        self.covered = self.next.take();
    }

    /// `retry_at` is given if the dump has failed.
    pub(super) fn on_ended(&mut self, retry_at: Option<Instant>) {
        self.is_running = false;
        let Some(Rewrite { due, urgency }) = self.covered.take() else { return };
        self.has_last_failed = retry_at.is_some();
        if let Some(retry_at) = retry_at {
            let urgency = if urgency == Urgency::Backup { urgency } else { Urgency::Routine };
            self.schedule(Rewrite { due: due.max(retry_at), urgency });
        }
    }

    pub(in crate::service) fn is_in_progress(&self) -> bool {
        self.is_running || self.next.is_some_and(|next| next.urgency > Urgency::Routine)
    }

    pub(in crate::service) fn has_last_failed(&self) -> bool {
        self.has_last_failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::ZERO;
    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn later_writes_do_not_postpone_a_rewrite() {
        let mut rewrites = Rewrites::default();
        assert_eq!(rewrites.time_until_due(NOW), None);
        rewrites.on_change(10 * MINUTE, NOW);
        rewrites.on_change(Duration::ZERO, NOW + MINUTE);
        assert_eq!(rewrites.time_until_due(NOW), Some(20 * MINUTE));
        assert!(!rewrites.is_in_progress());
    }

    #[test]
    fn a_rewrite_that_began_earlier_does_not_satisfy_a_backup() {
        let mut rewrites = Rewrites::default();
        rewrites.on_began();
        rewrites.request(Urgency::Backup, NOW);
        rewrites.on_ended(None);
        assert!(rewrites.is_in_progress());
        rewrites.on_began();
        rewrites.on_ended(None);
        assert!(!rewrites.is_in_progress());
    }

    #[test]
    fn a_failed_rewrite_is_repeated_and_only_that_of_a_backup_stays_in_progress() {
        for urgency in [Urgency::Requested, Urgency::Backup] {
            let mut rewrites = Rewrites::default();
            rewrites.request(urgency, NOW);
            rewrites.on_began();
            rewrites.on_change(Duration::ZERO, NOW);
            rewrites.on_ended(Some(NOW + MINUTE));
            assert!(rewrites.has_last_failed());
            assert_eq!(rewrites.time_until_due(NOW), Some(MINUTE));
            assert_eq!(rewrites.is_in_progress(), urgency == Urgency::Backup);
        }
    }
}
