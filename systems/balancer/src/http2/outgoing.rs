//! Buffers a message that the balancer service writes as HTTP/1.1, and sends its body to an HTTP/2 peer.
//!
//! Body bytes are queued in `h2` without reserving a part of the peer's flow-control window, so a quiet stream holds no
//! capacity that another stream needs. Each queued [`Payload`] counts as unsent output of its stream until `h2` drops the
//! payload. When a stream has too much unsent output, the service sees the stream as not writable.

use super::heads::{self, Malformed};
use super::limits::{THROTTLED_UNSENT_MAX, UNSENT_MAX};
use super::task::Task;
use crate::config::response_limits;
use bytes::Buf;
use h2::SendStream;
use machine::{Blob, BufferPressure, Progress};
use std::ops::{Deref, Range};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use wire::http::{Body, Framing};

/// The approximate memory in bytes that `h2` needs to queue a frame.
const FRAME_OVERHEAD: usize = 256;

/// The initial size of the buffer for a message, which is enough for a head and a small body.
const FIRST_CAPACITY: usize = 2048;

/// The number of spare buffers that a core keeps. Any further buffers are freed.
const SPARE_BUFFERS_MAX: usize = 128;

/// A core's empty buffers of [`FIRST_CAPACITY`] bytes. The most recently used buffer is reused first, because it is likely to
/// be in the CPU's cache, whereas a new allocation is not.
#[derive(Clone, Debug, Default)]
pub(super) struct SpareBuffers(Arc<Mutex<Vec<Vec<u8>>>>);

impl SpareBuffers {
    fn lock(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> Vec<u8> {
        self.lock().pop().unwrap_or_else(|| Vec::with_capacity(FIRST_CAPACITY))
    }

    fn keep(&self, mut buffer: Vec<u8>) {
        let mut buffers = self.lock();
        if buffer.capacity() == FIRST_CAPACITY && buffers.len() < SPARE_BUFFERS_MAX {
            buffer.clear();
            buffers.push(buffer);
        }
    }
}

/// The state that a stream shares with its payloads.
#[derive(Debug)]
struct Meter {
    queued: AtomicUsize,
    sent: AtomicU64,
    task: Task,
    spare_buffers: SpareBuffers,
}

/// Bytes that the service has written.
#[derive(Debug)]
enum Written {
    Copied(Vec<u8>),
    Shared(Blob),
}

impl Written {
    fn make_mut(&mut self) -> &mut Vec<u8> {
        match self {
            Self::Copied(bytes) => bytes,
            Self::Shared(blob) => {
                *self = Self::Copied(blob.to_vec());
                self.make_mut()
            }
        }
    }
}

impl Deref for Written {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Copied(bytes) => bytes,
            Self::Shared(blob) => blob,
        }
    }
}

/// Body bytes that are queued in `h2`.
#[derive(Debug)]
pub(super) struct Payload {
    buffer: Written,
    unsent: Range<usize>,
    meter: Arc<Meter>,
}

impl Payload {
    fn new(buffer: Written, unsent: Range<usize>, meter: &Arc<Meter>) -> Self {
        meter.queued.fetch_add(buffer.len() + FRAME_OVERHEAD, Relaxed);
        Self { buffer, unsent, meter: meter.clone() }
    }
}

impl Buf for Payload {
    fn remaining(&self) -> usize {
        self.unsent.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.buffer[self.unsent.clone()]
    }

    fn advance(&mut self, count: usize) {
        self.unsent.start += count;
        self.meter.sent.fetch_add(count as u64, Relaxed);
    }
}

impl Drop for Payload {
    fn drop(&mut self) {
        self.meter.queued.fetch_sub(self.buffer.len() + FRAME_OVERHEAD, Relaxed);
        if let Written::Copied(buffer) = &mut self.buffer {
            self.meter.spare_buffers.keep(std::mem::take(buffer));
        }
        self.meter.task.wake();
    }
}

/// The body of a message whose head has been sent.
#[derive(Debug)]
pub(super) struct OutgoingBody {
    pub(super) sender: SendStream<Payload>,
    parser: Body,
    trailers: Vec<u8>,
}

impl OutgoingBody {
    pub(super) fn new(sender: SendStream<Payload>, framing: Framing) -> Self {
        Self { sender, parser: Body::new(framing, response_limits()), trailers: Vec::new() }
    }

    pub(super) fn is_done(&self) -> bool {
        self.parser.is_done()
    }

    /// Removes the framing from `buffer[start..]` in place, and returns the position of the payload.
    fn decode(&mut self, buffer: &mut Written, mut start: usize) -> Result<Range<usize>, Malformed> {
        let mut payload = 0..0;
        while start < buffer.len() && !self.is_done() {
            let piece = self.parser.next(&buffer[start..])?;
            self.trailers.extend_from_slice(&buffer[start..][piece.trailers]);
            let next = start + piece.payload.start..start + piece.payload.end;
            if payload.is_empty() {
                payload = next;
            } else if !next.is_empty() {
                buffer.make_mut().copy_within(next.clone(), payload.end);
                payload.end += next.len();
            }
            start += piece.used;
        }
        Ok(payload)
    }
}

#[derive(Debug)]
pub(super) struct Outgoing {
    /// The bytes that the service has written since the last poll, up to the first blob.
    pub(super) buffer: Vec<u8>,
    /// The parts of the body that follow `buffer`.
    parts: Vec<Written>,
    pub(super) body: Option<OutgoingBody>,
    /// The limit on unsent bytes. It changes only during a write, so a stream never stops being writable unnoticed.
    unsent_max: usize,
    meter: Arc<Meter>,
}

impl Outgoing {
    pub(super) fn new(task: Task, spare_buffers: SpareBuffers) -> Self {
        let meter = Meter { queued: 0.into(), sent: 0.into(), task, spare_buffers };
        Self {
            buffer: Vec::new(),
            parts: Vec::new(),
            body: None,
            unsent_max: UNSENT_MAX,
            meter: Arc::new(meter),
        }
    }

    pub(super) fn write(&mut self, bytes: &[u8], pressure: BufferPressure) {
        self.unsent_max = unsent_max(pressure);
        if self.body.is_none() && self.buffer.capacity() == 0 {
            self.buffer = self.meter.spare_buffers.take();
        }
        match self.parts.last_mut() {
            None => append(&mut self.buffer, bytes),
            Some(Written::Copied(last)) => append(last, bytes),
            Some(Written::Shared(_)) => self.parts.push(Written::Copied(bytes.into())),
        }
    }

    /// Queues a blob without copying it, unless it may hold a part of the head.
    pub(super) fn write_blob(&mut self, blob: Blob, pressure: BufferPressure) {
        let follows_head =
            self.body.is_some() || (self.buffer.ends_with(b"\r\n\r\n") && !blob.starts_with(b"HTTP/"));
        if follows_head {
            self.unsent_max = unsent_max(pressure);
            self.parts.push(Written::Shared(blob));
        } else {
            self.write(&blob, pressure);
        }
    }

    /// Sends the output from offset `start` of the buffer as part of the body, and discards anything after the body's end.
    pub(super) fn send_body(&mut self, start: usize) -> Result<(), Malformed> {
        if self.body.is_none() {
            return Ok(());
        }
        let buffer = std::mem::take(&mut self.buffer);
        self.send_part(Written::Copied(buffer), start)?;
        std::mem::take(&mut self.parts).into_iter().try_for_each(|part| self.send_part(part, 0))
    }

    fn send_part(&mut self, mut buffer: Written, start: usize) -> Result<(), Malformed> {
        let Some(body) = &mut self.body else { return Ok(()) };
        if body.is_done() {
            return Ok(());
        }
        let payload = body.decode(&mut buffer, start)?;
        let is_last_frame = body.is_done() && body.trailers.is_empty();
        // Sending fails if the peer has reset the stream. That is not an error here, because a replica may reset a
        // request after it has sent a complete response.
        if is_last_frame || !payload.is_empty() {
            let _ = body.sender.send_data(Payload::new(buffer, payload, &self.meter), is_last_frame);
        }
        if body.is_done() && !is_last_frame {
            let _ = body.sender.send_trailers(heads::to_trailers(&body.trailers)?);
        }
        Ok(())
    }

    /// Returns whether `h2` holds none of the body.
    pub(super) fn is_flushed(&self) -> bool {
        self.meter.queued.load(Relaxed) == 0
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.buffer.len()
            + self.parts.iter().map(|part| part.len()).sum::<usize>()
            + self.meter.queued.load(Relaxed)
    }

    pub(super) fn writable_bytes(&self) -> usize {
        self.unsent_max.saturating_sub(self.unsent_bytes())
    }

    pub(super) fn progress(&self) -> Progress {
        let is_delivered = self.unsent_bytes() == 0;
        Progress { is_delivered, taken: self.meter.sent.load(Relaxed), unread: 0 }
    }
}

/// Grows the buffer to a power of two. Stalled streams would otherwise occupy pages of every large size class of the allocator.
fn append(buffer: &mut Vec<u8>, bytes: &[u8]) {
    buffer.reserve_exact((buffer.len() + bytes.len()).next_power_of_two() - buffer.len());
    buffer.extend_from_slice(bytes);
}

fn unsent_max(pressure: BufferPressure) -> usize {
    if pressure == BufferPressure::Low { UNSENT_MAX } else { THROTTLED_UNSENT_MAX }
}
