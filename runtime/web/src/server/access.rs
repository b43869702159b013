//! Decides whether a request is allowed. The decision depends on the request's token or, if no tokens are configured,
//! on the local user who sent the request.

use crate::logins::{Login, Logins};
use crate::route::Route;
use crate::server::session::Session;
use crate::tokens::Tokens;
use machine::{Context, User};
use wire::advice::option_or_api;
use wire::http::RequestHead;

/// Returns the error message for a request that is refused because it comes from another local user.
fn other_user() -> &'static str {
    option_or_api(
        "without --auth-file only the user who runs this program may send requests, \
         because they run programs as that user; use sudo, or connect to a server of your own \
         (--insecure-open would let every user run programs)",
        "only the user who runs this program may send requests; to allow others, pass tokens to \
         `HttpServer::guard`",
    )
}

/// The status and message of a refused request.
pub(crate) type Denial = (u16, &'static str);

/// The access rules of a server's routes.
#[derive(Clone, Debug)]
pub(crate) struct Guard<R> {
    pub(crate) tokens: Tokens,
    pub(crate) is_open: fn(R) -> bool,
    /// Returns whether other local users may request a route when no tokens are configured.
    pub(crate) is_for_others: fn(R) -> bool,
    pub(crate) logins: Logins,
}

impl<R> Default for Guard<R> {
    fn default() -> Self {
        Self {
            tokens: Tokens::default(),
            is_open: |_| true,
            is_for_others: |_| true,
            logins: Logins::default(),
        }
    }
}

impl<R: Copy> Guard<R> {
    /// Checks a request for one of the service's routes. If tokens are configured, it does not matter which local user sent the request.
    pub(crate) fn check_route(
        &mut self,
        route: &Route<R>,
        head: &RequestHead<'_>,
        session: &mut Session,
        cx: &impl Context,
    ) -> Option<Denial> {
        if self.tokens.is_empty() {
            (!(self.is_for_others)(route.to) && session.user(cx) == User::Other).then(|| (403, other_user()))
        } else if (self.is_open)(route.to) {
            None
        } else {
            self.log_in(head, session, cx).refusal_with_advice(&self.tokens, route.is_for_readers)
        }
    }

    /// Checks a request for a static file or for metrics. These need a token only if read-only tokens exist.
    pub(crate) fn check_page(
        &mut self,
        head: &RequestHead<'_>,
        session: &Session,
        cx: &impl Context,
    ) -> Option<Denial> {
        if self.tokens.has_readers() {
            self.log_in(head, session, cx).refusal_with_advice(&self.tokens, true)
        } else {
            None
        }
    }

    fn log_in(&mut self, head: &RequestHead<'_>, session: &Session, cx: &impl Context) -> Login {
        self.logins.check(&self.tokens, head.fields.get("authorization"), session.from, cx.now())
    }
}
