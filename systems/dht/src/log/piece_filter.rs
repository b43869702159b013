//! Drops the effects on other cores' keys while the pieces of a long record are joined. Every core reads the whole log during recovery,
//! and would otherwise keep its own copy of a large transaction.

use dht_data::keyspace::effect::{Effect, Scope};
use state::SlotSet;

#[derive(Debug)]
pub(super) struct PieceFilter {
    slots: SlotSet,
    /// The length of the effects that have passed the filter.
    kept: usize,
    is_own_key: bool,
}

impl PieceFilter {
    pub(super) fn new(slots: SlotSet) -> Self {
        Self { slots, kept: 0, is_own_key: false }
    }

    pub(super) fn begin_record(&mut self) {
        self.kept = 0;
        self.is_own_key = false;
    }

    /// Filters the effects that were appended since the last call. An incomplete or invalid effect stays, with everything after it.
    pub(super) fn apply(&mut self, effects: &mut Vec<u8>) {
        let mut start = self.kept;
        loop {
            let mut rest = &effects[start..];
            let Some(effect) = Effect::read(&mut rest) else { break };
            let end = effects.len() - rest.len();
            let is_kept = match effect.scope() {
                Scope::NewKey(slot) => {
                    self.is_own_key = self.slots.contains(slot);
                    self.is_own_key
                }
                Scope::Key => self.is_own_key,
                Scope::Databases | Scope::Shard => true,
            };
            if is_kept {
                effects.copy_within(start..end, self.kept);
                self.kept += end - start;
            }
            start = end;
        }
        effects.drain(self.kept..start);
    }
}
