//! The three bytes of usage data in each entry, on which eviction is based. They hold the time of the last use, a frequency counter, or a
//! little of both, as selected by [`Tracking`].
//!
//! The frequency counter is the same as in Redis ("LFU mode" in its documentation on eviction; Morris 1978). It grows
//! logarithmically, saturates after about a million uses, and decreases by one for each idle minute.

use machine::{Rng, WallTime};

/// The usage data that is recorded on each access to an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tracking {
    /// The second of the last access.
    #[default]
    Recency,
    /// The minute of the last access and an approximate access count.
    Frequency,
    /// The time of the last access and the number of accesses, up to three. The LRU policies then divide an entry's idle time by a weight
    /// that grows with that number, so entries that a scan has touched once are evicted before entries that were used repeatedly.
    WeightedRecency,
}

/// With `Tracking::WeightedRecency`, time is measured in eighths of a second, so that the keys of one scan differ in age.
const TICKS_PER_SECOND: u32 = 8;
const WEIGHTED_SECONDS: u32 = 0x7_ffff;
const TICK_SHIFT: u32 = 19;
const ACCESSES_SHIFT: u32 = 22;
/// The factors of the idle time after 0, 1, 2 and more accesses. An entry that was used often may stay idle 16 times as long as a new one.
const IDLE_FACTORS: [u32; 4] = [16, 4, 2, 1];

/// The initial counter value, which keeps a new entry from being evicted first.
const FRESH_COUNT: u8 = 5;

/// An access increments the counter with a probability of one in `(count - FRESH_COUNT) * LOG_FACTOR + 1`.
const LOG_FACTOR: u64 = 10;

const SECONDS: u32 = 0xff_ffff;

/// An idle time that a caller sets is capped at this many seconds (97 days). Idle times wrap around after 194 days, so with a longer idle
/// time the entry would soon look recently used.
const IDLE_MAX: u64 = SECONDS as u64 / 2;

/// The encoded usage data. With `Tracking::Recency`, it is the second of the last use, modulo 2^24 (194 days). With `Tracking::Frequency`,
/// it is the minute of the last use, modulo 2^16, together with a counter. With `Tracking::WeightedRecency`, it is the second of the last
/// use, modulo 2^19 (6 days), below the tick within that second and a counter of two bits. The second has the same position as with
/// `Tracking::Recency`, so a table that changes to this mode keeps the order of its entries.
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
    pub(super) const fn fresh(track: Tracking, now: WallTime) -> Self {
        match track {
            Tracking::Recency => Self(second(now)),
            Tracking::Frequency => Self::counted(FRESH_COUNT, now),
            Tracking::WeightedRecency => Self::weighted(0, tick(now)),
        }
    }

    /// Returns the usage with its idle time set to `idle_seconds` for `Tracking::Recency`, or its counter set to `count`
    /// for `Tracking::Frequency`. If the relevant argument is `None`, the usage is returned unchanged.
    pub(super) fn with(
        self,
        track: Tracking,
        idle_seconds: Option<u64>,
        count: Option<u8>,
        now: WallTime,
    ) -> Self {
        match (track, idle_seconds, count) {
            (Tracking::Recency, Some(idle), _) => {
                Self(second(now).wrapping_sub(idle.min(IDLE_MAX) as u32) & SECONDS)
            }
            (Tracking::Frequency, _, Some(count)) => Self::counted(count, now),
            (Tracking::WeightedRecency, Some(idle), _) => {
                let ticks = idle
                    .saturating_mul(TICKS_PER_SECOND.into())
                    .min(u64::from(WEIGHTED_SECONDS / 2 * TICKS_PER_SECOND));
                Self::weighted(self.accesses(), tick(now).wrapping_sub(ticks as u32))
            }
            _ => self,
        }
    }

    /// Returns the usage after an access at `now`.
    #[inline]
    pub(super) fn after_access(self, track: Tracking, rng: &mut Rng, now: WallTime) -> Self {
        match track {
            Tracking::Recency => Self(second(now)),
            Tracking::Frequency => {
                let count = self.count(now);
                let odds = u64::from(count.saturating_sub(FRESH_COUNT)) * LOG_FACTOR + 1;
                let increments = odds == 1 || rng.below(odds) == 0;
                Self::counted(count.saturating_add(u8::from(increments)), now)
            }
            Tracking::WeightedRecency => Self::weighted((self.accesses() + 1).min(3), tick(now)),
        }
    }

    /// Returns the seconds since the last use, modulo 194 days. With `Tracking::Frequency`, the result has a resolution of
    /// one minute and wraps after 45 days.
    #[inline]
    pub(super) const fn idle_seconds(self, track: Tracking, now: WallTime) -> u32 {
        match track {
            Tracking::Recency => second(now).wrapping_sub(self.0) & SECONDS,
            Tracking::Frequency => self.idle_minutes(now) as u32 * 60,
            Tracking::WeightedRecency => self.idle_ticks(now) / TICKS_PER_SECOND,
        }
    }

    /// Returns the score of the LRU policies, which grows with the time since the last use.
    pub(super) const fn staleness(self, track: Tracking, now: WallTime) -> u32 {
        match track {
            Tracking::Recency | Tracking::Frequency => self.idle_seconds(track, now),
            Tracking::WeightedRecency => (self.idle_ticks(now) + 1) * IDLE_FACTORS[self.accesses() as usize],
        }
    }

    /// Returns the second of the last use, modulo 2^32.
    #[inline]
    pub(super) const fn used_second(self, track: Tracking, now: WallTime) -> u32 {
        ((now.micros() / 1_000_000) as u32).wrapping_sub(self.idle_seconds(track, now))
    }

    /// Returns the counter after applying the decay up to `now`.
    pub(super) fn count(self, now: WallTime) -> u8 {
        let [count, ..] = self.0.to_le_bytes();
        count.saturating_sub(self.idle_minutes(now).min(u16::from(u8::MAX)) as u8)
    }

    const fn weighted(accesses: u32, tick: u32) -> Self {
        let (second, within) = (tick / TICKS_PER_SECOND, tick % TICKS_PER_SECOND);
        Self(accesses << ACCESSES_SHIFT | within << TICK_SHIFT | second & WEIGHTED_SECONDS)
    }

    const fn accesses(self) -> u32 {
        self.0 >> ACCESSES_SHIFT
    }

    #[inline]
    const fn idle_ticks(self, now: WallTime) -> u32 {
        let seconds = second(now).wrapping_sub(self.0) & WEIGHTED_SECONDS;
        (seconds * TICKS_PER_SECOND + tick(now) % TICKS_PER_SECOND)
            .saturating_sub((self.0 >> TICK_SHIFT) % TICKS_PER_SECOND)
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

const fn tick(now: WallTime) -> u32 {
    (now.micros() / (1_000_000 / TICKS_PER_SECOND as u64)) as u32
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
            let usage = Usage::fresh(Tracking::Recency, at(start));
            assert_eq!(
                Usage::from_bytes(usage.to_bytes()).idle_seconds(Tracking::Recency, at(start + 10)),
                10
            );
        }
    }

    #[test]
    fn the_counter_decays_across_the_wrap_of_minutes() {
        let at = |minute: u64| WallTime::from_millis((u64::from(u16::MAX) + minute) * 60_000);
        let usage = Usage::from_bytes(Usage::fresh(Tracking::Frequency, at(0)).to_bytes());
        assert_eq!(usage.count(at(2)), FRESH_COUNT - 2);
        assert_eq!(usage.idle_seconds(Tracking::Frequency, at(2)), 120);
    }

    #[test]
    fn weighted_idle_time_is_correct_across_the_wrap_of_ticks() {
        let at = |tick: u64| WallTime::from_millis((u64::from(u32::MAX) + tick) * 125);
        let track = Tracking::WeightedRecency;
        assert_eq!(Usage::fresh(track, at(0)).idle_ticks(at(20)), 20);
        assert_eq!(Usage::fresh(track, at(20)).with(track, Some(5), None, at(20)).idle_ticks(at(20)), 40);
    }

    #[test]
    fn repeated_accesses_outweigh_recency_only_for_a_while() {
        let (track, mut rng) = (Tracking::WeightedRecency, Seed::new(1).stream("uses"));
        let at = |second: u64| WallTime::from_millis((u64::from(WEIGHTED_SECONDS) - 5 + second) * 1_000);
        let hot =
            (0..5).fold(Usage::fresh(track, at(0)), |usage, _| usage.after_access(track, &mut rng, at(0)));
        let evicts_hot_key =
            |now| hot.staleness(track, at(now)) > Usage::fresh(track, at(now - 1)).staleness(track, at(now));
        assert!(!evicts_hot_key(15) && evicts_hot_key(20));
        assert_eq!(Usage::from_bytes(hot.to_bytes()).idle_seconds(track, at(20)), 20);
    }

    #[test]
    fn idle_time_survives_the_change_to_weighted_recency() {
        let at = |second: u64| WallTime::from_millis((1_800_000_000 + second) * 1_000 + 999);
        let usage = Usage::fresh(Tracking::Recency, at(0));
        assert_eq!([0, 90].map(|idle| usage.idle_seconds(Tracking::WeightedRecency, at(idle))), [0, 90]);
    }

    #[test]
    fn the_counter_grows_logarithmically_and_decays_each_minute() {
        let mut rng = Seed::new(1).stream("uses");
        let at = |minute: u64| WallTime::from_millis(minute * 60_000);
        let mut usage = Usage::fresh(Tracking::Frequency, at(7));
        let mut reached = Vec::new();
        for uses in 1..=100_000 {
            usage = usage.after_access(Tracking::Frequency, &mut rng, at(7));
            if [10, 100, 1_000, 100_000].contains(&uses) {
                reached.push(usage.count(at(7)));
            }
        }
        assert!(reached.is_sorted() && reached[0] >= 6 && reached[2] < 40 && reached[3] > 100, "{reached:?}");
        let full = usage.count(at(7));
        assert_eq!(usage.count(at(10)), full - 3);
        assert_eq!(usage.count(at(7 + 300)), 0);
        assert_eq!(usage.idle_seconds(Tracking::Frequency, at(9)), 120);
    }
}
