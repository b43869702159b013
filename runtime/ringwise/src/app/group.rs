//! Groups of routes that share a guard. A handler of a group needs the guard's result as an argument, so it does not compile as an open
//! route.

use super::builder::App;
use super::error::HttpError;
use super::files::Files;
use super::handle::Core;
use super::request::Request;
use super::response::Response;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use web::Method;

impl<S: 'static> App<S> {
    /// Adds a group of routes whose handlers run only after `guard` has accepted the request. Each handler receives the guard's result,
    /// such as the user, as its third argument. If the guard fails, its error is the response.
    ///
    /// ```
    /// use ringwise::app::{App, Core, HttpError, Request, Response, Result};
    ///
    /// async fn tenant(request: &Request, _: Core) -> Result<String> {
    ///     request.header("x-tenant").map(String::from).ok_or(HttpError::new(400, "name a tenant"))
    /// }
    ///
    /// let app = App::new().guarded(tenant, |group| group.get("/name", async |_, _, name| Ok(Response::text(name))));
    /// ```
    pub fn guarded<G: 'static>(
        self,
        guard: impl AsyncFn(&Request, Core<S>) -> Result<G, HttpError> + Send + Sync + 'static,
        routes: impl FnOnce(Group<S, G>) -> Group<S, G>,
    ) -> Self {
        routes(Group::new(self, guard)).into_app()
    }
}

/// The routes of [`App::guarded`], whose guard returns a `G`. The methods are those of [`App`], and panic in the same cases.
#[must_use = "return the group from the closure"]
pub struct Group<S, G> {
    app: App<S>,
    guard: Arc<dyn Guard<S, G>>,
}

type Check<'a, G> = Pin<Box<dyn Future<Output = Result<G, HttpError>> + 'a>>;

/// A form of `AsyncFn` that can be a trait object.
trait Guard<S, G>: Send + Sync {
    fn check<'a>(&'a self, request: &'a Request, core: Core<S>) -> Check<'a, G>;
}

impl<S: 'static, G, F: AsyncFn(&Request, Core<S>) -> Result<G, HttpError> + Send + Sync> Guard<S, G> for F {
    fn check<'a>(&'a self, request: &'a Request, core: Core<S>) -> Check<'a, G> {
        Box::pin(async move { self(request, core).await })
    }
}

/// Defines a shortcut for `Group::route`.
macro_rules! shortcut {
    ($name:ident, $method:ident, $doc:literal) => {
        #[doc = $doc]
        #[track_caller]
        pub fn $name(
            self,
            path: &'static str,
            handler: impl AsyncFn(Request, Core<S>, G) -> Result<Response, HttpError> + Send + Sync + 'static,
        ) -> Self {
            self.route(Method::$method, path, handler)
        }
    };
}

impl<S: 'static, G: 'static> Group<S, G> {
    pub(super) fn new(
        app: App<S>,
        guard: impl AsyncFn(&Request, Core<S>) -> Result<G, HttpError> + Send + Sync + 'static,
    ) -> Self {
        Self { app, guard: Arc::new(guard) }
    }

    pub(super) fn into_app(self) -> App<S> {
        self.app
    }

    /// Adds a guarded [route](App::route). The guard runs when the whole body has arrived.
    #[track_caller]
    pub fn route(
        self,
        method: Method<'static>,
        path: &'static str,
        handler: impl AsyncFn(Request, Core<S>, G) -> Result<Response, HttpError> + Send + Sync + 'static,
    ) -> Self {
        Self { app: self.app.route(method, path, behind(self.guard.clone(), handler)), ..self }
    }

    shortcut!(get, Get, "Adds a guarded route for GET and HEAD. Pages of other sites can request it.");
    shortcut!(post, Post, "Adds a guarded route for POST.");
    shortcut!(put, Put, "Adds a guarded route for PUT.");
    shortcut!(patch, Patch, "Adds a guarded route for PATCH.");
    shortcut!(delete, Delete, "Adds a guarded route for DELETE.");

    /// Adds a guarded [upload](App::upload). The guard runs as soon as the request's head has arrived.
    #[track_caller]
    pub fn upload(
        self,
        method: Method<'static>,
        path: &'static str,
        handler: impl AsyncFn(Request, Core<S>, G) -> Result<Response, HttpError> + Send + Sync + 'static,
    ) -> Self {
        Self { app: self.app.upload(method, path, behind(self.guard.clone(), handler)), ..self }
    }

    /// Serves guarded [files](App::files), with `Cache-Control: private`. The directory must not lie within one that is served without a
    /// guard.
    #[track_caller]
    pub fn files(self, prefix: &'static str, directory: impl Into<PathBuf>) -> Self {
        let files = Files::new(prefix, directory.into());
        self.get(files.pattern(), async move |request, core, _| {
            Ok(files.respond(&request, core).await?.header("Cache-Control", "private"))
        })
    }
}

fn behind<S: 'static, G: 'static>(
    guard: Arc<dyn Guard<S, G>>,
    handler: impl AsyncFn(Request, Core<S>, G) -> Result<Response, HttpError> + Send + Sync + 'static,
) -> impl AsyncFn(Request, Core<S>) -> Result<Response, HttpError> + Send + Sync + 'static {
    async move |request: Request, core: Core<S>| {
        let granted = guard.check(&request, core.clone()).await?;
        handler(request, core, granted).await
    }
}
