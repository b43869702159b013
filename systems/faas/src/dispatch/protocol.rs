//! The framed protocol between the service and its workers. It is not compatible with ZeroMQ.
//!
//! Each side first sends an 8-byte preamble, the *opening*: `RWFW`, its version (2 bytes, little-endian) and two zero bytes. Frames follow.
//! A frame consists of the body's length (4 bytes, little-endian), the kind (1 byte), three zero bytes and the body. Numbers in a body are
//! little-endian. Text is UTF-8 with a 2-byte length prefix, and byte strings have a 4-byte length prefix. In the table, numbers in
//! parentheses are sizes in bytes.
//!
//! | kind | from | body |
//! |---|---|---|
//! | 1 REGISTRATION | worker | [`Registration`]: the worker's identity and capacity. This is always the worker's first frame |
//! | 2 REQUEST_TASK | worker | the number of tasks requested (4), which is added to the worker's earlier requests |
//! | 3 NEW_TASK | service | [`Task`]s, up to the body's end |
//! | 4 NO_TASK | service | empty: no task is available, and earlier requests remain open |
//! | 5 RESULT_READY | worker | the session in which the tasks were received (8), then [`Report`]s, up to the body's end |
//! | 6 ACK | service | [`Ack`]: a registration is accepted or refused, or reports have arrived |
//! | 7 HEARTBEAT | both | [`Heartbeat`]. The worker sends it, and the service echoes it |
//! | 8 CANCEL | service | a task ID (16) and an attempt number (4). The worker stops the attempt and reports it as cancelled |
//! | 9 PART | both | the next bytes of a frame that is longer than [`PART_MAX`] |
//! | 10 DATA | both | [`DataPiece`]: the next bytes of a large argument or result |
//! | 11 and above | depends on the kind | [`Extension`]: labels, resumed tasks, environment variables and inputs |
//!
//! Long frames and data are sent in parts as the connection becomes writable, and other frames are interleaved with the
//! parts. This keeps heartbeats flowing and lets the peer see progress.
//!
//! The worker offers a version in its registration: [`VERSION`], or [`APP_VERSION`] if it serves an application. The service confirms it
//! in the *welcome*, which is the ACK that accepts the registration. Each side refuses a peer with an older version. The opening's own
//! version is always 1, so that a peer of any release can read that refusal.
//!
//! A worker in pull mode gets at most as many tasks as it has requested on this connection. A worker in push mode gets
//! one task per free slot. If a function is short (it runs for at most a millisecond, or for up to 25 ms with a slow shared store), the
//! worker also gets extra tasks of that function, up to [`Registration::window`], so that a slot need not wait for its next task. If a
//! worker has no room for a task after all, it returns the task: see [`AttemptEnd::Returned`].
//!
//! Each connection is a *session*, identified by a random number that the service sends in its welcome. Each report carries a session
//! number, and the service ignores the report unless that number is the connection's own. An old report therefore cannot be mistaken for
//! the result of a later attempt, even across a restart of the service. A worker that loses its connection keeps its tasks and reports, and
//! asks to move them into its next session: see [`Extension::Held`]. The service acknowledges a remote worker's result only once the result
//! is durable.
//!
//! A frame is fully validated when it is read, so iterating over its tasks or reports cannot fail.

mod data_piece;
mod extension;
mod frame_writer;
mod long_frames;
mod registration;
mod report;
mod task;
#[cfg(test)]
mod tests;
mod writer;

pub use data_piece::{DataPiece, write_data_head};
pub use extension::Extension;
pub(crate) use long_frames::{FrameParts, FrameSender, read_whole};
pub use registration::{Registration, WorkerMode};
pub use report::{AttemptEnd, FailureKind, Report, ReportFrame, ReturnReason};
pub use task::{Task, TaskFrame};
pub use writer::{
    write_cancel, write_heartbeat, write_opening, write_part_head, write_registration, write_reports_ack,
    write_request, write_welcome,
};
pub(crate) use writer::{write_no_task, write_refusal};

use crate::encoding::{BodyReader, InvalidBody};
use crate::uuid::Uuid;
use machine::Input;
use std::marker::PhantomData;
use std::time::Duration;
use wire::Outcome;

/// The first bytes of an opening.
const MAGIC: [u8; 4] = *b"RWFW";

/// The version in an opening.
const OPENING_VERSION: u16 = 1;

/// The protocol version of a worker that runs pickled functions.
pub const VERSION: u16 = 4;

/// The protocol version of an application's worker. Such a worker also receives the number of each task's retries, and may request a retry
/// (see `functions/retry_filter.rs`).
pub const APP_VERSION: u16 = 6;

/// The size of the opening, in bytes.
pub const OPENING: usize = 8;

/// A worker sends this opening on a connection that relays a task's HTTP requests. After both sides have sent their openings, the
/// connection carries plain HTTP.
pub(crate) const RELAY_OPENING: [u8; OPENING] = *b"RWFW\x01\0\x01\0";

/// Like [`RELAY_OPENING`], for the requests with which the worker itself submits periodic tasks. A task cannot choose the opening.
pub(crate) const APP_OPENING: [u8; OPENING] = *b"RWFW\x01\0\x02\0";

/// If a function's mean run time exceeds this many microseconds, the function's tasks go only to free slots, and are never queued on a
/// worker. This value must be well below the timeout after which a worker returns its queued tasks to the service.
pub(crate) const RESERVED_RUN_MAX_US: u64 = 25_000;

/// The size of a frame header, in bytes.
pub const HEADER: usize = 8;

/// The maximum size of a function, payload or result, in bytes. One frame can hold both a function and a payload, and
/// that frame must fit into a connection's output buffer (64 MiB).
pub const PAYLOAD_MAX: usize = 30 * 1024 * 1024;

/// The maximum size of a body, in bytes: a function, a payload and their metadata.
pub const BODY_MAX: usize = 2 * PAYLOAD_MAX + 1024 * 1024;

/// The maximum size of a part, in bytes. The size is a compromise between latency and overhead. On a 5 MB/s link, one
/// part delays other frames by 50 ms. The part headers add only one byte per 30,000 bytes of content.
pub const PART_MAX: usize = 256 * 1024;

/// The maximum number of tasks, reports or acknowledgements per frame, so that one frame cannot occupy a core for long.
pub const ITEMS_MAX: usize = 1024;

/// The maximum length of a text field, in bytes. Longer text is truncated when it is written.
pub const TEXT_MAX: usize = 4096;

/// The maximum bytes of a function's output in a report. The same limit applies to the traceback.
pub(crate) const PRINTED_MAX: usize = 16 * 1024;

/// The kind of a frame, as in its header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FrameKind {
    Registration = 1,
    RequestTask = 2,
    NewTask = 3,
    NoTask = 4,
    ResultReady = 5,
    Ack = 6,
    Heartbeat = 7,
    Cancel = 8,
    Part = 9,
    Data = 10,
}

/// A parsed frame, which borrows from the input buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// The worker registers.
    Registration(Registration<'a>),
    /// The worker requests tasks.
    RequestTask {
        /// The number of tasks, in addition to those requested before.
        more: u32,
    },
    /// Tasks to run.
    NewTask(Items<'a, Task<'a>>),
    /// There is nothing to do for now.
    NoTask,
    /// The worker reports the outcomes of tasks.
    ResultReady {
        /// The session in which the tasks were received.
        session: Session,
        /// One report per task.
        reports: Items<'a, Report<'a>>,
    },
    /// The service acknowledges a registration or a list of reports.
    Ack(Ack<'a>),
    /// The sender is alive.
    Heartbeat(Heartbeat),
    /// Cancels the given attempt of a task.
    Cancel(Uuid, u32),
    /// The next bytes of a long frame.
    Part(&'a [u8]),
    /// The next bytes of a large argument or result.
    Data(DataPiece<'a>),
    /// A frame about labels, resumed tasks, environment variables, inputs or output.
    Extension(Extension<'a>),
}

/// Identifies one connection of a worker, from its welcome until it closes. The number is random, so that it is unique
/// even across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Session(pub u64);

/// The service's acknowledgement of a registration or of reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ack<'a> {
    /// The registration is accepted.
    Welcome {
        /// The heartbeat interval. The worker is considered lost after three missed heartbeats.
        heartbeat: Duration,
        /// The new session.
        session: Session,
        /// The protocol version that the service has confirmed.
        version: u16,
    },
    /// The registration is refused for this reason. The service closes the connection.
    Refused(&'a str),
    /// The reports for these tasks and attempts have arrived, so the worker can forget them. This includes reports that
    /// the service ignored because they came too late.
    Reports(Items<'a, (Uuid, u32)>),
}

/// An iterator over the items that fill the rest of a validated body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Items<'a, T>(BodyReader<'a>, PhantomData<T>);

trait Item<'a>: Sized {
    fn read(body: &mut BodyReader<'a>) -> Result<Self, InvalidBody>;
}

impl Item<'_> for (Uuid, u32) {
    fn read(body: &mut BodyReader<'_>) -> Result<Self, InvalidBody> {
        Ok((body.uuid()?, body.u32()?))
    }
}

impl<'a, T: Item<'a>> Iterator for Items<'a, T> {
    type Item = T;
    fn next(&mut self) -> Option<T> {
        T::read(&mut self.0).ok()
    }
}

fn items<'a, T: Item<'a>>(body: BodyReader<'a>) -> Result<Items<'a, T>, InvalidBody> {
    let (mut rest, mut count) = (body, 0);
    while !rest.0.is_empty() {
        T::read(&mut rest)?;
        count += 1;
        if count > ITEMS_MAX {
            return Err("it has too many items");
        }
    }
    Ok(Items(body, PhantomData))
}

/// The body of a HEARTBEAT frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Heartbeat {
    /// The number of tasks that are running on the worker.
    pub running: u32,
    /// The number of tasks that are waiting on the worker for a slot.
    pub waiting: u32,
    /// Whether the worker is shutting down and accepts no more tasks.
    pub is_leaving: bool,
}

/// Returns the reason for refusing a `peer`, which is `"worker"` or `"service"`, with an older protocol version.
pub(crate) fn too_old(peer: &str, version: u16) -> String {
    format!("the {peer} is older than release 0.1.6 (it uses protocol version {version}): upgrade the {peer}")
}

/// Reads an opening and returns its version. An unknown version is an error.
pub fn read_opening(bytes: &[u8]) -> Outcome<u16, String> {
    let no_opening = || Outcome::Fault("the peer is not faas: check the address".to_owned());
    // A port that requires TLS answers an unencrypted first message with an HTTP error.
    if bytes.starts_with(b"HTTP/") {
        let why = "the peer is not faas, or requires TLS: check the dispatch port, or use tls://HOST:PORT";
        return Outcome::Fault(why.to_owned());
    }
    let seen = bytes.len().min(MAGIC.len());
    if bytes[..seen] != MAGIC[..seen] {
        return no_opening();
    }
    let Some(&[_, _, _, _, v0, v1, r0, r1]) = bytes.first_chunk::<OPENING>() else {
        return Outcome::Partial { need: OPENING };
    };
    match u16::from_le_bytes([v0, v1]) {
        version if version == 0 || [r0, r1] != [0; 2] => no_opening(),
        theirs if theirs > OPENING_VERSION => Outcome::Fault(format!(
            "the peer uses protocol version {theirs}, but this program supports only up to {OPENING_VERSION}: upgrade this program"
        )),
        value => Outcome::Done { value, used: OPENING },
    }
}

/// Consumes the next frame from `input`, after first consuming the opening if necessary. If the frame is incomplete,
/// the caller must pass the outcome's `need` to [`Input::require`].
pub(crate) fn next_frame<'a>(input: &mut Input<'a>, has_opened: &mut bool) -> Outcome<Frame<'a>, String> {
    if !*has_opened {
        match read_opening(input.bytes()) {
            Outcome::Done { used, .. } => input.consume(used),
            Outcome::Partial { need } => return Outcome::Partial { need },
            Outcome::Fault(error) => return Outcome::Fault(error),
        }
        *has_opened = true;
    }
    if input.bytes().is_empty() {
        return Outcome::Partial { need: 0 };
    }
    let outcome = read_frame(input.bytes());
    if let Outcome::Done { used, .. } = outcome {
        input.consume(used);
    }
    outcome
}

/// Reads the first frame of `bytes`. If the header is complete but the body is not, the `need` of the returned
/// [`Outcome::Partial`] is the length of the whole frame.
pub fn read_frame(bytes: &[u8]) -> Outcome<Frame<'_>, String> {
    let Some((&[l0, l1, l2, l3, kind, zeros @ ..], rest)) = bytes.split_first_chunk::<HEADER>() else {
        return Outcome::Partial { need: HEADER };
    };
    let length = u32::from_le_bytes([l0, l1, l2, l3]);
    if zeros != [0; 3] || kind == 0 {
        return Outcome::Fault("a frame has a malformed header".to_owned());
    }
    let is_piece = kind == FrameKind::Part as u8 || kind == FrameKind::Data as u8;
    let length_max = if is_piece { PART_MAX + data_piece::HEAD } else { BODY_MAX };
    if length as usize > length_max {
        return Outcome::Fault(format!("a frame of {length} bytes is over the limit of {length_max}"));
    }
    let used = HEADER + length as usize;
    match rest.get(..length as usize).map(|body| read_body(kind, BodyReader(body))) {
        Some(Ok(value)) => Outcome::Done { value, used },
        Some(Err(why)) => Outcome::Fault(format!("a frame is malformed: {why}")),
        None => Outcome::Partial { need: used },
    }
}

fn read_body(kind: u8, mut body: BodyReader<'_>) -> Result<Frame<'_>, InvalidBody> {
    let frame = match kind {
        1 => Frame::Registration(Registration::read(&mut body)?),
        2 => Frame::RequestTask { more: body.u32()? },
        3 => return items(body).map(Frame::NewTask),
        4 => Frame::NoTask,
        5 => {
            let session = Session(body.u64()?);
            return items(body).map(|reports| Frame::ResultReady { session, reports });
        }
        6 => match body.byte()? {
            // Only a service of protocol version 1 sends this welcome. It is read so that the worker can name the cause of its refusal.
            0 => Frame::Ack(Ack::Welcome {
                heartbeat: Duration::from_millis(body.u32()?.into()),
                session: Session(body.u64()?),
                version: OPENING_VERSION,
            }),
            1 => Frame::Ack(Ack::Refused(body.text()?)),
            2 => return items(body).map(|reports| Frame::Ack(Ack::Reports(reports))),
            3 => Frame::Ack(Ack::Welcome {
                heartbeat: Duration::from_millis(body.u32()?.into()),
                session: Session(body.u64()?),
                version: body.u16()?,
            }),
            _ => return Err("unknown acknowledgement kind"),
        },
        7 => Frame::Heartbeat(Heartbeat {
            running: body.u32()?,
            waiting: body.u32()?,
            is_leaving: body.flag()?,
        }),
        8 => Frame::Cancel(body.uuid()?, body.u32()?),
        9 => return Ok(Frame::Part(body.0)),
        10 => return DataPiece::read(body).map(Frame::Data),
        _ => return Extension::read(kind, body).map(Frame::Extension),
    };
    body.end()?;
    Ok(frame)
}
