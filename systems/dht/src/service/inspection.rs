//! The state of a core that simulations inspect.

use super::DhtService;
use crate::execution::ownership::MoveStage;
use crate::membership::view::View;
use core::ops::RangeInclusive;
use machine::Instant;

impl<C> DhtService<C> {
    /// On core 0 of a replicated node, returns the state of the cluster. Simulations use this to choose the targets of their faults.
    #[doc(hidden)]
    #[must_use]
    pub fn view(&self) -> Option<View> {
        self.core.engine.role.replica().map(|replica| replica.view())
    }

    /// For simulations, returns the slots for which this core would admit a write at `now`.
    #[doc(hidden)]
    #[must_use]
    pub fn admitted_slots(&self, now: Instant) -> Vec<RangeInclusive<u16>> {
        let engine = &self.core.engine;
        if !engine.role.replicated().is_some_and(|state| state.leads_under_lease(now)) {
            return Vec::new();
        }
        engine.slots().unavailable_slots().complement().ranges().collect()
    }

    /// For simulations, returns the stage of the batch of slots that this leader is moving.
    #[doc(hidden)]
    #[must_use]
    pub fn move_stage(&self) -> Option<MoveStage> {
        self.core.engine.slots().move_stage().filter(|_| self.core.engine.role.has_migration())
    }

    /// For simulations, returns the ID of the last rebalance or drain that this node knows to have ended.
    #[doc(hidden)]
    #[must_use]
    pub fn last_operation(&self) -> Option<u64> {
        Some(self.core.engine.role.topology()?.map.last_operation.as_ref()?.id)
    }

    /// For simulations, returns how often a logged value has moved between cores: during the recovery, and on a follower.
    #[doc(hidden)]
    #[must_use]
    pub fn crossings(&self) -> (u64, u64) {
        self.core.engine.crossings()
    }

    /// For simulations, returns whether this node is receiving the slot of a key.
    #[doc(hidden)]
    #[must_use]
    pub fn is_importing(&self, key: &[u8]) -> bool {
        self.core.engine.slots().is_importing(key)
    }
}
