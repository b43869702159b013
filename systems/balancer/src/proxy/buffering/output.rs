//! The last step of a response: its body goes either to the client or to a backlog.
//!
//! Even a fast client is blocked now and then, and buffering for it would only add copies. A blocked client therefore gets a little time,
//! and earns more with each byte that it takes. Its replica is read ahead only while that time is used up.
//!
//! Under pressure on the buffer budget, no client gets that time, and long parts of a body reach the connection one block at a time. Bytes
//! that a connection has accepted can no longer move to the disk.

use super::backlog::{Backlog, Ending};
use super::block_file::BLOCK_BYTES;
use super::buffers::{DiskJob, Outcome, ResponseBuffers};
use crate::message::Context;
use crate::proxy::framing::write_body_piece;
use crate::proxy::plan::{RequestKey, SpoolDisk};
use machine::{BufferPressure, ConnId, Instant, RuntimeStatus};
use std::io;
use std::time::Duration;

/// A client keeps up if it takes 50 MB/s. No client can hold a replica for longer than its response would take at that rate.
const CREDIT_NS_PER_BYTE: u64 = 20;
/// A fast client that stops holds its replica for at most this long.
const CREDIT_MAX: Duration = Duration::from_millis(250);
/// A response that has run into a limit looks for room at this interval.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// An error of a temporary file.
#[derive(Debug)]
pub(crate) enum DiskFault {
    /// Nothing is lost, but the replica must wait for the client.
    Write(io::Error),
    /// A part of the body is lost.
    Read(io::Error),
}

/// The body of a client's current response. By default, it is never buffered.
#[derive(Debug, Default)]
pub(crate) struct Output {
    may_buffer: bool,
    is_chunked: bool,
    /// From when on the client counts as slow. This is `None` until the client is first blocked.
    slow_at: Option<Instant>,
    /// When the replica's timer fires.
    wake_at: Instant,
    backlog: Option<Box<Backlog>>,
}

impl Output {
    #[inline]
    pub(crate) fn allow_buffering(&mut self, may_buffer: bool) {
        self.may_buffer = may_buffer;
    }

    /// Whether queued bytes wait for the client.
    #[inline]
    pub(crate) fn is_behind(&self) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| !backlog.is_empty())
    }

    fn is_slow(&self, cx: &impl Context) -> bool {
        cx.runtime_status().buffer_pressure() != BufferPressure::Low
            || self.slow_at.is_some_and(|at| at <= cx.now())
    }

    /// Whether the source of the body may continue.
    #[inline]
    pub(crate) fn has_room(&self, conn: ConnId, cx: &impl Context) -> bool {
        (!self.is_behind() && cx.writable_bytes(conn) > 0)
            || self.backlog.as_ref().is_some_and(|backlog| self.is_slow(cx) && backlog.has_room())
    }

    /// Begins to buffer if a part that the replica has sent is too long to be written at once.
    #[inline]
    pub(crate) fn prepare_for(
        &mut self,
        conn: ConnId,
        payload: &[u8],
        buffers: &mut ResponseBuffers,
        disk: &SpoolDisk,
        cx: &impl Context,
    ) {
        if must_split(payload, cx) && self.may_buffer && self.backlog.is_none() {
            self.backlog = buffers.create(conn, disk, cx.now());
        }
    }

    /// Sends or queues a part of the body. `trailers` is `Some` only for the last part. Call [`Self::advance`] afterwards.
    #[inline]
    pub(crate) fn write(
        &mut self,
        conn: ConnId,
        payload: &[u8],
        is_chunked: bool,
        trailers: Option<&[u8]>,
        cx: &mut impl Context,
    ) {
        self.is_chunked = is_chunked;
        let must_queue = self.is_behind()
            || must_split(payload, cx)
            || (self.is_slow(cx) && !payload.is_empty() && cx.writable_bytes(conn) == 0);
        match &mut self.backlog {
            Some(backlog) if must_queue => {
                backlog.push(payload);
                backlog.trailers = trailers.map(<[u8]>::to_vec);
            }
            Some(_) | None => self.send(conn, payload, trailers, cx),
        }
    }

    #[inline]
    fn send(&mut self, conn: ConnId, payload: &[u8], trailers: Option<&[u8]>, cx: &mut impl Context) {
        write_body_piece(conn, payload, self.is_chunked, trailers, cx);
        self.add_credit(payload.len() as u64, cx);
    }

    /// Records that the client's connection has accepted this many bytes.
    #[inline]
    pub(crate) fn add_credit(&mut self, bytes: u64, cx: &impl Context) {
        if let Some(at) = &mut self.slow_at {
            let earned = Duration::from_nanos(bytes * CREDIT_NS_PER_BYTE);
            *at = (cx.now().max(*at) + earned).min(cx.now() + CREDIT_MAX);
        }
    }

    fn send_queued(&mut self, conn: ConnId, bytes: &[u8], cx: &mut impl Context) {
        let backlog = self.backlog.as_mut().expect("the bytes come from the backlog");
        backlog.unsent_bytes -= bytes.len() as u64;
        let trailers = if backlog.is_empty() { backlog.trailers.take() } else { None };
        self.send(conn, bytes, trailers.as_deref(), cx);
    }

    /// Begins to buffer if the client has kept its replica waiting for too long. Returns the time for which the caller must set a timer
    /// to call this again, unless an earlier timer is pending.
    pub(crate) fn relieve_replica(
        &mut self,
        conn: ConnId,
        buffers: &mut ResponseBuffers,
        disk: &SpoolDisk,
        cx: &impl Context,
    ) -> Option<Instant> {
        if !self.may_buffer || self.has_room(conn, cx) {
            return None;
        }
        let now = cx.now();
        let slow_at = *self.slow_at.get_or_insert_with(|| now + buffers.patience(now));
        if self.is_slow(cx) && self.backlog.is_none() {
            self.backlog = buffers.create(conn, disk, now);
        }
        let due = if self.is_slow(cx) { now + RETRY_INTERVAL } else { slow_at };
        if now < self.wake_at && self.wake_at <= due {
            return None;
        }
        self.wake_at = due;
        Some(due)
    }

    /// Sends the queued bytes that the client accepts, and starts the next read or write. Returns whether the client has made room for
    /// queued bytes.
    pub(crate) fn advance(
        &mut self,
        conn: ConnId,
        buffers: &mut ResponseBuffers,
        disk: &SpoolDisk,
        cx: &mut impl Context,
    ) -> bool {
        let has_progressed = self.is_behind() && cx.writable_bytes(conn) > 0;
        while let Some(backlog) = &mut self.backlog
            && cx.writable_bytes(conn) > 0
            && let Some(block) = backlog.pop()
        {
            self.send_queued(conn, &block, cx);
        }
        if let Some(backlog) = &mut self.backlog {
            buffers.recount(backlog, cx);
            buffers.start_job(backlog, disk, cx);
        }
        has_progressed
    }

    /// Records that the backlog has left the queue for the thread pool.
    pub(crate) fn on_turn(&mut self) {
        self.backlog.iter_mut().for_each(|backlog| backlog.is_waiting = false);
    }

    pub(crate) fn owns(&self, key: RequestKey) -> bool {
        self.backlog.as_ref().is_some_and(|backlog| backlog.key == key)
    }

    /// Takes the result of a job that this response [owns](Self::owns).
    pub(crate) fn on_job_done(&mut self, job: DiskJob, cx: &mut impl Context) -> Result<(), DiskFault> {
        let backlog = self.backlog.as_mut().expect("the job belongs to the backlog");
        backlog.file = Some(job.file);
        backlog.writing = 0;
        match job.outcome {
            Outcome::Read(result) => {
                backlog.read_at = Some(cx.now());
                result.map(|bytes| self.send_queued(job.key.conn, &bytes, cx)).map_err(DiskFault::Read)
            }
            Outcome::Written { result, unwritten } => {
                unwritten.into_iter().rev().for_each(|block| backlog.memory.push_front(block));
                result.map_err(DiskFault::Write)
            }
        }
    }

    /// Records the end of the body's source. Returns whether the response must wait for its queued bytes.
    #[inline]
    pub(crate) fn defer(&mut self, ending: Ending) -> bool {
        let Some(backlog) = &mut self.backlog else { return false };
        backlog.ending = Some(ending);
        !backlog.is_empty()
    }

    /// Returns the deferred end of the response once nothing is queued.
    pub(crate) fn due_ending(&self) -> Option<Ending> {
        self.backlog.as_ref().filter(|backlog| backlog.is_empty())?.ending
    }

    /// Prepares for the next response. Returns the number of queued bytes that were never sent.
    #[inline]
    pub(crate) fn reset(&mut self, buffers: &mut ResponseBuffers, cx: &mut impl Context) -> u64 {
        let Some(backlog) = core::mem::take(self).backlog else { return 0 };
        let unsent_bytes = backlog.unsent_bytes;
        buffers.release(*backlog, cx);
        unsent_bytes
    }
}

#[inline]
fn must_split(payload: &[u8], cx: &impl Context) -> bool {
    payload.len() > BLOCK_BYTES && cx.runtime_status().buffer_pressure() != BufferPressure::Low
}
