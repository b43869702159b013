//! The time that commands see. It follows the wall clock in both directions, so new keys expire on time after the clock has been corrected.
//!
//! A key that a client has found expired must not return when the time goes back, whether by a step of the clock, a restart or a failover.
//! A command that finds an expired key therefore logs the expiry. A listing does so only for a bounded number of keys, so a core also
//! removes its expired keys before it sets its time back.

use super::Engine;
use core::time::Duration;
use dht_data::keyspace::Keyspace;
use machine::{Now, WallTime};

/// While the wall clock is behind by at most this much, the time stands still instead of going back. Clients therefore do not notice the
/// differences between the readings of two cores, or between the synchronized clocks of an old and a new leader.
const LEAD_MAX: Duration = Duration::from_millis(100);

/// Before the time goes back, at most this many steps of active expiry run at once. They examine about a million keys.
const EXPIRY_STEPS_MAX: usize = 1024;

impl Engine {
    /// Must be called before each event.
    #[inline]
    pub(crate) fn follow_clock(&mut self, clocks: Now) {
        // A turn reads the clock once, so this core may have adopted a later reading meanwhile.
        if clocks.at < self.clock_read_at {
            return;
        }
        self.clock_read_at = clocks.at;
        if clocks.wall >= self.now {
            self.now = clocks.wall;
        } else {
            self.on_clock_behind(clocks.wall);
        }
    }

    /// Returns this core's time, for [`adopt_time`](Self::adopt_time) on another core.
    #[inline]
    pub(super) fn clocks(&self) -> Now {
        Now { at: self.clock_read_at, wall: self.now }
    }

    /// Adopts the time of another core, if that core has read the clock more recently. An older reading may precede a correction of the
    /// clock, and would expire the keys that were written since then.
    #[inline]
    pub(super) fn adopt_time(&mut self, other: Now) {
        if other.at <= self.clock_read_at {
            return;
        }
        self.clock_read_at = other.at;
        if other.wall >= self.now {
            self.now = other.wall;
        } else {
            self.set_back(other.wall);
        }
    }

    /// Advances to the time of a leader's log entry, unless it is too far ahead of this machine's clock, which shows `own`.
    pub(super) fn adopt_leader_time(&mut self, time: WallTime, own: WallTime) {
        if time <= own + LEAD_MAX {
            self.now = self.now.max(time);
        }
    }

    #[cold]
    fn on_clock_behind(&mut self, wall: WallTime) {
        if let Some(reached) = self.set_back(wall)
            && !self.journal.are_removals_suspended
            && self.may_maintain()
        {
            self.remove_expired_at(reached);
        }
    }

    /// Sets the time back to `wall`, unless the difference is small. Returns the time that had been reached.
    #[cold]
    fn set_back(&mut self, wall: WallTime) -> Option<WallTime> {
        if self.now <= wall + LEAD_MAX {
            return None;
        }
        let reached = core::mem::replace(&mut self.now, wall);
        self.surveys.abandon();
        for store in self.stores.iter_mut() {
            // Keys that such a checksum covers may have expired.
            if store.check.as_ref().is_some_and(|check| check.output.cutoff <= reached) {
                store.end_check();
            }
        }
        Some(reached)
    }

    fn remove_expired_at(&mut self, time: WallTime) {
        for _ in 0..EXPIRY_STEPS_MAX {
            if self.stores.iter().filter_map(|store| store.next_expiry()).all(|expiry| expiry > time) {
                break;
            }
            Keyspace::new(&mut self.stores, &mut self.journal, time).expire_some();
        }
        self.end_removals();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dht_data::config::Config;
    use machine::{CoreId, Instant, NodeId, Seed, ShardInfo};

    #[test]
    fn a_correction_that_another_core_has_seen_holds_for_the_rest_of_the_turn() {
        let shard = ShardInfo { node: NodeId(0), core: CoreId(0), cores: 2 };
        let mut engine = Engine::new(&Config::default(), shard, Seed::new(0));
        let wrong = Now { at: Instant::from_nanos(1), wall: WallTime::from_millis(3_600_000) };
        let corrected = Now { at: Instant::from_nanos(2), wall: WallTime::from_millis(1000) };
        engine.follow_clock(wrong);
        engine.adopt_time(corrected);
        engine.follow_clock(wrong);
        assert_eq!(engine.now, corrected.wall);
    }
}
