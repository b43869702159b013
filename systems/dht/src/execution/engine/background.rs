//! Changes of the data that no client of this node has requested: expiry, eviction, and the batches of a Redis primary.

use super::Engine;
use crate::config::Config;
use crate::execution::checks::end_overdue_checks;
use crate::execution::outbox::Shipment;
use crate::execution::transaction::Purpose;
use crate::message::DhtContext;
use crate::replicaof::Node;
use dht_data::config::Durability;
use machine::{CoreId, Now, WallTime};

impl Engine {
    /// Must be called before each event.
    #[inline]
    pub(crate) fn follow_clock(&mut self, clocks: Now) {
        if let Some(reached) = self.data.clock.follow(clocks) {
            self.on_time_set_back(reached);
            if !self.data.journal.are_removals_suspended && self.may_maintain() {
                self.data.remove_expired_at(reached);
                self.end_removals();
            }
        }
    }

    /// Adopts the time of another core, if it is more recent.
    #[inline]
    pub(super) fn adopt_time(&mut self, other: Now) {
        if let Some(reached) = self.data.clock.adopt(other) {
            self.on_time_set_back(reached);
        }
    }

    #[cold]
    fn on_time_set_back(&mut self, reached: WallTime) {
        self.surveys.abandon();
        end_overdue_checks(&mut self.data.stores, reached);
    }

    /// Suspends or resumes expiry and eviction for CLIENT PAUSE.
    pub(crate) fn suspend_removals(&mut self, is_suspended: bool) {
        self.data.is_client_paused = is_suspended;
        self.apply_role();
    }

    /// Background work pauses during a change of the arrangement, because the change has to wait for the events of that work.
    #[inline]
    pub(super) fn may_maintain(&self) -> bool {
        !self.data.stores.is_empty() && !self.rearrangement.is_parking()
    }

    pub(super) fn on_maintenance_timer(&mut self) {
        self.maintenance.due = None;
        if self.may_maintain() {
            self.maintenance.step(&mut self.data);
            self.evictor().evict_excess();
            self.end_removals();
        }
    }

    /// Records the bytes that this core's clients have queued after MULTI. Returns whether the other cores are notified.
    #[inline]
    pub(crate) fn set_queued_bytes(&mut self, bytes: usize) -> bool {
        let bytes = bytes as u64;
        let has_changed = !self.memory.queued.is_current(self.shard.core, bytes);
        if has_changed {
            self.outbox.ship_to_others(|| Shipment::QueuedBytes(bytes));
            self.on_queued_bytes(self.shard.core, bytes);
        }
        has_changed
    }

    pub(crate) fn on_queued_bytes(&mut self, core: CoreId, bytes: u64) {
        if let Some(share) = self.memory.set_queued_bytes(&self.data, core, bytes)
            && self.may_maintain()
        {
            self.on_eviction_request(share);
        }
    }

    pub(super) fn on_eviction_request(&mut self, bytes: u64) {
        let may_maintain = self.may_maintain();
        if self.evictor().on_request(bytes, may_maintain) {
            self.end_removals();
        }
    }

    /// Ends an event that has removed keys without a request.
    pub(super) fn end_removals(&mut self) {
        // Clear the journal's flag that delays replies, because no reply depends on these removals yet.
        self.data.journal.take_must_wait();
        self.serve_own_waiters();
    }

    /// Lets the receiver of REPLICAOF work at the end of a turn. `is_running` is false during a shutdown.
    pub(crate) fn run_receiver(&mut self, config: &Config, is_running: bool, cx: &mut impl DhtContext) {
        if self.following.receiver.is_none() {
            return;
        }
        let is_logged = self.following.applied.is_some() && config.durability != Durability::Memory;
        let log_batch = if is_logged { self.log.request_durability(&mut self.data) } else { 0 };
        let node = Node {
            upstream: &self.common.upstream,
            config,
            settings: &self.settings.current().replica_of,
            journal: &self.data.journal,
            cluster: self.role.optional_view().map_or(0, |view| view.cluster),
            has_other_shards: self.role.topology().is_some_and(|topology| topology.has_several_shards()),
        };
        let raft = self.role.replicated_mut();
        let batch = self.following.advance(&node, log_batch, self.log.state, raft, is_running, cx);
        if let Some(batch) = batch {
            self.collect_stores(Purpose::PrimaryBatch(batch));
        }
        // If the log refuses writes, the waiting answers become errors. A replicated node closes the connection instead, because the change
        // may still be committed.
        let failure = self.log.refusal().filter(|_| !self.role.is_replicated());
        self.following.send_answers(failure, &self.data.journal, config, &mut self.outbox);
    }
}
