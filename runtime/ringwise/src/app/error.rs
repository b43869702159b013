//! The error of a handler, and its conversion to a status.

use crate::durable_map::StoreError;
use machine::WorkError;
use std::error::Error;
use std::fmt;
use web::client::ClientError;

/// An error that becomes an HTTP response.
///
/// [`new`](Self::new) creates an error whose message the client receives. Any other error can be converted with `?`:
///
/// | error | status |
/// |---|---|
/// | [`StoreError::TooLarge`] | 413 |
/// | [`ClientError`] | 502 |
/// | [`WorkError::Busy`] | 503 |
/// | [`StoreError::DiskFull`] | 507 |
/// | all others, and strings | 500 |
///
/// The cause of a converted 500 or 502 may contain internal details, so it is logged and not sent.
#[derive(Clone, Debug)]
pub struct HttpError {
    pub(super) status: u16,
    /// The text for the client.
    pub(super) message: String,
    /// The text for the log.
    pub(super) cause: Option<String>,
}

impl HttpError {
    /// Creates an error with a status, such as 404, and a message for the client.
    #[must_use]
    pub fn new(status: u16, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), cause: None }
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
            (Some(WorkError::Busy), _) => return Self::new(503, "the server is busy"),
            (_, Some(StoreError::TooLarge)) => return Self::new(413, error.to_string()),
            (_, Some(StoreError::DiskFull)) => return Self::new(507, error.to_string()),
            _ if error.is::<ClientError>() => (502, "a request to another server failed"),
            _ => (500, "internal server error"),
        };
        Self { cause: Some(crate::error::Error::from(error).to_string()), ..Self::new(status, message) }
    }
}
