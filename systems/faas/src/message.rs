//! What cores of the service send each other.
//!
//! A request carries who waits for its response, so the core that answers keeps nothing of it. Code, arguments and results
//! travel within the message while they are small, and as its blob when they are large.

use machine::blob::BLOB_MIN;
use machine::{Blob, Context};
use rkyv::vec::ArchivedVec;
use rkyv::{Archive, Serialize};
use web::RequestId;

/// The runtime's context, by which cores of this service send messages.
pub trait Cx: Context<Message = Message> {}

impl<C: Context<Message = Message>> Cx for C {}

/// One message.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A client's request about a task that the receiver owns.
    TaskRequest { requester: Requester, request: TaskRequest, task: u128 },
    /// A call with an idempotency key that the receiver owns. The client waits so many milliseconds for the result.
    Execute { requester: Requester, call: PackedCall, wait_ms: u64, key: Vec<u8> },
    /// The body of a request for a batch with an idempotency key that the receiver owns.
    ExecuteBatch { requester: Requester, key: Vec<u8>, body: Vec<u8> },
    /// The response to a request that came to the receiver.
    Response { requester: Requester, status: u16, body: Vec<u8> },
    /// A function was registered. The receiver confirms that it knows it.
    AddFunction { id: u128, name: String, python: String, code: Vec<u8> },
    /// The sender knows that function.
    FunctionAdded { id: u128 },
    /// The sender has little room for functions, and has not used these since that time: see `persistence/functions.rs`.
    RetireFunctions { functions: Vec<u128>, used: u64 },
    /// Of those, the sender needs these.
    FunctionsNeeded { functions: Vec<u128> },
    /// Functions that are removed, and others that are not.
    RemoveFunctions { removed: Vec<u128>, kept: Vec<u128> },
    /// A client registers a function again that the receiver owns.
    RegisterAgain { requester: Requester, id: u128 },
    /// The workers of the sender have room for so many tasks. Those that have it are of these kinds.
    Room { tasks: u32, kinds: Vec<WorkerKind> },
    /// A task that the sender owns, for a worker of the receiver.
    LendTask { task: u128, attempt: u32, call: PackedCall },
    /// A task that the receiver lent was not started: there is no room for it.
    ReturnTask { task: u128, attempt: u32 },
    /// The result of a task that the receiver lent.
    AttemptResult {
        task: u128,
        attempt: u32,
        outcome: u8,
        queued_us: u64,
        run_us: u64,
        output: String,
        traceback: String,
        error: String,
        data: Vec<[u8; 32]>,
        value: Vec<u8>,
    },
    /// The worker of a task that the receiver lent is lost.
    AttemptLost { task: u128, attempt: u32, reason: String },
    /// A task that the sender lent was cancelled.
    CancelAttempt { task: u128, attempt: u32 },
    /// A client or a worker has sent data to the sender, or core 0 has stored it; its bytes are the blob, if it has any.
    AddData { id: [u8; 32] },
    /// Data that came to the receiver is stored.
    DataAdded { id: [u8; 32] },
    /// The disk is full: data that came to the receiver is stored when there is room again.
    DataStalled { id: [u8; 32] },
    /// What the sender needs data for has changed: see `DataNeed`.
    UseData { id: [u8; 32], need: u8 },
    /// There is too much data: results that refer to this are to go.
    ExpireData { id: [u8; 32] },
    /// Nobody refers to data: it is removed.
    RemoveData { id: [u8; 32], has_file: bool },
    /// The answer to that, where there is a file.
    FileReleased { id: [u8; 32] },
    /// Data of that length is in a file, and not in memory.
    DataInFile { id: [u8; 32], length: u64 },
    /// The file of data is missing or damaged.
    DataLost { id: [u8; 32] },
    /// The sender needs the bytes of data.
    LoadData { id: [u8; 32] },
    /// They are the blob, if there are any; or they cannot be read.
    DataLoaded { id: [u8; 32], error: Option<String> },
    /// A task of the receiver has a result, for whose data the disk has no room.
    ResultStalled { task: u128 },
    /// The workers of the sender are of these kinds.
    Workers { kinds: Vec<WorkerKind> },
    /// Which of these tasks, which the receiver owns, have ended, and with what result: see `api/many_results.rs`.
    Results { number: u64, bytes_max: u64, tasks: Vec<u128> },
    /// The sender's part of the answer: JSON without brackets. Stalled: something has ended that the disk does not take.
    ResultsPart { number: u64, is_stalled: bool, results: Vec<u8> },
    /// That question is over; the client has the receiver's part, or has not.
    ResultsEnd { number: u64, is_used: bool },
    /// Cancels these tasks, which the receiver owns, or only those that are queued. It answers with a `QueryPart`.
    CancelTasks { number: u64, only_queued: bool, tasks: Vec<u128> },
    /// A question to all cores: see `api/broadcast_query.rs`.
    Query { number: u64, topic: u8, limit: u32 },
    /// The sender's part of the answer: JSON without brackets, and how many items there are.
    QueryPart { number: u64, count: u64, text: String },
}

/// What decides which tasks a worker can run.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkerKind {
    /// The minor version of its Python, as in `3.11`.
    pub python: String,
    /// Its program takes large data.
    pub takes_data: bool,
}

impl From<&ArchivedWorkerKind> for WorkerKind {
    fn from(it: &ArchivedWorkerKind) -> Self {
        Self { python: it.python.as_str().to_owned(), takes_data: it.takes_data }
    }
}

/// A call without its payload, if that travels as the message's blob: see `Call::pack`.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct PackedCall {
    pub function: u128,
    pub timeout_ms: u32,
    pub options: CallOptions,
    pub data: Vec<[u8; 32]>,
    pub payload: Vec<u8>,
}

/// When a call is run, and how often where it raises.
#[derive(Archive, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallOptions {
    /// How often it is run again after an exception.
    pub retries: u16,
    /// The pause before the first of those runs; it doubles with each.
    pub retry_delay_ms: u32,
    /// How long it waits before its first run.
    pub delay_ms: u32,
    /// From -10 to 10: calls with a higher one go first.
    pub priority: i8,
    /// Who called fetches large parts of the result by their hashes.
    pub reads_data: bool,
}

impl From<&ArchivedCallOptions> for CallOptions {
    fn from(it: &ArchivedCallOptions) -> Self {
        Self {
            retries: it.retries.to_native(),
            retry_delay_ms: it.retry_delay_ms.to_native(),
            delay_ms: it.delay_ms.to_native(),
            priority: it.priority,
            reads_data: it.reads_data,
        }
    }
}

/// A request that waits for its response: the core that has it, and the two words of its [`RequestId`].
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requester {
    pub core: u16,
    pub conn: u64,
    pub ticket: u64,
}

impl Requester {
    /// A request that came to this core.
    pub(crate) fn new(id: RequestId, cx: &impl Context) -> Self {
        let (conn, ticket) = id.to_bits();
        Self { core: cx.core().0, conn, ticket }
    }

    /// The request, for the core that has it.
    pub(crate) fn id(self) -> RequestId {
        RequestId::from_bits((self.conn, self.ticket))
    }
}

impl From<&ArchivedRequester> for Requester {
    fn from(it: &ArchivedRequester) -> Self {
        Self { core: it.core.to_native(), conn: it.conn.to_native(), ticket: it.ticket.to_native() }
    }
}

/// What a client wants of a task.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskRequest {
    /// Its status.
    Status,
    /// Its result, for which the client waits so many milliseconds.
    Result(u64),
    /// To end it.
    Cancel,
    /// To try it again, after its attempts were used up.
    Retry,
}

impl From<&ArchivedTaskRequest> for TaskRequest {
    fn from(it: &ArchivedTaskRequest) -> Self {
        match it {
            ArchivedTaskRequest::Status => Self::Status,
            ArchivedTaskRequest::Result(wait_ms) => Self::Result(wait_ms.to_native()),
            ArchivedTaskRequest::Cancel => Self::Cancel,
            ArchivedTaskRequest::Retry => Self::Retry,
        }
    }
}

/// A response to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub status: u16,
    /// JSON.
    pub body: Vec<u8>,
}

/// Bytes as they travel: within the message, or as its blob.
pub(crate) fn pack(bytes: &Blob) -> (Vec<u8>, Option<Blob>) {
    if bytes.len() < BLOB_MIN { (bytes.to_vec(), None) } else { (Vec::new(), Some(bytes.clone())) }
}

/// The same bytes on arrival.
pub(crate) fn unpack(within: &ArchivedVec<u8>, blob: Option<Blob>) -> Blob {
    blob.unwrap_or_else(|| Blob::from(within.to_vec()))
}
