//! Routes shipments, messages and timers to the subsystems, and ends a turn.

use super::Engine;
use crate::execution::checks::CHECK_WORK;
use crate::execution::outbox::{RearrangementMessage, Shipment};
use crate::execution::role::Role;
use crate::execution::transaction::{Purpose, SnapshotStart, Transaction};
use crate::log::SEQUENCER;
use crate::message::{ArchivedFromSequencer, DhtContext, LogState, Message, unarchive};
use crate::timer::Timer;
use dht_data::protocol::buffer::Buffer;
use machine::{CoreId, Parcel, StorageEvent, Ticket, WallTime};

impl Engine {
    /// Handles a shipment, which is a message from a core's outbox. If the shipment contains replies, they are returned so that the caller
    /// can deliver them to this core's clients.
    pub(crate) fn on_shipment(
        &mut self,
        from: CoreId,
        shipment: Shipment,
        cx: &mut impl DhtContext,
    ) -> Option<Buffer> {
        match shipment {
            Shipment::Replies(replies) => return Some(replies),
            Shipment::Requests(requests) => self.execute_forwarded(from, &requests),
            Shipment::Run(run) => self.continue_run(run),
            Shipment::Transaction(transaction) => self.advance(transaction),
            Shipment::Common(common, source) => _ = self.adopt_common(*common, source),
            Shipment::KeyClaim(claim) => self.stops().owner().on_claim(claim),
            Shipment::ToBorrower(message) => self.on_borrower_message(from, message),
            Shipment::Release(release) => self.on_release(release, cx),
            Shipment::BeginStrictOrder(transaction) => match &mut self.role {
                Role::Replica { state, replica, .. } if state.directives.is_busy(&replica.directives) => {
                    state.directives.deferred.push_back(transaction)
                }
                _ => self.begin_strict_order(transaction),
            },
            Shipment::EndStrictOrder => self.scheduler.end_strict_order(),
            Shipment::Log(input) => self.on_log_input(from, input, cx),
            Shipment::Followed(is_followed) => self.data.journal.is_followed = is_followed,
            Shipment::CheckPoint { cutoff, term } => self
                .role
                .replica_mut()
                .into_iter()
                .for_each(|replica| replica.on_check_point(cutoff, term, cx)),
            Shipment::Directive(message) => self.on_directive_message(message, cx),
            Shipment::ReplicaOf(event) => {
                if self.following.on_event(event, cx) {
                    self.update_refusals();
                }
            }
            Shipment::Migration(shipment) => self.on_migration_shipment(from, *shipment, cx),
            Shipment::LongScript(event) => {
                if let Some(busy) = self.long_script.on_event(event, self.data.now()) {
                    self.refuse_waiting(&busy);
                }
            }
            Shipment::Delivered(count) => self.publisher.deliveries.confirm(count, &mut self.outbox),
            Shipment::Evict(bytes) => self.on_eviction_request(bytes),
            Shipment::Topic(change) => self.notifications().on_topic_change(from, change),
            Shipment::Event(_)
            | Shipment::Tracking(_)
            | Shipment::Topology(_)
            | Shipment::Export(..)
            | Shipment::AwaitReplicas(_)
            | Shipment::DumpRequest(_)
            | Shipment::Dump(_)
            | Shipment::Blocked(..)
            | Shipment::WaitEnded(_)
            | Shipment::ClientLoad(_)
            | Shipment::QueuedBytes(_)
            | Shipment::Rearrangement(_)
            | Shipment::LoadRequest
            | Shipment::Load(_)
            | Shipment::Discard(_)
            | Shipment::Displaced(..)
            | Shipment::Acl(_) => {
                unreachable!("the service receives these shipments")
            }
        }
        None
    }

    pub(crate) fn on_rearrangement_message(
        &mut self,
        message: RearrangementMessage,
        cx: &mut impl DhtContext,
    ) {
        match message {
            RearrangementMessage::Park => self.rearrangement.begin_parking(&mut self.outbox),
            RearrangementMessage::Parking => {
                if let Some(plan) = self.rearrangement.on_parking() {
                    self.advance(Transaction::for_stores(Purpose::Rearrange(plan), &self.cluster));
                }
            }
            RearrangementMessage::Resume(resumption) => self.resume(*resumption, cx),
        }
    }

    /// Handles the engine's part of a message from the writer of the log.
    pub(crate) fn on_sequencer_message(&mut self, message: &ArchivedFromSequencer, cx: &mut impl DhtContext) {
        match message {
            ArchivedFromSequencer::HoldReplies => self.data.journal.hold_replies(),
            ArchivedFromSequencer::Written(batch) => {
                self.log.on_durable(batch.into(), &mut self.data.journal, &mut self.outbox)
            }
            ArchivedFromSequencer::Durable(batch) => {
                self.data.journal.set_synced(batch.into());
                self.log.on_durable(batch.into(), &mut self.data.journal, &mut self.outbox)
            }
            ArchivedFromSequencer::State(state) => self.on_log_state(unarchive(state)),
            ArchivedFromSequencer::BeginSnapshot { number, is_urgent } => {
                let (number, is_urgent) = (number.into(), *is_urgent);
                if self.role.replica_mut().is_none_or(|replica| replica.begin_snapshot(number, is_urgent)) {
                    self.collect_stores(Purpose::BeginSnapshot(SnapshotStart { number, is_urgent }));
                }
            }
            ArchivedFromSequencer::SnapshotBegan => self.snapshot.on_began(&self.data),
            ArchivedFromSequencer::SnapshotCredit(number) => self.snapshot.on_credit(number.into()),
            ArchivedFromSequencer::SnapshotEnded { number, error, .. } => {
                self.snapshot.on_ended(number.into(), error.is_none(), self.shard.core, cx)
            }
            ArchivedFromSequencer::BeginCheck(cutoff) => {
                self.collect_stores(Purpose::BeginCheck(WallTime::from_micros(cutoff.into())))
            }
            _ => {}
        }
    }

    /// Changes the node's durability from `batch` to `write`, if this core has the sequencer. The other cores must follow the sequencer,
    /// because they would otherwise wait for batches that it does not acknowledge.
    pub(crate) fn write_before_replies(&mut self, cx: &mut impl DhtContext) {
        if let Role::Sequencer(sequencer) = &mut self.role {
            sequencer.acknowledge_writes(cx);
            self.data.journal.hold_replies();
        }
    }

    fn on_log_state(&mut self, state: LogState) {
        if let Some(raft) = self.role.replicated_mut() {
            // If the disk is full, writes that are already waiting for the log get no error, because they may still be committed.
            raft.reported_log_state = state;
            return self.apply_role();
        }
        self.log.state = state;
        if let LogState::Refusing(error) = state {
            self.publisher.stop_waiting();
            self.log.fail_held(error, &mut self.outbox);
        }
    }

    pub(crate) fn on_storage(&mut self, event: StorageEvent, cx: &mut impl DhtContext) {
        match &mut self.role {
            Role::Replica { replica, .. } => replica.on_storage(event, cx),
            Role::Sequencer(sequencer) => sequencer.on_storage(event, cx),
            Role::Worker | Role::ReplicatedWorker(_) => self.snapshot.on_storage(event, cx),
        }
    }

    /// # Panics
    /// Panics if the timer does not belong to the engine.
    pub(crate) fn on_timer(&mut self, timer: Timer, cx: &mut impl DhtContext) {
        match timer {
            Timer::Maintenance => self.on_maintenance_timer(),
            Timer::Survey => self.surveys.on_timer(&self.data, cx),
            Timer::SnapshotStep => self.snapshot.on_timer(&mut self.data.stores),
            Timer::SnapshotCredit => match &mut self.role {
                Role::Replica { replica, .. } => replica.on_credit_timer(cx),
                role => role.sequencer().on_credit_timer(cx),
            },
            Timer::ExportStep => self.exports.on_timer(&mut self.data, &mut self.outbox, cx),
            Timer::CheckStep => self.checks.on_timer(&mut self.data.stores),
            Timer::Resume => {
                self.scheduler.resume();
                self.run_granted();
            }
            Timer::JobReview => {
                if self.job_reviews.on_timer(&mut self.data, &self.log, &self.scheduler) {
                    self.end_direct_execution();
                }
            }
            Timer::LongScript => {
                let settings = &self.settings.current();
                if let Some(busy) = self.long_script.on_timer(settings, self.data.now(), &mut self.outbox, cx)
                {
                    self.refuse_waiting(&busy);
                }
            }
            _ => unreachable!("the service handles the other timers"),
        }
    }

    /// Handles the result of a pool thread.
    pub(crate) fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl DhtContext) {
        match ticket {
            CHECK_WORK => self.checks.on_work_done(result),
            _ => self.on_long_script_done(result, cx),
        }
    }

    /// Ships the events that need not wait any longer, and returns whether there were any. It must not be called during an execution.
    #[inline]
    pub(crate) fn send_events(&mut self) -> bool {
        if self.data.journal.events.count() > 0 {
            // These events come from outside a data command, for example from the expiry of a key.
            self.data.journal.observe_all();
            self.end_execution_without_reply();
        }
        let has_ready = self.publisher.has_ready_events(&self.data);
        if has_ready {
            self.ship_ready_events();
        }
        has_ready
    }

    #[inline(never)]
    fn ship_ready_events(&mut self) {
        while let Some(deferred) = self.publisher.ship_ready(&self.data, &mut self.outbox) {
            self.continue_deferred(deferred);
        }
    }

    /// Sends everything that is queued for `core`, and then `message`. It must be called between commands.
    pub(crate) fn send_in_order(&mut self, core: CoreId, message: &Message, cx: &mut impl DhtContext) {
        // Core 0 must not get keys, requests or replies in an earlier parcel than the effects, or it could log a later write first.
        if core == SEQUENCER {
            self.log.send_effects(&mut self.data.journal, &mut self.outbox);
        }
        self.outbox.send_in_order(core, message, cx);
    }

    /// Sends everything that was queued for sending during this turn of the event loop.
    pub(crate) fn end_turn(&mut self, cx: &mut impl DhtContext) {
        let Self { long_script, scripts, settings, names, cluster, data, .. } = self;
        long_script.start(scripts, settings.current(), names, cluster, data.now(), cx);
        self.snapshot.end_turn(&mut self.data.stores, &mut self.outbox, cx);
        self.send_last_effects();
        self.migration_work.continue_draining(&mut self.outbox, cx);
        while let Some(shipment) = self.outbox.take_own() {
            let replies = self.on_shipment(self.shard.core, shipment, cx);
            assert!(replies.is_none(), "replies to this core are delivered at the end of their event");
        }
        if self.feed.has_readers() {
            self.feed.advance(&self.data.journal);
        }
        match &mut self.role {
            Role::Worker => {}
            Role::Sequencer(sequencer) => sequencer.on_turn_end(self.settings.limits(), cx),
            Role::ReplicatedWorker(_) | Role::Replica { .. } => self.end_replicated_turn(cx),
        }
        self.outbox.flush(cx);
        if self.feed.has_readers() {
            self.wake_for_feed(cx);
        }
        // A report that is sent during a change could arrive after the numbers of the new arrangement.
        if !self.rearrangement.is_parking() {
            self.memory.publish(&self.data, self.cluster.arrangement(), cx);
        }
        if self.may_maintain() {
            let must_evict = self.memory.must_evict(&self.data);
            self.maintenance.schedule(&mut self.data, must_evict, cx);
        }
        self.scheduler.end_turn(self.log.state, cx);
        self.data.stores.end_review();
    }
}
