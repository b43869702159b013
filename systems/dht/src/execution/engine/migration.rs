//! Runs the steps of a [migration](crate::execution::migration), and carries out their instructions.

use super::Engine;
use crate::execution::migration::cores::Executed;
use crate::execution::migration::leader::Migration;
use crate::execution::migration::shipment::{Instruction, MigrationShipment};
use crate::execution::migration::step::Resources;
use crate::execution::role::Role;
use crate::execution::transaction::Purpose;
use crate::message::DhtContext;
use crate::replication::shards::ShardEvent;
use crate::replication::shards::protocol::Channel;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::common::Source;
use dht_data::keyspace::stores::Stores;
use machine::CoreId;

impl Engine {
    pub(crate) fn on_shard_event_for_migration(&mut self, event: &ShardEvent, cx: &mut impl DhtContext) {
        match event {
            ShardEvent::Up(_) | ShardEvent::MapStored => _ = self.wake_migration(cx),
            ShardEvent::Down(shard) => {
                if let Some(migration) = self.wake_migration(cx) {
                    migration.on_link_lost(*shard);
                }
            }
            ShardEvent::Message { from, channel: Channel::Migration, bytes } => {
                if let Some(migration) = self.wake_migration(cx) {
                    migration.on_message(*from, bytes);
                }
            }
            _ => {}
        }
    }

    /// If this node is the leader, schedules a step, and returns the migration.
    fn wake_migration(&mut self, cx: &mut impl DhtContext) -> Option<&mut Migration> {
        self.end_outdated_migration();
        let Role::Replica { replica, migration, .. } = &mut self.role else { return None };
        let term = replica.leadership_term()?;
        cx.set_timer(Timer::Migration.id(), Duration::ZERO);
        Some(migration.get_or_insert_with(|| Box::new(Migration::new(term))))
    }

    /// Ends the migration of an earlier term, and its attempt on all cores.
    fn end_outdated_migration(&mut self) {
        if let Role::Replica { replica, migration, .. } = &mut self.role
            && let Some(ended) = migration.take_if(|old| Some(old.term) != replica.leadership_term())
            && let Some(attempt) = ended.source.attempt()
        {
            self.instruct(Instruction::End { attempt });
        }
    }

    /// Runs a step if this core's stores are available. It must be called at the end of every turn. It must also be called whenever a
    /// transaction returns the stores. Without those extra calls, a busy core might never run a step, because the core lends them again
    /// before the turn ends. After the call, the caller must deliver the messages that this core has addressed to itself in `outbox`.
    #[inline]
    pub(crate) fn continue_migration(&mut self, cx: &mut impl DhtContext) {
        if self.role.has_migration() && !self.data.stores.is_empty() {
            self.run_migration_step(None, cx);
        }
    }

    fn run_migration_step(&mut self, stores: Option<&mut Stores>, cx: &mut impl DhtContext) {
        self.end_outdated_migration();
        let Role::Replica { state, replica, migration: Some(migration) } = &mut self.role else { return };
        let resources = Resources {
            data: &mut self.data,
            memory: &self.memory,
            replica,
            topology: state.topology(),
            log_state: self.log.state,
            cores: self.shard.cores,
        };
        let outcome = migration.step(resources, stores, cx);
        outcome.instructions.into_iter().for_each(|instruction| self.instruct(instruction));
        if outcome.needs_stores {
            self.collect_stores(Purpose::Migration);
        }
    }

    pub(super) fn on_migration_shipment(
        &mut self,
        from: CoreId,
        shipment: MigrationShipment,
        cx: &mut impl DhtContext,
    ) {
        match shipment {
            MigrationShipment::Instruction(instruction) => self.instruct(instruction),
            MigrationShipment::Report { attempt, report } => {
                if let Some(migration) = self.wake_migration(cx) {
                    migration.source.on_report(attempt, report);
                }
            }
            MigrationShipment::Stores(mut collected) => {
                self.run_migration_step(Some(&mut collected.stores), cx);
                self.outbox.send_migration(from, MigrationShipment::StoresReturned(collected));
                self.wake_migration(cx);
            }
            MigrationShipment::StoresReturned(collected) => {
                self.conclude(collected, None);
                self.configure_stores();
                self.run_granted();
            }
        }
    }

    fn instruct(&mut self, instruction: Instruction) {
        self.migration_work.instructions.push_back(instruction);
        self.run_instructions();
    }

    /// Runs the waiting instructions. Must be called whenever a transaction has returned the stores, before they are used or lent again.
    #[inline]
    pub(super) fn run_instructions(&mut self) {
        while let Some(executed) = self.migration_work.run_next(
            &mut self.data,
            &mut self.generations,
            self.cluster.arrangement(),
            &mut self.outbox,
        ) {
            match executed {
                Executed::Applied => self.on_effects_applied(Source::ThisNode),
                Executed::Copied => {}
                Executed::Closed(slots) => {
                    self.slot_states.closed = slots;
                    self.update_slot_states();
                }
            }
        }
    }
}
