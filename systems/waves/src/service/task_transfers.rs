//! Moves tasks between units, either to carry out a balancer's plan or to serve an HTTP request.
//!
//! The source unit's core removes the tasks and offers them to the target unit's core, which accepts or refuses each
//! one.

use super::units::LocalUnits;
use crate::api::live_events::LiveEvents;
use crate::balancing::{Balancer, Load};
use crate::message::{Cx, Message, ReplyTo, TaskMove, TaskOffer, send_done};
use crate::tasks::TransferId;
use crate::topology::{NetworkState, UnitId};
use crate::wave::Reading;
use machine::{CoreId, Rng};
use std::collections::BTreeMap;

#[derive(Debug)]
struct Transfer {
    reply_to: ReplyTo,
    from: UnitId,
    to: UnitId,
}

#[derive(Debug)]
pub(super) struct TaskTransfers {
    offered: BTreeMap<TransferId, Transfer>,
    /// The source of randomness for the balancers.
    rng: Rng,
}

impl TaskTransfers {
    pub(super) fn new(rng: Rng) -> Self {
        Self { offered: BTreeMap::new(), rng }
    }

    /// Plans moves from the loads that a wave has collected, and sends the moves to the cores of the source units.
    pub(super) fn rebalance(
        &mut self,
        balancer: Balancer,
        readings: &[Reading],
        network: &NetworkState,
        cx: &mut impl Cx,
    ) {
        // Balancers identify a unit by its index in `loads`.
        let indexes: BTreeMap<UnitId, u32> =
            readings.iter().enumerate().map(|(index, reading)| (reading.unit, index as u32)).collect();
        let loads: Vec<Load> =
            readings.iter().map(|reading| Load { tasks: reading.load, cpu: reading.cpu.max(1) }).collect();
        let links = network.graph.links().iter();
        let links: Vec<(UnitId, UnitId)> =
            links.filter_map(|(a, b)| Some((UnitId(*indexes.get(a)?), UnitId(*indexes.get(b)?)))).collect();
        let mut by_core: BTreeMap<CoreId, Vec<TaskMove>> = BTreeMap::new();
        for planned in balancer.round(&loads, &links, &mut self.rng).moves {
            let (from, to) = (readings[planned.from.index()].unit, readings[planned.to.index()].unit);
            let Some(core) = network.core_of(from) else { continue };
            let planned = TaskMove { from: from.0, to: to.0, count: planned.count };
            by_core.entry(core).or_default().push(planned);
        }
        for (core, moves) in by_core {
            cx.send_to_core(core, Message::MoveTasks { moves, reply_to: ReplyTo::NOBODY });
        }
    }

    /// Takes tasks from local units and offers them to their targets. `reply_to` is notified when an offer is answered,
    /// or immediately if there is no task to move.
    pub(super) fn offer(
        &mut self,
        moves: impl Iterator<Item = TaskMove>,
        reply_to: ReplyTo,
        units: &mut LocalUnits,
        network: &NetworkState,
        events: &mut LiveEvents,
        cx: &mut impl Cx,
    ) {
        let mut by_core: BTreeMap<CoreId, Vec<TaskOffer>> = BTreeMap::new();
        for TaskMove { from, to, count } in moves {
            let (from, to) = (UnitId(from), UnitId(to));
            let Some(core) = network.core_of(to) else { continue };
            let taken = units.change_tasks(from, events, |tasks, local| -> Vec<_> {
                (0..count).map_while(|_| tasks.take(local, cx.now())).collect()
            });
            for (id, task) in taken.into_iter().flatten() {
                let offer = TaskOffer { id: id.0, left: machine::time::nanos(task.left), to: to.0 };
                by_core.entry(core).or_default().push(offer);
                self.offered.insert(id, Transfer { reply_to, from, to });
            }
        }
        if by_core.is_empty() {
            send_done(reply_to, false, cx);
        }
        for (core, offers) in by_core {
            cx.send_to_core(core, Message::OfferTasks(offers));
        }
    }

    /// Completes a transfer when its offer is answered.
    pub(super) fn finish(
        &mut self,
        id: TransferId,
        is_accepted: bool,
        units: &mut LocalUnits,
        events: &mut LiveEvents,
        cx: &mut impl Cx,
    ) {
        if let Some(local) = units.tasks.finish_transfer(id, is_accepted, cx.now()) {
            units.update_load(local, events);
        }
        if let Some(Transfer { reply_to, from, to }) = self.offered.remove(&id) {
            if is_accepted {
                events.task_moved(from, to);
            }
            send_done(reply_to, is_accepted, cx);
        }
    }
}
