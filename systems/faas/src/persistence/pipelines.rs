//! Pipelines: tasks that wait for the results of other tasks.
//!
//! A task's *inputs* are the tasks whose results it needs. They may belong to other cores. The task's core *watches* each input by sending
//! a message to the input's owner. When the input's result is durable, the owner sends it to the watching cores. A watched result is never
//! evicted. A core keeps watching an input until all of the input's dependent tasks on that core have durable results. A task that is
//! recovered after a crash therefore always finds its inputs. A core uses these messages even for its own tasks, so a failure propagates
//! along a chain of any length without recursion.
//!
//! Watches are not logged. After a restart, each core rebuilds them from its tasks, and no core evicts anything until
//! all cores have done so.

use super::Store;
use super::record::Record;
use crate::apps::FunctionKind;
use crate::data::{hashes, ids};
use crate::message::{ArchivedPipelineMessage, Message, PipelineMessage, SubmissionMessage, pack, unpack};
use crate::pickle::ErrorClass;
use crate::tasks::{Outcome, TaskOutput, TaskResult};
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Blob, Context, CoreId, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// If an input does not exist, its dependent tasks wait at least this long before they fail. An input can be missing after a crash, if a
/// request submitted tasks to several cores and only some of those cores logged them. Such a request was never acknowledged, so its client
/// normally submits it again, which creates the input.
const ABSENT_INPUT_WAIT: Duration = Duration::from_secs(600);

/// The maximum number of tasks that may end while eviction is postponed.
const POSTPONED_MAX: usize = 256;

/// The watches on the tasks that this core owns.
#[derive(Debug, Default)]
pub(super) struct Watches {
    by_task: BTreeMap<Uuid, Watch>,
    /// When to look for watched tasks that do not exist.
    check_at: Option<Instant>,
    /// The number of pipeline messages that this core has sent to itself and not received yet.
    in_flight: usize,
    /// The number of tasks that have ended while eviction was postponed.
    postponed: usize,
    pub(super) postpones_eviction: bool,
}

#[derive(Debug)]
struct Watch {
    cores: BTreeSet<CoreId>,
    /// When a core last asked for the task.
    since: Instant,
}

impl Watches {
    pub(super) fn contains(&self, id: Uuid) -> bool {
        self.by_task.contains_key(&id)
    }
}

impl Store {
    /// Queues a message, which is sent at the end of this event or soon after. Queued messages keep their order.
    pub(crate) fn send(&mut self, to: CoreId, message: Message, blob: Option<Blob>) {
        self.watches.in_flight += usize::from(to == self.core && matches!(message, Message::Pipeline(_)));
        self.data.outbox.push_back((Some(to), message, blob));
    }

    /// Removes old results. Returns when to call this again.
    ///
    /// Eviction waits while the end of a task may be about to release inputs. Those inputs are older than the results that would be
    /// evicted now, and evicting them may free enough space.
    pub(crate) fn expire_results(&mut self, cx: &mut impl Context) -> Option<Instant> {
        self.forget_old_keys(cx.clocks());
        let Watches { by_task, in_flight, postponed, postpones_eviction, .. } = &mut self.watches;
        let has_unused = self.tasks.inputs.has_unused();
        let is_settling =
            has_unused || *in_flight > 0 || (self.log.waiting() > 0 && self.log.takes_records());
        *postpones_eviction = is_settling && !by_task.is_empty() && *postponed < POSTPONED_MAX;
        if self.recovering_cores > 0 || *postpones_eviction {
            // A message or a flush of the log causes another event anyway.
            return has_unused.then(|| cx.now());
        }
        let mut count = 0;
        let until = self.tasks.expire(cx.now(), &self.config.limits, |id| {
            count += 1;
            self.log.append(&Record::Removed { id }, None, cx);
        });
        // A large eviction may be incomplete, so it is not postponed again.
        *postponed = if count < POSTPONED_MAX { 0 } else { count };
        until
    }

    /// Adds a reference to each input, and watches the inputs that are not known to have completed. `stage` identifies a submission that is
    /// waiting to learn whether the inputs exist. If it is given, each owner of a watched input replies with `InputsChecked`. Returns the
    /// number of those owners. Only an owner knows whether an input belongs to an application, so `is_for_app` asks about every input.
    pub(super) fn watch<'a>(
        &mut self,
        inputs: impl Iterator<Item = &'a Uuid>,
        stage: Option<(u16, u64)>,
        is_for_app: bool,
    ) -> usize {
        let unknown: BTreeSet<Uuid> =
            inputs.copied().filter(|id| self.tasks.acquire_input(*id) || is_for_app).collect();
        let by_owner = self.ownership.by_owner(unknown);
        let owners = by_owner.len();
        for (owner, tasks) in by_owner {
            self.send(owner, Message::Pipeline(PipelineMessage::Watch { tasks, stage, is_for_app }), None);
        }
        owners
    }

    /// Rebuilds the watches after recovery, and then announces that this core has recovered.
    pub(super) fn start_pipelines(&mut self, cx: &mut impl Context) {
        let mut dependents = Vec::new();
        for (task, state) in self.tasks.iter().filter(|(task, _)| !task.call.inputs().is_empty()) {
            if state.result().is_none_or(|result| result.outcome == Outcome::Dead) {
                dependents.extend(task.call.links.clone().map(|links| (task.id, links)));
            }
        }
        self.watch(dependents.iter().flat_map(|(_, links)| &links.inputs), None, false);
        for (id, links) in dependents {
            self.tasks.inputs.add_dependent(id, links);
            self.await_inputs(id, cx);
        }
        for core in cx.shard().all_cores() {
            self.send(core, Message::Pipeline(PipelineMessage::Recovered), None);
        }
    }

    /// Holds a queued task back until its inputs have completed, or fails the task if one of them has failed.
    pub(super) fn await_inputs(&mut self, id: Uuid, cx: &mut impl Context) {
        if let Some(failure) = self.tasks.inputs.failure(id).cloned() {
            self.fail_dependent(id, failure, cx);
        } else if self.tasks.inputs.is_waiting(id) {
            self.tasks.hold(id);
        }
    }

    fn fail_dependent(&mut self, id: Uuid, failure: TaskResult, cx: &mut impl Context) {
        let failure = TaskResult { at: cx.wall_time().micros(), ..failure };
        if self.tasks.end(id, failure.clone()).is_some() {
            self.log_end(id, cx);
            // Notify the watchers without waiting for this record to become durable. That is safe because the failure that caused this one
            // is already durable, and it saves an fsync for each task in a chain.
            self.send_to_watchers(id, &failure);
        }
    }

    pub(crate) fn on_pipeline_message(
        &mut self,
        from: CoreId,
        message: &ArchivedPipelineMessage,
        blob: Option<Blob>,
        cx: &mut impl Context,
    ) {
        self.watches.in_flight -= usize::from(from == self.core);
        match message {
            ArchivedPipelineMessage::Watch { tasks, stage, is_for_app } => {
                let tasks = tasks.iter().map(|id| id.to_native());
                let absent = tasks
                    .filter(|id| {
                        !self.add_watcher(Uuid(*id), from, cx.now())
                            || (*is_for_app && !self.is_app_task(Uuid(*id)))
                    })
                    .collect();
                if let Some(stage) = stage.as_ref() {
                    let message =
                        SubmissionMessage::InputsChecked { coordinator: stage.0.to_native(), absent };
                    self.send(from, Message::Submission { number: stage.1.to_native(), message }, None);
                }
            }
            ArchivedPipelineMessage::Unwatch { tasks } => {
                tasks.iter().for_each(|id| self.remove_watcher(Uuid(id.to_native()), from));
            }
            ArchivedPipelineMessage::Ended { task, cause, traceback, error, data, value } => {
                let [traceback, error] = [traceback, error].map(|text| text.as_str().into());
                let result = TaskResult {
                    outcome: if cause.is_some() { Outcome::Failed } else { Outcome::Completed },
                    value: unpack(value, blob),
                    at: 0,
                    output: TaskOutput { traceback, error, ..TaskOutput::default() },
                    data: ids(data),
                    cause: cause.as_ref().map(|id| Box::new(Uuid(id.to_native()))),
                };
                for id in self.tasks.resolve_input(Uuid(task.to_native()), &result) {
                    if result.outcome == Outcome::Completed {
                        self.tasks.end_hold(id, cx.clocks());
                    } else {
                        self.fail_dependent(id, result.clone(), cx);
                    }
                }
            }
            ArchivedPipelineMessage::Recovered => {
                self.recovering_cores = self.recovering_cores.saturating_sub(1);
            }
        }
    }

    /// Adds a watcher, and sends it the task's result if there is one. Returns whether the task exists.
    fn add_watcher(&mut self, id: Uuid, core: CoreId, now: Instant) -> bool {
        let watch = self.watches.by_task.entry(id).or_insert(Watch { cores: BTreeSet::new(), since: now });
        watch.cores.insert(core);
        watch.since = now;
        self.tasks.pin(id);
        if let Some(result) = self.result_for_dependents(id) {
            let (message, blob) = ended(id, &result);
            self.send(core, message, blob);
        }
        let exists = self.tasks.find(id).is_some();
        if !exists {
            self.watches.check_at.get_or_insert(now + ABSENT_INPUT_WAIT);
        }
        exists
    }

    fn is_app_task(&self, id: Uuid) -> bool {
        self.tasks.find(id).is_some_and(|(task, _)| FunctionKind::of(task.call.function) == FunctionKind::App)
    }

    fn remove_watcher(&mut self, id: Uuid, core: CoreId) {
        let Some(watch) = self.watches.by_task.get_mut(&id) else { return };
        watch.cores.remove(&core);
        if watch.cores.is_empty() {
            self.watches.by_task.remove(&id);
            self.tasks.unpin(id);
        }
    }

    fn result_for_dependents(&self, id: Uuid) -> Option<TaskResult> {
        let (task, state) = self.tasks.find(id)?;
        Some(state.result()?.for_dependents(id, self.functions.name(task.call.function)))
    }

    /// Sends a result that has become durable to the task's watchers.
    pub(super) fn publish_result(&mut self, id: Uuid) {
        self.watches.postponed += 1;
        if self.watches.contains(id)
            && let Some(result) = self.result_for_dependents(id)
        {
            self.tasks.pin(id);
            self.send_to_watchers(id, &result);
        }
    }

    fn send_to_watchers(&mut self, id: Uuid, result: &TaskResult) {
        for core in self.watches.by_task.get(&id).map(|watch| watch.cores.clone()).unwrap_or_default() {
            let (message, blob) = ended(id, result);
            self.send(core, message, blob);
        }
    }

    /// Runs after each event. Ends the watches that this core no longer needs, and fails the dependents of inputs that
    /// never arrived. Returns when to call this again.
    pub(crate) fn poll_pipelines(&mut self, cx: &impl Context) -> Option<Instant> {
        for (owner, tasks) in self.ownership.by_owner(self.tasks.take_unused_inputs()) {
            self.send(owner, Message::Pipeline(PipelineMessage::Unwatch { tasks }), None);
        }
        if self.watches.check_at.take_if(|at| *at <= cx.now()).is_some() {
            let absent = self.watches.by_task.iter().filter(|(id, _)| self.tasks.find(**id).is_none());
            for (id, since) in absent.map(|(id, watch)| (*id, watch.since)).collect::<Vec<_>>() {
                if since + ABSENT_INPUT_WAIT > cx.now() {
                    self.watches.check_at = Some(cx.now() + ABSENT_INPUT_WAIT);
                    continue;
                }
                let error = format!("input task {id} does not exist, because its submission was interrupted");
                let failure = self.failure(Outcome::Failed, ErrorClass::Runtime, &error, cx);
                self.send_to_watchers(id, &TaskResult { cause: Some(Box::new(id)), ..failure });
            }
        }
        self.watches.check_at
    }
}

/// Builds the message that carries a result to a watcher, and the message's blob.
fn ended(id: Uuid, result: &TaskResult) -> (Message, Option<Blob>) {
    let (value, blob) = pack(&result.value);
    let message = PipelineMessage::Ended {
        task: id.0,
        cause: result.cause.as_ref().map(|cause| cause.0),
        traceback: result.output.traceback.to_string(),
        error: result.output.error.to_string(),
        data: hashes(&result.data),
        value,
    };
    (Message::Pipeline(message), blob)
}
