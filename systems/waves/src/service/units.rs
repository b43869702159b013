//! The state and tasks of one core's units.

use crate::api::live_events::LiveEvents;
use crate::tasks::{Task, TaskQueues};
use crate::topology::partition::{LocalId, Partition};
use crate::topology::{NetworkChange, NetworkState, UnitId};
use crate::wave::algorithm::UnitState;
use crate::wave::running::CoreState;
use core::time::Duration;
use machine::{Instant, Metrics};
use std::sync::Arc;

/// One timer event finishes the due tasks of at most this many units. If more units have due tasks, the timer fires again.
const UNITS_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct LocalUnits {
    partition: Arc<Partition>,
    /// Indexed by local id.
    states: Vec<UnitState>,
    pub(super) tasks: TaskQueues,
    had_tasks: bool,
}

impl LocalUnits {
    pub(super) fn new(network: &NetworkState) -> Self {
        let (states, tasks) = (Vec::new(), TaskQueues::default());
        let mut units = Self { partition: network.partition.clone(), states, tasks, had_tasks: false };
        units.add_new(network, Instant::ZERO);
        units
    }

    /// Creates the state of each local unit that has none yet.
    fn add_new(&mut self, network: &NetworkState, born_at: Instant) {
        self.partition = network.partition.clone();
        for unit in &self.partition.units()[self.states.len()..] {
            let cpu = network.graph.units()[unit.index()].cpu;
            self.tasks.add(cpu);
            self.states.push(UnitState { load: 0, cpu, born_at, is_alive: true });
        }
    }

    /// Returns this core's state, in the form that the running waves use while they handle an event.
    pub(super) fn core_state<'a>(
        &'a self,
        now: Instant,
        network: &'a NetworkState,
        events: &LiveEvents,
    ) -> CoreState<'a> {
        let (partition, cut) = (&network.partition, &network.cut);
        CoreState { now, partition, cut, units: &self.states, is_watched: events.is_watched() }
    }

    /// Returns the live units and their task counts.
    pub(super) fn loads(&self) -> impl Iterator<Item = (UnitId, u32)> + '_ {
        let all = self.partition.units().iter().zip(&self.states);
        all.filter(|(_, state)| state.is_alive).map(|(unit, state)| (*unit, state.load))
    }

    /// Updates the units after a network change. The caller must apply the change to `network` first.
    pub(super) fn apply(
        &mut self,
        change: &NetworkChange,
        at: Instant,
        network: &NetworkState,
        events: &mut LiveEvents,
    ) {
        match change {
            NetworkChange::Kill(unit) => {
                if let Some(local) = self.partition.local(UnitId(*unit)) {
                    self.states[local.index()].is_alive = false;
                    self.tasks.kill(local);
                    self.update_load(local, events);
                }
            }
            NetworkChange::Revive(unit) => {
                if let Some(local) = self.partition.local(UnitId(*unit)) {
                    self.tasks.revive(local);
                    let state = &mut self.states[local.index()];
                    (state.is_alive, state.born_at) = (true, at);
                }
            }
            NetworkChange::Add { .. } => self.add_new(network, at),
            // All units are new, so they take no part in waves of the previous network.
            NetworkChange::Replace { .. } => {
                self.tasks.remove_all();
                self.states.clear();
                self.add_new(network, at);
            }
            NetworkChange::Cut(..) | NetworkChange::Heal(..) => {}
        }
    }

    /// Applies `change` to a unit's tasks. Returns `None` if the unit is on another core.
    pub(super) fn change_tasks<T>(
        &mut self,
        unit: UnitId,
        events: &mut LiveEvents,
        change: impl FnOnce(&mut TaskQueues, LocalId) -> T,
    ) -> Option<T> {
        let local = self.partition.local(unit)?;
        let result = change(&mut self.tasks, local);
        self.update_load(local, events);
        Some(result)
    }

    /// Creates `count` tasks of duration `time`. Returns false if the unit is dead, is on another core, or has too many
    /// tasks.
    pub(super) fn add_tasks(
        &mut self,
        unit: UnitId,
        count: u32,
        time: Duration,
        now: Instant,
        events: &mut LiveEvents,
    ) -> bool {
        let task = Task { left: time };
        let add = |tasks: &mut TaskQueues, local| (0..count).all(|_| tasks.create(local, task, now));
        self.change_tasks(unit, events, add).unwrap_or(false)
    }

    pub(super) fn finish_tasks(&mut self, now: Instant, events: &mut LiveEvents) {
        for local in self.tasks.finish_due(now, UNITS_MAX) {
            self.update_load(local, events);
        }
    }

    pub(super) fn update_load(&mut self, local: LocalId, events: &mut LiveEvents) {
        let load = self.tasks.load(local);
        self.states[local.index()].load = load;
        events.load_changed(self.partition.unit(local), load);
    }

    /// Checks whether any local unit has tasks, including tasks in transit. Returns the answer if it differs from the answer at
    /// the previous call, and `None` otherwise.
    pub(super) fn has_tasks_changed(&mut self) -> Option<bool> {
        let has_tasks = self.tasks.present() + self.tasks.moving() > 0;
        (core::mem::replace(&mut self.had_tasks, has_tasks) != has_tasks).then_some(has_tasks)
    }

    pub(super) fn metrics(&self, into: &mut Metrics) {
        let (counts, alive) = (&self.tasks.counts, self.loads().count());
        into.gauge("waves_units", "live units on this core", alive as i64);
        into.gauge("waves_tasks", "running and waiting tasks on this core", self.tasks.present() as i64);
        into.gauge("waves_tasks_moving", "tasks in transit between units", self.tasks.moving() as i64);
        into.counter("waves_tasks_created_total", "tasks created", counts.created);
        into.counter("waves_tasks_finished_total", "tasks completed", counts.finished);
        into.counter("waves_tasks_lost_total", "tasks lost because their unit died", counts.lost);
        into.counter("waves_tasks_moved_total", "tasks moved to another unit", counts.moved_out);
        into.counter(
            "waves_tasks_bounced_total",
            "tasks returned because the receiving unit refused them",
            counts.bounced,
        );
    }
}
