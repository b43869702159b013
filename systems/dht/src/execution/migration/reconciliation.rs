//! Makes a shard's logged ownership agree with the shard map.
//!
//! The two disagree only in a new shard, or after `dht cluster recover` has restored a shard from an incomplete log. The map decides for
//! every slot that is not moving. It may be behind for the slots of the running move, so the source and the target compare those slots
//! directly (see [`source`](super::source)).

use super::step::Step;
use crate::execution::ownership::absent_slots;
use dht_data::sharding::slot_ranges::SlotRanges;

/// Returns false if the step must be repeated with all stores.
pub(super) fn reconcile(step: &mut Step<'_>) -> bool {
    let map = step.map;
    let slots_of = |id| map.shard(id).map(|shard| shard.slots.clone()).unwrap_or_default();
    if !end_outdated_import(&slots_of(step.own), step) {
        return false;
    }
    let order = map.current_move().filter(|order| order.source == step.own || order.target == step.own);
    let moving = order.map(|order| order.slots.intersection(&slots_of(order.source))).unwrap_or_default();
    let served = slots_of(step.own)
        .without(&moving)
        .union(&moving.without(&absent_slots(step.ownership(), step.core.topology)));
    let mut new = step.ownership().clone();
    new.is_logged = true;
    new.absent = served.complement();
    // A move ends only after the target has activated all released slots. An import that is left over from an earlier move was therefore
    // never released, and can be discarded.
    let move_id = order.map(|order| order.id);
    new.import.take_if(|import| Some(import.move_id) != move_id || !import.slots.without(&moving).is_empty());
    new.release.take_if(|_| Some(new.sent.move_id) != move_id);
    if !step.is_generation_in_map() {
        new.doubt(step.generation);
    } else if order.is_none() {
        new.verify(step.generation);
    }
    if new.absent != step.ownership().absent && !step.request_all_stores() {
        return false;
    }
    if new != *step.ownership() {
        step.change(|ownership| *ownership = new);
    }
    true
}

/// Ends an import whose slots the map already assigns to this shard. A recovery has then lost the end of the transfer. A prepared import is
/// activated, because it has the whole snapshot and is the best remaining copy. Returns false if the step must be repeated with all stores.
fn end_outdated_import(assigned: &SlotRanges, step: &mut Step<'_>) -> bool {
    if step.ownership().import.as_ref().is_none_or(|import| !import.slots.without(assigned).is_empty()) {
        return true;
    }
    if !step.request_all_stores() {
        return false;
    }
    step.change(|ownership| {
        if let Some(import) = ownership.import.take().filter(|import| import.is_prepared) {
            ownership.absent = ownership.absent.without(&import.slots);
        }
    });
    true
}
