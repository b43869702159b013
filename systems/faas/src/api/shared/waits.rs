//! Long polls on the shared store. Each waiting request is a `Wait`. It reads its tasks from the store once at the start, again after each
//! notice about one of the tasks, and a last time at its deadline. A wait is registered for notices before its first read, so it misses
//! none.
//!
//! A *notice* is a message that the store publishes, for example when a task has ended or has new output.

use crate::api::{output, responses};
use crate::config::Config;
use crate::message::{OutputQuery, Response};
use crate::shared_store::{Operation, Output, Reply, SharedStore, StoredTask, Ticket, Unavailable};
use crate::tasks::TaskState;
use crate::uuid::Uuid;
use machine::{Instant, TimerId, Timers};
use std::collections::{BTreeMap, BTreeSet};
use web::RequestId;

/// The maximum number of reads in flight. A limit is needed because any number of clients may wait for the same large result, and each of
/// them reads its own copy.
const READS_MAX: usize = 64;

/// The event that a client waits for.
#[derive(Debug)]
pub(super) enum Subject {
    Result { id: Uuid, is_raw: bool },
    Output(Uuid, OutputQuery),
    Results { tasks: Vec<Uuid>, inline_max: Option<u64> },
}

/// Whether a response is worth sending before the deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    News,
    /// The task is running, so the client keeps waiting even during shutdown.
    Running,
    None,
}

impl Subject {
    fn tasks(&self) -> &[Uuid] {
        match self {
            Self::Result { id, .. } | Self::Output(id, _) => core::slice::from_ref(id),
            Self::Results { tasks, .. } => tasks,
        }
    }

    fn read(&self, changed: &[Uuid]) -> Operation {
        match self {
            Self::Result { id, .. } => Operation::results(&[*id], true, None),
            Self::Output(id, query) => Operation::output(*id, query.attempt, query.offset),
            Self::Results { inline_max, .. } => Operation::results(changed, false, *inline_max),
        }
    }

    fn response(&self, mut reply: Reply, config: &Config) -> (Response, Progress) {
        match self {
            Self::Result { is_raw, .. } => result(&StoredTask::read(&mut reply.list()), *is_raw, config),
            Self::Output(id, query) => live_output(*id, *query, &reply.into(), config),
            Self::Results { .. } => results(reply, config),
        }
    }
}

fn result(task: &StoredTask, is_raw: bool, config: &Config) -> (Response, Progress) {
    let Some(state) = task.state() else {
        return (responses::unknown_task(&config.compatibility, task.id), Progress::News);
    };
    let (value, progress): (&[u8], _) = match state {
        TaskState::Ended(result) => (&result.value, Progress::News),
        TaskState::Running => (&[], Progress::Running),
        TaskState::Queued | TaskState::Delayed | TaskState::Waiting => (&[], Progress::None),
    };
    (responses::result(&config.compatibility, task.id, state, value, is_raw), progress)
}

fn live_output(id: Uuid, query: OutputQuery, found: &Output, config: &Config) -> (Response, Progress) {
    let (response, has_news) = match found.task.state() {
        Some(state) => {
            output::response(&config.compatibility, query, state, found.attempts, found.window.as_ref())
        }
        None => (responses::unknown_task(&config.compatibility, id), true),
    };
    (response, if has_news { Progress::News } else { Progress::None })
}

fn results(reply: Reply, config: &Config) -> (Response, Progress) {
    let mut body = b"{\"results\":[".to_vec();
    let mut progress = Progress::None;
    for mut row in reply.each(Reply::list) {
        body.extend((progress == Progress::News).then_some(b','));
        progress = Progress::News;
        let task = StoredTask::read(&mut row);
        let is_deferred = row.number() == 1;
        match task.state() {
            Some(TaskState::Ended(result)) if is_deferred => {
                responses::write_deferred(&config.compatibility, task.id, &result.output.output, &mut body);
            }
            Some(state @ TaskState::Ended(result)) => {
                responses::write_result(&config.compatibility, task.id, state, &result.value, &mut body);
            }
            Some(_) | None => responses::write_unknown(task.id, &mut body),
        }
    }
    body.extend_from_slice(b"]}");
    (responses::ok(body), progress)
}

#[derive(Debug)]
struct Wait {
    request: RequestId,
    subject: Subject,
    deadline: Instant,
    /// The tasks that may have changed since the latest read began, or `None` for all of them.
    changed: Option<BTreeSet<Uuid>>,
    is_reading: bool,
}

/// The waits, each identified by a sequence number.
#[derive(Debug, Default)]
pub(super) struct Waits {
    waits: BTreeMap<u64, Wait>,
    by_task: BTreeSet<(Uuid, u64)>,
    deadlines: Timers,
    /// The waits that need a read.
    woken: BTreeSet<u64>,
    /// For each read in flight, the number of its wait, and whether this is that wait's last read.
    reads: BTreeMap<Ticket, (u64, bool)>,
    last_number: u64,
    /// During shutdown, the deadline of all waits.
    answer_by: Option<Instant>,
}

impl Waits {
    pub(super) fn len(&self) -> usize {
        self.waits.len()
    }

    pub(super) fn add(&mut self, request: RequestId, subject: Subject, deadline: Instant) {
        self.last_number += 1;
        let number = self.last_number;
        let deadline = deadline.min(self.answer_by.unwrap_or(deadline));
        self.by_task.extend(subject.tasks().iter().map(|task| (*task, number)));
        self.deadlines.set(TimerId(number), Some(deadline));
        self.waits.insert(number, Wait { request, subject, deadline, changed: None, is_reading: false });
        self.woken.insert(number);
    }

    pub(super) fn wake(&mut self, tasks: &[Uuid], is_affected: fn(&Subject) -> bool) {
        for (task, number) in tasks.iter().flat_map(|task| self.by_task.range((*task, 0)..=(*task, u64::MAX)))
        {
            if let Some(Wait { changed: Some(changed), subject, .. }) = self.waits.get_mut(number)
                && is_affected(subject)
            {
                changed.insert(*task);
                self.woken.insert(*number);
            }
        }
    }

    pub(super) fn wake_all(&mut self) {
        self.waits.values_mut().for_each(|wait| wait.changed = None);
        self.woken.extend(self.waits.keys());
    }

    pub(super) fn on_shutdown(&mut self, answer_by: Instant) {
        self.answer_by = Some(answer_by);
        for (number, wait) in &mut self.waits {
            wait.deadline = wait.deadline.min(answer_by);
            self.deadlines.set(TimerId(*number), Some(wait.deadline));
        }
        self.wake_all();
    }

    /// Begins the reads that are due. Returns the next deadline.
    pub(super) fn poll(&mut self, store: &mut SharedStore, now: Instant) -> Option<Instant> {
        while let Some(TimerId(number)) = self.deadlines.due(now) {
            self.waits.entry(number).and_modify(|wait| wait.changed = None);
            self.woken.insert(number);
        }
        while self.reads.len() < READS_MAX
            && let Some(number) = self.woken.pop_first()
        {
            let Some(wait) = self.waits.get_mut(&number).filter(|wait| !wait.is_reading) else { continue };
            let changed = wait.changed.replace(BTreeSet::new()).map(Vec::from_iter);
            let read = wait.subject.read(changed.as_deref().unwrap_or(wait.subject.tasks()));
            wait.is_reading = true;
            self.reads.insert(store.run(read), (number, wait.deadline <= now));
        }
        self.deadlines.earliest()
    }

    /// Handles the answer to a read. Returns the response if the wait is over.
    pub(super) fn on_answer(
        &mut self,
        ticket: Ticket,
        answer: Result<Reply, Unavailable>,
        config: &Config,
    ) -> Option<(RequestId, Response)> {
        let (number, is_last) = self.reads.remove(&ticket)?;
        let wait = self.waits.get_mut(&number)?;
        let (response, progress) = answer
            .map_or_else(|why| (why.into(), Progress::News), |reply| wait.subject.response(reply, config));
        let is_over = match progress {
            Progress::News => true,
            Progress::Running => is_last,
            Progress::None => is_last || self.answer_by.is_some(),
        };
        if !is_over {
            wait.is_reading = false;
            if wait.changed.as_ref().is_none_or(|changed| !changed.is_empty()) {
                self.woken.insert(number);
            }
            return None;
        }
        let wait = self.waits.remove(&number)?;
        self.deadlines.set(TimerId(number), None);
        for task in wait.subject.tasks() {
            self.by_task.remove(&(*task, number));
        }
        Some((wait.request, response))
    }
}
