//! The reason why a task runs, and the name under which the log reports the task.

use super::builder::Endpoint;
use super::error::HttpError;
use super::live::DISCONNECTED;
use super::response::Response;
use super::tasks::BoxFuture;
use std::fmt::{self, Display};
use std::io::{self, ErrorKind};
use web::{Handshake, RequestId};

pub(super) enum Origin {
    Request {
        id: RequestId,
        route: usize,
        handshake: Handshake,
    },
    /// The closure of a live response.
    Producer {
        id: RequestId,
        route: usize,
    },
    /// The hooks of a request that the server has answered itself.
    Hook,
    /// The handler of an accepted or moved stream.
    Stream,
    Spawned,
    /// A task from `Core::spawn_local`.
    Local,
    /// The background write of a file. It is never cancelled, and the file queue decides whether a shutdown waits for it.
    FileWrite,
    /// A task from `Core::start_relay`.
    Relay,
    /// The background task with this index.
    Background(usize),
}

struct Name<'a>(&'a Origin, &'a [Endpoint]);

impl Origin {
    pub(super) fn delays_shutdown(&self) -> bool {
        !matches!(self, Self::Local | Self::Relay | Self::FileWrite | Self::Background(_))
    }

    /// Returns a name such as `GET /users/{id}`.
    pub(super) fn name<'a>(&'a self, routes: &'a [Endpoint]) -> impl Display {
        Name(self, routes)
    }

    /// Logs the error of a task, unless it concerns only the client.
    pub(super) fn log_failure(&self, result: &Result<Response, HttpError>, routes: &[Endpoint]) {
        let Err(error) = result else { return };
        let is_for_client = match self {
            Self::Request { .. } | Self::Hook => error.cause.is_none(),
            Self::Producer { .. } => error.status < 500,
            Self::Stream
            | Self::Spawned
            | Self::Local
            | Self::Relay
            | Self::FileWrite
            | Self::Background(_) => error.status == DISCONNECTED,
        };
        if !is_for_client {
            log_error(self.name(routes), error);
        }
    }
}

/// Control characters are replaced by spaces, because the error may contain text from a client, who could otherwise forge log lines.
pub(super) fn log_error(task: impl Display, error: &HttpError) {
    let error = error.to_string().replace(char::is_control, " ");
    crate::logger::report_failure(log::Level::Error, module_path!(), format_args!("{task} failed: {error}"));
}

impl Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self.0 {
            Origin::Request { route, .. } | Origin::Producer { route, .. } => {
                let Endpoint { method, path, .. } = self.1[route];
                write!(f, "{} {path}", method.as_str())
            }
            Origin::FileWrite => f.write_str("a write to a file"),
            Origin::Hook => f.write_str("a hook"),
            Origin::Stream | Origin::Relay => f.write_str("the handler of a stream"),
            Origin::Spawned | Origin::Local => f.write_str("a spawned task"),
            Origin::Background(_) => f.write_str("a background task"),
        }
    }
}

/// Converts the result of a stream's handler. A peer that has disconnected is no failure of the handler.
pub(super) fn stream_outcome(result: io::Result<()>) -> Result<Response, HttpError> {
    if let Err(error) = result {
        match error.kind() {
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof => {
                log::debug!("a stream has ended: {error}")
            }
            _ => return Err(error.into()),
        }
    }
    Ok(Response::empty(204))
}

/// Gives a task the output type of a handler. The response is discarded.
pub(super) fn without_response(
    task: impl Future<Output = Result<(), HttpError>> + 'static,
) -> BoxFuture<Result<Response, HttpError>> {
    Box::pin(async { task.await.map(|()| Response::empty(204)) })
}
