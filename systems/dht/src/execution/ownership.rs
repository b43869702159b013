//! This core's view of the slots that its shard serves. The view stays available while the stores are lent to a transaction.
//!
//! A request is admitted on the client's core, and only while its slot is [served](SlotState::Served). A leader finishes all admitted
//! requests before it releases a slot to another shard. The executing core checks the slot again, because a follower drops a slot as soon
//! as it applies the release, without waiting for admitted requests.

use super::Engine;
use crate::execution::outbox::Shipment;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::INTERNAL;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::ownership::Ownership;
use dht_data::protocol::errors::{Error, Result};
use dht_data::sharding::ShardId;
use dht_data::sharding::slot_ranges::SlotRanges;
use state::{Slot, SlotSet};

pub(crate) const SLOT_HAS_MOVED: Error =
    Error::new("TRYAGAIN the slot has moved to another shard, and the command was not executed");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotState {
    Served,
    /// The slot is about to leave or to arrive, or its owner is in doubt after a recovery. New requests must wait.
    Changing,
    Elsewhere,
}

#[derive(Debug, Default)]
pub(super) struct OwnershipView {
    /// The slots that admit no requests, because the leader is about to release them.
    pub(super) closed: SlotRanges,
    /// The slots that admit no requests, because they may have left the shard before its recovery.
    doubtful: SlotRanges,
    /// The shard has doubtful slots, or [is recovering](crate::shard_map::topology::Topology::is_recovering).
    is_in_doubt: bool,
    /// The slots that are closed or doubtful, or that this shard does not serve. It is `None` if there are no such slots.
    unavailable: Option<SlotSet>,
    version: u64,
}

impl Engine {
    /// Whether a new request for a slot may be executed in this shard.
    #[inline]
    pub(crate) fn serves(&self, slot: Slot) -> bool {
        self.ownership.unavailable.as_ref().is_none_or(|slots| !slots.contains(slot))
    }

    pub(crate) fn slot_state(&self, slot: Slot) -> SlotState {
        let contains = |slots: &SlotRanges| slots.contains(slot.number());
        if self.serves(slot) {
            SlotState::Served
        } else if contains(&self.ownership.closed)
            || contains(&self.ownership.doubtful)
            || self.arriving_slots().is_some_and(contains)
        {
            SlotState::Changing
        } else {
            SlotState::Elsewhere
        }
    }

    #[inline]
    pub(crate) fn has_changing_slots(&self) -> bool {
        !self.ownership.closed.is_empty() || self.is_in_doubt() || self.has_arriving_slots()
    }

    /// Whether this shard was recovered, and may still have to replace some of its data with those of other shards.
    #[inline]
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.ownership.is_in_doubt
    }

    /// Whether another shard may have released slots that this shard has not begun to serve yet. The keys of such slots belong to no shard
    /// at the moment, so flushing every shard would not remove them.
    pub(crate) fn has_arriving_slots(&self) -> bool {
        self.arriving_slots().is_some()
    }

    /// Returns the shard from which slots are arriving.
    pub(crate) fn source_of_arriving_slots(&self) -> Option<ShardId> {
        self.common.ownership.import.as_ref().filter(|import| import.is_prepared).map(|import| import.source)
    }

    fn arriving_slots(&self) -> Option<&SlotRanges> {
        self.common.ownership.import.as_ref().filter(|import| import.is_prepared).map(|import| &import.slots)
    }

    /// Returns the shard that serves a slot whose state is [`Elsewhere`](SlotState::Elsewhere). Returns `None` if no other shard is known
    /// for the slot, which happens while this node's log and its shard map disagree.
    pub(crate) fn shard_of(&self, slot: Slot) -> Option<ShardId> {
        let topology = self.topology()?;
        let order = topology.map.current_move().filter(|order| order.slots.contains(slot.number()));
        [topology.owner(slot)]
            .into_iter()
            .chain(order.map(|order| order.target))
            .find(|id| *id != topology.own)
    }

    /// Returns a number that changes whenever the state of a slot may have changed.
    pub(crate) fn ownership_version(&self) -> u64 {
        self.ownership.version
    }

    pub(super) fn on_ownership_changed(&mut self, old: &Ownership) {
        self.dismiss_clients_of(&self.common.ownership.absent.without(&old.absent));
        self.update_slot_states();
    }

    /// Recomputes the states of the slots, and lets waiting clients try again.
    pub(super) fn update_slot_states(&mut self) {
        self.ownership.doubtful = self.doubtful_slots().unwrap_or_default();
        self.ownership.is_in_doubt = !self.ownership.doubtful.is_empty()
            || self.topology().is_some_and(|topology| topology.is_recovering(topology.own));
        let unavailable = self.unavailable_slots();
        self.ownership.unavailable =
            (!unavailable.is_empty()).then(|| SlotSet::from_ranges(unavailable.ranges()));
        self.ownership.version += 1;
        self.role.replicated_mut().into_iter().for_each(|state| state.has_changed = true);
    }

    pub(super) fn unavailable_slots(&self) -> SlotRanges {
        let OwnershipView { closed, doubtful, .. } = &self.ownership;
        self.absent_slots(&self.common.ownership).union(closed).union(doubtful)
    }

    /// If the shard was recovered and its ownership is not verified yet, returns the slots that it has in its log, but that another shard
    /// may serve. A write to such a slot could be dropped later.
    pub(super) fn doubtful_slots(&self) -> Option<SlotRanges> {
        let topology = self.topology()?;
        if topology.is_recovering(topology.own) {
            return Some(self.absent_slots(&self.common.ownership).complement());
        }
        if self.common.ownership.is_verified(topology.state(topology.own)?.generation) {
            return None;
        }
        let moving = topology.map.current_move().map(|order| order.slots.clone()).unwrap_or_default();
        let certain = topology.map.shard(topology.own)?.slots.without(&moving);
        Some(self.absent_slots(&self.common.ownership).union(&certain).complement())
    }

    /// Returns the slots that this shard does not serve. A shard that was added to an existing cluster serves no slots until it has logged
    /// its first `Ownership`.
    pub(super) fn absent_slots(&self, ownership: &Ownership) -> SlotRanges {
        match self
            .topology()
            .filter(|_| !ownership.is_logged)
            .and_then(|topology| topology.map.shard(topology.own))
        {
            // The first shard has all slots at this point, unless it was recovered from an empty disk.
            Some(shard) if shard.id == ShardId::FIRST => shard.slots.complement(),
            Some(_) => SlotRanges::all(),
            None => ownership.absent.clone(),
        }
    }

    /// Handles slots that have left this shard. Each command that is blocked on a key of these slots is sent back to its client's core. The
    /// keys of these slots are invalidated in client-side caches.
    fn dismiss_clients_of(&mut self, lost: &SlotRanges) {
        if lost.is_empty() {
            return;
        }
        for store in self.stores.iter_mut() {
            for waiter in store.waiters.iter() {
                request::for_each(&waiter.request, |request| {
                    if request.command.keys_of(request.words).any(|key| lost.contains_key(key))
                        && waiter.token.take()
                    {
                        self.outbox
                            .ship(waiter.home, Shipment::Displaced(request.reply_to.conn, waiter.clone()));
                    }
                });
            }
            store.waiters.remove_keys(|key| lost.contains_key(key));
            store.tracked.begin_sweep(lost);
        }
        self.journal.invalidations.invalidate_broadcasts(self.shard.core);
    }
}

/// Fails if a key of the request belongs to another shard. Internal commands always run, because they must end watches and waiters.
#[inline]
pub(super) fn check_served(request: &Request<'_>, keyspace: &Keyspace<'_>) -> Result {
    let is_served =
        request.command.has(INTERNAL) || keyspace.serves_keys(request.command.keys_of(request.words));
    if is_served { Ok(()) } else { Err(SLOT_HAS_MOVED) }
}
