//! Reading and changing sorted sets.

use super::{Key, Keyspace};
use crate::keyspace::effect::sorted_sets::SortedSetEffect;

impl Keyspace<'_> {
    /// Applies a logged effect. Returns `None` if the effect does not fit the key's value.
    pub(super) fn apply_to_sorted_set(&mut self, _key: Key<'_>, _effect: SortedSetEffect<'_>) -> Option<()> {
        None
    }
}
