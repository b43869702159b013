//! The forms in which a program passes its routes.
//!
//! `axum::serve` accepts any service for its `IncomingStream`. Only axum can create that type, so each form is listed here.

use axum::Router;
use axum::extract::Request;
use axum::extract::connect_info::{Connected, IntoMakeServiceWithConnectInfo};
use axum::response::Response;
use axum::routing::{IntoMakeService, MethodRouter};
use std::net::SocketAddr;
use tower_service::Service;

/// The second argument of [`serve`](super::serve): a `Router`, a `MethodRouter`, or the result of `into_make_service()` or
/// `into_make_service_with_connect_info::<SocketAddr>()`.
#[diagnostic::on_unimplemented(
    note = "a router needs its state (`with_state`), and other services need `into_make_service()`"
)]
pub trait Application: 'static {
    #[doc(hidden)]
    fn into_factory(self) -> impl Factory;
}

/// Creates the [`Routes`] of a connection from the address of its client.
pub trait Factory: Service<SocketAddr, Response: Routes, Error = !> + Clone + Send + 'static {}

impl<F: Service<SocketAddr, Response: Routes, Error = !> + Clone + Send + 'static> Factory for F {}

/// Answers requests.
pub trait Routes: Service<Request, Response = Response, Error = !> + Clone + Send + 'static {}

impl<R: Service<Request, Response = Response, Error = !> + Clone + Send + 'static> Routes for R {}

impl Application for Router {
    fn into_factory(self) -> impl Factory {
        self.into_make_service()
    }
}

impl Application for MethodRouter {
    fn into_factory(self) -> impl Factory {
        self.into_make_service()
    }
}

impl<R: Routes> Application for IntoMakeService<R> {
    fn into_factory(self) -> impl Factory {
        self
    }
}

impl<R: Routes, C: Connected<SocketAddr>> Application for IntoMakeServiceWithConnectInfo<R, C> {
    fn into_factory(self) -> impl Factory {
        self
    }
}
