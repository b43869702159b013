//! The task queues of units. A task waits in its unit's queue until a CPU is free, and then occupies that CPU for its
//! duration.
//!
//! Moving a task neither loses nor duplicates it. The task is removed from its unit before it is offered to another,
//! and the source core keeps it until the reply arrives. A refused task returns to its unit, or counts as lost if the
//! unit has died. Summed over all cores, `created = finished + lost + present + moving`. This equation is violated only while the reply to
//! an accepted offer is in transit, because both cores then count the task.

use crate::topology::partition::LocalId;
use core::time::Duration;
use machine::Instant;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) const TASKS_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Task {
    /// The remaining CPU time.
    pub(crate) left: Duration,
}

/// Identifies a task in transit. It is unique among the transfers from this core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransferId(pub(crate) u64);

#[derive(Debug)]
struct Queue {
    cpu: u32,
    is_alive: bool,
    waiting: VecDeque<Task>,
    /// The finish time of each running task, with a sequence number to distinguish equal times.
    running: BTreeSet<(Instant, u64)>,
}

impl Queue {
    fn load(&self) -> u32 {
        (self.waiting.len() + self.running.len()) as u32
    }
}

#[derive(Debug, Default)]
pub(crate) struct TaskCounts {
    pub(crate) created: u64,
    pub(crate) finished: u64,
    /// Tasks whose unit died.
    pub(crate) lost: u64,
    /// Tasks that moved to another unit.
    pub(crate) moved_out: u64,
    /// Tasks that were refused and returned.
    pub(crate) bounced: u64,
}

#[derive(Debug, Default)]
pub(crate) struct TaskQueues {
    queues: Vec<Queue>,
    moving: BTreeMap<TransferId, (LocalId, Task)>,
    /// When each unit next finishes a task.
    due: BTreeSet<(Instant, LocalId)>,
    last_transfer: u64,
    last_started: u64,
    pub(crate) counts: TaskCounts,
}

impl TaskQueues {
    /// Adds a unit with `cpu` CPUs.
    pub(crate) fn add(&mut self, cpu: u32) -> LocalId {
        let (waiting, running) = (VecDeque::new(), BTreeSet::new());
        self.queues.push(Queue { cpu, is_alive: true, waiting, running });
        LocalId(self.queues.len() as u32 - 1)
    }

    /// Returns the number of tasks on all local units.
    pub(crate) fn present(&self) -> u64 {
        self.queues.iter().map(|queue| u64::from(queue.load())).sum()
    }

    /// Returns the number of tasks that have left a local unit and are still in transit.
    pub(crate) fn moving(&self) -> u64 {
        self.moving.len() as u64
    }

    /// Returns the number of a unit's running and waiting tasks.
    pub(crate) fn load(&self, local: LocalId) -> u32 {
        self.queues[local.index()].load()
    }

    /// Returns when [`finish_due`](Self::finish_due) must be called next.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Creates a task for a unit. Returns false if the unit is dead or has [`TASKS_MAX`] tasks.
    pub(crate) fn create(&mut self, local: LocalId, task: Task, now: Instant) -> bool {
        let is_accepted = self.accept(local, task, now);
        self.counts.created += u64::from(is_accepted);
        is_accepted
    }

    /// Adds an existing task to a unit. Returns false if the unit is dead or full.
    pub(crate) fn accept(&mut self, local: LocalId, task: Task, now: Instant) -> bool {
        let Some(queue) = self.queues.get_mut(local.index()) else { return false };
        if !queue.is_alive || queue.load() as usize >= TASKS_MAX {
            return false;
        }
        queue.waiting.push_back(task);
        self.start_waiting(local, now);
        true
    }

    fn start_waiting(&mut self, local: LocalId, now: Instant) {
        let before = self.next_end(local);
        let queue = &mut self.queues[local.index()];
        while queue.running.len() < queue.cpu as usize
            && let Some(task) = queue.waiting.pop_front()
        {
            self.last_started += 1;
            queue.running.insert((now + task.left, self.last_started));
        }
        self.update_due(local, before);
    }

    fn next_end(&self, local: LocalId) -> Option<Instant> {
        self.queues[local.index()].running.first().map(|(at, _)| *at)
    }

    /// Updates `due` after a unit's running tasks have changed. `before` is its previous [`next_end`](Self::next_end).
    fn update_due(&mut self, local: LocalId, before: Option<Instant>) {
        let after = self.next_end(local);
        if before != after {
            before.map(|at| self.due.remove(&(at, local)));
            after.map(|at| self.due.insert((at, local)));
        }
    }

    /// On at most `units_max` units, finishes the tasks that are due and starts tasks from the queue. Returns those units.
    pub(crate) fn finish_due(&mut self, now: Instant, units_max: usize) -> Vec<LocalId> {
        let mut changed = Vec::new();
        while let Some(&(at, local)) = self.due.first()
            && at <= now
            && changed.len() < units_max
        {
            let queue = &mut self.queues[local.index()];
            while queue.running.first().is_some_and(|(end, _)| *end <= now) {
                queue.running.pop_first();
                self.counts.finished += 1;
            }
            self.update_due(local, Some(at));
            self.start_waiting(local, now);
            changed.push(local);
        }
        changed
    }

    /// Removes a task from a unit, so that the task can be offered to another unit. If no task is waiting, this takes the running
    /// task with the most work left. Returns `None` if the unit is dead or has no tasks.
    pub(crate) fn take(&mut self, local: LocalId, now: Instant) -> Option<(TransferId, Task)> {
        let before = self.next_end(local);
        let queue = self.queues.get_mut(local.index()).filter(|queue| queue.is_alive)?;
        let task = match queue.waiting.pop_back() {
            Some(task) => task,
            None => {
                let (end, _) = queue.running.pop_last()?;
                Task { left: end.since(now) }
            }
        };
        self.update_due(local, before);
        self.last_transfer += 1;
        let id = TransferId(self.last_transfer);
        self.moving.insert(id, (local, task));
        Some((id, task))
    }

    /// Completes a transfer, and gives a refused task back to its unit. Returns the unit if its load changed. A
    /// duplicate reply has no effect.
    pub(crate) fn finish_transfer(
        &mut self,
        id: TransferId,
        is_accepted: bool,
        now: Instant,
    ) -> Option<LocalId> {
        let (local, task) = self.moving.remove(&id)?;
        if is_accepted {
            self.counts.moved_out += 1;
            return None;
        }
        self.counts.bounced += 1;
        if self.accept(local, task, now) {
            return Some(local);
        }
        self.counts.lost += 1;
        None
    }

    /// Marks a unit as dead. Its tasks are lost, except those in transit.
    pub(crate) fn kill(&mut self, local: LocalId) {
        let before = self.next_end(local);
        let queue = &mut self.queues[local.index()];
        self.counts.lost += u64::from(queue.load());
        queue.is_alive = false;
        queue.waiting.clear();
        queue.running.clear();
        self.update_due(local, before);
    }

    /// Removes all units when the network is replaced, and counts their tasks as lost. A task in transit still reaches its target
    /// if a unit with the same id exists in the new network.
    pub(crate) fn remove_all(&mut self) {
        for local in 0..self.queues.len() as u32 {
            self.kill(LocalId(local));
        }
        self.queues.clear();
    }

    /// Revives a dead unit, with no tasks.
    pub(crate) fn revive(&mut self, local: LocalId) {
        self.queues[local.index()].is_alive = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Seed;

    const TASK: Task = Task { left: Duration::from_secs(10) };

    fn at(seconds: u64) -> Instant {
        Instant::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn a_unit_runs_as_many_tasks_as_it_has_processors() {
        let mut queues = TaskQueues::default();
        let unit = queues.add(2);
        for _ in 0..3 {
            assert!(queues.create(unit, TASK, at(0)));
        }
        assert_eq!((queues.load(unit), queues.next_due()), (3, Some(at(10))));
        assert_eq!(queues.finish_due(at(9), 10), []);
        assert_eq!(queues.finish_due(at(10), 10), [unit]);
        assert_eq!((queues.load(unit), queues.next_due()), (1, Some(at(20))));
        queues.finish_due(at(20), 10);
        assert_eq!((queues.counts.finished, queues.next_due()), (3, None));
    }

    #[test]
    fn refused_task_returns_with_its_remaining_time() {
        let mut queues = TaskQueues::default();
        let unit = queues.add(1);
        queues.create(unit, TASK, at(0));
        let (id, task) = queues.take(unit, at(4)).unwrap();
        assert_eq!((task.left, queues.load(unit), queues.next_due()), (Duration::from_secs(6), 0, None));
        assert_eq!(queues.finish_transfer(id, false, at(5)), Some(unit));
        assert_eq!(queues.finish_transfer(id, false, at(5)), None, "a duplicate reply should have no effect");
        assert_eq!((queues.load(unit), queues.next_due()), (1, Some(at(11))));
        queues.finish_due(at(11), 1);
        assert_eq!(queues.take(unit, at(11)), None);
    }

    #[test]
    fn no_task_is_lost_or_duplicated() {
        for seed in 0..500 {
            let mut rng = Seed::new(seed).stream("crew");
            let mut cores = [TaskQueues::default(), TaskQueues::default()];
            for queues in &mut cores {
                for _ in 0..3 {
                    queues.add(2);
                }
            }
            let mut offers = Vec::new();
            for second in 0..200 {
                let (core, unit) = (rng.below(2) as usize, LocalId(rng.below(3) as u32));
                let now = at(second);
                match rng.below(8) {
                    0..=2 => drop(cores[core].create(unit, TASK, now)),
                    3..=4 => offers.extend(cores[core].take(unit, now).map(|offer| (core, offer))),
                    5 if rng.below(4) == 0 => cores[core].kill(unit),
                    6 => cores[core].revive(unit),
                    _ if !offers.is_empty() => {
                        let (from, (id, task)) = offers.swap_remove(rng.below(offers.len() as u64) as usize);
                        let is_accepted = cores[core].accept(unit, task, now);
                        cores[from].finish_transfer(id, is_accepted, now);
                    }
                    _ => drop(cores[core].finish_due(now, 2)),
                }
                let sum = |part: fn(&TaskQueues) -> u64| cores.iter().map(part).sum::<u64>();
                let gone = sum(|queues| queues.counts.finished + queues.counts.lost);
                let here = sum(|queues| queues.present() + queues.moving());
                assert_eq!(sum(|queues| queues.counts.created), gone + here, "seed {seed} at {second}");
                assert_eq!(sum(TaskQueues::moving), offers.len() as u64);
            }
        }
    }
}
