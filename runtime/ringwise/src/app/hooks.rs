//! Runs the hooks of an app around its requests.

use super::builder::{Answer, App, Endpoint, Starter, factory};
use super::error::HttpError;
use super::failures::{catching, log_handler_error};
use super::handle::Core;
use super::next::Next;
use super::request::Request;
use super::response::Response;
use crate::executor::{BoxFuture, Name};
use std::rc::Rc;
use web::Handshake;
use web::config::Refusal;

type Task = BoxFuture<Answer>;

/// The name of the task that shows the hooks a request that the server has answered itself.
pub(super) const HOOK: Name = Name::Fixed("a hook");

impl<S: 'static> App<S> {
    /// Adds a [hook](crate::guide::web#logs-and-tracing) around every request, including those of routes that are added later. The first
    /// hook is the outermost. A hook calls [`Next::run`] and may change the response, or answers without that call. To restrict
    /// access, test [`Next::route`] and the decoded parameters, because a client can percent-encode the parameters in `Request::path`.
    ///
    /// The server answers some requests itself, such as those for unknown paths or its own assets, preflights, and bodies that are too large.
    /// The hooks then run afterwards: [`Next::route`] is `None`, `Next::run` returns only the status, and their result is discarded.
    /// They do not run for a malformed head, or while the core is at its limit of tasks or connections.
    pub fn around(
        mut self,
        hook: impl AsyncFn(Request, Core<S>, Next) -> Result<Response, HttpError> + Send + Sync + 'static,
    ) -> Self {
        self.hooks.push(factory(async move |(request, core, next)| hook(request, core, next).await));
        self
    }
}

/// One core's hooks, and the handlers that they surround.
pub(super) struct Hooks<S: 'static> {
    hooks: Vec<Starter<(Request, Core<S>, Next), Answer>>,
    handlers: Vec<Starter<(Request, Core<S>), Answer>>,
    routes: Vec<Endpoint>,
    refusal: Refusal,
    core: Core<S>,
}

/// The source of the response that the innermost hook receives.
#[derive(Clone, Copy)]
enum Target {
    Handler { route: usize, socket_denial: Option<(u16, &'static str)> },
    Answered { status: u16 },
}

impl<S: 'static> Hooks<S> {
    pub(super) fn new(app: &App<S>, core: &Core<S>) -> Rc<Self> {
        Rc::new(Self {
            hooks: app.hooks.iter().map(|factory| factory()).collect(),
            handlers: app.handlers.iter().map(|factory| factory()).collect(),
            routes: app.settings.routes.clone(),
            refusal: app.settings.server.refusal,
            core: core.clone(),
        })
    }

    /// Returns the task that answers a request.
    #[inline]
    pub(super) fn handle(self: &Rc<Self>, route: usize, request: Request, handshake: &Handshake) -> Task {
        if self.hooks.is_empty() {
            return self.handlers[route]((request, self.core.clone()));
        }
        self.start(0, Target::Handler { route, socket_denial: handshake.denial() }, request)
    }

    /// Returns the task that shows the hooks a request that the server has answered.
    pub(super) fn report(self: &Rc<Self>, request: Request, status: u16) -> Task {
        self.start(0, Target::Answered { status }, request)
    }

    fn start(self: &Rc<Self>, depth: usize, target: Target, request: Request) -> Task {
        match (self.hooks.get(depth), target) {
            (Some(hook), _) => {
                let hooks = self.clone();
                let next = Next {
                    route: self.endpoint(target).map(|endpoint| endpoint.path),
                    start: Box::new(move |request| Box::pin(hooks.respond(depth + 1, target, request))),
                };
                hook((request, self.core.clone(), next))
            }
            (None, Target::Handler { route, .. }) => self.handlers[route]((request, self.core.clone())),
            (None, Target::Answered { status }) => Box::pin(async move { Ok(Response::empty(status)) }),
        }
    }

    async fn respond(self: Rc<Self>, depth: usize, target: Target, request: Request) -> Response {
        let response = match (catching(self.start(depth, target, request)).await, target) {
            (
                Ok(Response { status: 101, .. }),
                Target::Handler { socket_denial: Some((status, message)), .. },
            ) => self.refuse(status, message),
            (Ok(response), _) => response,
            (Err(HttpError { response: Some(response), .. }), _) => *response,
            (Err(error), _) => {
                log_handler_error(&self.endpoint(target).map_or(HOOK, |endpoint| endpoint.name()), &error);
                self.refuse(error.status, &error.message)
            }
        };
        match target {
            Target::Handler { .. } => response,
            // An inner hook cannot change the status that has been sent.
            Target::Answered { status } => Response::empty(status),
        }
    }

    /// Returns the response that the server would send for an error.
    fn refuse(&self, status: u16, message: &str) -> Response {
        let mut body = Vec::new();
        let media = (self.refusal)(status, message, &mut body);
        let response = Response::bytes(media, body).status(status);
        web::refusal_fields(status)
            .iter()
            .fold(response, |response, &(name, value)| response.header(name, value))
    }

    fn endpoint(&self, target: Target) -> Option<Endpoint> {
        match target {
            Target::Handler { route, .. } => Some(self.routes[route]),
            Target::Answered { .. } => None,
        }
    }
}
