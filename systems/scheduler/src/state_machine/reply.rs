//! The outcome of an operation, in the form in which the client receives it.

use super::{ApplyResult, Rejection};
use serde_json::{Value, json};

/// The HTTP response to the request that proposed an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: Value,
    /// Set if the operation submitted a job. The client then gets the same response as for a job submitted with
    /// `Change::Submitted`.
    pub(crate) submitted: Option<ApplyResult>,
}

impl Reply {
    pub(crate) fn new(status: u16, body: Value) -> Self {
        Self { status, body, submitted: None }
    }

    pub(crate) fn ok(body: Value) -> Self {
        Self::new(200, body)
    }

    pub(crate) fn error(status: u16, sentence: impl Into<String>) -> Self {
        Self::new(status, json!({ "error": sentence.into() }))
    }

    /// Adds a description of an error that programs can read.
    pub(crate) fn with_cause(mut self, cause: Value) -> Self {
        self.body["cause"] = cause;
        self
    }

    pub(crate) fn has_cause(&self) -> bool {
        self.body.get("cause").is_some()
    }

    pub(super) fn submitted(result: ApplyResult) -> Self {
        Self { submitted: Some(result), ..Self::new(201, Value::Null) }
    }

    pub(crate) fn is_error(&self) -> bool {
        self.status >= 400
    }

    /// Returns the error message, which is empty after a success.
    pub(crate) fn sentence(&self) -> &str {
        self.body["error"].as_str().unwrap_or_default()
    }
}

impl From<Result<Self, Self>> for Reply {
    fn from(result: Result<Self, Self>) -> Self {
        result.unwrap_or_else(|error| error)
    }
}

impl From<Rejection> for Reply {
    fn from(why: Rejection) -> Self {
        let status = match why {
            Rejection::KeyInUse => 422,
            Rejection::NotFound => 404,
            Rejection::AlreadyEnded(_) | Rejection::NotRetryable(_) | Rejection::StartedOnce => 409,
            Rejection::Full => 429,
        };
        Self::error(status, why.to_string())
    }
}
