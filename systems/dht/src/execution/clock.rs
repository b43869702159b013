//! The time that commands see. It follows the wall clock in both directions, so new keys expire on time after the clock has been corrected.
//!
//! A key that a client has found expired must not return when the time goes back, whether by a step of the clock, a restart or a failover.
//! A command that finds an expired key therefore logs the expiry. A listing does so only for a bounded number of keys, so a core also
//! removes its expired keys before it sets its time back.

use core::time::Duration;
use machine::{Instant, Now, WallTime};

/// While the wall clock is behind by at most this much, the time stands still instead of going back. Clients therefore do not notice the
/// differences between the readings of two cores, or between the synchronized clocks of an old and a new leader.
const LEAD_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Clock {
    now: WallTime,
    /// When the wall clock was last read.
    read_at: Instant,
}

impl Clock {
    pub(super) fn now(&self) -> WallTime {
        self.now
    }

    /// Returns this core's time, for [`adopt`](Self::adopt) on another core.
    #[inline]
    pub(super) fn reading(&self) -> Now {
        Now { at: self.read_at, wall: self.now }
    }

    /// Follows this core's own reading of the clocks. If the time goes back, returns the time that had been reached.
    #[inline]
    pub(super) fn follow(&mut self, clocks: Now) -> Option<WallTime> {
        // A turn reads the clock once, so this core may have adopted a later reading meanwhile.
        if clocks.at < self.read_at { None } else { self.set(clocks) }
    }

    /// Like [`follow`](Self::follow), for the time of another core, if that core has read the clock more recently. An older reading may
    /// precede a correction of the clock, and would expire the keys that were written since then.
    #[inline]
    pub(super) fn adopt(&mut self, other: Now) -> Option<WallTime> {
        if other.at <= self.read_at { None } else { self.set(other) }
    }

    /// Advances to the time of a leader's log entry, unless it is too far ahead of this machine's clock, which shows `own`.
    pub(super) fn adopt_leader_time(&mut self, time: WallTime, own: WallTime) {
        if time <= own + LEAD_MAX {
            self.now = self.now.max(time);
        }
    }

    #[inline]
    fn set(&mut self, Now { at, wall }: Now) -> Option<WallTime> {
        self.read_at = at;
        if wall >= self.now {
            self.now = wall;
            return None;
        }
        (self.now > wall + LEAD_MAX).then(|| core::mem::replace(&mut self.now, wall))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_correction_that_another_core_has_seen_holds_for_the_rest_of_the_turn() {
        let mut clock = Clock::default();
        let wrong = Now { at: Instant::from_nanos(1), wall: WallTime::from_millis(3_600_000) };
        let corrected = Now { at: Instant::from_nanos(2), wall: WallTime::from_millis(1000) };
        clock.follow(wrong);
        assert_eq!(clock.adopt(corrected), Some(wrong.wall));
        clock.follow(wrong);
        assert_eq!(clock.now(), corrected.wall);
    }
}
