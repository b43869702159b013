//! Reading and changing sets.

use super::{Key, Keyspace};
use crate::keyspace::effect::sets::SetEffect;

impl Keyspace<'_> {
    /// Applies a logged effect. Returns `None` if the effect does not fit the key's value.
    pub(super) fn apply_to_set(&mut self, _key: Key<'_>, _effect: SetEffect<'_>) -> Option<()> {
        None
    }
}
