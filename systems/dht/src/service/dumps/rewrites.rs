//! Decides when the append-only files are replaced. Such a *rewrite* shrinks them, and makes them current if they lack writes.
//! Every dump of a server with `appendonly yes` includes one.

use crate::config::dumps::AppendOnlySizes;
use core::time::Duration;
use dht_data::config::parameters::{REWRITE_MIN_SIZE, REWRITE_PERCENTAGE};
use dht_data::config::settings::Settings;
use machine::Instant;

/// A routine rewrite follows the previous one after at least this long, and after at least the time that the previous one has taken.
const PAUSE_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// The files are outdated, or have grown.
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
    /// The earliest time for a routine rewrite.
    not_before: Instant,
}

impl Rewrites {
    pub(super) fn request(&mut self, urgency: Urgency, now: Instant) {
        let due = if urgency == Urgency::Routine { now.max(self.not_before) } else { now };
        self.schedule(Rewrite { due, urgency });
    }

    fn schedule(&mut self, new: Rewrite) {
        let old = self.next.unwrap_or(new);
        self.next = Some(Rewrite { due: old.due.min(new.due), urgency: old.urgency.max(new.urgency) });
    }

    pub(super) fn time_until_due(&self, now: Instant) -> Option<Duration> {
        self.next.map(|next| next.due.max(now).since(now))
    }

    /// Whether no client has requested the next rewrite.
    pub(super) fn is_routine(&self) -> bool {
        self.next.is_some_and(|next| next.urgency == Urgency::Routine)
    }

    pub(super) fn on_began(&mut self) {
        self.is_running = true;
        self.covered = self.next.take();
    }

    /// `retry_at` is given if the dump has failed.
    pub(super) fn on_ended(&mut self, now: Instant, took: Duration, retry_at: Option<Instant>) {
        self.is_running = false;
        self.not_before = retry_at.unwrap_or(now + took.max(PAUSE_MIN));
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

/// Whether the settings `auto-aof-rewrite-*` call for a rewrite.
pub(super) fn has_grown(
    AppendOnlySizes { rewritten, current }: AppendOnlySizes,
    settings: &Settings,
) -> bool {
    let number = |name| settings.harmless.get(name).and_then(|value| value.parse::<u64>().ok()).unwrap_or(0);
    let growth = (current - rewritten) * 100 / rewritten.max(1);
    current > number(REWRITE_MIN_SIZE) && (1..=growth).contains(&number(REWRITE_PERCENTAGE))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::ZERO;
    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn only_a_routine_rewrite_pauses_after_the_previous_one() {
        let mut rewrites = Rewrites::default();
        rewrites.on_began();
        rewrites.on_ended(NOW, MINUTE, None);
        assert_eq!(rewrites.time_until_due(NOW), None);
        rewrites.request(Urgency::Routine, NOW);
        assert_eq!(rewrites.time_until_due(NOW), Some(MINUTE));
        assert!(!rewrites.is_in_progress());
        rewrites.request(Urgency::Requested, NOW);
        assert_eq!(rewrites.time_until_due(NOW), Some(Duration::ZERO));
    }

    #[test]
    fn a_rewrite_that_began_earlier_does_not_satisfy_a_backup() {
        let mut rewrites = Rewrites::default();
        rewrites.on_began();
        rewrites.request(Urgency::Backup, NOW);
        rewrites.on_ended(NOW, MINUTE, None);
        assert!(rewrites.is_in_progress());
        rewrites.on_began();
        rewrites.on_ended(NOW, MINUTE, None);
        assert!(!rewrites.is_in_progress());
    }

    #[test]
    fn a_failed_rewrite_is_repeated_and_only_that_of_a_backup_stays_in_progress() {
        for urgency in [Urgency::Requested, Urgency::Backup] {
            let mut rewrites = Rewrites::default();
            rewrites.request(urgency, NOW);
            rewrites.on_began();
            rewrites.on_ended(NOW, Duration::ZERO, Some(NOW + MINUTE));
            rewrites.request(Urgency::Routine, NOW);
            assert!(rewrites.has_last_failed());
            assert_eq!(rewrites.time_until_due(NOW), Some(MINUTE));
            assert_eq!(rewrites.is_in_progress(), urgency == Urgency::Backup);
        }
    }
}
