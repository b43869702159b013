//! Log entries that hold an [`Operation`].
//!
//! Such an entry has three parts: [`TAG`], a line of JSON with the entry's origin and time, and the operation as JSON. The leader
//! can therefore build an entry around a serialized operation without parsing the operation.

use super::origins::OriginFields;
use super::{JobStore, Operation, Origin, Reply};
use serde::Deserialize as _;
use serde_json::json;

/// The prefix of entries and snapshot parts that hold JSON. Other entries and parts hold rkyv archives. An archive
/// starts with UTF-8 text or with numbers and their padding, so it cannot start with these bytes.
pub(super) const TAG: &[u8] = b"\xfe\xfe\xfe\xfejson";

/// The maximum size of an operation as JSON, in bytes. An operation of this size still fits into a Raft entry after the tag,
/// origin and time have been added.
pub(crate) const OPERATION_BYTES_MAX: usize = (2 << 20) - 256;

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

    /// Parses an entry. Returns `None` if the bytes do not start with `TAG`, which means that they hold an
    /// [`Entry`](super::Entry).
    pub(crate) fn decode(bytes: &[u8]) -> Option<serde_json::Result<Self>> {
        let mut json = serde_json::Deserializer::from_slice(bytes.strip_prefix(TAG)?);
        Some(<(OriginFields, u64)>::deserialize(&mut json).and_then(|((node, boot_id, number), at_ms)| {
            let operation = Operation::deserialize(&mut json)?;
            Ok(Self { origin: Origin { node, boot_id, number }, at_ms, operation })
        }))
    }
}

impl JobStore {
    /// Applies the entry at `index`, as [`apply`](Self::apply) does for an `Entry`.
    pub(crate) fn apply_operation(&mut self, index: u64, entry: OperationEntry) -> Reply {
        let at = self.begin_entry(index, entry.at_ms);
        let reply = match self.topics.origins.insert(entry.origin) {
            true => self.dispatch(at, entry.operation),
            // This entry is a duplicate. Normally the client has already received the reply to the original entry. The client
            // sees this error only if its node installed a snapshot instead of applying the original entry.
            false => Reply::error(503, "the request was processed, but this node has lost the response"),
        };
        self.finish_entry(at);
        reply
    }
}
