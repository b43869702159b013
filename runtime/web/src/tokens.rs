//! Authentication by token. If no tokens are configured, a server can instead check which local user owns the client
//! process. That check is meant for servers that run programs submitted by clients.
//!
//! Credentials are checked as soon as the head is parsed, so the body of an unauthenticated request is never buffered.
//! Clients other than browsers send `Bearer TOKEN`. A browser prompts its user for a password (RFC 7617), and the user
//! enters the token as the password.

use core::fmt;
use wire::auth::{is_same, password};
use wire::http::RequestHead;

/// The header that makes a browser prompt for a token.
pub const BASIC: (&str, &str) =
    ("WWW-Authenticate", "Basic realm=\"a token as password\", charset=\"UTF-8\"");

/// Returns the `WWW-Authenticate` headers for a request. Browsers prompt for credentials only if `Basic` is offered,
/// whereas other clients expect `Bearer`.
pub(crate) fn challenges(head: &RequestHead<'_>) -> &'static [(&'static str, &'static str)] {
    const BEARER: (&str, &str) = ("WWW-Authenticate", "Bearer");
    let is_browser = head.fields.get("user-agent").is_some_and(|agent| agent.starts_with(b"Mozilla/"));
    let wants_page = head.fields.get("accept").is_some_and(|media| media.starts_with(b"text/html"));
    if is_browser || wants_page { &[BASIC, BEARER] } else { &[BEARER] }
}

/// The set of valid tokens. An empty set allows every request.
#[derive(Clone, Default)]
pub struct Tokens {
    full: Vec<Box<str>>,
    readers: Vec<Box<str>>,
    pub(crate) failed_logins_max: u32,
}

impl Tokens {
    /// Creates a set from the given tokens.
    #[must_use]
    pub fn new(tokens: Vec<Box<str>>) -> Self {
        Self { full: tokens, ..Self::default() }
    }

    /// Adds read-only tokens, which allow only static files, metrics and the routes that are marked `read_only` or
    /// `for_readers`. If there is at least one read-only token, every request for a static file or for metrics needs a
    /// token. [`know`](Self::know) and [`allow`](Self::allow) do not accept these tokens.
    #[must_use]
    pub fn with_readers(self, readers: Vec<Box<str>>) -> Self {
        Self { readers, ..self }
    }

    /// Sets how many distinct wrong tokens one client address may send to one core within a minute. At the limit, that core
    /// refuses all tokens from the address until the minute has passed. The default, 0, means no limit.
    #[must_use]
    pub fn with_failed_logins_max(self, failed_logins_max: u32) -> Self {
        Self { failed_logins_max, ..self }
    }

    /// Returns whether there are read-only tokens.
    #[must_use]
    pub const fn has_readers(&self) -> bool {
        !self.readers.is_empty()
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.full.is_empty() && self.readers.is_empty()
    }

    /// Returns whether `shown` is a token with full access. An empty set accepts any value. The running time does not
    /// reveal how close a guess is.
    #[must_use]
    pub fn know(&self, shown: &[u8]) -> bool {
        self.is_empty() | is_one_of(&self.full, shown)
    }

    /// Returns whether an `Authorization` header grants access. The header's value must be `Bearer TOKEN`, or `Basic`
    /// with a token as the password.
    #[must_use]
    pub fn allow(&self, field: Option<&[u8]>) -> bool {
        self.is_empty() || has_one_of(&self.full, field)
    }

    /// Returns whether an `Authorization` header has a read-only token.
    pub(crate) fn allow_reading(&self, field: Option<&[u8]>) -> bool {
        has_one_of(&self.readers, field)
    }
}

fn is_one_of(tokens: &[Box<str>], shown: &[u8]) -> bool {
    tokens.iter().fold(false, |is_good, token| is_good | is_same(token.as_bytes(), shown))
}

fn has_one_of(tokens: &[Box<str>], field: Option<&[u8]>) -> bool {
    let field = field.unwrap_or_default();
    let space = field.iter().position(|byte| *byte == b' ').unwrap_or(field.len());
    let (scheme, shown) = (&field[..space], field[space..].trim_ascii());
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return is_one_of(tokens, shown);
    }
    scheme.eq_ignore_ascii_case(b"basic")
        && password(shown).is_some_and(|password| is_one_of(tokens, &password))
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tokens", self.full.len() + self.readers.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_an_exact_token() {
        let tokens = Tokens::new(vec!["secret".into(), "other".into()]);
        let check = |field: &str, expected: bool| {
            assert_eq!(tokens.allow(Some(field.as_bytes())), expected, "{field}")
        };
        check("Bearer secret", true);
        check("bearer  other ", true);
        // The four base64 values below encode `ann:secret`, `:other`, `secret:ann` and `secret`, in that order.
        check("Basic YW5uOnNlY3JldA==", true);
        check("basic Om90aGVy", true);
        for wrong in ["", "secret", "Bearer", "Bearer ", "Bearer secre", "Bearer secrets", "Basic secret"] {
            check(wrong, false);
        }
        check("Basic c2VjcmV0OmFubg==", false);
        check("Basic c2VjcmV0", false);
        assert!(!tokens.allow(None));
        assert!(!tokens.know(b"") && tokens.know(b"other"));
        assert!(Tokens::default().allow(None) && Tokens::default().know(b""));
        assert_eq!(format!("{tokens:?}"), "2 tokens");
    }
}
