//! Stops a child whose core has not renewed its [lease](machine::RuntimeRequests::lease_children). This is the supervisor's
//! job, because the supervisor keeps running even while the server process is frozen or stuck.

use machine::Instant;
use std::time::Duration;

/// The state of a child that depends on a lease. When the lease expires, the child receives SIGTERM, and SIGKILL
/// follows after the grace period. Once the first signal has been sent, a renewal does not save the child.
#[derive(Clone, Copy, Debug)]
pub(super) enum ChildLease {
    Held { grace: Duration, extension: Duration },
    Terminating { kill_at: Instant },
    Killed,
}

impl ChildLease {
    /// Returns when the child's next signal is due, if any. `until` is the time at which the lease expires.
    pub(super) fn deadline(self, until: Instant) -> Option<Instant> {
        match self {
            Self::Held { extension, .. } => Some(until + extension),
            Self::Terminating { kill_at } => Some(kill_at),
            Self::Killed => None,
        }
    }

    /// Returns the signal to send now, if one is due.
    pub(super) fn take_signal(&mut self, until: Instant, now: Instant) -> Option<i32> {
        let deadline = self.deadline(until).filter(|deadline| now >= *deadline)?;
        if let Self::Held { grace, .. } = *self
            && now < deadline + grace
        {
            *self = Self::Terminating { kill_at: deadline + grace };
            return Some(libc::SIGTERM);
        }
        *self = Self::Killed;
        Some(libc::SIGKILL)
    }

    pub(super) fn has_expired(self) -> bool {
        !matches!(self, Self::Held { .. })
    }
}
