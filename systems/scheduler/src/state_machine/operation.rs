//! Log entries that hold an [`Operation`], and the replies to them.
//!
//! Such an entry consists of [`TAG`], a line of JSON with its origin and time, and the operation as JSON. The leader
//! can therefore append an operation without parsing it.

use super::{ApplyResult, JobStore, Operation, Origin, Rejection};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::VecDeque;

/// The prefix of entries and snapshot parts that hold JSON. An archive starts with UTF-8 text or with numbers and their
/// padding, so it cannot start with these bytes.
pub(super) const TAG: &[u8] = b"\xfe\xfe\xfe\xfejson";

/// The maximum size of an operation as JSON, in bytes. With its header, it fits into a Raft entry.
pub(crate) const OPERATION_BYTES_MAX: usize = (2 << 20) - 256;

/// The number of operations within which a resent proposal is recognized.
const ORIGINS_MAX: usize = 4096;

/// The fields of an [`Origin`].
type OriginFields = (u16, u64, u64);

/// The origins of the latest operations. A node resends a proposal until it has applied it, so the log can contain the
/// proposal twice. Unlike a `Change`, an operation need not be idempotent.
#[derive(Serialize, Deserialize, Clone, Debug, Default)]
pub(super) struct RecentOrigins(VecDeque<OriginFields>);

impl RecentOrigins {
    /// Records an origin, and returns whether it is new.
    fn insert(&mut self, Origin { node, boot_id, number }: Origin) -> bool {
        if self.0.contains(&(node, boot_id, number)) {
            return false;
        }
        if self.0.len() >= ORIGINS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((node, boot_id, number));
        true
    }
}

impl Operation {
    pub(crate) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("an operation can be represented as JSON")
    }
}

#[derive(Clone, Debug)]
pub(crate) struct OperationEntry {
    pub(crate) origin: Origin,
    /// When the entry was proposed, in Unix milliseconds by the cluster's clock.
    pub(crate) at_ms: u64,
    pub(crate) operation: Operation,
}

impl OperationEntry {
    /// Builds an entry from the output of [`Operation::to_json`].
    pub(crate) fn encode(Origin { node, boot_id, number }: Origin, at_ms: u64, operation: &[u8]) -> Vec<u8> {
        [TAG, json!([[node, boot_id, number], at_ms]).to_string().as_bytes(), b"\n", operation].concat()
    }

    /// Parses an entry. Returns `None` if it is of the other kind, an [`Entry`](super::Entry).
    pub(crate) fn decode(bytes: &[u8]) -> Option<serde_json::Result<Self>> {
        let mut json = serde_json::Deserializer::from_slice(bytes.strip_prefix(TAG)?);
        Some(<(OriginFields, u64)>::deserialize(&mut json).and_then(|((node, boot_id, number), at_ms)| {
            let operation = Operation::deserialize(&mut json)?;
            Ok(Self { origin: Origin { node, boot_id, number }, at_ms, operation })
        }))
    }
}

/// The HTTP response to the request that proposed an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: Value,
    /// Set if the operation submitted a job, which is then acknowledged like any other job.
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

impl JobStore {
    /// Applies the entry at `index`, as [`apply`](Self::apply) does for the other kind of entry.
    pub(crate) fn apply_operation(&mut self, index: u64, entry: OperationEntry) -> Reply {
        let at = self.begin_entry(index, entry.at_ms);
        let reply = match self.topics.origins.insert(entry.origin) {
            true => self.dispatch(at, entry.operation),
            // A request sees this reply only if its node received the first entry as part of a snapshot.
            false => Reply::error(503, "the request was processed, but this node has lost the response"),
        };
        self.finish_entry(at);
        reply
    }
}
