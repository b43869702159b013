//! Lending of tasks between cores. A worker's *room* is the number of further tasks that it can take. A core whose workers have room
//! announces this to the other cores. Cores with excess tasks then lend some of those tasks to the announcing core. No messages are sent
//! while all workers are busy.

use super::worker_registry::Worker;
use super::{Dispatcher, LeaseEvent};
use crate::message::{ArchivedMessage, Cx, DispatchMessage, Message, Rank};
use crate::tasks::{Attempt, Call, LeaseHolder, LeasedTask, Owner, is_ordered};
use crate::uuid::Uuid;
use crate::worker_kinds::WorkerKind;
use machine::{Blob, ConnId, CoreId, Peer};
use std::collections::{BTreeSet, VecDeque};

/// The maximum number of tasks lent per event. Any remaining tasks are lent in later events.
const LEND_MAX: usize = 1024;

/// While all slots are busy, the only room is in the workers' *reserves*, the extra tasks that a worker queues behind its running ones. In
/// that state, a core announces its room only once `room >= held / ANNOUNCED_PART`, where `held` is the number of tasks on its workers.
/// Announcing after every task would wake two cores each time, and the workers have enough to do in the meantime.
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
    /// Whether this core has returned a borrowed task to the other core since the announcement. If so, the next announcement counts only
    /// free slots, and not the room in the workers' reserves. A reserve accepts only tasks with a short run time, and the task may have
    /// been returned because it would run too long. If this core announced the reserves again, the two cores could pass that task back and
    /// forth forever.
    is_refused: bool,
}

impl Lending {
    pub(super) fn new(cores: u16) -> Self {
        let cores = usize::from(cores);
        Self { borrowed: VecDeque::new(), room: vec![0; cores], announced: vec![Announced::default(); cores] }
    }

    /// Returns the next borrowed task.
    pub(super) fn front(&self) -> Option<&LeasedTask> {
        self.borrowed.front()
    }

    /// Removes and returns the borrowed tasks that match.
    pub(super) fn take_if(&mut self, is_match: impl Fn(&LeasedTask) -> bool) -> VecDeque<LeasedTask> {
        let (taken, kept) = core::mem::take(&mut self.borrowed).into_iter().partition(is_match);
        self.borrowed = kept;
        taken
    }

    pub(super) fn next(&mut self) -> Option<LeasedTask> {
        self.borrowed.pop_front()
    }

    pub(super) fn forget(&mut self, attempt: Attempt) {
        self.borrowed.retain(|task| task.attempt != attempt);
    }

    /// Returns an unstarted borrowed task to its owner, because another core may have room for the task.
    pub(super) fn return_task(&mut self, attempt: Attempt, owner: CoreId, cx: &mut impl Cx) {
        let announced = &mut self.announced[owner.index()];
        (announced.left, announced.is_refused) = (0, true);
        cx.send_to_core(owner, Message::ReturnTask { task: attempt.task.0, attempt: attempt.number });
    }

    /// Whether `core` may still use room that was announced for this kind of worker.
    pub(super) fn has_announced(&self, core: CoreId, kind: &WorkerKind) -> bool {
        let announced = &self.announced[core.index()];
        announced.left > 0 && announced.kinds.contains(kind)
    }

    /// Whether only free slots may be offered to `core`. See `Announced::is_refused`.
    pub(super) fn is_refused(&self, core: CoreId) -> bool {
        self.announced[core.index()].is_refused
    }

    /// Like `forget_announcement`, but also forgets that a task was returned to `core`.
    pub(super) fn reset_announcement(&mut self, core: CoreId) {
        self.announced[core.index()] = Announced::default();
    }

    pub(super) fn forget_announcement(&mut self, core: CoreId) {
        self.announced[core.index()].left = 0;
    }
}

impl Dispatcher {
    /// Queues a task that belongs to another core or to the shared store, so that this core's workers run it. The queue is ordered by
    /// rank.
    pub(crate) fn borrow(&mut self, task: LeasedTask) {
        let borrowed = &mut self.lending.borrowed;
        let at = borrowed.partition_point(|other| other.rank >= task.rank);
        borrowed.insert(at, task);
    }

    /// Sends the next borrowed task back to its owner, because no worker here has room for it. Returns `false` if there
    /// is no borrowed task.
    pub(super) fn return_borrowed(&mut self, cx: &mut impl Cx) -> bool {
        let Some(task) = self.lending.next() else { return false };
        self.notify_lender(task.owner, LeaseEvent::Returned(task.attempt), cx);
        self.await_requeue(task.owner, task.call.function, cx);
        true
    }

    /// Call this after a task of `function` has been returned to `owner`. See the module `returns`.
    pub(super) fn await_requeue(&mut self, owner: Owner, function: Uuid, cx: &mut impl Cx) {
        if !is_ordered(function) || owner == Owner::Core(cx.core()) {
            return;
        }
        self.returns.add(owner);
        if let Owner::Core(core) = owner {
            cx.send_to_core(core, Message::Dispatch(DispatchMessage::ConfirmReturn));
        }
    }

    /// Call this after a worker has returned a task of `function`. If the worker is full, its unsent tasks could overtake that task.
    pub(super) fn return_unsent(&mut self, conn: ConnId, function: Uuid, cx: &mut impl Cx) {
        while let Some(worker) =
            self.workers.get_mut(&conn).filter(|worker| worker.is_full && is_ordered(function))
            && let Some(LeasedTask { attempt, owner, call, .. }) = worker.batch.pop()
        {
            worker.withdraw(attempt);
            worker.is_full = true;
            self.notify_owner(owner, conn, LeaseEvent::Returned(attempt), cx);
            self.await_requeue(owner, call.function, cx);
        }
    }

    /// Returns the borrowed tasks that could overtake a returned one.
    pub(super) fn return_overtaking(&mut self, cx: &mut impl Cx) {
        if self.returns.is_empty() {
            return;
        }
        for task in self.lending.take_if(|task| task.call.is_ordered() && self.returns.awaits(task.owner)) {
            self.notify_lender(task.owner, LeaseEvent::Returned(task.attempt), cx);
            self.await_requeue(task.owner, task.call.function, cx);
        }
    }

    /// Records that `core` has room for `tasks` tasks on workers of these kinds.
    pub(crate) fn on_room(&mut self, core: CoreId, tasks: u32, kinds: BTreeSet<WorkerKind>) {
        self.lending.room[core.index()] = tasks;
        self.store.worker_kinds.set_room(core, kinds);
    }

    /// Queues a task that another core has lent to this one.
    pub(crate) fn on_lent_task(&mut self, owner: CoreId, message: &ArchivedMessage, blob: Option<Blob>) {
        let ArchivedMessage::LendTask { task, attempt, rank, retried, call } = message else { return };
        let announced = &mut self.lending.announced[owner.index()];
        announced.left = announced.left.saturating_sub(1);
        let attempt = Attempt { task: Uuid(task.to_native()), number: attempt.to_native() };
        let call = Call::unpack(call, blob);
        self.borrow(LeasedTask {
            attempt,
            owner: Owner::Core(owner),
            rank: rank.into(),
            call,
            retried: retried.to_native(),
        });
    }

    /// Requeues a lent task that `core` has returned.
    pub(crate) fn on_returned_task(&mut self, core: CoreId, attempt: Attempt, cx: &mut impl Cx) {
        self.lending.room[core.index()] = 0;
        self.store.give_back(attempt, LeaseHolder::Core(core), cx);
    }

    /// Lends the tasks that this core has no room for. If no task is waiting, announces this core's room instead.
    pub(super) fn share(&mut self, cx: &mut impl Cx) {
        if cx.shard().cores == 1 || self.has_shared_store {
            return;
        }
        let is_idle = self.store.is_paused() || !self.store.tasks.has_next();
        self.lend(cx);
        if (is_idle || !self.store.tasks.has_next()) && !self.workers.is_empty() {
            self.announce_room(cx);
        }
        self.publish_rank(cx);
    }

    fn lend(&mut self, cx: &mut impl Cx) {
        // The cores that are skipped, because their free workers cannot run any of the waiting tasks.
        let mut passed = Vec::new();
        for _ in 0..LEND_MAX {
            let room = &self.lending.room;
            let others = cx.shard().all_cores().filter(|core| !passed.contains(core));
            let Some(core) = others.max_by_key(|core| room[core.index()]) else { return };
            if self.store.tasks.queued().ready == 0 || room[core.index()] == 0 {
                return;
            }
            if !self.lend_next(core, cx) {
                passed.push(core);
            }
        }
    }

    /// Lends the next task that the free workers of `core` can run. Returns `false` if there is none.
    fn lend_next(&mut self, core: CoreId, cx: &mut impl Cx) -> bool {
        let Some(task) = self.store.lease_next(LeaseHolder::Core(core), cx) else { return false };
        self.lending.room[core.index()] -= 1;
        let (call, blob) = task.call.pack();
        let Attempt { task: id, number } = task.attempt;
        let message =
            Message::LendTask { task: id.0, attempt: number, rank: task.rank, retried: task.retried, call };
        cx.send_with_blob(Peer::Core(core), message, blob);
        true
    }

    /// Answers a one-time offer of room from `core` (see the module `urgent_tasks`). Only tasks whose rank is at least `rank_min`
    /// are lent. This core does not keep the unused room for later tasks.
    pub(super) fn answer_offer(&mut self, core: CoreId, rank_min: Rank, cx: &mut impl Cx) {
        for _ in 0..LEND_MAX.min(self.lending.room[core.index()] as usize) {
            if self.store.next_rank_for(core) < Some(rank_min) || !self.lend_next(core, cx) {
                break;
            }
        }
        self.lending.room[core.index()] = 0;
        self.publish_rank(cx);
        cx.send_to_core(core, Message::Dispatch(DispatchMessage::OfferAnswered));
    }

    fn announce_room(&mut self, cx: &mut impl Cx) {
        let room = |run_us| self.workers.values().map(|worker| worker.room(run_us)).sum::<u32>();
        let held: u32 = self.workers.values().map(Worker::tasks).sum();
        if room(None) == 0 && room(self.last_run_us) < (held / ANNOUNCED_PART).max(1) {
            return;
        }
        self.offer_to_oldest(cx);
        let Self { workers, lending, urgent, returns, last_run_us, .. } = self;
        let workers = workers.values().filter(|worker| urgent.oldest(worker.kind()).is_none());
        let room = |run_us| workers.clone().map(|worker| worker.room(run_us)).sum::<u32>();
        let (free, with_reserve) = (room(None), room(*last_run_us));
        if with_reserve == 0 {
            return;
        }
        for core in cx.shard().other_cores().filter(|core| !returns.awaits(Owner::Core(*core))) {
            let announced = &mut lending.announced[core.index()];
            let (tasks, run_us) =
                if announced.is_refused { (free, None) } else { (with_reserve, *last_run_us) };
            let with_room = workers.clone().filter(|worker| worker.room(run_us) > 0);
            // Announce again if all announced room has been used, or if the room has doubled. Also announce again if a
            // new kind of worker has room, because the other core may have tasks that only this kind can run.
            let is_worth_announcing = announced.left == 0
                || tasks >= 2 * announced.left
                || with_room.clone().any(|worker| !announced.kinds.contains(worker.kind()));
            if tasks > 0 && is_worth_announcing {
                let kinds: BTreeSet<WorkerKind> = with_room.map(Worker::kind).cloned().collect();
                cx.send_to_core(core, Message::Room { tasks, kinds: kinds.iter().cloned().collect() });
                *announced = Announced { left: tasks, kinds, is_refused: false };
            }
        }
    }
}
