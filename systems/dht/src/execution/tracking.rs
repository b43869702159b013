//! Sends the messages of CLIENT TRACKING to other cores, and bounds the table of tracked keys.

use super::Engine;
use crate::execution::outbox::{Shipment, TrackingMessage};
use machine::CoreId;
use std::sync::Arc;

impl Engine {
    pub(crate) fn send_tracking(&mut self, core: CoreId, message: TrackingMessage) {
        self.outbox.ship(core, Shipment::Tracking(Box::new(message)));
    }

    /// Ships the pending invalidations, and returns whether there were any.
    #[inline]
    pub(crate) fn send_invalidations(&mut self) -> bool {
        let has_pending = !self.journal.invalidations.pending.is_empty();
        while let Some((core, invalidations)) = self.journal.invalidations.pending.pop_first() {
            self.send_tracking(core, TrackingMessage::Invalidate(invalidations));
        }
        has_pending
    }

    /// Records whether a core has clients with a broadcast prefix.
    pub(crate) fn set_broadcast_prefix(&mut self, prefix: &[u8], core: CoreId, is_registered: bool) {
        Arc::make_mut(&mut self.journal.invalidations.prefixes).set(prefix, core, is_registered);
    }

    /// If a store tracks more keys than its share of `tracking-table-max-keys`, invalidates keys until it is within that share.
    #[inline]
    pub(crate) fn limit_tracked_keys(&mut self) {
        let node_max = self.settings.tracked_keys_max;
        for index in self.stores.touched_indexes() {
            if self.stores[index].tracked.len() == 0 || node_max == 0 {
                continue;
            }
            let store = &mut self.stores[index];
            let share = node_max.saturating_sub(store.id.0.into()).div_ceil(self.shard.cores.into());
            store.tracked.shrink_to(share, &mut self.journal.invalidations);
        }
    }
}
