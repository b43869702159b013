//! The work that each core of a leader does while slots move between shards, on instructions from core 0.

use super::shipment::{Instruction, MigrationShipment, Report};
use crate::execution::Engine;
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use crate::timer::Timer;
use core::mem::take;
use core::time::Duration;
use dht_data::keyspace::apply::apply_on_follower;
use dht_data::keyspace::common::Source;
use dht_data::sharding::slot_ranges::SlotRanges;
use machine::CoreId;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

/// The maximum number of entries that one `Copy` examines.
const COPY_ENTRIES_MAX: usize = 512;
/// After `Close` has stopped new requests for the moving slots, a core checks at this interval whether its earlier transactions have ended.
const DRAIN_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(in crate::execution) struct MigrationWork {
    /// The instructions that wait while the stores are lent to a transaction.
    instructions: VecDeque<Instruction>,
    /// Every transaction that begins on this core holds a reference to the current generation. `Close` starts a new generation, so the
    /// reference counts of earlier generations show whether older transactions are still running.
    pub(in crate::execution) generation: Arc<()>,
    earlier_generations: Vec<Weak<()>>,
    /// The number of the transfer attempt for which this core has received `Close` but has not reported `Drained` yet.
    draining: Option<u64>,
}

impl Engine {
    /// Carries out an instruction once this core's stores are not lent. Core 0 then also passes the instruction on to the cores that it
    /// concerns. The stores cannot be on their way to other holders at that moment.
    pub(super) fn instruct(&mut self, instruction: Instruction) {
        self.migration_work.instructions.push_back(instruction);
        self.run_instructions();
    }

    /// Runs the waiting instructions. Must be called whenever a transaction has returned the stores, before they are used or lent again.
    #[inline]
    pub(in crate::execution) fn run_instructions(&mut self) {
        while !self.has_lent_stores()
            && let Some(instruction) = self.migration_work.instructions.pop_front()
        {
            if self.shard.core == SEQUENCER {
                self.pass_on(&instruction);
            }
            self.run_instruction(instruction);
        }
    }

    fn pass_on(&mut self, instruction: &Instruction) {
        let arrangement = self.cluster.arrangement();
        let is_concerned = |core: &CoreId| match instruction {
            Instruction::Apply(_) => arrangement.is_holder(*core),
            Instruction::Copy { store, .. } => arrangement.holder(*store) == *core,
            Instruction::Close { .. } | Instruction::End { .. } => true,
        };
        for core in self.shard.other_cores().filter(is_concerned) {
            self.ship_for_migration(core, MigrationShipment::Instruction(instruction.clone()));
        }
    }

    fn run_instruction(&mut self, instruction: Instruction) {
        let work = &mut self.migration_work;
        match instruction {
            Instruction::Apply(effects) => {
                self.stores.replay_time = self.now;
                apply_on_follower(&effects, &mut self.stores).expect("core 0 has checked the effects");
                self.on_effects_applied(Source::ThisNode);
            }
            Instruction::Copy { attempt, store: id, bytes } => {
                let Some(store) =
                    self.stores.find_mut(|store| store.id == id && store.moving.attempt == attempt)
                else {
                    return;
                };
                let Some(copy) = &mut store.moving.outgoing else { return };
                let written = copy.copy_some(&store.databases, COPY_ENTRIES_MAX, bytes);
                let report = Report::Copied {
                    store: id,
                    effects: take(&mut copy.output.effects),
                    keys: take(&mut copy.output.keys),
                    is_last: copy.is_complete(),
                };
                written.into_iter().for_each(|object| store.discard(object));
                self.ship_for_migration(SEQUENCER, MigrationShipment::Report { attempt, report });
            }
            Instruction::Close { attempt, slots } => {
                work.earlier_generations.push(Arc::downgrade(&take(&mut work.generation)));
                work.draining = Some(attempt);
                self.ownership.closed = slots;
                self.update_slot_states();
            }
            Instruction::End { attempt } => {
                for store in self.stores.iter_mut().filter(|store| store.moving.attempt == attempt) {
                    store.end_outgoing();
                }
                work.draining = None;
                self.ownership.closed = SlotRanges::default();
                self.update_slot_states();
            }
        }
    }

    /// At the end of a turn, reports `Drained` if all transactions that began before `Close` have ended.
    #[inline]
    pub(in crate::execution) fn continue_draining(&mut self, cx: &mut impl DhtContext) {
        let work = &mut self.migration_work;
        let Some(attempt) = work.draining else { return };
        work.earlier_generations.retain(|generation| generation.strong_count() > 0);
        if work.earlier_generations.is_empty() {
            work.draining = None;
            self.ship_for_migration(
                SEQUENCER,
                MigrationShipment::Report { attempt, report: Report::Drained },
            );
        } else {
            cx.set_timer(Timer::SlotDrain.id(), DRAIN_INTERVAL);
        }
    }
}
