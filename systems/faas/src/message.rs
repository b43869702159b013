//! Messages between the cores of the service.
//!
//! A forwarded client request carries a [`Requester`], which identifies where the response must go. The core that answers therefore needs
//! no table of requests. Small code, arguments and results are sent inline, and large ones as the message's blob. In this file, *data*
//! means a large part of an argument or result, which is stored separately under its SHA-256 hash.

mod ranks;
mod tasks;

pub(crate) use ranks::{NextRank, Rank};
pub(crate) use tasks::{
    ArchivedPackedPartCall, ArchivedPermitMessage, ArchivedPipelineMessage, ArchivedSubmissionMessage,
    ArchivedVerdict, PackedPartCall, PermitMessage, PipelineMessage, SubmissionMessage, Verdict,
};

use machine::blob::BLOB_MIN;
use machine::{Blob, Context};
use rkyv::vec::ArchivedVec;
use rkyv::{Archive, Serialize};
use web::RequestId;

/// The runtime's context, specialized to this service's messages.
pub trait Cx: Context<Message = Message> {}

impl<C: Context<Message = Message>> Cx for C {}

/// A message from one core to another.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A client's request about a task that the receiver owns.
    TaskRequest { requester: Requester, request: TaskRequest, task: u128 },
    /// A client's request to retry a task. It visits the owners of the `unchecked` inputs, and then returns to the task's owner.
    Retry { requester: Requester, task: u128, unchecked: Vec<u128> },
    /// A call with an idempotency key that the receiver owns. The client waits up to `wait_ms` for the result.
    Execute { requester: Requester, id: Option<u128>, call: PackedCall, wait_ms: u64, key: Vec<u8> },
    /// A batch request whose idempotency key the receiver owns. `body` is the request's unparsed body.
    ExecuteBatch { requester: Requester, key: Vec<u8>, body: Vec<u8> },
    /// A message about a submission, which is a client's request to create tasks. `number` identifies the submission on the core that
    /// coordinates it.
    Submission { number: u64, message: SubmissionMessage },
    /// A request about schedules, for the core that stores them. `command` is a `schedules::Command` as JSON.
    ScheduleCommand { requester: Requester, command: String },
    /// A message about tasks whose results other tasks take as inputs.
    Pipeline(PipelineMessage),
    /// A message about a task's permit to run under a limit. `name` is the `limit_key` of the task's function.
    Permit { name: u64, task: u128, message: PermitMessage },
    /// The response to an HTTP request that arrived on the receiving core, which sends it on to the client.
    Response { requester: Requester, status: u16, body: Vec<u8> },
    /// Announces a newly registered function. The receiver replies with `FunctionAdded`.
    AddFunction {
        id: u128,
        name: String,
        qualified_name: String,
        python: String,
        settings: Vec<u8>,
        code: Vec<u8>,
    },
    /// Confirms an `AddFunction`.
    FunctionAdded { id: u128 },
    /// The sender proposes to evict these functions. None of them has been used on the sending core after the time
    /// `used`. See `persistence/functions.rs`.
    RetireFunctions { functions: Vec<u128>, used: u64 },
    /// The reply to `RetireFunctions`: the proposed functions that the sender still needs.
    FunctionsNeeded { functions: Vec<u128> },
    /// The outcome of `RetireFunctions`.
    RemoveFunctions { removed: Vec<u128>, kept: Vec<u128> },
    /// A client has repeated the registration of a function that the receiver owns.
    RegisterAgain { requester: Requester, id: u128 },
    /// The sender's workers have room for `tasks` tasks. `kinds` describes the workers that have room.
    Room { tasks: u32, kinds: Vec<WorkerKind> },
    /// A message that only concerns the dispatchers, which assign tasks to each core's workers.
    Dispatch(DispatchMessage),
    /// The sender has received a termination signal, or its reason for delaying the shutdown has changed.
    StopDelay(StopDelay),
    /// Lends one of the sender's tasks to the receiver's workers.
    LendTask { task: u128, attempt: u32, rank: Rank, retried: u16, call: PackedCall },
    /// Returns an unstarted borrowed task to its owner, because the sender's workers have no room for it.
    ReturnTask { task: u128, attempt: u32 },
    /// The result of a task that the receiver lent to the sender.
    AttemptResult {
        task: u128,
        attempt: u32,
        outcome: u8,
        queued_us: u64,
        run_us: u64,
        output: String,
        traceback: String,
        error: String,
        classes: String,
        data: Vec<[u8; 32]>,
        value: Vec<u8>,
    },
    /// The receiver lent this task to the sender, and the worker or process that had the task was lost.
    AttemptLost { task: u128, attempt: u32, reason: String },
    /// The sender lent this task to the receiver, and a client has since cancelled it.
    CancelAttempt { task: u128, attempt: u32 },
    /// Sends new data to core 0, or durable data from core 0 to another core. The blob holds the bytes. Empty data has
    /// no blob.
    AddData { id: [u8; 32] },
    /// Data that was uploaded to the receiving core is now durable.
    DataAdded { id: [u8; 32] },
    /// The disk is full. Data that was uploaded to the receiving core will be stored once there is space.
    DataStalled { id: [u8; 32] },
    /// The sender's tasks and results have changed how they use this data. `need` is an encoded `DataNeed`.
    UseData { id: [u8; 32], need: u8 },
    /// The data limit is exceeded, so the receiver must evict the results that refer to this data.
    ExpireData { id: [u8; 32] },
    /// The data is unreferenced and has been removed.
    RemoveData { id: [u8; 32], has_file: bool },
    /// Confirms a `RemoveData` that had `has_file` set. Core 0 deletes the file once every core has confirmed.
    FileReleased { id: [u8; 32] },
    /// The data has moved from memory to a file.
    DataInFile { id: [u8; 32], length: u64 },
    /// The data's file is missing or corrupt.
    DataLost { id: [u8; 32] },
    /// Asks core 0 for the bytes of the data.
    LoadData { id: [u8; 32] },
    /// The reply to `LoadData`: either an error, or the bytes as the blob. Empty data has no blob.
    DataLoaded { id: [u8; 32], error: Option<String> },
    /// One of the receiver's tasks has a result whose data cannot be stored, because the disk is full.
    ResultStalled { task: u128 },
    /// Lists the kinds of workers that are connected to the sender.
    Workers { kinds: Vec<WorkerKind> },
    /// Asks for the results of these tasks, which the receiver owns. See `api/many_results.rs`.
    Results { number: u64, bytes_max: u64, inline_max: Option<u64>, tasks: Vec<u128> },
    /// The reply to `Results`. `results` holds comma-separated JSON objects. `is_stalled` means that a result cannot be
    /// stored because the disk is full.
    ResultsPart { number: u64, is_stalled: bool, results: Vec<u8> },
    /// Ends a `Results` request. `is_used` is true if the client's response included the receiver's part.
    ResultsEnd { number: u64, is_used: bool },
    /// Cancels these tasks, which the receiver owns. The reply is a `QueryPart`.
    CancelTasks { number: u64, cancellation: Cancellation, tasks: Vec<u128> },
    /// A query to all cores. See `api/broadcast_query.rs`.
    Query { number: u64, topic: u8 },
    /// Asks for the receiver's tasks that match the filter. The reply is a `QueryPart`.
    ListTasks { number: u64, filter: TaskFilter },
    /// Asks for the receiver's part of one group, or of all groups. See `api/groups.rs`.
    QueryGroups { number: u64, name: Option<String>, members_max: u64 },
    /// The reply to `QueryGroups`.
    GroupParts { number: u64, parts: Vec<GroupPart> },
    /// Asks for the numbers of the receiver's tasks by function name and state. The reply is a `GroupParts`.
    QueryNames { number: u64 },
    /// The sender's part of the summary that core 0 logs. See `summary.rs`.
    SummaryPart { unserved: Vec<(String, u64)>, evicted: u64 },
    /// Removes the receiver's tasks from a group. The reply is a `QueryPart`.
    ForgetGroup { number: u64, name: String },
    /// The sender's part of the reply to a query. `text` holds the formatted items, and `count` is the number of tasks
    /// that matched or were cancelled.
    QueryPart { number: u64, count: u64, text: String },
}

/// A message between the dispatchers of two cores.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum DispatchMessage {
    /// A worker has registered at the sender, so any connection that the receiver has with this worker is dead.
    WorkerJoined { worker: u128 },
    /// A worker of the sender asks to continue these attempts of the receiver's tasks.
    Resume { attempts: Vec<(u128, u32)> },
    /// The reply to `Resume`. For each attempt, the flag is true if the worker may continue it.
    Resumed { answers: Vec<(u128, u32, bool)> },
    /// A worker has disconnected from the sender while it held this attempt of the receiver's task. The worker is expected to reconnect.
    Detached { task: u128, attempt: u32 },
    /// A lost worker of the sender had prefetched this attempt of the receiver's task, and may have started it.
    Abandoned { task: u128, attempt: u32 },
    /// The sender is about to lend this attempt, which no worker may receive until `Logged` arrives.
    Unlogged { task: u128, attempt: u32 },
    /// The number of the attempt is durable.
    Logged { task: u128, attempt: u32 },
    /// Asks for a `ResultsStored` once all results that the sender has delivered so far are durable.
    ConfirmResults,
    /// The reply to `ConfirmResults`.
    ResultsStored,
    /// The sender offers room to the receiver, although the sender has tasks of its own. The receiver may lend up to `tasks` tasks whose
    /// rank is at least `rank_min`.
    Offer { tasks: u32, kinds: Vec<WorkerKind>, rank_min: Rank },
    /// The reply to `Offer`. It is sent after all tasks that are lent in response to the offer.
    OfferAnswered,
    /// The rank of the sender's next task has changed.
    NextRank(NextRank),
    /// Follows a `ReturnTask`, and asks for a `Requeued`. See `dispatch/returns.rs`.
    ConfirmReturn,
    /// The reply to `ConfirmReturn`.
    Requeued,
    /// This attempt of the receiver's task is running.
    Started { task: u128, attempt: u32 },
    /// New output of an attempt of the receiver's task.
    Output { task: u128, attempt: u32, offset: u64, text: String },
}

/// The reason for which a core delays the shutdown after a termination signal. See `dispatch/stopping.rs`.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopDelay {
    /// The shutdown may begin.
    None,
    /// Workers have tasks, and the signal has only just arrived.
    ShortTasks,
    /// Workers that are stopping too have tasks.
    StoppingWorkers,
}

impl From<&ArchivedStopDelay> for StopDelay {
    fn from(it: &ArchivedStopDelay) -> Self {
        match it {
            ArchivedStopDelay::None => Self::None,
            ArchivedStopDelay::ShortTasks => Self::ShortTasks,
            ArchivedStopDelay::StoppingWorkers => Self::StoppingWorkers,
        }
    }
}

/// The properties that determine which tasks a worker can run.
#[derive(Archive, Serialize, Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkerKind {
    /// The worker's major and minor Python version, such as `3.11`.
    pub python: String,
    /// The queues that the worker serves, sorted.
    pub labels: Vec<String>,
}

impl From<&ArchivedWorkerKind> for WorkerKind {
    fn from(it: &ArchivedWorkerKind) -> Self {
        let labels = it.labels.iter().map(ToString::to_string).collect();
        Self { python: it.python.as_str().to_owned(), labels }
    }
}

/// A call in a message. `payload` is empty if it is sent as the message's blob. See `Call::pack`.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct PackedCall {
    pub function: u128,
    pub timeout_ms: u32,
    pub options: CallOptions,
    pub data: Vec<[u8; 32]>,
    /// The call's inputs and group, as encoded `Links`. It is empty if the call has neither.
    pub links: Vec<u8>,
    /// For each input, the length of its value and the hashes of the data that the value refers to. The values themselves follow the
    /// arguments in `payload`.
    pub values: Vec<(u32, Vec<[u8; 32]>)>,
    pub payload: Vec<u8>,
}

/// The tasks that `GET /tasks` lists.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct TaskFilter {
    /// The sum of `StateName::bit` over the wanted states.
    pub states: u8,
    /// The name of the function.
    pub function: Option<String>,
    pub group: Option<String>,
    pub limit: u32,
}

/// One core's members of a group.
#[derive(Archive, Serialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPart {
    pub name: String,
    pub size: Option<u64>,
    pub chunksize: Option<u64>,
    /// The number of members for each `StateName`.
    pub counts: [u64; 8],
    /// For each of this core's first `members_max` members, its position in the group and its task ID.
    pub members: Vec<(u64, u128)>,
}

/// The scheduling and retry options of a call.
#[derive(Archive, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallOptions {
    /// The maximum number of retries after an exception.
    pub retries: u16,
    /// The delay before the first retry. It doubles with each retry.
    pub retry_delay_ms: u32,
    /// The delay before the first attempt.
    pub delay_ms: u64,
    /// The priority, from -10 to 10. Higher priorities run first.
    pub priority: i8,
    /// Whether the client can fetch large parts of the result by hash.
    pub reads_data: bool,
    /// No attempt starts once this many milliseconds have passed since the task was accepted.
    pub expires_ms: Option<u64>,
    /// Whether no client will fetch the return value. The result then counts as fetched, so it is evicted before wanted results.
    pub ignores_result: bool,
}

impl From<&ArchivedCallOptions> for CallOptions {
    fn from(it: &ArchivedCallOptions) -> Self {
        Self {
            retries: it.retries.to_native(),
            retry_delay_ms: it.retry_delay_ms.to_native(),
            delay_ms: it.delay_ms.to_native(),
            priority: it.priority,
            reads_data: it.reads_data,
            expires_ms: it.expires_ms.as_ref().map(|millis| millis.to_native()),
            ignores_result: it.ignores_result,
        }
    }
}

/// Identifies a pending request by the core that received it and the two halves of its [`RequestId`].
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester {
    pub core: u16,
    pub conn: u64,
    pub ticket: u64,
    /// Whether the client wants a result as a bare pickle. See `responses::result`.
    pub is_raw: bool,
}

impl Requester {
    /// Identifies a request that this core received.
    pub(crate) fn new(id: RequestId, cx: &impl Context) -> Self {
        let (conn, ticket) = id.to_bits();
        Self { core: cx.core().0, conn, ticket, is_raw: false }
    }

    /// Returns the request's ID, which is valid only on the core that received it.
    pub(crate) fn id(self) -> RequestId {
        RequestId::from_bits((self.conn, self.ticket))
    }
}

impl From<&ArchivedRequester> for Requester {
    fn from(it: &ArchivedRequester) -> Self {
        Self {
            core: it.core.to_native(),
            conn: it.conn.to_native(),
            ticket: it.ticket.to_native(),
            is_raw: it.is_raw,
        }
    }
}

/// An operation that a client requests on a task.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskRequest {
    /// Returns the status.
    Status,
    /// Returns the result, after waiting up to this many milliseconds.
    Result(u64),
    /// Returns the output.
    Output(OutputQuery),
    /// Returns the short form of a failed task's arguments.
    Arguments,
    /// Returns the pickled arguments of an application's unfinished task.
    Payload,
    /// Cancels the task.
    Cancel,
    /// Retries a task that has used up its attempts.
    Retry,
}

/// How a request to cancel tasks treats those that a worker has received.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancellation {
    /// They are cancelled too, which kills their processes.
    All,
    /// They are left alone.
    Queued,
    /// They may finish their attempt, but get no further one.
    Revoke,
}

impl From<&ArchivedCancellation> for Cancellation {
    fn from(it: &ArchivedCancellation) -> Self {
        match it {
            ArchivedCancellation::All => Self::All,
            ArchivedCancellation::Queued => Self::Queued,
            ArchivedCancellation::Revoke => Self::Revoke,
        }
    }
}

/// The parameters of a request for output.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputQuery {
    pub offset: u64,
    /// The attempt that `offset` refers to, or 0 for the latest attempt.
    pub attempt: u64,
    pub wait_ms: u64,
}

impl From<&ArchivedTaskRequest> for TaskRequest {
    fn from(it: &ArchivedTaskRequest) -> Self {
        match it {
            ArchivedTaskRequest::Status => Self::Status,
            ArchivedTaskRequest::Result(wait_ms) => Self::Result(wait_ms.to_native()),
            ArchivedTaskRequest::Output(query) => Self::Output(OutputQuery {
                offset: query.offset.to_native(),
                attempt: query.attempt.to_native(),
                wait_ms: query.wait_ms.to_native(),
            }),
            ArchivedTaskRequest::Arguments => Self::Arguments,
            ArchivedTaskRequest::Payload => Self::Payload,
            ArchivedTaskRequest::Cancel => Self::Cancel,
            ArchivedTaskRequest::Retry => Self::Retry,
        }
    }
}

/// A response to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub status: u16,
    /// JSON, or a pickle. See `responses::media_type`.
    pub body: Vec<u8>,
}

/// Prepares bytes for a message: inline if they are small, and otherwise as its blob.
pub(crate) fn pack(bytes: &Blob) -> (Vec<u8>, Option<Blob>) {
    if bytes.len() < BLOB_MIN { (bytes.to_vec(), None) } else { (Vec::new(), Some(bytes.clone())) }
}

/// Reverses `pack`.
pub(crate) fn unpack(within: &ArchivedVec<u8>, blob: Option<Blob>) -> Blob {
    blob.unwrap_or_else(|| Blob::from(within.to_vec()))
}
