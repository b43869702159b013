//! Checks the token of a request, and limits the rate at which a client can guess tokens.
//!
//! A client that has reached the limit is refused even with a valid token, because the response would otherwise still
//! reveal whether a guess was right. A request without credentials is not a guess, and is not counted. Cores share no
//! data, so each core keeps its own counts.

use crate::tokens::Tokens;
use core::time::Duration;
use machine::{Instant, Metrics};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// A client's count starts again this long after its first failure.
const WINDOW: Duration = Duration::from_secs(60);

/// The maximum number of clients with a count. At the limit, the half with the fewest failures is forgotten.
const CLIENTS_MAX: usize = 4096;

/// The result of checking a request's credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Login {
    /// The request has a token that allows everything.
    Full,
    /// The request has a read-only token.
    ReadOnly,
    /// The request has no valid token.
    Anonymous,
    /// The token was not checked, because the client has sent too many wrong ones.
    LockedOut,
}

impl Login {
    /// The `Retry-After` value for a client that is locked out. No lockout lasts longer.
    pub const RETRY_AFTER: &str = "60";

    /// Returns the status and message with which a request that needs a token is refused, or `None` if it is allowed.
    #[must_use]
    pub const fn refusal(self, tokens: &Tokens, only_reads: bool) -> Option<(u16, &'static str)> {
        match self {
            Self::Full => None,
            Self::ReadOnly if only_reads => None,
            Self::ReadOnly => Some((403, "this token is read-only: use a token from --auth-file")),
            Self::Anonymous if only_reads && tokens.has_readers() => {
                Some((401, "a token from --read-token-file is required: send Authorization: Bearer TOKEN"))
            }
            Self::Anonymous => {
                Some((401, "a token from --auth-file is required: send Authorization: Bearer TOKEN"))
            }
            Self::LockedOut => {
                Some((429, "too many wrong tokens came from this address: try again in a minute"))
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Failures {
    count: u32,
    expires: Instant,
}

/// The recent failed logins on one core.
#[derive(Clone, Debug, Default)]
pub struct Logins {
    by_client: BTreeMap<IpAddr, Failures>,
    failed: u64,
    locked_out: u64,
}

impl Logins {
    /// Checks an `Authorization` header. A client without an address, such as that of a Unix socket, has no limit.
    pub fn check(
        &mut self,
        tokens: &Tokens,
        field: Option<&[u8]>,
        from: Option<IpAddr>,
        now: Instant,
    ) -> Login {
        if tokens.is_empty() || field.is_none() {
            return Login::Anonymous;
        }
        let client = from.filter(|_| tokens.failed_logins_max > 0).map(network_of);
        let failures = client.and_then(|client| self.by_client.get(&client));
        if failures
            .is_some_and(|failures| now < failures.expires && failures.count >= tokens.failed_logins_max)
        {
            self.locked_out += 1;
            Login::LockedOut
        } else if tokens.allow(field) {
            Login::Full
        } else if tokens.allow_reading(field) {
            Login::ReadOnly
        } else {
            self.count_failure(client, now);
            Login::Anonymous
        }
    }

    fn count_failure(&mut self, client: Option<IpAddr>, now: Instant) {
        self.failed += 1;
        let Some(client) = client else { return };
        if self.by_client.len() >= CLIENTS_MAX {
            let mut all = Vec::from_iter(core::mem::take(&mut self.by_client));
            all.sort_by_key(|(_, failures)| (now < failures.expires, failures.count));
            self.by_client.extend(all.drain(CLIENTS_MAX / 2..));
        }
        match self.by_client.get_mut(&client) {
            Some(failures) if now < failures.expires => failures.count += 1,
            Some(_) | None => {
                self.by_client.insert(client, Failures { count: 1, expires: now + WINDOW });
            }
        }
    }

    /// Adds the counts of failed and refused logins to `into`.
    pub fn metrics(&self, into: &mut Metrics) {
        into.counter("web_logins_failed_total", "requests with a wrong token", self.failed);
        into.counter(
            "web_logins_locked_out_total",
            "requests refused because of --max-failed-logins",
            self.locked_out,
        );
    }
}

/// Returns an IPv4 address unchanged, and the /64 network of an IPv6 address, because one host can use all of it.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lockout_covers_one_network_survives_a_full_table_and_expires() {
        let tokens = Tokens::new(vec!["right".into()]).with_failed_logins_max(2);
        let mut logins = Logins::default();
        let mut check = |token: &str, from: &str, now: Instant| {
            logins.check(&tokens, Some(format!("Bearer {token}").as_bytes()), from.parse().ok(), now)
        };
        let start = Instant::ZERO;
        assert_eq!(check("wrong", "2001:db8::1", start), Login::Anonymous);
        assert_eq!(check("right", "2001:db8::1", start), Login::Full);
        assert_eq!(check("wrong", "2001:db8::2", start), Login::Anonymous);
        for network in 0..2 * CLIENTS_MAX {
            check("wrong", &format!("2001:db8:1:{network:x}::1"), start);
        }
        assert_eq!(check("right", "2001:db8::3", start), Login::LockedOut);
        assert_eq!(check("right", "2001:db8:0:1::1", start), Login::Full);
        assert_eq!(check("wrong", "2001:db8::1", start + WINDOW), Login::Anonymous);
        assert_eq!(check("right", "2001:db8::1", start + WINDOW), Login::Full);
        assert!(logins.by_client.len() <= CLIENTS_MAX);
        assert_eq!(Login::RETRY_AFTER, WINDOW.as_secs().to_string());
    }
}
