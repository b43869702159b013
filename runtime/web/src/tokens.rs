//! Authentication by token. If no tokens are configured, a server can instead check which local user owns the client
//! process. Servers that run programs submitted by clients use this check.
//!
//! Credentials are checked as soon as the head is parsed, so the body of an unauthenticated request is never buffered.
//! Clients other than browsers send `Bearer TOKEN`. A browser prompts its user for a password (RFC 7617), and the user
//! enters the token as the password.

use core::fmt;
use machine::User;
use wire::auth::{is_same, password};
use wire::http::RequestHead;

/// The error message for a request without a valid token.
pub(crate) const TOKEN_REQUIRED: &str =
    "a token from --auth-file is required: send Authorization: Bearer TOKEN";

/// The error message for a request from another local user, sent when only the user who runs the server is allowed.
pub(crate) const OTHER_USER: &str = "without --auth-file only the user who runs this program may send requests, \
     because they run programs as that user; add --insecure-open to allow all users";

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
pub struct Tokens(Vec<Box<str>>);

impl Tokens {
    /// Creates a set from the given tokens.
    #[must_use]
    pub fn new(tokens: Vec<Box<str>>) -> Self {
        Self(tokens)
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether `shown` is a valid token, or the set is empty. The running time does not reveal how close a
    /// guess is.
    #[must_use]
    pub fn know(&self, shown: &[u8]) -> bool {
        self.0.is_empty()
            | self.0.iter().fold(false, |is_good, token| is_good | is_same(token.as_bytes(), shown))
    }

    /// Returns whether an `Authorization` header grants access. It must be `Bearer TOKEN`, or `Basic` with a token as
    /// the password.
    #[must_use]
    pub fn allow(&self, field: Option<&[u8]>) -> bool {
        let field = field.unwrap_or_default();
        let space = field.iter().position(|byte| *byte == b' ').unwrap_or(field.len());
        let (scheme, shown) = (&field[..space], field[space..].trim_ascii());
        if scheme.eq_ignore_ascii_case(b"bearer") {
            return self.know(shown);
        }
        let password = scheme.eq_ignore_ascii_case(b"basic").then_some(shown).and_then(password);
        password.map_or(self.0.is_empty(), |password| self.know(&password))
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} tokens", self.0.len())
    }
}

/// The access rules of a server's routes.
#[derive(Clone, Debug)]
pub(crate) struct Guard<R> {
    pub(crate) tokens: Tokens,
    pub(crate) is_open: fn(R) -> bool,
    /// Returns whether other local users may request a route when no tokens are configured.
    pub(crate) is_for_others: fn(R) -> bool,
}

impl<R> Default for Guard<R> {
    fn default() -> Self {
        Self { tokens: Tokens::default(), is_open: |_| true, is_for_others: |_| true }
    }
}

impl<R> Guard<R> {
    /// Returns whether the route is open or the request has a valid token.
    pub(crate) fn allows(&self, to: R, head: &RequestHead<'_>) -> bool {
        (self.is_open)(to) || self.tokens.allow(head.fields.get("authorization"))
    }

    /// Returns whether the client's user may request the route. If tokens are configured, the user is irrelevant.
    pub(crate) fn allows_user(&self, to: R, user: impl FnOnce() -> User) -> bool {
        !self.tokens.is_empty() || (self.is_for_others)(to) || user() != User::Other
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
