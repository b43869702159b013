//! Services that are written as `async` functions. The guide explains [web services](crate::guide::web) and [streams](crate::guide::streams).
//!
//! ```no_run
//! use ringwise::app::{App, Core, Request, Response, Result};
//!
//! async fn greet(request: Request, _: Core) -> Result {
//!     let name: String = request.parameter("name")?;
//!     Ok(Response::text(format!("hello {name}\n")))
//! }
//!
//! fn main() -> ringwise::Result {
//!     let app = App::new().listen("127.0.0.1:8080").get("/hello/{name}", greet);
//!     ringwise::Runtime::new(app).serve()
//! }
//! ```

mod accesses;
mod builder;
mod census;
mod cookie;
mod data;
mod data_options;
mod error;
mod failures;
mod files;
mod group;
mod handle;
mod health;
mod hooks;
mod live;
mod main_task;
mod next;
mod on_demand;
mod request;
mod response;
mod route_path;
mod service;
mod storage;
mod task_options;

pub use builder::App;
pub use cookie::Cookie;
#[cfg(feature = "raft")]
pub(crate) use data::backup_of_survivor;
pub use data::{Keys, Table, Transaction, Watch};
pub use error::HttpError;
pub use group::Group;
pub use handle::Core;
pub use live::{BodyWriter, Events, Message, Socket};
pub use next::Next;
pub(crate) use on_demand::OnDemand;
pub use request::{FormPart, Request};
pub use response::Response;
pub use service::AppService;
pub use storage::Mode;
#[cfg(feature = "raft")]
pub use storage::{ArchivedNodeMessage, NodeMessage};
#[doc(no_inline)]
pub use web::client::ClientRequest;

/// Like [`AppService`], for the simulation of a [replicated](App::replicated) app.
#[cfg(feature = "raft")]
pub type ReplicatedService<S = ()> = AppService<S, NodeMessage>;

/// The result of a handler. The `?` operator converts other errors into an [`HttpError`].
pub type Result<T = Response, E = HttpError> = std::result::Result<T, E>;
