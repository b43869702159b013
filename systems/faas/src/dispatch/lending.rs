//! Lending of tasks between cores. A core whose workers have room announces this to the other cores, and cores with
//! excess tasks then lend it some of those tasks. No messages are sent while all workers are busy.

use super::Dispatcher;
use super::worker_registry::Worker;
use crate::message::{ArchivedMessage, Cx, Message};
use crate::tasks::{Attempt, Call, LeaseHolder, LeasedTask};
use crate::uuid::Uuid;
use crate::worker_kinds::WorkerKind;
use machine::{Blob, CoreId, Peer};
use std::collections::{BTreeSet, VecDeque};

/// The maximum number of tasks lent per event. Any remaining tasks are lent in later events.
const LEND_MAX: usize = 1024;

/// While all slots are busy, a core announces room only if the room is at least the number of tasks that its workers
/// hold, divided by this constant. Announcing after every task would wake two cores each time, and the workers have
/// enough to do in the meantime.
const ANNOUNCED_PART: u32 = 4;

#[derive(Debug)]
pub(super) struct Lending {
    /// Tasks borrowed from other cores for this core's workers.
    borrowed: VecDeque<LeasedTask>,
    /// The number of tasks that each core has room for, according to its last announcement.
    room: Vec<u32>,
    /// The room that this core last announced to each other core.
    announced: Vec<Announced>,
}

/// Room that was announced to one core.
#[derive(Clone, Debug, Default)]
struct Announced {
    /// The announced room that has not been used yet.
    left: u32,
    /// The kinds of the workers that had room.
    kinds: BTreeSet<WorkerKind>,
    /// Whether this core has returned a borrowed task to the other core since the announcement. The next announcement
    /// then counts only free slots, and not room for reserve tasks. Workers hold only short tasks in reserve, so a long
    /// task would otherwise be lent and returned forever.
    is_refused: bool,
}

impl Lending {
    pub(super) fn new(cores: u16) -> Self {
        let cores = usize::from(cores);
        Self { borrowed: VecDeque::new(), room: vec![0; cores], announced: vec![Announced::default(); cores] }
    }

    /// Returns the function of the next borrowed task, and whether the task has large data.
    pub(super) fn next_function(&self) -> Option<(Uuid, bool)> {
        self.borrowed.front().map(|task| (task.call.function, !task.call.data.is_empty()))
    }

    pub(super) fn next(&mut self) -> Option<LeasedTask> {
        self.borrowed.pop_front()
    }

    pub(super) fn forget(&mut self, attempt: Attempt) {
        self.borrowed.retain(|task| task.attempt != attempt);
    }

    /// Sends a borrowed task that has not started back to its owner, because another core may have room for it.
    pub(super) fn return_task(&mut self, attempt: Attempt, owner: CoreId, cx: &mut impl Cx) {
        let announced = &mut self.announced[owner.index()];
        (announced.left, announced.is_refused) = (0, true);
        cx.send_to_core(owner, Message::ReturnTask { task: attempt.task.0, attempt: attempt.number });
    }

    /// Sends the next borrowed task back to its owner, because no worker here has room for it. Returns `false` if there
    /// is no borrowed task.
    pub(super) fn return_next(&mut self, cx: &mut impl Cx) -> bool {
        let Some(task) = self.borrowed.pop_front() else { return false };
        self.return_task(task.attempt, task.owner, cx);
        true
    }
}

impl Dispatcher {
    /// Records that `core` has room for `tasks` tasks on workers of these kinds.
    pub(crate) fn on_room(&mut self, core: CoreId, tasks: u32, kinds: BTreeSet<WorkerKind>) {
        self.lending.room[core.index()] = tasks;
        self.store.worker_kinds.set_room(core, kinds);
    }

    /// Queues a task that another core has lent to this one.
    pub(crate) fn on_lent_task(&mut self, owner: CoreId, message: &ArchivedMessage, blob: Option<Blob>) {
        let ArchivedMessage::LendTask { task, attempt, call } = message else { return };
        let announced = &mut self.lending.announced[owner.index()];
        announced.left = announced.left.saturating_sub(1);
        let attempt = Attempt { task: Uuid(task.to_native()), number: attempt.to_native() };
        self.lending.borrowed.push_back(LeasedTask { attempt, owner, call: Call::unpack(call, blob) });
    }

    /// Requeues a lent task that `core` has returned.
    pub(crate) fn on_returned_task(&mut self, core: CoreId, attempt: Attempt, cx: &mut impl Cx) {
        self.lending.room[core.index()] = 0;
        self.store.give_back(attempt, LeaseHolder::Core(core), cx);
    }

    /// Lends the tasks that this core has no room for. If no task is waiting, announces this core's room instead.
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
        // The cores that are skipped, because their free workers cannot run any of the waiting tasks.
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
            // Announce again if all announced room has been used, or if the room has doubled. Also announce again if a
            // new kind of worker has room, because the other core may have tasks that only this kind can run.
            let is_worth_announcing = announced.left == 0
                || tasks >= 2 * announced.left
                || with_room.clone().any(|worker| !announced.kinds.iter().any(|kind| worker.is_of(kind)));
            if tasks > 0 && is_worth_announcing {
                let kinds: BTreeSet<WorkerKind> = with_room.map(Worker::kind).collect();
                cx.send_to_core(core, Message::Room { tasks, kinds: kinds.iter().cloned().collect() });
                *announced = Announced { left: tasks, kinds, is_refused: false };
            }
        }
    }
}
