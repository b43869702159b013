//! The operations that the source shard and the target shard of a slot move use during a step. A step is one round of work on the move, and
//! runs on core 0 of the shard's leader.

use super::protocol::Message;
use super::shipment::Instruction;
use crate::execution::dataset::Dataset;
use crate::execution::memory::MemoryLimit;
use crate::message::LogState;
use crate::replication::Replica;
use crate::shard_map::ShardMap;
use crate::shard_map::topology::Topology;
use dht_data::keyspace::apply::apply_on_follower;
use dht_data::keyspace::ownership::Ownership;
use dht_data::keyspace::store::Store;
use dht_data::keyspace::stores::Stores;
use dht_data::sharding::ShardId;
use machine::Instant;
use std::sync::Arc;

/// A message that is sent once a batch of core 0's journal is committed.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) to: ShardId,
    pub(super) batch: u64,
    pub(super) message: Message,
}

/// The parts of core 0 that a step uses.
pub(crate) struct Resources<'a> {
    pub(crate) data: &'a mut Dataset,
    pub(crate) memory: &'a MemoryLimit,
    pub(crate) replica: &'a mut Replica,
    pub(crate) topology: Option<&'a Arc<Topology>>,
    pub(crate) log_state: LogState,
    /// The number of cores of this node.
    pub(crate) cores: u16,
}

pub(super) struct Step<'a> {
    pub(super) core: Resources<'a>,
    /// The stores of all cores, if this step has collected them. Otherwise only core 0's stores are available.
    stores: Option<&'a mut Stores>,
    /// The newest map that this shard has committed.
    pub(super) map: &'a ShardMap,
    pub(super) own: ShardId,
    /// The generation of this shard. It is 0 unless the shard has ever been recovered.
    pub(super) generation: u64,
    pub(super) now: Instant,
    pub(super) logged_bytes: usize,
    pub(super) outgoing: Vec<Outgoing>,
    /// The instructions for the cores, which are carried out right after the step.
    pub(super) instructions: Vec<Instruction>,
    pub(super) wants_stores: bool,
    pub(super) next_wake: Option<Instant>,
}

impl<'a> Step<'a> {
    pub(super) fn new(
        core: Resources<'a>,
        stores: Option<&'a mut Stores>,
        map: &'a ShardMap,
        own: ShardId,
        now: Instant,
    ) -> Self {
        if let Some(stores) = stores.as_deref() {
            let first = &stores[0];
            for store in stores.iter() {
                assert_eq!(store.ownership, first.ownership, "all cores have the same ownership");
                assert_eq!(
                    store.moving.imported_bytes, first.moving.imported_bytes,
                    "all cores have the same import"
                );
            }
        }
        Self {
            generation: core.replica.shards.maps.generation(),
            core,
            stores,
            map,
            own,
            now,
            logged_bytes: 0,
            outgoing: Vec::new(),
            instructions: Vec::new(),
            wants_stores: false,
            next_wake: None,
        }
    }

    /// Returns the first store, which core 0 always holds.
    pub(super) fn store(&self) -> &Store {
        &self.stores.as_deref().unwrap_or(&self.core.data.stores)[0]
    }

    /// Returns the latest record of which slots this shard serves. The record may not be committed yet.
    pub(super) fn ownership(&self) -> &Ownership {
        &self.store().ownership
    }

    pub(super) fn has_all_stores(&self) -> bool {
        self.stores.is_some()
    }

    /// Returns whether this step has the stores of all cores. If it does not, the stores are collected and another step runs with them.
    pub(super) fn request_all_stores(&mut self) -> bool {
        self.all_stores().is_some()
    }

    /// Like [`request_all_stores`](Self::request_all_stores), but returns the stores.
    pub(super) fn all_stores(&mut self) -> Option<&mut Stores> {
        self.wants_stores |= self.stores.is_none();
        self.stores.as_deref_mut()
    }

    /// Logs a new ownership. If the change affects which slots are served, the step must hold all stores.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut Ownership)) {
        let mut new = self.ownership().clone();
        change(&mut new);
        assert!(
            self.has_all_stores() || new.absent == self.ownership().absent,
            "no command runs while slots change hands"
        );
        assert!(
            new.import.as_ref().is_none_or(|import| import.slots.without(&new.absent).is_empty()),
            "a shard does not import slots that it serves"
        );
        let mut effect = Vec::new();
        new.write(&mut effect);
        self.log(effect);
    }

    /// Logs effects, and applies them on all cores. Core 0 sends the effects to the other cores. A transaction on all stores also starts
    /// from core 0, and messages keep their order, so the transaction sees the effects either on every core or on none.
    pub(super) fn log(&mut self, effects: Vec<u8>) {
        self.logged_bytes += effects.len();
        self.core.data.journal.record_encoded(&effects);
        match &mut self.stores {
            Some(stores) => {
                stores.replay_time = self.core.data.now();
                apply_on_follower(&effects, stores).expect("the effects are valid");
            }
            None => {
                self.core.data.apply(&effects).expect("the effects are valid");
                self.instructions.push(Instruction::Apply(effects.into()));
            }
        }
    }

    /// Whether the coordinator has recorded this shard's last recovery. If so, `map` is newer than every map that the recovery has lost.
    pub(super) fn is_generation_in_map(&self) -> bool {
        self.map.shard(self.own).is_some_and(|own| own.generation >= self.generation)
    }

    /// Returns the generation that another shard has last reported.
    pub(super) fn generation_of(&self, shard: ShardId) -> u64 {
        self.core.topology.and_then(|topology| topology.state(shard)).map_or(0, |state| state.generation)
    }

    pub(super) fn is_disk_full(&self) -> bool {
        matches!(self.core.log_state, LogState::Refusing(_))
    }

    pub(super) fn has_link(&self, shard: ShardId) -> bool {
        self.core.replica.shards.link(shard).is_some()
    }

    pub(super) fn send(&mut self, to: ShardId, message: impl Into<Message>) {
        self.outgoing.push(Outgoing { to, batch: 0, message: message.into() });
    }

    /// Sends a message once everything that has been logged so far is committed.
    pub(super) fn send_after_commit(&mut self, to: ShardId, message: impl Into<Message>) {
        let batch = self.core.data.journal.last_batch();
        self.outgoing.push(Outgoing { to, batch, message: message.into() });
    }

    /// Logs a new entry, and sends a message once that entry is committed. The commit proves that this node was still the leader at the
    /// time of the call, so no later leader can have changed the ownership before then.
    pub(super) fn send_as_current_leader(&mut self, to: ShardId, message: impl Into<Message>) {
        self.change(|_| ());
        self.send_after_commit(to, message);
    }

    /// Requests another step no later than `at`.
    pub(super) fn wake_at(&mut self, at: Instant) {
        self.next_wake = Some(self.next_wake.map_or(at, |earlier| earlier.min(at)));
    }

    /// Returns whether the time `at` has been reached. If not, schedules another step for that time.
    pub(super) fn has_reached(&mut self, at: Instant) -> bool {
        if self.now < at {
            self.wake_at(at);
        }
        self.now >= at
    }
}
