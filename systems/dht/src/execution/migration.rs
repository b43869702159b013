//! Moves slots between shards. The shard map specifies the current move. Core 0 of each shard's leader runs that shard's side of the move,
//! which is either the [`source`] or the [`target`].
//!
//! Slots move in batches. The source sends the keys of a batch, which the target logs as an *import*. The source then *closes* the slots to
//! new requests, and logs their *release*. Finally, the target *activates* the slots and begins to serve them.
//!
//! An arriving event is queued and not handled at once. Both sides advance in a [step](step::Step) at the end of a turn. If a step needs
//! the stores of all cores, a transaction collects them, and the step runs again. `runtime/decisions/migration.md` describes the protocol.

mod backlog;
pub(super) mod cores;
pub(super) mod leader;
mod pace;
mod protocol;
mod reconciliation;
pub(super) mod shipment;
mod source;
mod step;
mod target;
mod transfer;

use super::Engine;
use super::role::Role;
use crate::execution::outbox::Shipment;
use crate::execution::transaction::{Collected, Purpose, Transaction};
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use crate::replication::shards::ShardEvent;
use crate::replication::shards::protocol::Channel;
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::stores::Stores;
use dht_data::protocol::archive;
use leader::Migration;
use machine::CoreId;
use shipment::{Instruction, MigrationShipment};
use step::{Outgoing, Step};

impl Engine {
    pub(crate) fn on_shard_event_for_migration(&mut self, event: &ShardEvent, cx: &mut impl DhtContext) {
        let (shard, message) = match event {
            ShardEvent::Up(_) | ShardEvent::MapStored => return self.wake_migration(cx),
            ShardEvent::Down(shard) => (*shard, None),
            // An unreadable message is handled like the loss of its link.
            ShardEvent::Message { from, channel: Channel::Migration, bytes } => {
                (*from, archive::decode(bytes))
            }
            _ => return,
        };
        self.wake_migration(cx);
        let Some(migration) = self.role.migration_mut() else { return };
        if let Some(message) = message {
            migration.inbox.push_back((shard, message));
        } else {
            migration.inbox.retain(|(from, _)| *from != shard);
            migration.outgoing.retain(|outgoing| outgoing.to != shard);
            migration.lost_links.insert(shard);
        }
    }

    /// If this node is the leader, schedules a step.
    fn wake_migration(&mut self, cx: &mut impl DhtContext) {
        self.end_outdated_migration();
        if let Role::Replica { replica, migration, .. } = &mut self.role
            && let Some(term) = replica.leadership_term()
        {
            migration.get_or_insert_with(|| Box::new(Migration { term, ..Migration::default() }));
            cx.set_timer(Timer::Migration.id(), Duration::ZERO);
        }
    }

    fn end_outdated_migration(&mut self) {
        if let Role::Replica { replica, migration, .. } = &mut self.role
            && let Some(migration) =
                migration.take_if(|migration| Some(migration.term) != replica.leadership_term())
            && let Some(attempt) = migration.source.attempt()
        {
            self.instruct(Instruction::End { attempt });
        }
    }

    /// Runs a step if this core's stores are available. It must be called at the end of every turn. It must also be called whenever a
    /// transaction returns the stores. Without those extra calls, a busy core might never run a step, because the core lends them again
    /// before the turn ends. After the call, the caller must deliver the messages that this core has addressed to itself in `outbox`.
    #[inline]
    pub(crate) fn continue_migration(&mut self, cx: &mut impl DhtContext) {
        if self.role.has_migration() && !self.stores.is_empty() {
            self.run_migration_step(None, cx);
        }
    }

    fn run_migration_step(&mut self, stores: Option<&mut Stores>, cx: &mut impl DhtContext) {
        self.end_outdated_migration();
        let Some(replica) = self.role.replica().filter(|replica| replica.may_move_slots()) else {
            return;
        };
        let Some(map) = replica.stored_map().cloned() else { return };
        let Some(own) = replica.own_shard() else { return };
        let generation = replica.shard_generation();
        let Some(mut migration) = self.role.migration_slot().and_then(Option::take) else { return };
        let mut step = Step::new(self, stores, &map, own, generation, cx.now());
        migration.advance(&mut step);
        let Step { outgoing, wants_stores, next_wake, .. } = step;
        migration.outgoing.extend(outgoing);
        let replica = self.role.replica_mut().expect("the step runs on a leader");
        migration.outgoing.retain(|Outgoing { to, batch, message }| {
            let is_due = self.journal.is_durable(*batch);
            if is_due {
                // A failure needs no handling here, because the loss of the link is reported as an event.
                replica.send_to_shard(*to, Channel::Migration, &[&archive::encode(message)], cx);
            }
            !is_due
        });
        if let Some(at) = next_wake {
            cx.set_timer_at(Timer::Migration.id(), at);
        }
        let must_collect = wants_stores && !core::mem::replace(&mut migration.awaits_stores, true);
        *self.role.migration_slot().expect("the step runs on a leader") = Some(migration);
        if must_collect {
            self.submit(Transaction::for_stores(Purpose::Migration, &self.cluster));
        }
    }

    /// Lends the collected stores to core 0. This core's pending effects are sent first, so core 0 has the effects of all earlier commands
    /// when the stores arrive.
    pub(super) fn lend_stores_to_migration(&mut self, collected: Collected) {
        self.keep_stats_of(&collected.stores);
        self.send_effects();
        self.ship_for_migration(SEQUENCER, MigrationShipment::Stores(collected));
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
                self.wake_migration(cx);
                if let Some(migration) = self.role.migration_mut() {
                    migration.source.on_report(attempt, report);
                }
            }
            MigrationShipment::Stores(mut collected) => {
                self.role.migration_mut().into_iter().for_each(|migration| migration.awaits_stores = false);
                self.run_migration_step(Some(&mut collected.stores), cx);
                self.ship_for_migration(from, MigrationShipment::StoresReturned(collected));
                self.wake_migration(cx);
            }
            MigrationShipment::StoresReturned(collected) => {
                self.conclude(collected, None);
                self.configure_stores();
                self.run_granted();
            }
        }
    }

    fn ship_for_migration(&mut self, core: CoreId, shipment: MigrationShipment) {
        self.outbox.ship(core, Shipment::Migration(Box::new(shipment)));
    }
}
