//! Measures traffic over the last one to two seconds. Each event is added to the second in which it ended, so no timer
//! is needed and an idle server does no work.

use core::ops::AddAssign;
use machine::Instant;
use rkyv::{Archive, Deserialize, Serialize};

const SECOND: u64 = 1_000_000_000;

/// The requests and bytes that a core handled in some period.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Requests read.
    pub commands: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, more: Self) {
        self.commands += more.commands;
        self.bytes_in += more.bytes_in;
        self.bytes_out += more.bytes_out;
    }
}

/// The traffic counts for the most recent second that had traffic, and for the second just before it.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecentTraffic {
    second: u64,
    last: Traffic,
    before: Traffic,
}

impl RecentTraffic {
    #[inline]
    pub(super) fn add(&mut self, now: Instant, more: Traffic) {
        let second = now.nanos() / SECOND;
        if second != self.second {
            let before = if second == self.second + 1 { self.last } else { Traffic::default() };
            *self = Self { second, last: Traffic::default(), before };
        }
        self.last += more;
    }

    /// Returns the traffic of the current and the previous second.
    fn recent(&self, now: Instant) -> Traffic {
        let mut recent = Traffic::default();
        match (now.nanos() / SECOND).saturating_sub(self.second) {
            0 => {
                recent += self.last;
                recent += self.before;
            }
            1 => recent += self.last,
            _ => {}
        }
        recent
    }
}

/// Returns the current traffic per second of all cores together.
pub(super) fn per_second(cores: impl Iterator<Item = RecentTraffic>, now: Instant) -> Traffic {
    let mut all = Traffic::default();
    cores.for_each(|core| all += core.recent(now));
    let millis = 1000 + now.nanos() % SECOND / 1_000_000;
    let rate = |count: u64| count * 1000 / millis;
    Traffic { commands: rate(all.commands), bytes_in: rate(all.bytes_in), bytes_out: rate(all.bytes_out) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_only_the_last_two_seconds() {
        #[track_caller]
        fn check(events_ms: &[u64], now_ms: u64, expected: u64) {
            let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
            let mut core = RecentTraffic::default();
            events_ms.iter().for_each(|ms| core.add(at(*ms), Traffic { commands: 30, ..Traffic::default() }));
            assert_eq!(per_second([core, core].into_iter(), at(now_ms)).commands, expected);
        }
        check(&[], 5_000, 0);
        check(&[4_000, 4_999], 5_000, 120);
        check(&[4_000, 5_100], 5_500, 80);
        check(&[3_900, 5_100], 5_500, 40);
        check(&[4_000, 4_500], 6_000, 0);
    }
}
