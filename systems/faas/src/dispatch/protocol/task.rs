//! Tasks, which the service sends to a worker. A function's code is sent once per connection. A worker that has evicted
//! the code returns the task, and the service resends it with the code. *Data* means the large arguments and results, which are sent in
//! separate frames and identified by their hashes.

use super::frame_writer::FrameWriter;
use super::{FrameKind, Item};
use crate::encoding::{BodyReader, InvalidBody};
use crate::uuid::Uuid;
use std::time::Duration;

/// The flags of a task. `HAS_CODE` means that the function's code is included, `HAS_DATA` that data hashes follow the
/// payload, and `READS_DATA` that the result may refer to data. `HAS_RETRIED` means that the number of retries follows the flags.
const HAS_CODE: u8 = 1;
const HAS_DATA: u8 = 2;
const READS_DATA: u8 = 4;
const HAS_RETRIED: u8 = 8;

/// One call of a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Task<'a> {
    /// The task.
    pub id: Uuid,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// The ID of the function to call.
    pub function: Uuid,
    /// The timeout, sent in milliseconds and limited to just under 50 days. Zero means no timeout.
    pub timeout: Duration,
    /// The pickled function, or `None` if it was already sent on this connection.
    pub code: Option<&'a [u8]>,
    /// The pickled pair of arguments and keyword arguments.
    pub payload: &'a [u8],
    /// The data that the payload refers to, which was sent earlier.
    pub data: &'a [[u8; 32]],
    /// Whether the client can fetch large parts of the result by hash.
    pub reads_data: bool,
    /// The number of the task's retries so far. Only an application's worker receives it.
    pub retried: Option<u16>,
}

impl<'a> Item<'a> for Task<'a> {
    fn read(body: &mut BodyReader<'a>) -> Result<Self, InvalidBody> {
        let (id, attempt) = (body.uuid()?, body.u32()?);
        let function = body.uuid()?;
        let timeout = Duration::from_millis(body.u32()?.into());
        let flags = body.byte()?;
        if flags & !(HAS_CODE | HAS_DATA | READS_DATA | HAS_RETRIED) != 0 {
            return Err("a task has unknown flags");
        }
        let retried = if flags & HAS_RETRIED != 0 { Some(body.u16()?) } else { None };
        let code = if flags & HAS_CODE != 0 { Some(body.bytes()?) } else { None };
        let payload = body.bytes()?;
        let data = if flags & HAS_DATA != 0 { body.hashes()? } else { &[] };
        if flags & HAS_DATA != 0 && data.is_empty() {
            return Err("a task is flagged as having data, but lists no data IDs");
        }
        let reads_data = flags & READS_DATA != 0;
        Ok(Task { id, attempt, function, timeout, code, payload, data, reads_data, retried })
    }
}

/// Writes a NEW_TASK frame. The caller must finish it with [`end`](Self::end).
#[derive(Debug)]
pub struct TaskFrame<'v>(FrameWriter<'v>);

impl<'v> TaskFrame<'v> {
    /// Begins the frame.
    pub fn begin(into: &'v mut Vec<u8>) -> Self {
        Self(FrameWriter::begin(into, FrameKind::NewTask))
    }

    /// Adds a task. A frame may hold at most [`ITEMS_MAX`](super::ITEMS_MAX) tasks and [`BODY_MAX`](super::BODY_MAX)
    /// bytes.
    pub fn push(&mut self, task: &Task<'_>) {
        let timeout = u32::try_from(task.timeout.as_millis()).unwrap_or(u32::MAX);
        self.0.uuid(task.id).u32(task.attempt).uuid(task.function).u32(timeout);
        let has_data = if task.data.is_empty() { 0 } else { HAS_DATA };
        let reads_data = if task.reads_data { READS_DATA } else { 0 };
        let has_retried = if task.retried.is_some() { HAS_RETRIED } else { 0 };
        self.0.byte(u8::from(task.code.is_some()) | has_data | reads_data | has_retried);
        if let Some(retried) = task.retried {
            self.0.u16(retried);
        }
        if let Some(code) = task.code {
            self.0.bytes(code);
        }
        self.0.bytes(task.payload);
        if has_data != 0 {
            self.0.hashes(task.data);
        }
    }

    /// Returns the current length of the body, in bytes.
    #[must_use]
    pub(crate) fn length(&self) -> usize {
        self.0.length()
    }

    /// Ends the frame.
    pub fn end(mut self) {
        self.0.end();
    }
}
