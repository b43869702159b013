//! Counts failed logins, in order to limit the rate at which tokens and passwords can be guessed.

use core::time::Duration;
use machine::Instant;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// The failure count of a source is reset this long after the first failure.
pub(crate) const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of sources that are tracked. When the table is full, it is cut to at most half that size, and the
/// sources with the most failures are kept.
pub(crate) const SOURCES_MAX: usize = 8192;

#[derive(Clone, Copy, Debug)]
struct Window {
    failures: u32,
    end: Instant,
}

/// Counts the failed logins of the last minute for each of up to 8,192 sources. The key `K` identifies a source of
/// logins, and should include the client's [`login_network`].
#[derive(Clone, Debug)]
pub struct FailedLogins<K>(BTreeMap<K, Window>);

impl<K> Default for FailedLogins<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Copy + Ord> FailedLogins<K> {
    /// If a source has failed at least `failures_max` times, returns how long it must wait before its next login.
    /// Otherwise, returns `None`. A `failures_max` of 0 disables lockouts.
    #[must_use]
    pub fn lockout(&self, source: K, failures_max: u32, now: Instant) -> Option<Duration> {
        let window = self.0.get(&source)?;
        (failures_max > 0 && window.failures >= failures_max && now < window.end)
            .then(|| window.end.since(now))
    }

    /// Counts a failed login.
    pub fn record(&mut self, source: K, now: Instant) {
        if self.0.len() >= SOURCES_MAX {
            let mut current: Vec<_> =
                core::mem::take(&mut self.0).into_iter().filter(|(_, window)| now < window.end).collect();
            current.sort_by_key(|(_, window)| window.failures);
            self.0 = current.into_iter().rev().take(SOURCES_MAX / 2).collect();
        }
        let window = self.0.entry(source).or_insert(Window { failures: 0, end: now });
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
    fn a_lockout_affects_one_source_and_outlasts_a_flood_of_others() {
        let mut logins = FailedLogins::default();
        let start = Instant::ZERO;
        (0..3).for_each(|_| logins.record(0, start));
        (1..2 * SOURCES_MAX).for_each(|source| logins.record(source, start));
        assert!(logins.0.len() <= SOURCES_MAX);
        assert_eq!(logins.lockout(0, 3, start), Some(WINDOW));
        for (source, limit) in [(1, 3), (0, 4), (0, 0)] {
            assert_eq!(logins.lockout(source, limit, start), None);
        }
        assert_eq!(logins.lockout(0, 3, start + WINDOW), None);
        logins.record(0, start + WINDOW);
        assert_eq!(logins.lockout(0, 3, start + WINDOW), None);
    }
}
