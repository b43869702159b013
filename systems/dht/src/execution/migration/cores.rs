//! The work that each core of a leader does while slots move between shards, on instructions from core 0.

use super::shipment::{Instruction, MigrationShipment, Report};
use crate::arrangement::Arrangement;
use crate::execution::dataset::Dataset;
use crate::execution::generations::{Drain, Generations};
use crate::execution::outbox::Outbox;
use crate::log::SEQUENCER;
use crate::message::DhtContext;
use core::mem::take;
use dht_data::sharding::slot_ranges::SlotRanges;
use machine::CoreId;
use std::collections::VecDeque;

/// The maximum number of entries that one `Copy` examines.
const COPY_ENTRIES_MAX: usize = 512;

/// The outcome of an instruction.
pub(in crate::execution) enum Executed {
    /// Effects have been applied, so the logged ownership may have changed.
    Applied,
    Copied,
    /// From now on, exactly these slots are closed to new requests.
    Closed(SlotRanges),
}

#[derive(Debug, Default)]
pub(in crate::execution) struct MigrationWork {
    /// The instructions that wait while the stores are lent to a transaction.
    pub(crate) instructions: VecDeque<Instruction>,
    /// The number of the transfer attempt for which this core has received `Close` but has not reported `Drained` yet.
    draining: Option<(u64, Drain)>,
}

impl MigrationWork {
    /// Carries out the next instruction, unless this core's stores are lent. Core 0 also passes the instruction on to the cores that it
    /// concerns. The stores cannot be on their way to other holders at that moment.
    #[inline]
    pub(crate) fn run_next(
        &mut self,
        data: &mut Dataset,
        generations: &mut Generations,
        arrangement: Arrangement,
        outbox: &mut Outbox,
    ) -> Option<Executed> {
        let instruction = self.instructions.pop_front_if(|_| !data.has_lent_stores())?;
        if outbox.own_core() == SEQUENCER {
            pass_on(&instruction, arrangement, outbox);
        }
        Some(self.run(instruction, data, generations, outbox))
    }

    fn run(
        &mut self,
        instruction: Instruction,
        data: &mut Dataset,
        generations: &mut Generations,
        outbox: &mut Outbox,
    ) -> Executed {
        match instruction {
            Instruction::Apply(effects) => {
                // On core 0, the step that logged the effects has applied them.
                if outbox.own_core() != SEQUENCER {
                    data.apply(&effects).expect("core 0 has checked the effects");
                }
                Executed::Applied
            }
            Instruction::Copy { attempt, store: id, bytes } => {
                let Some(store) =
                    data.stores.find_mut(|store| store.id == id && store.moving.attempt == attempt)
                else {
                    return Executed::Copied;
                };
                let Some(copy) = &mut store.moving.outgoing else { return Executed::Copied };
                let written = copy.copy_some(&store.databases, COPY_ENTRIES_MAX, bytes);
                let report = Report::Copied {
                    store: id,
                    effects: take(&mut copy.output.effects),
                    keys: take(&mut copy.output.keys),
                    is_last: copy.is_complete(),
                };
                written.into_iter().for_each(|object| store.discard(object));
                outbox.send_migration(SEQUENCER, MigrationShipment::Report { attempt, report });
                Executed::Copied
            }
            Instruction::Close { attempt, slots } => {
                self.draining = Some((attempt, generations.begin_drain()));
                Executed::Closed(slots)
            }
            Instruction::End { attempt } => {
                for store in data.stores.iter_mut().filter(|store| store.moving.attempt == attempt) {
                    store.end_outgoing();
                }
                self.draining = None;
                Executed::Closed(SlotRanges::default())
            }
        }
    }

    /// At the end of a turn, reports `Drained` if all transactions that began before `Close` have ended.
    #[inline]
    pub(crate) fn continue_draining(&mut self, outbox: &mut Outbox, cx: &mut impl DhtContext) {
        if let Some((attempt, _)) = self.draining.take_if(|(_, drain)| drain.poll(cx)) {
            outbox.send_migration(SEQUENCER, MigrationShipment::Report { attempt, report: Report::Drained });
        }
    }
}

fn pass_on(instruction: &Instruction, arrangement: Arrangement, outbox: &mut Outbox) {
    let is_concerned = |core: &CoreId| match instruction {
        Instruction::Apply(_) => arrangement.is_holder(*core),
        Instruction::Copy { store, .. } => arrangement.holder(*store) == *core,
        Instruction::Close { .. } | Instruction::End { .. } => true,
    };
    for core in (1..arrangement.cores).map(CoreId).filter(is_concerned) {
        outbox.send_migration(core, MigrationShipment::Instruction(instruction.clone()));
    }
}
