//! Checks the token of a request, and limits the rate at which a client can guess tokens.
//!
//! A client that has reached the limit is refused even with a valid token, because the response would otherwise still
//! reveal whether a guess was right. A request without credentials is not a guess, and is not counted. Cores share no
//! data, so each core keeps its own counts.

use crate::failed_logins::{FailedLogins, login_network};
use crate::tokens::Tokens;
use machine::{Instant, Metrics};
use sha2::{Digest as _, Sha256};
use std::net::IpAddr;
use wire::advice::option_or_api;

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
    /// The token was not checked, because the client has sent too many wrong tokens.
    LockedOut,
}

impl Login {
    /// The `Retry-After` value for a client that is locked out. No lockout lasts longer.
    pub const RETRY_AFTER: &str = "60";

    /// Decides on a request that needs a token. Returns `None` if the request is allowed, and otherwise the error
    /// status and message. `only_reads` is true if a read-only token is enough for the request.
    #[must_use]
    pub const fn refusal(self, tokens: &Tokens, only_reads: bool) -> Option<(u16, &'static str)> {
        match self {
            Self::Full => None,
            Self::ReadOnly if only_reads => None,
            Self::ReadOnly => Some((403, "this token is read-only: use a token with full access")),
            Self::Anonymous if !only_reads && tokens.has_readers() => {
                Some((401, "a token with full access is required: send Authorization: Bearer TOKEN"))
            }
            Self::Anonymous => Some((401, "a token is required: send Authorization: Bearer TOKEN")),
            Self::LockedOut => {
                Some((429, "too many wrong tokens came from this address: try again in a minute"))
            }
        }
    }

    /// Like [`refusal`](Self::refusal), but in this project's own programs, the message also mentions the command-line
    /// option for the token file, such as `--auth-file`.
    #[must_use]
    pub fn refusal_with_advice(self, tokens: &Tokens, only_reads: bool) -> Option<(u16, &'static str)> {
        let (status, message) = self.refusal(tokens, only_reads)?;
        let with_option = match self {
            Self::ReadOnly => "this token is read-only: use a token from --auth-file",
            Self::Anonymous if only_reads && tokens.has_readers() => {
                "a token from --read-token-file is required: send Authorization: Bearer TOKEN"
            }
            Self::Anonymous => "a token from --auth-file is required: send Authorization: Bearer TOKEN",
            Self::Full | Self::LockedOut => message,
        };
        Some((status, option_or_api(with_option, message)))
    }
}

/// The recent failed logins on one core.
#[derive(Clone, Debug, Default)]
pub struct Logins {
    by_client: FailedLogins<IpAddr>,
    failed: u64,
    locked_out: u64,
}

impl Logins {
    /// Checks an `Authorization` header. A client without an IP address, such as a Unix socket client, is never locked
    /// out.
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
        let client = from.filter(|_| tokens.failed_logins_max > 0).map(login_network);
        if client.and_then(|client| self.by_client.lockout(client, tokens.failed_logins_max, now)).is_some() {
            self.locked_out += 1;
            Login::LockedOut
        } else if tokens.allow(field) {
            Login::Full
        } else if tokens.allow_reading(field) {
            Login::ReadOnly
        } else {
            self.failed += 1;
            if let Some((client, field)) = client.zip(field) {
                self.by_client.record_guess(client, Sha256::digest(field).into(), now);
            }
            Login::Anonymous
        }
    }

    /// Adds the counts of failed and refused logins to `into`.
    pub fn metrics(&self, into: &mut Metrics) {
        into.counter("web_logins_failed_total", "requests with a wrong token", self.failed);
        into.counter(
            "web_logins_locked_out_total",
            option_or_api(
                "requests refused because of --max-failed-logins",
                "requests refused after too many wrong tokens",
            ),
            self.locked_out,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failed_logins::{SOURCES_MAX, WINDOW};

    #[test]
    fn a_lockout_covers_one_network_survives_a_full_table_and_expires() {
        let tokens = Tokens::new(vec!["right".into()]).with_failed_logins_max(2);
        let mut logins = Logins::default();
        let mut check = |token: &str, from: &str, now: Instant| {
            logins.check(&tokens, Some(format!("Bearer {token}").as_bytes()), from.parse().ok(), now)
        };
        let start = Instant::ZERO;
        assert_eq!(check("wrong", "2001:db8::1", start), Login::Anonymous);
        assert_eq!(check("wrong", "2001:db8::2", start), Login::Anonymous);
        assert_eq!(check("right", "2001:db8::1", start), Login::Full);
        assert_eq!(check("other", "2001:db8::2", start), Login::Anonymous);
        for network in 0..2 * SOURCES_MAX {
            check("wrong", &format!("2001:db8:1:{network:x}::1"), start);
        }
        assert_eq!(check("right", "2001:db8::3", start), Login::LockedOut);
        assert_eq!(check("right", "2001:db8:0:1::1", start), Login::Full);
        assert_eq!(check("wrong", "2001:db8::1", start + WINDOW), Login::Anonymous);
        assert_eq!(check("right", "2001:db8::1", start + WINDOW), Login::Full);
        assert_eq!(Login::RETRY_AFTER, WINDOW.as_secs().to_string());
    }
}
