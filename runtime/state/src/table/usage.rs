//! The three bytes of usage data in each entry, on which eviction is based. They hold either the time of the last use
//! or a frequency counter, as selected by [`Track`]. Storing both a precise time and a counter would not be worth the
//! memory.
//!
//! The frequency counter is the same as in Redis ("LFU mode" in its documentation on eviction; Morris 1978). It grows
//! logarithmically, saturates after about a million uses, and decreases by one for each idle minute.

use machine::{Rng, WallTime};

/// The usage data that is recorded on each access to an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Track {
    /// The second of the last access.
    #[default]
    Recency,
    /// The minute of the last access and an approximate access count.
    Frequency,
}

/// The initial counter value, which keeps a new entry from being evicted first.
const FRESH_COUNT: u8 = 5;

/// An access increments the counter with a probability of one in `(count - FRESH_COUNT) * LOG_FACTOR + 1`.
const LOG_FACTOR: u64 = 10;

const SECONDS: u32 = 0xff_ffff;

/// An idle time that a caller sets is capped at this many seconds (97 days). Idle times wrap around after 194 days, so with a longer idle
/// time the entry would soon look recently used.
const IDLE_MAX: u64 = SECONDS as u64 / 2;

/// The encoded usage data. With `Track::Recency`, it is the second of the last use, modulo 2^24 (194 days). With
/// `Track::Frequency`, it is the minute of the last use, modulo 2^16, together with a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage(u32);

impl Usage {
    pub(super) const fn from_bytes([a, b, c]: [u8; 3]) -> Self {
        Self(u32::from_le_bytes([a, b, c, 0]))
    }

    pub(super) const fn to_bytes(self) -> [u8; 3] {
        let [a, b, c, _] = self.0.to_le_bytes();
        [a, b, c]
    }

    /// Returns the usage of an entry created at `now`.
    pub(super) const fn fresh(track: Track, now: WallTime) -> Self {
        match track {
            Track::Recency => Self(second(now)),
            Track::Frequency => Self::counted(FRESH_COUNT, now),
        }
    }

    /// Returns the usage with its idle time set to `idle_seconds` for `Track::Recency`, or its counter set to `count`
    /// for `Track::Frequency`. If the relevant argument is `None`, the usage is returned unchanged.
    pub(super) fn with(
        self,
        track: Track,
        idle_seconds: Option<u64>,
        count: Option<u8>,
        now: WallTime,
    ) -> Self {
        match (track, idle_seconds, count) {
            (Track::Recency, Some(idle), _) => {
                Self(second(now).wrapping_sub(idle.min(IDLE_MAX) as u32) & SECONDS)
            }
            (Track::Frequency, _, Some(count)) => Self::counted(count, now),
            _ => self,
        }
    }

    /// Returns the usage after an access at `now`.
    pub(super) fn after_access(self, track: Track, rng: &mut Rng, now: WallTime) -> Self {
        match track {
            Track::Recency => Self(second(now)),
            Track::Frequency => {
                let count = self.count(now);
                let odds = u64::from(count.saturating_sub(FRESH_COUNT)) * LOG_FACTOR + 1;
                let increments = odds == 1 || rng.below(odds) == 0;
                Self::counted(count.saturating_add(u8::from(increments)), now)
            }
        }
    }

    /// Returns the seconds since the last use, modulo 194 days. With `Track::Frequency`, the result has a resolution of
    /// one minute and wraps after 45 days.
    pub(super) const fn idle_seconds(self, track: Track, now: WallTime) -> u32 {
        match track {
            Track::Recency => second(now).wrapping_sub(self.0) & SECONDS,
            Track::Frequency => self.idle_minutes(now) as u32 * 60,
        }
    }

    /// Returns the second of the last use, modulo 2^32.
    pub(super) const fn used_second(self, track: Track, now: WallTime) -> u32 {
        ((now.micros() / 1_000_000) as u32).wrapping_sub(self.idle_seconds(track, now))
    }

    /// Returns the counter after applying the decay up to `now`.
    pub(super) fn count(self, now: WallTime) -> u8 {
        let [count, ..] = self.0.to_le_bytes();
        count.saturating_sub(self.idle_minutes(now).min(u16::from(u8::MAX)) as u8)
    }

    const fn counted(count: u8, now: WallTime) -> Self {
        Self((minute(now) as u32) << 8 | count as u32)
    }

    const fn idle_minutes(self, now: WallTime) -> u16 {
        minute(now).wrapping_sub((self.0 >> 8) as u16)
    }
}

const fn second(now: WallTime) -> u32 {
    (now.micros() / 1_000_000) as u32 & SECONDS
}

const fn minute(now: WallTime) -> u16 {
    (now.micros() / 60_000_000) as u16
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    #[test]
    fn idle_time_is_correct_across_the_wraparound() {
        for start in [0, 5, (1 << 24) - 3] {
            let at = |second: u64| WallTime::from_millis(second * 1_000);
            let usage = Usage::fresh(Track::Recency, at(start));
            assert_eq!(Usage::from_bytes(usage.to_bytes()).idle_seconds(Track::Recency, at(start + 10)), 10);
        }
    }

    #[test]
    fn the_counter_grows_logarithmically_and_decays_each_minute() {
        let mut rng = Seed::new(1).stream("uses");
        let at = |minute: u64| WallTime::from_millis(minute * 60_000);
        let mut usage = Usage::fresh(Track::Frequency, at(7));
        let mut reached = Vec::new();
        for uses in 1..=100_000 {
            usage = usage.after_access(Track::Frequency, &mut rng, at(7));
            if [10, 100, 1_000, 100_000].contains(&uses) {
                reached.push(usage.count(at(7)));
            }
        }
        assert!(reached.is_sorted() && reached[0] >= 6 && reached[2] < 40 && reached[3] > 100, "{reached:?}");
        let full = usage.count(at(7));
        assert_eq!(usage.count(at(10)), full - 3);
        assert_eq!(usage.count(at(7 + 300)), 0);
        assert_eq!(usage.idle_seconds(Track::Frequency, at(9)), 120);
    }
}
