//! An HTTP/1.1 server for one core of a service, with routing, JSON, static files, server-sent events and WebSockets.
//!
//! The `wire` crate parses and serializes HTTP. This crate adds the connection handling: it keeps responses in request
//! order and enforces limits and timeouts. Like a service, the server only reacts to events and does all I/O through a
//! context, so it runs unchanged in the simulator.
//!
//! A service owns one [`HttpServer`], forwards each connection event, such as `on_bytes`, to the server's method of the
//! same name, and responds to the requests that the server returns:
//!
//! ```
//! # use machine::{ConnId, Context, Input};
//! use web::{HttpConfig, HttpEvent, HttpServer, Response, Route};
//!
//! #[derive(Clone, Copy)]
//! enum To { List, Task }
//!
//! fn server() -> HttpServer<To> {
//!     let routes = [Route::get("/tasks", To::List).read_only(), Route::get("/tasks/{id}", To::Task)];
//!     HttpServer::new(HttpConfig::default(), routes)
//! }
//!
//! fn on_bytes(server: &mut HttpServer<To>, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
//!     while let Some(event) = server.on_bytes(conn, input, cx) {
//!         let HttpEvent::Request(request) = event else { unreachable!("no route has bodies in parts or WebSockets") };
//!         match request.to {
//!             To::List => server.respond_json(request.id, 200, &["one", "two"], cx),
//!             To::Task => server.respond(request.id, Response::text(200, &request.parameters.get("id")), cx),
//!         }
//!     }
//! }
//! ```
//!
//! By default, a server provides `/metrics`, `/healthz`, `/live` (the metrics of all cores as server-sent events),
//! `/kit.css` and `/kit.js`.
//!
//! Cross-site requests are refused for every route that is not marked [`Route::read_only`]. Requests for unknown host
//! names are also refused (see [`HttpConfig::host_names`]).
//!
//! A request may be answered later, and on any core of the process. To let another core answer, send that core the
//! [`RequestId`] in a message. Responses are always sent in request order.
//!
//! # Source map
//!
//! | topic | module |
//! |---|---|
//! | the server and its tokens | `server`, `tokens` |
//! | responding from a core that does not own the connection | `server::forward` |
//! | event streams, WebSockets and streamed bodies | `server::streams` |
//! | static files: lookups, ranges, reading without waiting for the disk | `files` |
//! | symbolic links that other users control | `files::links` |
//! | the HTTP client | `client` |
//! | the style sheet of the pages | `runtime/web/kit/kit.css` |
#![forbid(unsafe_code)]

mod asset;
pub mod client;
pub mod config;
pub mod encoding;
mod failed_logins;
pub mod files;
mod headers;
mod host;
mod limits;
mod local;
mod logins;
mod network;
mod origin;
mod query;
mod request;
mod response;
mod route;
mod server;
mod tokens;

pub use asset::{Asset, ICON, SCRIPT, STYLE};
pub use config::{HttpConfig, Watched};
pub use failed_logins::{FailedLogins, login_network};
pub use headers::page_headers;
pub use host::{MISDIRECTED, is_own_host, misdirected};
pub use limits::Limits;
pub use local::is_local;
pub use logins::{Login, Logins};
pub use network::Network;
pub use origin::is_of_another_site;
pub use query::Query;
pub use request::{ArchivedRequestId, Request, RequestId};
pub use response::{InvalidResponse, JSON, Response, ResponseBody, TEXT};
pub use route::{BODY_MAX, BodyRule, PARAMETERS_MAX, Parameters, Route, Slash};
pub use server::cors::assert_origin;
pub use server::live::GAUGES;
pub use server::parser::{HttpEvent, Message};
pub use server::streams::{Handshake, OpenStream};
pub use server::writer::refusal_fields;
pub use server::{Ended, HttpServer, TICKET, TIMER};
pub use tokens::{BASIC, Tokens};
pub use wire::http::Method;
