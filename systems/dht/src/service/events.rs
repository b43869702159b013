//! The work that surrounds every event, the phases that end a turn, and the events that concern several subsystems.

use super::queries::Asker;
use super::shutdown::Shutdown;
use super::{Dht, blocking, key_transfers, pubsub, transactions};
use crate::clients::session::Session;
use crate::execution::outbox::Shipment;
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use crate::replication::shards::ShardEvent;
use crate::shard_map::topology::Topology;
use crate::timer::Timer;
use dht_data::commands::server_command::Pause;
use dht_data::config::Durability;
use dht_data::protocol::errors::Error;
use machine::Instant;
use std::sync::Arc;

const UNBLOCKED: Error = Error::new(
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
);

impl Dht {
    /// Handles an event that may change this core's answers to monitoring commands.
    #[inline]
    pub(super) fn on_event<C: DhtContext>(&mut self, cx: &mut C, handle: impl FnOnce(&mut Self, &mut C)) {
        self.activity.begin_event(cx);
        self.run_event(cx, handle);
    }

    /// Handles one event. Every event that has a context enters here, so no handler has to advance the time that commands see, or to
    /// deliver the shipments that it addresses to its own core.
    #[inline]
    pub(super) fn run_event<C: DhtContext>(&mut self, cx: &mut C, handle: impl FnOnce(&mut Self, &mut C)) {
        self.engine.follow_clock(cx.clocks());
        handle(self, cx);
        self.deliver_own_shipments(cx);
        if self.node.config.testing.checks_invariants {
            self.engine.check_invariants();
        }
    }

    /// Ends a turn. Each phase depends on those before it, for the reasons that their comments give.
    #[inline]
    pub(super) fn end_turn(&mut self, cx: &mut impl DhtContext) {
        self.engine.follow_clock(cx.clocks());
        self.start_background_work(cx);
        self.clean_up_after_clients(cx);
        self.send_output(cx);
        if self.engine.feed.has_readers() {
            self.forward_feed(cx);
            self.engine.feed.limit_queues();
        }
        self.adopt_changes(cx);
        self.report_progress(cx);
        self.activity.end_turn();
    }

    /// Runs the work that no client's request has started. It can execute commands, so it precedes the phase that sends their effects and
    /// replies. The events about other shards come before the migration, which consumes them.
    #[inline]
    fn start_background_work(&mut self, cx: &mut impl DhtContext) {
        self.handle_shard_events(cx);
        self.continue_following(cx);
        let tracked_keys_max = self.engine.settings.current().tracked_keys_max;
        self.engine.notifications().limit_tracked_keys(tracked_keys_max);
        self.deliver_own_shipments(cx);
        self.trackers().push_postponed(cx);
        self.engine.continue_migration(cx);
        self.spreading.end_turn(self.shutdown, &mut self.engine, cx);
        if let Some(dumps) = &mut self.dumps {
            dumps.end_turn(&mut self.engine, cx);
            self.dump_scheduler.iter_mut().for_each(|scheduler| scheduler.end_turn(&mut self.engine, cx));
        }
        self.deliver_own_shipments(cx);
    }

    /// Removes the state that ended waits and closed connections have left in the stores. This follows the background work, which
    /// can close clients and end waits.
    #[inline]
    fn clean_up_after_clients(&mut self, cx: &mut impl DhtContext) {
        self.trackers().end_abandoned();
        while let Some((conn, watched)) = self.clients.take_abandoned_watches() {
            transactions::end_watches_of(conn, watched, &mut self.engine);
            self.deliver_own_shipments(cx);
        }
        // During a change of the arrangement, the owners may change before they get the notice.
        while !self.engine.rearrangement.is_in_progress()
            && let Some(waiter) = self.clients.take_ended_wait()
        {
            blocking::announce_ended_wait(&waiter, &mut self.engine);
            self.deliver_own_shipments(cx);
        }
        while !self.engine.data.has_lent_stores()
            && let Some(copy) = self.clients.take_unused_copy()
        {
            self.engine.data.discard(copy, &mut self.engine.outbox);
        }
    }

    /// Sends everything that the turn has produced: first to other shards, and then to the log and to the other cores. No command may
    /// execute after this phase, because its effects would wait for a turn that might never come.
    #[inline]
    fn send_output(&mut self, cx: &mut impl DhtContext) {
        while self.broadcaster.has_work {
            self.broadcasts().flush(cx);
            self.deliver_own_shipments(cx);
        }
        pubsub::announce_topics(&mut self.clients, &mut self.engine);
        self.engine.end_turn(cx);
    }

    /// Lets the readers of the feed take the events that the previous phase has committed.
    fn forward_feed(&mut self, cx: &mut impl DhtContext) {
        if let Some(scheduler) = &mut self.dump_scheduler {
            scheduler.appender.advance(&mut self.engine.feed, cx);
        }
        self.replicas.forward(&mut self.clients, &mut self.engine, cx);
    }

    /// Applies the users, the settings and the role to the clients. On a replicated node, the previous phase has applied log entries, which
    /// can change all three.
    #[inline]
    fn adopt_changes(&mut self, cx: &mut impl DhtContext) {
        self.refresh_users(cx);
        self.refresh_settings(cx);
        self.gateway().end_turn(cx);
    }

    /// Reports the number of clients and the progress of a pause or a shutdown. This comes last, because every other phase can close
    /// clients, and because a core may report that it has drained only after it has sent its effects.
    #[inline]
    fn report_progress(&mut self, cx: &mut impl DhtContext) {
        self.publish_client_load(cx);
        self.pause_drains.end_turn(cx);
        let is_copying = !self.shutdown.is_running()
            && (self.dump_writer().is_some() || self.replicas.are_behind(&self.engine));
        self.shutdown.advance(&self.metrics_server, &self.clients, &self.engine, is_copying, cx);
    }

    #[inline]
    fn handle_shard_events(&mut self, cx: &mut impl DhtContext) {
        while let Some(event) = self.engine.role.replica_mut().and_then(|replica| replica.shards.next_event())
        {
            self.broadcasts().on_shard_event(&event, cx);
            self.engine.on_shard_event_for_migration(&event, cx);
            match event {
                ShardEvent::Topology(topology) => {
                    for core in self.node.shard.other_cores() {
                        self.engine.outbox.ship(core, Shipment::Topology(topology.clone()));
                    }
                    self.on_topology(topology, cx);
                }
                ShardEvent::Count { number, query } => {
                    self.queries.ask(Asker::Coordinator(number), query, &self.node, cx)
                }
                ShardEvent::MapStored
                | ShardEvent::Up(_)
                | ShardEvent::Down(_)
                | ShardEvent::Writable
                | ShardEvent::Message { .. } => {}
            }
        }
    }

    pub(super) fn on_topology(&mut self, topology: Arc<Topology>, cx: &mut impl DhtContext) {
        self.engine.set_topology(topology);
        self.adopt_topology(cx);
    }

    /// Must be called after the topology or the view has changed.
    pub(super) fn adopt_topology(&mut self, cx: &mut impl DhtContext) {
        let Some(topology) = self.engine.role.topology().cloned() else { return };
        if !self.node.limits().cluster_enabled {
            if !topology.has_several_shards() {
                return;
            }
            self.node.config.settings.limits.cluster_enabled = true;
            self.node_settings.apply(&mut self.clients, &mut self.engine, &mut self.node, cx);
        }
        self.gateway().update_routes(topology, cx);
    }

    pub(super) fn end_due_key_transfers(&mut self, cx: &mut impl DhtContext) {
        for transfer in self.key_transfers.take_due(&self.clients, &self.engine, cx) {
            if !key_transfers::end(&transfer, &mut self.clients, &mut self.engine, cx) {
                self.deliver_own_shipments(cx);
            }
        }
    }

    pub(super) fn begin_shutdown(&mut self, by: Instant, cx: &mut impl DhtContext) {
        let Shutdown::Running { saves } = self.shutdown else { return };
        self.shutdown = Shutdown::Draining { saves };
        let config = &self.node.config;
        if self.node.shard.core == SEQUENCER && config.has_data && config.durability == Durability::Memory {
            cx.set_timer(Timer::LastSnapshot.id(), by.since(cx.now()) * 9 / 10);
            if saves {
                self.spreading.spread_for_last_snapshot(&mut self.engine);
            }
        }
        if self.dumps.is_some() {
            cx.set_timer(Timer::LastDump.id(), by.since(cx.now()) * 3 / 4);
        }
        self.metrics_server.drain(cx);
        self.exports.abort_all(&mut self.clients, cx);
        self.replicas.shut_down(by, &mut self.clients, &mut self.engine, cx);
        self.engine.long_script.shut_down();
        self.clients.shut_down(cx);
    }

    /// Applies changed user definitions to the sessions. It must not be called while a session is taken out of `Clients`.
    #[inline]
    pub(super) fn refresh_users(&mut self, cx: &mut impl DhtContext) {
        if !Arc::ptr_eq(&self.engine.common.users, &self.clients.users) {
            let were_outdated =
                self.engine.role.replicated_mut().is_some_and(|state| state.take_were_users_outdated());
            for conn in self.clients.set_users(self.engine.common.users.clone(), were_outdated, cx) {
                self.permissions().check_blocked(conn, cx);
            }
        }
    }

    /// Applies the stored settings if they have changed.
    #[inline]
    pub(super) fn refresh_settings(&mut self, cx: &mut impl DhtContext) {
        if self.engine.settings.has_changed {
            self.queries.idle.may_be_outdated = true;
            self.node_settings.apply(&mut self.clients, &mut self.engine, &mut self.node, cx);
        }
    }

    #[inline]
    fn continue_following(&mut self, cx: &mut impl DhtContext) {
        self.engine.run_receiver(&self.node.config, self.shutdown.is_running(), cx);
        if self.engine.following.take_must_unblock_clients() {
            for conn in self.clients.find(Session::is_waiting) {
                self.clients.interrupt_wait(conn, Some(UNBLOCKED), cx);
            }
        }
    }

    /// Begins a pause on this core. If `pause` is `None`, ends the current pause instead.
    pub(super) fn set_pause(&mut self, pause: Option<Pause>, cx: &mut impl DhtContext) {
        match pause {
            Some(pause) => self.clients.begin_pause(pause, cx),
            None => self.clients.end_pause(cx),
        }
        self.engine.suspend_removals(self.clients.pause.is_some());
    }
}
