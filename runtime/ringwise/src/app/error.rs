//! The error of a handler, and its conversion to a status.

use super::response::Response;
use crate::durable_map::StoreError;
use machine::WorkError;
use std::error::Error;
use std::fmt;
use web::client::ClientError;

/// The status of the error of a send whose client has gone. nginx logs the same number. No client receives it.
pub(super) const DISCONNECTED: u16 = 499;

/// An error that becomes an HTTP response.
///
/// [`new`](Self::new) creates an error whose message the client receives. `?` converts a string or any type that implements [`Error`]. The
/// table shows the status that a converted error gets. To choose another status, use `map_err`.
///
/// | error | status |
/// |---|---|
/// | [`StoreError::TooLarge`] | 413 |
/// | [`ClientError`] | 502 |
/// | [`WorkError::Busy`], [`StoreError::Busy`] | 503 |
/// | [`StoreError::DiskFull`] | 507 |
/// | all others, and strings | 500 |
///
/// If a converted error gets status 500 or 502, its text may contain internal details. That text is therefore only logged, and the client
/// receives a generic message.
#[derive(Clone, Debug)]
pub struct HttpError {
    pub(super) status: u16,
    /// The text for the client.
    pub(super) message: String,
    /// The text for the log.
    pub(super) cause: Option<String>,
    /// If set, this response is sent instead of an error response with `message`.
    pub(super) response: Option<Box<Response>>,
}

impl HttpError {
    /// Creates an error with a status, such as 404, and a message for the client.
    #[must_use]
    pub fn new(status: u16, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), cause: None, response: None }
    }

    /// Creates an error that is sent as the given response, such as a redirect to a login page.
    #[must_use]
    pub fn from_response(response: Response) -> Self {
        let status = response.status;
        Self { response: Some(Box::new(response)), ..Self::new(status, format!("status {status}")) }
    }

    /// Converts a `Box<dyn Error + Send + Sync>`. The `?` operator cannot convert that type, so write `.map_err(HttpError::from_boxed)?`.
    #[must_use]
    pub fn from_boxed(error: Box<dyn Error + Send + Sync>) -> Self {
        Self::from(error as Box<dyn Error>)
    }

    /// Returns the status of the response.
    #[must_use]
    pub fn status(&self) -> u16 {
        self.status
    }
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.cause.as_ref().unwrap_or(&self.message))
    }
}

// `HttpError` cannot implement `Error`, because this impl would then conflict with `From<T> for T`.
impl<E: Into<Box<dyn Error>>> From<E> for HttpError {
    fn from(error: E) -> Self {
        let error = error.into();
        let (status, message) = match (error.downcast_ref(), error.downcast_ref()) {
            (Some(WorkError::Busy), _) | (_, Some(StoreError::Busy)) => {
                return Self::new(503, "the server is busy");
            }
            (_, Some(StoreError::TooLarge)) => return Self::new(413, error.to_string()),
            (_, Some(StoreError::DiskFull)) => return Self::new(507, error.to_string()),
            _ if error.is::<ClientError>() => (502, "a request to another server failed"),
            _ => (500, "internal server error"),
        };
        Self { cause: Some(crate::error::Error::from(error).to_string()), ..Self::new(status, message) }
    }
}

/// Lets the handler of a stream use `?` on the results of tables.
impl From<HttpError> for std::io::Error {
    fn from(error: HttpError) -> Self {
        Self::other(error.to_string())
    }
}

impl From<crate::error::Error> for HttpError {
    fn from(error: crate::error::Error) -> Self {
        error.to_string().into()
    }
}
