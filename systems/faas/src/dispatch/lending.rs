//! Tasks that cores lend each other. A core whose workers have room tells the others; those that have more tasks than room
//! send it some. Nothing is sent while all workers are busy.

use super::Dispatcher;
use super::worker_registry::Worker;
use crate::message::{ArchivedMessage, Cx, Message};
use crate::tasks::{Attempt, Call, LeaseHolder, LeasedTask};
use crate::uuid::Uuid;
use crate::worker_kinds::WorkerKind;
use machine::{Blob, CoreId, Peer};
use std::collections::{BTreeSet, VecDeque};

/// Tasks that one event lends at most; the next one continues.
const LEND_MAX: usize = 1024;

/// While all slots have tasks, room for less than this part of them is not announced: a message for each task would wake two
/// cores, and workers have enough to do in the meantime.
const ANNOUNCED_PART: u32 = 4;

#[derive(Debug)]
pub(super) struct Lending {
    /// Tasks of other cores for workers of this one.
    borrowed: VecDeque<LeasedTask>,
    /// How many tasks each core has room for, by its last message.
    room: Vec<u32>,
    /// What was announced to each core of the room here.
    announced: Vec<Announced>,
}

/// Room that was announced to one core.
#[derive(Clone, Debug, Default)]
struct Announced {
    /// How much of it is not used yet.
    left: u32,
    /// Of which kinds the workers are that had it.
    kinds: BTreeSet<WorkerKind>,
    /// A task was returned to that core since. Next only free slots are announced: not all tasks may be held in reserve, and
    /// the same ones would come and go for ever.
    is_refused: bool,
}

impl Lending {
    pub(super) fn new(cores: u16) -> Self {
        let cores = usize::from(cores);
        Self { borrowed: VecDeque::new(), room: vec![0; cores], announced: vec![Announced::default(); cores] }
    }

    /// The function of the next borrowed task, and whether it has large data.
    pub(super) fn next_function(&self) -> Option<(Uuid, bool)> {
        self.borrowed.front().map(|task| (task.call.function, !task.call.data.is_empty()))
    }

    pub(super) fn next(&mut self) -> Option<LeasedTask> {
        self.borrowed.pop_front()
    }

    pub(super) fn forget(&mut self, attempt: Attempt) {
        self.borrowed.retain(|task| task.attempt != attempt);
    }

    /// Returns a borrowed task that was not started: another core may have room for it.
    pub(super) fn return_task(&mut self, attempt: Attempt, owner: CoreId, cx: &mut impl Cx) {
        let announced = &mut self.announced[owner.index()];
        (announced.left, announced.is_refused) = (0, true);
        cx.send_to_core(owner, Message::ReturnTask { task: attempt.task.0, attempt: attempt.number });
    }

    /// Returns the next borrowed task: there is no room for it. False when there is none.
    pub(super) fn return_next(&mut self, cx: &mut impl Cx) -> bool {
        let Some(task) = self.borrowed.pop_front() else { return false };
        self.return_task(task.attempt, task.owner, cx);
        true
    }
}

impl Dispatcher {
    /// A core has room for so many tasks, on workers of these kinds.
    pub(crate) fn on_room(&mut self, core: CoreId, tasks: u32, kinds: BTreeSet<WorkerKind>) {
        self.lending.room[core.index()] = tasks;
        self.store.worker_kinds.set_room(core, kinds);
    }

    /// A core lends a task.
    pub(crate) fn on_lent_task(&mut self, owner: CoreId, message: &ArchivedMessage, blob: Option<Blob>) {
        let ArchivedMessage::LendTask { task, attempt, call } = message else { return };
        let announced = &mut self.lending.announced[owner.index()];
        announced.left = announced.left.saturating_sub(1);
        let attempt = Attempt { task: Uuid(task.to_native()), number: attempt.to_native() };
        self.lending.borrowed.push_back(LeasedTask { attempt, owner, call: Call::unpack(call, blob) });
    }

    /// A core returns a task of this one.
    pub(crate) fn on_returned_task(&mut self, core: CoreId, attempt: Attempt, cx: &mut impl Cx) {
        self.lending.room[core.index()] = 0;
        self.store.give_back(attempt, LeaseHolder::Core(core), cx);
    }

    /// Lends tasks for which there is no room here, and where none wait, tells the other cores how much room there is.
    pub(super) fn share(&mut self, cx: &mut impl Cx) {
        if cx.shard().cores == 1 {
            return;
        }
        let is_idle = !self.store.tasks.has_next();
        self.lend(cx);
        if (is_idle || !self.store.tasks.has_next()) && !self.workers.is_empty() {
            self.announce_room(cx);
        }
    }

    fn lend(&mut self, cx: &mut impl Cx) {
        // Cores whose free workers can run nothing that waits.
        let mut passed = Vec::new();
        for _ in 0..LEND_MAX {
            let room = &mut self.lending.room;
            let others = cx.shard().all_cores().filter(|core| !passed.contains(core));
            let Some(core) = others.max_by_key(|core| room[core.index()]) else { return };
            if self.store.tasks.queued().ready == 0 || room[core.index()] == 0 {
                return;
            }
            let Some(task) = self.store.lease_next(LeaseHolder::Core(core), cx) else {
                passed.push(core);
                continue;
            };
            room[core.index()] -= 1;
            let (call, blob) = task.call.pack();
            let Attempt { task, number } = task.attempt;
            cx.send_with_blob(
                Peer::Core(core),
                Message::LendTask { task: task.0, attempt: number, call },
                blob,
            );
        }
    }

    fn announce_room(&mut self, cx: &mut impl Cx) {
        let Self { workers, lending, last_run_us, .. } = self;
        let room = |run_us| workers.values().map(|worker| worker.room(run_us)).sum::<u32>();
        let (free, with_reserve) = (room(None), room(*last_run_us));
        let held: u32 = workers.values().map(Worker::tasks).sum();
        if free == 0 && with_reserve < held / ANNOUNCED_PART {
            return;
        }
        for core in cx.shard().other_cores() {
            let announced = &mut lending.announced[core.index()];
            let (tasks, run_us) =
                if announced.is_refused { (free, None) } else { (with_reserve, *last_run_us) };
            let with_room = workers.values().filter(|worker| worker.room(run_us) > 0);
            // Tasks may wait there for a kind that had no room before.
            let is_news = announced.left == 0
                || tasks >= 2 * announced.left
                || with_room.clone().any(|worker| !announced.kinds.iter().any(|kind| worker.is_of(kind)));
            if tasks > 0 && is_news {
                let kinds: BTreeSet<WorkerKind> = with_room.map(Worker::kind).collect();
                cx.send_to_core(core, Message::Room { tasks, kinds: kinds.iter().cloned().collect() });
                *announced = Announced { left: tasks, kinds, is_refused: false };
            }
        }
    }
}
