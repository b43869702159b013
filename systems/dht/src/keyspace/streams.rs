//! Reading and changing streams.

use super::{Key, Keyspace};
use crate::keyspace::effect::streams::StreamEffect;

impl Keyspace<'_> {
    /// Applies a logged effect. Returns `None` if the effect does not fit the key's value.
    pub(super) fn apply_to_stream(&mut self, _key: Key<'_>, _effect: StreamEffect<'_>) -> Option<()> {
        None
    }
}
