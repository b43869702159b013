//! The state of a core that simulations inspect.

use super::Dht;
use crate::execution::ownership::MoveStage;
use crate::membership::view::View;
use core::ops::RangeInclusive;
use machine::Instant;

impl Dht {
    /// On core 0 of a replicated node, returns the state of the cluster. Simulations use this to choose the targets of their faults.
    #[must_use]
    pub fn view(&self) -> Option<View> {
        self.engine.role.replica().map(|replica| replica.view())
    }

    /// For simulations, returns the slots for which this core would admit a write at `now`.
    #[must_use]
    pub fn admitted_slots(&self, now: Instant) -> Vec<RangeInclusive<u16>> {
        let engine = &self.engine;
        if !engine.role.replicated().is_some_and(|state| state.leads_under_lease(now)) {
            return Vec::new();
        }
        engine.slots().unavailable_slots().complement().ranges().collect()
    }

    /// For simulations, returns the stage of the batch of slots that this leader is moving.
    #[must_use]
    pub fn move_stage(&self) -> Option<MoveStage> {
        self.engine.slots().move_stage().filter(|_| self.engine.role.has_migration())
    }

    /// For simulations, returns the ID of the last rebalance or drain that this node knows to have ended.
    #[must_use]
    pub fn last_operation(&self) -> Option<u64> {
        Some(self.engine.role.topology()?.map.last_operation.as_ref()?.id)
    }

    /// For simulations, returns how often a logged value has moved between cores: during the recovery, and on a follower.
    #[must_use]
    pub fn crossings(&self) -> (u64, u64) {
        self.engine.crossings()
    }

    /// For simulations, returns whether this node is receiving the slot of a key.
    #[must_use]
    pub fn is_importing(&self, key: &[u8]) -> bool {
        self.engine.slots().is_importing(key)
    }
}
