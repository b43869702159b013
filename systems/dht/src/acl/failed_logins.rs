//! Limits the rate at which passwords can be guessed.
//!
//! Failures are counted for each pair of an address and a user name, so a client cannot lock out another machine or another user. Names
//! that do not exist are counted too, so that the limit does not reveal which users exist. Each core counts the failures of all cores.

use core::time::Duration;
use machine::{Address, Instant};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The count of a source starts again this long after its first failure.
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of sources. At the limit, the half with the fewest failures is forgotten.
const SOURCES_MAX: usize = 8192;

/// An address and the hash of a user name. All clients of the Unix socket have the same address, `None`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LoginSource(Option<IpAddr>, [u8; 32]);

impl LoginSource {
    pub(crate) fn new(address: &Address, user: &[u8]) -> Self {
        let ip = if let Address::Ip(address) = address { Some(address.ip().to_canonical()) } else { None };
        Self(ip, Sha256::digest(user).into())
    }
}

#[derive(Clone, Copy, Debug)]
struct Window {
    failures: u32,
    end: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct FailedLogins(BTreeMap<LoginSource, Window>);

impl FailedLogins {
    /// Returns how long a source must wait, if it has reached the limit. A limit of 0 means none.
    pub(crate) fn lockout(&self, source: LoginSource, failures_max: u32, now: Instant) -> Option<Duration> {
        let window = self.0.get(&source)?;
        (failures_max > 0 && window.failures >= failures_max && now < window.end)
            .then(|| window.end.since(now))
    }

    pub(crate) fn record(&mut self, source: LoginSource, now: Instant) {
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

#[cfg(test)]
mod tests {
    use super::*;

    fn source(host: u8, user: &str) -> LoginSource {
        LoginSource::new(&Address::Ip(([10, 0, 0, host], 1).into()), user.as_bytes())
    }

    #[test]
    fn a_lockout_affects_one_source_and_outlasts_a_flood_of_names() {
        let mut logins = FailedLogins::default();
        let start = Instant::ZERO;
        (0..3).for_each(|_| logins.record(source(1, "ann"), start));
        (0..2 * SOURCES_MAX).for_each(|name| logins.record(source(1, &name.to_string()), start));
        assert!(logins.0.len() <= SOURCES_MAX);
        assert_eq!(logins.lockout(source(1, "ann"), 3, start), Some(WINDOW));
        for (host, user, limit) in [(2, "ann", 3), (1, "bob", 3), (1, "ann", 4), (1, "ann", 0)] {
            assert_eq!(logins.lockout(source(host, user), limit, start), None);
        }
        assert_eq!(logins.lockout(source(1, "ann"), 3, start + WINDOW), None);
        logins.record(source(1, "ann"), start + WINDOW);
        assert_eq!(logins.lockout(source(1, "ann"), 3, start + WINDOW), None);
    }
}
