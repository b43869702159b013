//! This core's view of the slots that its shard serves. The view stays available while the stores are lent to a transaction.
//!
//! A request is admitted on the client's core, and only while its slot is [served](SlotState::Served). A leader finishes all admitted
//! requests before it releases a slot to another shard. The executing core checks the slot again, because a follower drops a slot as soon
//! as it applies the release, without waiting for admitted requests.

use crate::execution::dataset::Dataset;
use crate::execution::outbox::{Outbox, Shipment};
use crate::shard_map::topology::Topology;
use dht_data::commands::request::{self, Request};
use dht_data::commands::row::INTERNAL;
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::ownership::Ownership;
use dht_data::protocol::errors::{Error, Result};
use dht_data::sharding::ShardId;
use dht_data::sharding::slot_ranges::SlotRanges;
use state::{Slot, SlotSet};
use std::sync::Arc;

pub(crate) const SLOT_HAS_MOVED: Error =
    Error::new("TRYAGAIN the slot has moved to another shard, and the command was not executed");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotState {
    Served,
    /// The slot is about to leave or to arrive, or its owner is in doubt after a recovery. New requests must wait.
    Changing,
    Elsewhere,
}

/// The stages through which a batch of slots passes while it moves from a source shard to a target shard. Simulation tests
/// inject faults at these stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveStage {
    /// The target receives the keys.
    Copying,
    /// The target has nearly all the data, and waits for the source to release the slots.
    Prepared,
    /// The source admits no new requests for the slots.
    Closed,
    /// The source has logged that it gives up the slots, and the target has not yet confirmed taking them over.
    Released,
}

#[derive(Debug, Default)]
pub(super) struct SlotStates {
    /// The slots that admit no requests, because the leader is about to release them. A change needs a call of `update`.
    pub(super) closed: SlotRanges,
    /// The slots that admit no requests, because they may have left the shard before its recovery.
    doubtful: SlotRanges,
    /// The shard has doubtful slots, or [is recovering](crate::shard_map::topology::Topology::is_recovering).
    is_in_doubt: bool,
    /// The slots that are closed or doubtful, or that this shard does not serve. It is `None` if there are no such slots.
    unavailable: Option<SlotSet>,
    version: u64,
}

impl SlotStates {
    #[inline]
    pub(super) fn view<'a>(
        &'a self,
        logged: &'a Ownership,
        topology: Option<&'a Arc<Topology>>,
    ) -> Slots<'a> {
        Slots { states: self, logged, topology }
    }

    /// Recomputes the states of the slots.
    pub(super) fn update(&mut self, logged: &Ownership, topology: Option<&Arc<Topology>>) {
        self.doubtful = self.view(logged, topology).doubtful_slots().unwrap_or_default();
        self.is_in_doubt = !self.doubtful.is_empty()
            || topology.is_some_and(|topology| topology.is_recovering(topology.own));
        let unavailable = self.view(logged, topology).unavailable_slots();
        self.unavailable = (!unavailable.is_empty()).then(|| SlotSet::from_ranges(unavailable.ranges()));
        self.version += 1;
    }
}

/// The states of the slots, together with the logged ownership and the shard map from which they are computed.
pub(crate) struct Slots<'a> {
    states: &'a SlotStates,
    logged: &'a Ownership,
    topology: Option<&'a Arc<Topology>>,
}

impl Slots<'_> {
    /// Whether a new request for a slot may be executed in this shard.
    #[inline]
    pub(crate) fn serves(&self, slot: Slot) -> bool {
        self.states.unavailable.as_ref().is_none_or(|slots| !slots.contains(slot))
    }

    pub(crate) fn slot_state(&self, slot: Slot) -> SlotState {
        let contains = |slots: &SlotRanges| slots.contains(slot.number());
        if self.serves(slot) {
            SlotState::Served
        } else if contains(&self.states.closed)
            || contains(&self.states.doubtful)
            || self.arriving_slots().is_some_and(contains)
        {
            SlotState::Changing
        } else {
            SlotState::Elsewhere
        }
    }

    #[inline]
    pub(crate) fn has_changing_slots(&self) -> bool {
        !self.states.closed.is_empty() || self.is_in_doubt() || self.has_arriving_slots()
    }

    /// Whether this shard was recovered, and may still have to replace some of its data with those of other shards.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.states.is_in_doubt
    }

    /// Whether another shard may have released slots that this shard has not begun to serve yet. The keys of such slots belong to no shard
    /// at the moment, so flushing every shard would not remove them.
    pub(crate) fn has_arriving_slots(&self) -> bool {
        self.arriving_slots().is_some()
    }

    /// Returns the shard from which slots are arriving.
    pub(crate) fn source_of_arriving_slots(&self) -> Option<ShardId> {
        self.logged.import.as_ref().filter(|import| import.is_prepared).map(|import| import.source)
    }

    fn arriving_slots(&self) -> Option<&SlotRanges> {
        self.logged.import.as_ref().filter(|import| import.is_prepared).map(|import| &import.slots)
    }

    /// Returns the shard that serves a slot whose state is [`Elsewhere`](SlotState::Elsewhere). Returns `None` if no other shard is known
    /// for the slot, which happens while this node's log and its shard map disagree.
    pub(crate) fn shard_of(&self, slot: Slot) -> Option<ShardId> {
        let topology = self.topology?;
        let order = topology.map.current_move().filter(|order| order.slots.contains(slot.number()));
        [topology.owner(slot)]
            .into_iter()
            .chain(order.map(|order| order.target))
            .find(|id| *id != topology.own)
    }

    /// Returns a number that changes whenever the state of a slot may have changed.
    pub(crate) fn ownership_version(&self) -> u64 {
        self.states.version
    }

    pub(crate) fn is_importing(&self, key: &[u8]) -> bool {
        self.logged.import.as_ref().is_some_and(|import| import.slots.contains_key(key))
    }

    pub(crate) fn move_stage(&self) -> Option<MoveStage> {
        if self.logged.release.is_some() {
            Some(MoveStage::Released)
        } else if !self.states.closed.is_empty() {
            Some(MoveStage::Closed)
        } else {
            let import = self.logged.import.as_ref()?;
            Some(if import.is_prepared { MoveStage::Prepared } else { MoveStage::Copying })
        }
    }

    /// Whether a new topology may change the state of a slot.
    pub(super) fn depend_on_topology(&self) -> bool {
        !self.logged.is_logged || self.is_in_doubt() || self.doubtful_slots().is_some()
    }

    pub(crate) fn unavailable_slots(&self) -> SlotRanges {
        let SlotStates { closed, doubtful, .. } = self.states;
        absent_slots(self.logged, self.topology).union(closed).union(doubtful)
    }

    /// If the shard was recovered and its ownership is not verified yet, returns the slots that it has in its log, but that another shard
    /// may serve. A write to such a slot could be dropped later.
    fn doubtful_slots(&self) -> Option<SlotRanges> {
        let topology = self.topology?;
        if topology.is_recovering(topology.own) {
            return Some(absent_slots(self.logged, self.topology).complement());
        }
        if self.logged.is_verified(topology.state(topology.own)?.generation) {
            return None;
        }
        let moving = topology.map.current_move().map(|order| order.slots.clone()).unwrap_or_default();
        let certain = topology.map.shard(topology.own)?.slots.without(&moving);
        Some(absent_slots(self.logged, self.topology).union(&certain).complement())
    }
}

/// Returns the slots that this shard does not serve. A shard that was added to an existing cluster serves no slots until it has logged
/// its first `Ownership`.
pub(super) fn absent_slots(ownership: &Ownership, topology: Option<&Arc<Topology>>) -> SlotRanges {
    match topology.filter(|_| !ownership.is_logged).and_then(|topology| topology.map.shard(topology.own)) {
        // The first shard has all slots at this point, unless it was recovered from an empty disk.
        Some(shard) if shard.id == ShardId::FIRST => shard.slots.complement(),
        Some(_) => SlotRanges::all(),
        None => ownership.absent.clone(),
    }
}

/// Handles slots that have left this shard. Each command that is blocked on a key of these slots is sent back to its client's core. The
/// keys of these slots are invalidated in client-side caches.
pub(super) fn dismiss_clients_of(lost: &SlotRanges, data: &mut Dataset, outbox: &mut Outbox) {
    if lost.is_empty() {
        return;
    }
    for store in data.stores.iter_mut() {
        for waiter in store.waiters.iter() {
            request::for_each(&waiter.request, |request| {
                if request.command.keys_of(request.words).any(|key| lost.contains_key(key))
                    && waiter.token.take()
                {
                    outbox.ship(waiter.home, Shipment::Displaced(request.reply_to.conn, waiter.clone()));
                }
            });
        }
        store.waiters.remove_keys(|key| lost.contains_key(key));
        store.tracked.begin_sweep(lost);
    }
    data.journal.invalidations.invalidate_broadcasts(outbox.own_core());
}

/// Fails if a key of the request belongs to another shard. Internal commands always run, because they must end watches and waiters.
#[inline]
pub(super) fn check_served(request: &Request<'_>, keyspace: &Keyspace<'_>) -> Result {
    let is_served =
        request.command.has(INTERNAL) || keyspace.serves_keys(request.command.keys_of(request.words));
    if is_served { Ok(()) } else { Err(SLOT_HAS_MOVED) }
}
