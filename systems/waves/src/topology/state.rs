//! The current state of the network: its graph, dead units, cut links, and the placement of units on cores.
//!
//! Every core has a copy and applies the same changes in the same order.

use super::partition::{Partition, Placement};
use super::{Network, NetworkChange, UnitId, file};
use machine::{CoreId, ShardInfo};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct NetworkState {
    shard: ShardInfo,
    placement: Placement,
    /// All units and links, including dead and cut ones.
    pub(crate) graph: Arc<Network>,
    /// The units of this core.
    pub(crate) partition: Arc<Partition>,
    pub(crate) dead: BTreeSet<UnitId>,
    /// The cut links, each with the lower unit first.
    pub(crate) cut: BTreeSet<(UnitId, UnitId)>,
    changes: u64,
}

impl NetworkState {
    /// A network in which all units are alive and all links work.
    pub(crate) fn new(graph: Arc<Network>, shard: ShardInfo, placement: Placement) -> Self {
        let partition = Arc::new(Partition::new(&graph, shard, &placement));
        let (dead, cut) = (BTreeSet::new(), BTreeSet::new());
        Self { shard, placement, graph, partition, dead, cut, changes: 0 }
    }

    /// Returns a unit's core, or `None` if the unit does not exist.
    pub(crate) fn core_of(&self, unit: UnitId) -> Option<CoreId> {
        self.partition.location(unit).map(|location| location.core)
    }

    pub(crate) fn is_alive(&self, unit: UnitId) -> bool {
        !self.dead.contains(&unit)
    }

    /// All units that are alive, in order.
    pub(crate) fn alive(&self) -> impl Iterator<Item = UnitId> + '_ {
        (0..self.graph.units().len() as u32).map(UnitId).filter(|unit| self.is_alive(*unit))
    }

    pub(crate) fn is_cut(&self, a: UnitId, b: UnitId) -> bool {
        self.cut.contains(&(a.min(b), a.max(b)))
    }

    /// Returns the units that are reachable from `from` over live units and working links.
    pub(crate) fn reachable(&self, from: UnitId) -> BTreeSet<UnitId> {
        if !self.is_alive(from) {
            return BTreeSet::new();
        }
        self.graph.reachable(from, |a, b| self.is_alive(a) && self.is_alive(b) && !self.is_cut(a, b))
    }

    /// Returns a `Kill` for each dead unit and a `Cut` for each cut link. Applying them to the intact graph reproduces this state.
    pub(crate) fn damage(&self) -> impl Iterator<Item = NetworkChange> + '_ {
        let dead = self.dead.iter().map(|unit| NetworkChange::Kill(unit.0));
        dead.chain(self.cut.iter().map(|(a, b)| NetworkChange::Cut(a.0, b.0)))
    }

    /// Returns the number of changes so far, or `None` while a unit is dead or a link is cut. If this returns the same number
    /// before and after a wave, nothing failed during the wave.
    pub(crate) fn intact_version(&self) -> Option<u64> {
        (self.dead.is_empty() && self.cut.is_empty()).then_some(self.changes)
    }

    /// Whether a new unit can be placed. In multi-process mode, the number of processes limits the number of units.
    pub(crate) fn has_core_for(&self, unit: UnitId) -> bool {
        self.placement.core_of(unit).0 < self.shard.cores
    }

    /// Applies a change that the first core has validated.
    pub(crate) fn apply(&mut self, change: &NetworkChange) {
        self.changes += 1;
        match change {
            NetworkChange::Kill(unit) => {
                self.dead.insert(UnitId(*unit));
            }
            NetworkChange::Revive(unit) => {
                self.dead.remove(&UnitId(*unit));
            }
            NetworkChange::Cut(a, b) => {
                self.cut.insert((UnitId(*a.min(b)), UnitId(*a.max(b))));
            }
            NetworkChange::Heal(a, b) => {
                self.cut.remove(&(UnitId(*a.min(b)), UnitId(*a.max(b))));
            }
            NetworkChange::Add { .. } => {
                let Some((spec, linked_to)) = change.added() else { return };
                if Arc::make_mut(&mut self.graph).add(spec, &linked_to).is_ok() {
                    self.partition = Arc::new(Partition::new(&self.graph, self.shard, &self.placement));
                }
            }
            NetworkChange::Replace { topology, .. } => {
                let Ok(graph) = file::read(topology) else { return };
                // Keep the change count. If it restarted at zero, `intact_version` could return the same number before and after
                // the replacement, and a wave that was running at the time would appear to have been undisturbed.
                let changes = self.changes;
                *self = Self { changes, ..Self::new(Arc::new(graph), self.shard, self.placement.clone()) };
            }
        }
    }
}
