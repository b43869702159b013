//! One task: a call of a function, from its acceptance to its end.

use crate::data::{self, DataId};
pub(crate) use crate::message::CallOptions;
use crate::message::{ArchivedMessage, ArchivedPackedCall, Message, PackedCall, pack, unpack};
use crate::uuid::Uuid;
use machine::id::Key;
use machine::{Blob, ConnId, CoreId};
use std::sync::Arc;

/// What a client asks to be run.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub function: Uuid,
    /// The pickled arguments, as the client sent them.
    pub payload: Blob,
    /// How long it may run, in milliseconds.
    pub timeout_ms: u32,
    pub options: CallOptions,
    /// What its arguments refer to.
    pub data: Arc<[DataId]>,
}

impl Call {
    /// The call as it travels between cores, and the message's blob.
    pub(crate) fn pack(&self) -> (PackedCall, Option<Blob>) {
        let (payload, blob) = pack(&self.payload);
        let (function, data) = (self.function.0, data::hashes(&self.data));
        (PackedCall { function, timeout_ms: self.timeout_ms, options: self.options, data, payload }, blob)
    }

    /// The same call on arrival.
    pub(crate) fn unpack(call: &ArchivedPackedCall, blob: Option<Blob>) -> Self {
        Self {
            function: Uuid(call.function.to_native()),
            payload: unpack(&call.payload, blob),
            timeout_ms: call.timeout_ms.to_native(),
            options: CallOptions::from(&call.options),
            data: data::ids(&call.data),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Task {
    pub id: Uuid,
    pub call: Call,
    /// How often it was started, including the attempt that a worker holds now.
    pub attempts: u32,
    /// How often it was to be run again because it had raised.
    pub retried: u16,
    /// It is not run before, in microseconds since 1970; 0 where it does not wait for a time.
    pub not_before: u64,
    pub stage: Stage,
    /// The number of its end; 0 before.
    pub end: u64,
    pub times: Times,
}

/// What a task costs beside its payload and result, in bytes: a rough measurement, for limits on bytes.
const TASK_BYTES: usize = 400;

impl Task {
    /// Bytes that it takes.
    pub(super) fn bytes(&self) -> usize {
        let result = match &self.stage {
            Stage::Queued(_) => 0,
            Stage::Ending(result) | Stage::Ended(result) => result.bytes(),
        };
        self.call.payload.len() + result + TASK_BYTES
    }
}

/// How far a task is.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    /// It is in the queue under this key: ready, delayed, leased or dead.
    Queued(Key),
    /// It has ended, but that is not durable yet: to everybody else it still runs.
    Ending(Box<TaskResult>),
    /// It has ended.
    Ended(Box<TaskResult>),
}

/// How far a task is, as others see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskState<'a> {
    /// It waits for a worker.
    Queued,
    /// It waits for its time, or for the end of the pause after an attempt.
    Delayed,
    /// A worker has it.
    Running,
    /// It has ended.
    Ended(&'a TaskResult),
}

/// How a task ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TaskResult {
    pub outcome: Outcome,
    /// What it returned or raised, pickled.
    pub value: Blob,
    /// When, in microseconds since 1970.
    pub at: u64,
    pub output: TaskOutput,
    /// What the value refers to.
    pub data: Arc<[DataId]>,
}

impl TaskResult {
    /// The data that holds a large value. It is named last, and the value here is empty, which no pickle is.
    pub(crate) fn value_data(&self) -> Option<DataId> {
        self.data.last().copied().filter(|_| self.value.is_empty())
    }

    /// The data that a client needs beside the value.
    pub(crate) fn referred_data(&self) -> &[DataId] {
        &self.data[..self.data.len() - usize::from(self.value_data().is_some())]
    }

    fn bytes(&self) -> usize {
        let TaskOutput { output, traceback, error } = &self.output;
        self.value.len() + output.len() + traceback.len() + error.len()
    }
}

/// What a task left for people; each is empty where there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TaskOutput {
    /// What it printed: head and tail.
    pub output: Box<str>,
    /// Where it raised.
    pub traceback: Box<str>,
    /// Why it failed, in one sentence: `ValueError: no such colour`.
    pub error: Box<str>,
}

/// Whether a task succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It returned something.
    Completed = 0,
    /// It raised something, or its process ended.
    Failed = 1,
    /// A client cancelled it.
    Cancelled = 2,
    /// Its attempts were used up. A client can have it tried again.
    Dead = 3,
}

impl Outcome {
    /// The byte for it in records and messages.
    pub(crate) fn to_byte(self) -> u8 {
        self as u8
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Completed, Self::Failed, Self::Cancelled, Self::Dead].get(usize::from(byte)).copied()
    }
}

/// When a task got how far, in microseconds; 0 for what has not happened yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Times {
    /// It was accepted, since 1970.
    pub accepted: u64,
    /// It was last sent to a worker, since 1970.
    pub sent: u64,
    /// Its result arrived, since 1970.
    pub returned: u64,
    /// How long it waited on the worker.
    pub queued_us: u64,
    /// How long it ran.
    pub run_us: u64,
    /// How long its result took to become durable.
    pub stored_us: u64,
}

/// One attempt at a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Attempt {
    pub task: Uuid,
    /// From 1.
    pub number: u32,
}

/// Who has the lease of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseHolder {
    /// A worker that is connected to this core.
    Worker(ConnId),
    /// Another core, for one of its workers.
    Core(CoreId),
}

/// A task under a lease, on its way to a worker.
#[derive(Clone, Debug)]
pub(crate) struct LeasedTask {
    pub attempt: Attempt,
    pub owner: CoreId,
    pub call: Call,
}

/// The result of one attempt, on its way to the owner of the task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AttemptResult {
    pub attempt: Attempt,
    pub outcome: Outcome,
    /// What it returned or raised, pickled.
    pub value: Blob,
    /// How long it waited on the worker, in microseconds.
    pub queued_us: u64,
    /// How long it ran, in microseconds.
    pub run_us: u64,
    pub output: TaskOutput,
    /// What the value refers to.
    pub data: Arc<[DataId]>,
}

impl AttemptResult {
    /// The result for the core that owns the task, and the message's blob.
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
            data: data::hashes(&self.data),
            value,
        };
        (message, blob)
    }

    /// The same result on arrival; none of a message that is something else.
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
        })
    }
}
