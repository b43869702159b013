//! Reports, in which a worker sends the outcomes of tasks to the service. *Data* means the large arguments and results, which are sent in
//! separate frames and identified by their hashes.

use super::frame_writer::FrameWriter;
use super::{FrameKind, HEADER, Item, Session};
use crate::encoding::{BodyReader, InvalidBody};
use crate::uuid::Uuid;

/// If this bit is set in the outcome byte, a traceback and data hashes follow the printed output.
const HAS_MORE: u8 = 1 << 7;

/// Why a task failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureKind {
    /// The function raised an exception.
    Raised = 1,
    /// The function could not be unpickled.
    Function = 2,
    /// The arguments could not be unpickled, or are not a pair of a tuple and a dict.
    Arguments = 3,
    /// The return value could not be pickled, or is too large.
    Result = 4,
    /// The function exceeded its time limit.
    TimedOut = 5,
    /// The function exited or crashed its process.
    Died = 6,
    /// The task was cancelled.
    Cancelled = 7,
    /// The function exceeded its output limit.
    Output = 8,
}

impl FailureKind {
    pub(crate) fn from_byte(byte: u8) -> Result<Self, InvalidBody> {
        use FailureKind::*;
        let all = [Raised, Function, Arguments, Result, TimedOut, Died, Cancelled, Output];
        all.into_iter().find(|kind| *kind as u8 == byte).ok_or("unknown failure kind")
    }
}

/// Why a worker returns a task without a result. The service then reassigns the task. A task has a limited number of attempts, and the
/// reason determines whether this attempt counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReturnReason {
    /// The task was not started, because the worker has no room. The attempt does not count.
    NoRoom = 1,
    /// The task was not started, because the worker is shutting down. The attempt does not count.
    ShuttingDown = 2,
    /// The task was not started, because the worker no longer has the function's code. The attempt does not count.
    NeedsFunction = 3,
    /// The task was started, and its process was killed from outside.
    SlotLost = 4,
    /// The task was not started, because the worker lacks the data that the report lists. The attempt does not count.
    NeedsData = 5,
}

impl ReturnReason {
    fn from_byte(byte: u8) -> Result<Self, InvalidBody> {
        let all = [Self::NoRoom, Self::ShuttingDown, Self::NeedsFunction, Self::SlotLost, Self::NeedsData];
        all.into_iter().find(|kind| *kind as u8 == byte).ok_or("unknown return reason")
    }
}

/// How an attempt ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptEnd<'a> {
    /// The function returned this pickled value.
    Completed(&'a [u8]),
    /// The attempt failed.
    Failed {
        /// The kind of failure.
        kind: FailureKind,
        /// A human-readable message, such as `ValueError: no such colour`.
        message: &'a str,
        /// The pickled exception: either the one that was raised, or a substitute with the same message.
        exception: &'a [u8],
    },
    /// The task is returned to the service without a result.
    Returned {
        /// Why the task is returned.
        reason: ReturnReason,
        /// A human-readable message, which the client sees if this was the last attempt.
        message: &'a str,
    },
}

/// The outcome of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report<'a> {
    /// The task.
    pub task: Uuid,
    /// The number of the attempt.
    pub attempt: u32,
    /// How long the task waited on the worker, in microseconds.
    pub queued_us: u64,
    /// How long the function ran, in microseconds.
    pub run_us: u64,
    /// How the attempt ended.
    pub end: AttemptEnd<'a>,
    /// The task's output, at most `PRINTED_MAX` bytes.
    pub printed: &'a [u8],
    /// The traceback, with the same limit as the output.
    pub traceback: &'a str,
    /// The hashes of the data that the value refers to. That data is sent before the report. For a returned task, these
    /// are instead the hashes of the data that the worker lacks.
    pub data: &'a [[u8; 32]],
}

impl<'a> Item<'a> for Report<'a> {
    fn read(body: &mut BodyReader<'a>) -> Result<Self, InvalidBody> {
        let (task, attempt) = (body.uuid()?, body.u32()?);
        let (queued_us, run_us) = (body.u64()?, body.u64()?);
        let end = body.byte()?;
        let has_more = end & HAS_MORE != 0;
        let end = match end & !HAS_MORE {
            0 => AttemptEnd::Completed(body.bytes()?),
            1 => AttemptEnd::Failed {
                kind: FailureKind::from_byte(body.byte()?)?,
                message: body.text()?,
                exception: body.bytes()?,
            },
            2 => {
                AttemptEnd::Returned { reason: ReturnReason::from_byte(body.byte()?)?, message: body.text()? }
            }
            _ => return Err("unknown attempt outcome"),
        };
        let printed = body.bytes()?;
        let (mut traceback, mut data): (&str, &[_]) = ("", &[]);
        if has_more {
            traceback = std::str::from_utf8(body.bytes()?).map_err(|_| "a traceback is not UTF-8")?;
            data = body.hashes()?;
            if traceback.is_empty() && data.is_empty() {
                return Err("a report is flagged as having a traceback or data, but has neither");
            }
        }
        Ok(Self { task, attempt, queued_us, run_us, end, printed, traceback, data })
    }
}

/// Writes a RESULT_READY frame. The caller must finish it with [`end`](Self::end).
#[derive(Debug)]
pub struct ReportFrame<'v>(FrameWriter<'v>);

impl<'v> ReportFrame<'v> {
    /// Begins the frame, for tasks that were received in `session`.
    pub fn begin(into: &'v mut Vec<u8>, session: Session) -> Self {
        let mut frame = FrameWriter::begin(into, FrameKind::ResultReady);
        frame.u64(session.0);
        Self(frame)
    }

    /// Replaces the session of an encoded frame.
    pub(crate) fn set_session(frame: &mut [u8], session: Session) {
        frame[HEADER..][..size_of::<u64>()].copy_from_slice(&session.0.to_le_bytes());
    }

    /// Adds a report. A frame may hold at most [`ITEMS_MAX`](super::ITEMS_MAX) reports and
    /// [`BODY_MAX`](super::BODY_MAX) bytes.
    pub fn push(&mut self, report: &Report<'_>) {
        self.0.uuid(report.task).u32(report.attempt).u64(report.queued_us).u64(report.run_us);
        let has_more = !report.traceback.is_empty() || !report.data.is_empty();
        let more = if has_more { HAS_MORE } else { 0 };
        match report.end {
            AttemptEnd::Completed(result) => self.0.byte(more).bytes(result),
            AttemptEnd::Failed { kind, message, exception } => {
                self.0.byte(1 | more).byte(kind as u8).text(message).bytes(exception)
            }
            AttemptEnd::Returned { reason, message } => {
                self.0.byte(2 | more).byte(reason as u8).text(message)
            }
        };
        self.0.bytes(report.printed);
        if has_more {
            self.0.bytes(report.traceback.as_bytes()).hashes(report.data);
        }
    }

    /// Ends the frame.
    pub fn end(mut self) {
        self.0.end();
    }
}
