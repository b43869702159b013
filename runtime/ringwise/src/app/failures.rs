//! Catches the panics of an app's tasks, and logs their errors.

use super::error::{DISCONNECTED, HttpError};
use crate::executor::{BoxFuture, Name, log_failure};
use machine::catch_panic;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::task::Poll;

/// Runs a task, and returns its panic as an error.
pub(super) fn catching<T>(
    mut task: BoxFuture<Result<T, HttpError>>,
) -> impl Future<Output = Result<T, HttpError>> {
    poll_fn(move |cx| {
        catch_panic(|| task.as_mut().poll(cx))
            .unwrap_or_else(|panic| Poll::Ready(Err(format!("it panicked: {panic}").into())))
    })
}

/// Logs the error of a task that has no client, unless a send has failed because a client has gone.
pub(super) fn log_task_error(name: &Name, error: &HttpError) {
    if error.status != DISCONNECTED {
        log_failure(name, error);
    }
}

/// Logs the error of a handler or a hook, unless it concerns only the client.
pub(super) fn log_handler_error(name: &Name, error: &HttpError) {
    if error.cause.is_some() {
        log_failure(name, error);
    }
}

/// Logs the error of a stream's handler. A peer that has disconnected is no failure of the handler.
pub(super) fn log_stream_result(result: io::Result<()>) {
    let Err(error) = result else { return };
    match error.kind() {
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof => {
            log::debug!("a stream has ended: {error}")
        }
        _ => log_failure(Name::STREAM, HttpError::from(error)),
    }
}
