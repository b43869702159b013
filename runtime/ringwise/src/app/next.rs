//! The handle with which a hook continues a request.

use super::request::Request;
use super::response::Response;
use crate::executor::BoxFuture;
use std::fmt;

/// The later hooks and the handler of a request. See [`App::around`](super::App::around).
pub struct Next {
    pub(super) route: Option<&'static str>,
    pub(super) start: Box<dyn FnOnce(Request) -> BoxFuture<Response>>,
}

impl Next {
    /// Returns the path of the route, such as `/users/{id}`, or `None` if the server has answered the request itself.
    #[must_use]
    pub fn route(&self) -> Option<&'static str> {
        self.route
    }

    /// Runs the later hooks, the guard and the handler. An error or a panic is logged as usual, and is returned as the response that the
    /// client would get. The body of a live response starts after all hooks have returned.
    pub async fn run(self, request: Request) -> Response {
        (self.start)(request).await
    }
}

impl fmt::Debug for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Next").field("route", &self.route).finish_non_exhaustive()
    }
}
