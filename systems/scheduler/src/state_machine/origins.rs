//! Recognizes an operation that appears in the log twice.

use super::Origin;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// This many of the latest operations are remembered. A duplicate of an older operation is not recognized, and is applied again.
const ORIGINS_MAX: usize = 4096;

/// The fields of an [`Origin`].
pub(super) type OriginFields = (u16, u64, u64);

/// The origins of the latest operations. An origin identifies a proposal. A node resends a proposal until the node has applied
/// it, so the log can contain the proposal twice. That is harmless for a `Change`, which is idempotent. An operation is not
/// necessarily idempotent, so its duplicate must be skipped.
#[derive(Serialize, Deserialize, Clone, Debug, Default)]
pub(super) struct RecentOrigins(VecDeque<OriginFields>);

impl RecentOrigins {
    /// Whether no operation has ever been applied.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records an origin, and returns whether it is new.
    pub(super) fn insert(&mut self, Origin { node, boot_id, number }: Origin) -> bool {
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
