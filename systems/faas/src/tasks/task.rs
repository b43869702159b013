//! One task: a call of a function, from its acceptance to its end.

use super::links::{Links, Membership, TaskInput};
use crate::data::{self, DataId};
pub(crate) use crate::message::CallOptions;
use crate::message::{ArchivedMessage, ArchivedPackedCall, Message, PackedCall, Rank, pack, unpack};
use crate::uuid::Uuid;
use machine::id::Key;
use machine::{Blob, ConnId, CoreId};
use std::sync::Arc;

/// A function call that a client has submitted.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub function: Uuid,
    /// The pickled arguments, as the client sent them.
    pub payload: Blob,
    /// The call's timeout, in milliseconds.
    pub timeout_ms: u32,
    pub options: CallOptions,
    /// The large data that the arguments refer to.
    pub data: Arc<[DataId]>,
    pub links: Option<Arc<Links>>,
}

/// A call, and the task ID that the client has chosen for it, if any.
#[derive(Clone, Debug)]
pub(crate) struct Submission {
    pub id: Option<Uuid>,
    pub call: Call,
}

impl Call {
    pub(crate) fn inputs(&self) -> &[Uuid] {
        self.links.as_ref().map_or(&[], |links| &links.inputs)
    }

    /// Whether the call takes the results of other tasks as arguments. These *inputs* are task IDs at first, and are replaced with the
    /// results when the task is leased.
    pub(crate) fn has_inputs(&self) -> bool {
        !self.inputs().is_empty() || !self.values().is_empty()
    }

    pub(crate) fn group(&self) -> Option<&Membership> {
        self.links.as_ref()?.group.as_ref()
    }

    fn values(&self) -> &[TaskInput] {
        self.links.as_ref().map_or(&[], |links| &links.values)
    }

    /// Prepares the call for a worker, by replacing its links with the results of its inputs.
    pub(crate) fn with_values(self, values: Vec<TaskInput>) -> Self {
        Self { links: (!values.is_empty()).then(|| Arc::new(Links { values, ..Links::default() })), ..self }
    }

    /// Returns the size of the call in bytes, as counted towards the memory limits.
    pub(crate) fn bytes(&self) -> usize {
        self.payload.len() + size_of_val(&*self.data) + self.inputs().len() * INPUT_BYTES
    }

    /// Converts the call to its form in messages between cores, and returns the message's blob.
    pub(crate) fn pack(&self) -> (PackedCall, Option<Blob>) {
        let values = self.values().iter();
        let (payload, blob) = if self.values().is_empty() {
            pack(&self.payload)
        } else {
            let parts = core::iter::once(&*self.payload).chain(values.clone().map(|input| &*input.value));
            pack(&Blob::from(parts.collect::<Vec<_>>().concat()))
        };
        let call = PackedCall {
            function: self.function.0,
            timeout_ms: self.timeout_ms,
            options: self.options,
            data: data::hashes(&self.data),
            links: self.links.as_deref().map(Links::to_bytes).unwrap_or_default(),
            values: values.map(|input| (input.value.len() as u32, data::hashes(&input.data))).collect(),
            payload,
        };
        (call, blob)
    }

    /// Reverses `pack`.
    pub(crate) fn unpack(call: &ArchivedPackedCall, blob: Option<Blob>) -> Self {
        let mut payload = unpack(&call.payload, blob);
        let mut values = Vec::with_capacity(call.values.len());
        for input in call.values.iter().rev() {
            let start = payload.len() - input.0.to_native() as usize;
            values.push(TaskInput { value: payload.slice(start..payload.len()), data: data::ids(&input.1) });
            payload = payload.slice(0..start);
        }
        values.reverse();
        Self {
            function: Uuid(call.function.to_native()),
            payload,
            timeout_ms: call.timeout_ms.to_native(),
            options: CallOptions::from(&call.options),
            data: data::ids(&call.data),
            links: Links::from_bytes(&call.links).ok().map(|links| Arc::new(Links { values, ..links })),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Task {
    pub id: Uuid,
    pub call: Call,
    /// The number of attempts that were started, including the one that a worker holds now.
    pub attempts: u32,
    pub last_attempt: LastAttempt,
    /// The state of the attempt before the latest. If a worker returns the latest attempt without starting it, `last_attempt` is reset to
    /// this value.
    pub previous_attempt: LastAttempt,
    /// The number of retries that were scheduled after exceptions.
    pub retried: u16,
    /// The earliest start time, in Unix microseconds, or 0 if the task is not delayed.
    pub not_before: u64,
    /// Until the task ends, the start of the error that has caused its latest retry.
    pub last_error: Option<Box<str>>,
    /// Whether a client has revoked the task while it was on a worker, or before its submission.
    pub is_revoked: bool,
    pub stage: Stage,
    /// The task's sequence number in `EndedTasks`, or 0 if it has not ended.
    pub end: u64,
    pub times: Times,
}

/// The approximate memory overhead of a task, in bytes, excluding its payload and result. It counts towards the limits. The
/// shared store counts the same sizes; see `shared_store/lua/tasks.lua`.
const TASK_BYTES: usize = 400;

/// Like `TASK_BYTES`, for each input of a task.
const INPUT_BYTES: usize = 200;

/// Like `TASK_BYTES`, for a result. This is the size of the fixed fields of a result in the shared store.
const RESULT_BYTES: usize = 32;

impl Task {
    /// Returns the size of the task in bytes, as counted towards the memory limits.
    pub(super) fn bytes(&self) -> usize {
        let result = match &self.stage {
            Stage::Queued(_) => 0,
            Stage::Ending(result) | Stage::Ended(result) => result.bytes(),
        };
        self.call.bytes() + result + TASK_BYTES
    }
}

/// A task's internal state.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    /// The task is in the queue under this key: ready, delayed, leased, or held back for an input or a permit.
    Queued(Key),
    /// The task has ended, but its result is not durable yet. Clients still see it as running.
    Ending(Box<TaskResult>),
    /// The task has ended.
    Ended(Box<TaskResult>),
}

/// A task's state as clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskState<'a> {
    /// The task is waiting for a slot, here or on a worker.
    Queued,
    /// The task is waiting for its start time, or for the backoff after an attempt.
    Delayed,
    /// The task is waiting for its inputs.
    Waiting,
    /// The task has started on a worker.
    Running,
    /// The task has ended.
    Ended(&'a TaskResult),
}

impl<'a> TaskState<'a> {
    pub(crate) fn result(self) -> Option<&'a TaskResult> {
        match self {
            Self::Ended(result) => Some(result),
            Self::Queued | Self::Delayed | Self::Waiting | Self::Running => None,
        }
    }

    pub(crate) fn name(self) -> StateName {
        match self {
            Self::Queued => StateName::Queued,
            Self::Delayed => StateName::Delayed,
            Self::Waiting => StateName::Waiting,
            Self::Running => StateName::Running,
            Self::Ended(result) => match result.outcome {
                Outcome::Completed => StateName::Completed,
                Outcome::Failed => StateName::Failed,
                Outcome::Cancelled => StateName::Cancelled,
                Outcome::Dead => StateName::Dead,
            },
        }
    }
}

/// A task's state or outcome, by which tasks are filtered and counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StateName {
    Queued,
    Delayed,
    Waiting,
    Running,
    Completed,
    Failed,
    Cancelled,
    Dead,
}

impl StateName {
    pub(crate) const ALL: [Self; 8] = [
        Self::Queued,
        Self::Delayed,
        Self::Waiting,
        Self::Running,
        Self::Completed,
        Self::Failed,
        Self::Cancelled,
        Self::Dead,
    ];

    /// Returns the state's bit in a set of states.
    pub(crate) fn bit(self) -> u8 {
        1 << self as u8
    }

    /// Returns the value of the field `state` in responses.
    pub(crate) fn word(self) -> &'static str {
        ["queued", "delayed", "waiting", "running", "completed", "failed", "cancelled", "dead"][self as usize]
    }
}

/// How a task ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TaskResult {
    pub outcome: Outcome,
    /// The pickled return value or exception.
    pub value: Blob,
    /// When the task ended, in Unix microseconds.
    pub at: u64,
    pub output: TaskOutput,
    /// The large data that the value refers to.
    pub data: Arc<[DataId]>,
    /// If the task failed because an input failed, this is the ID of the task in which the failure began. The ID is boxed to keep
    /// `TaskResult` small.
    pub cause: Option<Box<Uuid>>,
}

impl TaskResult {
    /// Converts this result, which belongs to the task `id`, to the form that the task's dependents receive. A failed result keeps its
    /// exception and traceback, and records in which task the failure began.
    pub(crate) fn for_dependents(&self, id: Uuid, function: &str) -> Self {
        let mut result = self.clone();
        result.output.output = Box::default();
        if self.outcome != Outcome::Completed && self.cause.is_none() {
            result.output.error =
                format!("input task {id} ({function}) failed: {}", self.output.error).into();
            result.outcome = Outcome::Failed;
            result.cause = Some(Box::new(id));
        }
        result
    }

    /// Whether a client may retry the task, which therefore keeps its arguments.
    ///
    /// A dead task also protects its function, inputs and large arguments from eviction. A failed task does not, because exceptions are
    /// common, and would fill the store until it refuses new tasks.
    pub(crate) fn allows_retry(&self) -> bool {
        matches!(self.outcome, Outcome::Dead | Outcome::Failed) && self.cause.is_none()
    }

    /// Returns the large arguments of `call` to which the ended task still holds references.
    pub(super) fn held_arguments<'a>(&self, call: &'a Call) -> &'a [DataId] {
        if self.outcome == Outcome::Dead { &call.data } else { &[] }
    }

    /// If the value is so large that it is stored separately, like other large data, returns the ID of that data. Such a result has an
    /// empty `value`, and the last ID in `data` identifies the value. An empty `value` cannot mean anything else, because a pickle is never
    /// empty.
    pub(crate) fn value_data(&self) -> Option<DataId> {
        self.data.last().copied().filter(|_| self.value.is_empty())
    }

    /// Returns the data that a client must fetch in addition to the value.
    pub(crate) fn referred_data(&self) -> &[DataId] {
        &self.data[..self.data.len() - usize::from(self.value_data().is_some())]
    }

    fn bytes(&self) -> usize {
        let TaskOutput { output, traceback, error } = &self.output;
        RESULT_BYTES
            + self.value.len()
            + size_of_val(self.referred_data())
            + output.len()
            + traceback.len()
            + error.len()
    }
}

/// A task's human-readable output. Any field may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TaskOutput {
    /// The beginning and end of the printed output.
    pub output: Box<str>,
    /// The traceback of the exception.
    pub traceback: Box<str>,
    /// The error message, such as `ValueError: no such colour`.
    pub error: Box<str>,
}

/// Whether a task succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The function returned a value.
    Completed = 0,
    /// The function raised an exception, or its process ended.
    Failed = 1,
    /// A client cancelled the task.
    Cancelled = 2,
    /// The task has used up its attempts.
    Dead = 3,
}

impl Outcome {
    /// Returns the encoding used in records and messages.
    pub(crate) fn to_byte(self) -> u8 {
        self as u8
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Completed, Self::Failed, Self::Cancelled, Self::Dead].get(usize::from(byte)).copied()
    }
}

/// A task's timestamps (since the Unix epoch) and durations, in microseconds. A field is 0 until its event happens.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Times {
    /// When the task was accepted.
    pub accepted: u64,
    /// When the task was last sent to a worker.
    pub sent: u64,
    /// When its result arrived.
    pub returned: u64,
    /// How long the task waited on the worker.
    pub queued_us: u64,
    /// How long the function ran.
    pub run_us: u64,
    /// How long its result took to become durable.
    pub stored_us: u64,
}

/// One attempt at a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Attempt {
    pub task: Uuid,
    /// Attempts are numbered from 1.
    pub number: u32,
}

/// The holder of a task's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseHolder {
    /// A worker that is connected to this core.
    Worker(ConnId),
    /// Another core, which has borrowed the task for one of its workers.
    Core(CoreId),
    /// A remote worker that is expected to reconnect and resume the task.
    Absent,
}

/// The component that stores a task's state and receives the outcome of each attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Core(CoreId),
    SharedStore,
}

/// The state of an unfinished task's latest attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastAttempt {
    /// The attempt has ended with a report, or the task has had no attempt.
    Reported,
    /// The attempt was sent to a worker.
    Sent,
    /// The attempt has been counted as lost, but its worker may still be running it.
    Lost,
}

/// A task under a lease, on its way to a worker.
#[derive(Clone, Debug)]
pub(crate) struct LeasedTask {
    pub attempt: Attempt,
    pub owner: Owner,
    pub rank: Rank,
    pub call: Call,
    /// See `Task::retried`.
    pub retried: u16,
}

impl LeasedTask {
    /// Returns the results of the task's inputs, in order.
    pub(crate) fn inputs(&self) -> &[TaskInput] {
        self.call.values()
    }
}

/// The result of one attempt, on its way to the owner of the task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AttemptResult {
    pub attempt: Attempt,
    pub outcome: Outcome,
    /// The pickled return value or exception.
    pub value: Blob,
    /// How long the task waited on the worker, in microseconds.
    pub queued_us: u64,
    /// How long the function ran, in microseconds.
    pub run_us: u64,
    pub output: TaskOutput,
    /// The large data that the value refers to.
    pub data: Arc<[DataId]>,
    /// The classes of the exception, for the function's `RetryFilter`, or a request for a retry. The list may be empty if the function
    /// has no filter.
    pub classes: Box<str>,
}

impl AttemptResult {
    /// Builds the message for the core that owns the task, and the message's blob.
    pub(crate) fn pack(&self) -> (Message, Option<Blob>) {
        let (value, blob) = pack(&self.value);
        let TaskOutput { output, traceback, error } = &self.output;
        let message = Message::AttemptResult {
            task: self.attempt.task.0,
            attempt: self.attempt.number,
            outcome: self.outcome.to_byte(),
            queued_us: self.queued_us,
            run_us: self.run_us,
            output: output.to_string(),
            traceback: traceback.to_string(),
            error: error.to_string(),
            classes: self.classes.to_string(),
            data: data::hashes(&self.data),
            value,
        };
        (message, blob)
    }

    /// Reverses `pack`. Returns `None` if the message is not a valid `AttemptResult`.
    pub(crate) fn unpack(message: &ArchivedMessage, blob: Option<Blob>) -> Option<Self> {
        let ArchivedMessage::AttemptResult {
            task,
            attempt,
            outcome,
            queued_us,
            run_us,
            output,
            traceback,
            error,
            classes,
            data,
            value,
        } = message
        else {
            return None;
        };
        Some(Self {
            attempt: Attempt { task: Uuid(task.to_native()), number: attempt.to_native() },
            outcome: Outcome::from_byte(*outcome)?,
            value: unpack(value, blob),
            queued_us: queued_us.to_native(),
            run_us: run_us.to_native(),
            output: TaskOutput {
                output: output.as_str().into(),
                traceback: traceback.as_str().into(),
                error: error.as_str().into(),
            },
            data: data::ids(data),
            classes: classes.as_str().into(),
        })
    }
}
