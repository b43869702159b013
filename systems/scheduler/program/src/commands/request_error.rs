//! The error of a client subcommand, for as long as a caller may still act on the server's response.

use reactor::ExitError;
use serde_json::Value;

/// An [`ExitError`] together with the response that caused it.
#[derive(Debug)]
pub(crate) struct RequestError {
    pub(crate) exit: ExitError,
    /// The status of the server's response, or `None` if the error has another cause.
    pub(crate) http_status: Option<u16>,
    /// The body of the server's response, or null.
    pub(super) body: Value,
}

impl RequestError {
    pub(super) fn refused(status: u16, body: Value) -> Self {
        let sentence = match body["error"].as_str() {
            Some(why) if status == 401 => {
                format!("{status}: {why}\nPass --auth-file, or set RINGWISE_AUTH_FILE.")
            }
            Some(why) => format!("{status}: {why}"),
            None => format!("the server responded with status {status}"),
        };
        Self { exit: ExitError { status: 1, sentence }, http_status: Some(status), body }
    }

    /// Whether the request might succeed if it is repeated.
    pub(crate) fn is_transient(&self) -> bool {
        self.exit.status > 2 || matches!(self.http_status, Some(418 | 503))
    }

    /// Whether an option or a certificate is wrong, so that a retry cannot succeed.
    pub(super) fn is_misuse(&self) -> bool {
        self.exit.status == reactor::fatal::STATUS_MISUSE
    }

    /// Appends `advice` to the message.
    pub(super) fn with_advice(mut self, advice: &str) -> Self {
        self.exit.sentence += advice;
        self
    }
}

impl From<ExitError> for RequestError {
    fn from(exit: ExitError) -> Self {
        Self { exit, http_status: None, body: Value::Null }
    }
}

impl From<RequestError> for ExitError {
    fn from(error: RequestError) -> Self {
        error.exit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_status_of_the_response_makes_a_refusal_transient() {
        assert!(RequestError::refused(503, Value::Null).is_transient());
        assert!(!RequestError::refused(400, serde_json::json!({"error": "503"})).is_transient());
        assert!(!RequestError::from(ExitError::misuse("503.token: no such file")).is_transient());
    }
}
