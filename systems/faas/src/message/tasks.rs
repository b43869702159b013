//! The messages with which cores coordinate submissions, pipelines and concurrency limits.
//!
//! A *submission* is a request to create tasks. The core that receives it is the *coordinator*. The calls whose tasks belong to the same
//! core form a *part*, which the coordinator sends to that owner. The owner *stages* the part: it holds the part until the coordinator's
//! decision arrives. In a *pipeline*, a task takes the results of other tasks as *inputs*. A task under a concurrency or rate limit needs a
//! *permit* to run.

use super::{PackedCall, Response};
use rkyv::{Archive, Serialize};

/// A step of a submission. See `api/submissions.rs`.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum SubmissionMessage {
    /// Calls that the receiver owns. The blob is the payload of the last call.
    Part { calls: Vec<PackedPartCall>, is_last: bool, is_whole: bool },
    /// The reply to a `Watch` that was sent to check the inputs of a staged part. `absent` lists the watched tasks that do not exist.
    InputsChecked { coordinator: u16, absent: Vec<u128> },
    /// An owner's reply to a `Part`, or to a `Decision` that accepts the part.
    Verdict(Verdict),
    /// The receiver must accept or discard its staged part.
    Decision { is_accepted: bool },
}

/// A `PartCall` in a message.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct PackedPartCall {
    pub id: u128,
    pub call: PackedCall,
    pub required: Vec<u128>,
}

/// Whether an owner accepts its part of a submission.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Accepted,
    /// Like `Accepted`, from an owner whose queue is more than half full.
    Crowded,
    Refused {
        status: u16,
        body: Vec<u8>,
    },
    MissingData(Vec<[u8; 32]>),
    MissingInputs(Vec<u128>),
}

impl From<Response> for Verdict {
    fn from(Response { status, body }: Response) -> Self {
        Self::Refused { status, body }
    }
}

/// A message about the inputs of tasks. See `persistence/pipelines.rs`.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum PipelineMessage {
    /// The sender needs the results of these tasks. If `stage` is set, the receiver must reply with `InputsChecked`. `stage` holds the
    /// coordinator and the number of the submission that waits for that reply. With `is_for_app`, the reply counts a sandboxed task as
    /// absent.
    Watch { tasks: Vec<u128>, stage: Option<(u16, u64)>, is_for_app: bool },
    /// The sender no longer needs the results of these tasks.
    Unwatch { tasks: Vec<u128> },
    /// The result of a watched task. If the task did not complete, `cause` is the task in which the failure began.
    Ended {
        task: u128,
        cause: Option<u128>,
        traceback: String,
        error: String,
        data: Vec<[u8; 32]>,
        value: Vec<u8>,
    },
    /// The sender has finished its recovery. For the tasks that it recovered, it has sent all `Watch` messages and taken all permits.
    Recovered,
}

/// A message about a task's permit. See `persistence/permits.rs`.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum PermitMessage {
    /// The task waits for a permit.
    Request { limit: u32, interval_us: u64, route: u64, priority: i8, accepted: u64, number: u64 },
    /// The reply to the `Request` with this number.
    Grant { number: u64 },
    /// The task has its permit, but no worker has room for it.
    Stalled,
    /// Asks for the permit of the `Request` with this number back. The reply is `Yielded`, unless the task has been leased.
    Recall { number: u64 },
    /// The task has given up its permit, and waits for another.
    Yielded,
    /// The task is already running, and counts towards the limit.
    Take,
    /// Like `Take`, for a resumed attempt that had lost its permit. If the concurrency limit has been reached, the reply is `Revoke`.
    Retake { limit: u32, number: u64 },
    /// The attempt of the `Retake` with this number must stop.
    Revoke { number: u64 },
    /// The task has got a slot.
    Started { has_rate_limit: bool },
    /// Like `Release`, for a task that its worker has not run after all.
    Returned,
    /// The task no longer holds or wants a permit.
    Release,
}
