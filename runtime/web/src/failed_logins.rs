//! Counts failed logins, in order to limit the rate at which tokens and passwords can be guessed.

use core::fmt;
use core::time::Duration;
use machine::Instant;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// The failure count of a source is reset this long after the first failure.
pub(crate) const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of sources that are tracked. When the table is full, it is cut to at most half that size, and the
/// sources with the most failures are kept.
pub(crate) const SOURCES_MAX: usize = 8192;
/// The maximum number of wrong secrets that are remembered for all sources together. At the limit, all are forgotten, so each
/// counts once more.
const GUESSES_MAX: usize = 8192;

/// The SHA-256 hash of a wrong secret. With a weak hash, a client could choose colliding guesses, which would not be counted.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Guess([u8; 32]);

impl fmt::Debug for Guess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Guess")
    }
}

#[derive(Clone, Copy, Debug)]
struct Window {
    failures: u32,
    end: Instant,
}

/// Counts the failed logins of the last minute for each of up to 8,192 sources. The key `K` identifies a source of
/// logins, and should include the client's [`login_network`].
#[derive(Clone, Debug)]
pub struct FailedLogins<K> {
    windows: BTreeMap<K, Window>,
    /// The end of the window in which each guess has been counted.
    counted: BTreeMap<(K, Guess), Instant>,
}

impl<K> Default for FailedLogins<K> {
    fn default() -> Self {
        Self { windows: BTreeMap::new(), counted: BTreeMap::new() }
    }
}

impl<K: Copy + Ord> FailedLogins<K> {
    /// If a source has failed at least `failures_max` times, returns how long it must wait before its next login.
    /// Otherwise, returns `None`. A `failures_max` of 0 disables lockouts.
    #[must_use]
    pub fn lockout(&self, source: K, failures_max: u32, now: Instant) -> Option<Duration> {
        let window = self.windows.get(&source)?;
        (failures_max > 0 && window.failures >= failures_max && now < window.end)
            .then(|| window.end.since(now))
    }

    /// Counts a failed login, unless the source has already sent the secret with this SHA-256 hash in its current minute. A client
    /// that repeats an outdated password learns nothing, and must not lock out the other clients at its address.
    pub fn record_guess(&mut self, source: K, hash: [u8; 32], now: Instant) {
        let key = (source, Guess(hash));
        if self.counted.get(&key).is_some_and(|end| now < *end) {
            return;
        }
        self.record(source, now);
        if self.counted.len() >= GUESSES_MAX {
            self.counted.clear();
        }
        self.counted.insert(key, self.windows[&source].end);
    }

    /// Counts a failed login.
    pub fn record(&mut self, source: K, now: Instant) {
        if self.windows.len() >= SOURCES_MAX {
            let mut current: Vec<_> = core::mem::take(&mut self.windows)
                .into_iter()
                .filter(|(_, window)| now < window.end)
                .collect();
            current.sort_by_key(|(_, window)| window.failures);
            self.windows = current.into_iter().rev().take(SOURCES_MAX / 2).collect();
        }
        let window = self.windows.entry(source).or_insert(Window { failures: 0, end: now });
        if now >= window.end {
            *window = Window { failures: 0, end: now + WINDOW };
        }
        window.failures = window.failures.saturating_add(1);
    }
}

/// Returns the address under which a client's failed logins are counted. An IPv4 address is returned unchanged. An IPv6
/// address is reduced to its /64 network, because a single host can use every address in that network.
#[must_use]
pub fn login_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guess_counts_once_for_each_source_and_window() {
        let mut logins = FailedLogins::default();
        for now in [Instant::ZERO, Instant::ZERO + WINDOW] {
            for source in 0..100 {
                (0..=255).for_each(|attempt| logins.record_guess(source, [attempt % 128; 32], now));
                assert_eq!(logins.windows[&source].failures, 128);
                assert!(logins.counted.len() <= GUESSES_MAX);
            }
        }
        logins.record_guess(99, [0; 32], Instant::ZERO + 2 * WINDOW);
        assert_eq!(logins.windows[&99].failures, 1);
    }

    #[test]
    fn a_lockout_affects_one_source_and_outlasts_a_flood_of_others() {
        let mut logins = FailedLogins::default();
        let start = Instant::ZERO;
        (0..3).for_each(|_| logins.record(0, start));
        (1..2 * SOURCES_MAX).for_each(|source| logins.record(source, start));
        assert!(logins.windows.len() <= SOURCES_MAX);
        assert_eq!(logins.lockout(0, 3, start), Some(WINDOW));
        for (source, limit) in [(1, 3), (0, 4), (0, 0)] {
            assert_eq!(logins.lockout(source, limit, start), None);
        }
        assert_eq!(logins.lockout(0, 3, start + WINDOW), None);
        logins.record(0, start + WINDOW);
        assert_eq!(logins.lockout(0, 3, start + WINDOW), None);
    }
}
