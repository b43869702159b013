//! Keeps attempt numbers unique across crashes of the service.
//!
//! Invariant: a worker receives an attempt only after a record is durable that keeps recovery from using the attempt's number again.
//!
//! That record is normally `Sent`. To wait for it would leave a slot idle for one fsync per task, so while results arrive quickly, a core
//! also *reserves* number 1 for the tasks that it expects to send next. After a crash, a reserved task continues with number 2, whether or
//! not it had started. Reservations are released when the results pause, and at shutdown.
//!
//! A new task cannot start during the fsync of its own `Task` record. If a crash lost that record, the client would submit the same ID
//! again, and the task would get number 1 twice.

use super::log::Log;
use super::record::Record;
use crate::tasks::{Attempt, Call, Stage, Task, Tasks};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Context, Instant, LogPosition};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

/// The maximum number of a core's unfinished tasks that have a reservation. Further tasks wait for their `Sent` records.
const RESERVED_MAX: usize = 4096;

/// Reservations are released this long after the last result. At lower rates, an fsync is short compared with a task.
const IDLE_MAX: Duration = Duration::from_millis(250);

/// Each wait for the log reserves as many more tasks as a slot runs in `GROWTH_US` microseconds, but at least 1 and at most `GROWTH_MAX`.
const GROWTH_US: u64 = 1000;
const GROWTH_MAX: u64 = 32;

/// The number of outdated tasks, and of empty lines, that may always remain, so that pruning is rare.
const SPARE: usize = 1024;

/// The tasks of one function and priority, which the queue serves in order.
#[derive(Debug, Default)]
struct Line {
    /// The tasks without a reservation, oldest first. Some may have been sent or cancelled in the meantime.
    tasks: VecDeque<Uuid>,
    /// How many more tasks to reserve.
    credit: usize,
}

#[derive(Debug, Default)]
pub(super) struct Reservations {
    lines: BTreeMap<(Uuid, i8), Line>,
    additions_until_pruning: usize,
    /// The end of each reserved task's `Reserved` record.
    reserved: BTreeMap<Uuid, LogPosition>,
    release_at: Option<Instant>,
}

impl Reservations {
    pub(super) fn contains(&self, id: Uuid) -> bool {
        self.reserved.contains_key(&id)
    }

    /// Records a task's reservation during recovery.
    pub(super) fn recover(&mut self, id: Uuid) {
        self.reserved.insert(id, LogPosition::default());
    }

    pub(super) fn remove(&mut self, id: Uuid) {
        self.reserved.remove(&id);
    }

    /// Ends recovery. The first attempt of each reserved task may have started, but does not count towards `--max-attempts`.
    pub(super) fn on_recovered(&mut self, tasks: &mut Tasks) {
        for id in core::mem::take(&mut self.reserved).into_keys() {
            if unsent(id, tasks).is_some() {
                tasks.recover_attempt(id, 1, Some(0));
            }
        }
        let mut queued: Vec<_> = tasks.iter().filter_map(|(task, _)| unsent(task.id, tasks)).collect();
        queued.sort_by_key(|task| task.times.accepted);
        for task in queued {
            self.line(&task.call).tasks.push_back(task.id);
        }
    }

    pub(super) fn on_accepted(&mut self, id: Uuid, tasks: &Tasks, log: &mut Log, cx: &mut impl Context) {
        let Some(task) = unsent(id, tasks) else { return };
        if self.additions_until_pruning == 0 {
            self.prune(tasks);
        }
        self.additions_until_pruning -= 1;
        self.line(&task.call).tasks.push_back(id);
        self.reserve(&task.call, 0, tasks, log, cx);
    }

    pub(super) fn on_result(&mut self, now: Instant) {
        self.release_at = Some(now + IDLE_MAX);
    }

    /// Returns the end of the record that reserves the attempt's number, if there is one.
    pub(super) fn position(&self, attempt: Attempt) -> Option<LogPosition> {
        self.reserved.get(&attempt.task).copied().filter(|_| attempt.number == 1)
    }

    /// Reserves further ahead, because a task must wait for the log. The reservations thus grow until they cover the duration of an fsync.
    /// `run_us` is the function's mean run time.
    pub(super) fn on_wait(
        &mut self,
        call: &Call,
        run_us: Option<u64>,
        tasks: &Tasks,
        log: &mut Log,
        cx: &mut impl Context,
    ) {
        // Without a backlog, the task waits only because it is new.
        if self.lines.get(&line_key(call)).is_some_and(|line| !line.tasks.is_empty()) {
            let count = run_us.map_or(1, |run_us| (GROWTH_US / run_us.max(1)).clamp(1, GROWTH_MAX));
            self.reserve(call, count as usize, tasks, log, cx);
        }
    }

    /// Reserves `count` more tasks of the line of `call`, now or as soon as they are accepted.
    pub(super) fn reserve(
        &mut self,
        call: &Call,
        count: usize,
        tasks: &Tasks,
        log: &mut Log,
        cx: &mut impl Context,
    ) {
        if self.release_at.is_none() || !log.takes_records() {
            return;
        }
        let Some(line) = self.lines.get_mut(&line_key(call)) else { return };
        line.credit = RESERVED_MAX.min(line.credit + count);
        while line.credit > 0
            && self.reserved.len() < RESERVED_MAX
            && let Some(id) = line.tasks.pop_front()
        {
            if unsent(id, tasks).is_some_and(|task| task.not_before <= cx.wall_time().micros()) {
                log.append(&Record::Reserved { id }, None, cx);
                self.reserved.insert(id, log.end);
                line.credit -= 1;
            }
        }
    }

    /// Releases all reservations if that is due. Returns when to call this again.
    pub(super) fn poll(
        &mut self,
        is_shutting_down: bool,
        tasks: &Tasks,
        log: &mut Log,
        cx: &mut impl Context,
    ) -> Option<Instant> {
        if self.release_at.take_if(|at| is_shutting_down || *at <= cx.now()).is_some() {
            let mut reserved = Vec::from_iter(core::mem::take(&mut self.reserved));
            reserved.sort_unstable_by_key(|(_, position)| *position);
            for (id, _) in reserved.into_iter().rev() {
                // If the task was sent, its `Sent` record precedes this one.
                log.append(&Record::Unreserved { id }, None, cx);
                if let Some(task) = unsent(id, tasks) {
                    self.line(&task.call).tasks.push_front(id);
                }
            }
            self.lines.values_mut().for_each(|line| line.credit = 0);
        }
        self.release_at
    }

    fn line(&mut self, call: &Call) -> &mut Line {
        self.lines.entry(line_key(call)).or_default()
    }

    fn prune(&mut self, tasks: &Tasks) {
        let keeps_empty = self.lines.len() <= SPARE;
        self.lines.retain(|_, line| {
            line.tasks.retain(|id| unsent(*id, tasks).is_some());
            line.tasks.shrink_to_fit();
            keeps_empty || !line.tasks.is_empty()
        });
        self.additions_until_pruning =
            SPARE + self.lines.values().map(|line| line.tasks.len()).sum::<usize>();
    }
}

fn line_key(call: &Call) -> (Uuid, i8) {
    (call.function, call.options.priority)
}

/// Returns the task if it still waits for its first attempt.
fn unsent(id: Uuid, tasks: &Tasks) -> Option<&Task> {
    let (task, _) = tasks.find(id)?;
    (task.attempts == 0 && matches!(task.stage, Stage::Queued(_))).then_some(task)
}

/// The attempts that this core must not send to its workers yet, because their numbers are not durable. Each has a count, because a task
/// can be returned and leased again before the record of its first lease is durable.
#[derive(Debug, Default)]
pub(crate) struct UnloggedAttempts(BTreeMap<Attempt, u32>);

impl UnloggedAttempts {
    pub(crate) fn contains(&self, attempt: Attempt) -> bool {
        self.0.contains_key(&attempt)
    }

    pub(crate) fn add(&mut self, attempt: Attempt) {
        *self.0.entry(attempt).or_default() += 1;
    }

    pub(crate) fn on_logged(&mut self, attempt: Attempt) {
        if let Entry::Occupied(entry) = self.0.entry(attempt).and_modify(|count| *count -= 1)
            && *entry.get() == 0
        {
            entry.remove();
        }
    }
}
