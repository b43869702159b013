//! Translates a message from an HTTP/2 peer into HTTP/1.1 bytes, and buffers them until the service reads them. The service is the balancer
//! behind the HTTP/2 layer, and speaks only HTTP/1.1.

use super::heads::{self, Malformed};
use super::limits::GATHERED_BODY_MAX;
use h2::RecvStream;
use std::ops::Range;
use std::task::{Context, Poll};
use wire::http::{Framing, chunk};

/// A buffer up to this capacity is kept for the next message. A larger one is freed.
const BUFFER_KEPT_MAX: usize = 4096;

/// If the last chunk in the buffer is unread and smaller than this, the next frame's data is merged into it. A one-byte
/// chunk takes six bytes with its framing, so without merging, the buffer could grow to six times the flow-control
/// window.
const SMALL_CHUNK: usize = 128;

/// Room for a whole body is reserved only once this fraction of it has arrived, so that a mere head cannot claim much memory.
const RESERVED_PART: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Incoming {
    /// The translated bytes. It is empty if the service has consumed all of them.
    pub(super) buffer: Vec<u8>,
    /// The number of consumed bytes at the start of the buffer. It is 0 while chunks are appended.
    start: usize,
    /// Whether the buffer must be passed to the service again. This is set when the buffer grows, and when the service resumes
    /// a paused stream.
    pub(super) needs_delivery: bool,
    /// The body, until its end has arrived.
    body: Option<RecvStream>,
    /// The number of body bytes that must still arrive, or `None` for a chunked body.
    remaining: Option<u64>,
    /// The number of received body bytes for which the peer's window has not been reopened.
    unreleased: usize,
    /// The payload size of the body's latest chunk, or 0 before the first one.
    last_chunk: usize,
}

impl Incoming {
    /// Begins a message whose head is in the buffer.
    pub(super) fn begin(&mut self, framing: Framing, body: Option<RecvStream>) {
        self.remaining = match framing {
            Framing::Chunked => None,
            Framing::Length(length) => Some(length),
            Framing::None | Framing::UntilClose | Framing::Tunnel => Some(0),
        };
        self.compact();
        self.body = body;
        self.unreleased = 0;
        self.last_chunk = 0;
        self.needs_delivery = true;
    }

    /// Moves the received frames into the buffer. The stream's flow-control window limits the size of that buffer. The frames
    /// must not stay queued in `h2`, because `h2` closes a connection on which many small frames are waiting.
    pub(super) fn receive(&mut self, task: &mut Context<'_>) -> Result<(), h2::Error> {
        let Some(body) = &mut self.body else { return Ok(()) };
        // Growing the buffer for each frame would copy the earlier frames again.
        let arrived = body.flow_control().used_capacity().saturating_sub(self.unreleased);
        if arrived > self.buffer.capacity() - self.buffer.len() {
            let window = usize::try_from(body.flow_control().available_capacity()).unwrap_or(0);
            let room_max = GATHERED_BODY_MAX.min((arrived + window).min(arrived * RESERVED_PART) as u64);
            let room = self.remaining.filter(|rest| *rest <= room_max).map_or(arrived, |rest| rest as usize);
            // With few sizes, the allocator is likely to return a buffer that is still in the CPU's cache.
            self.buffer.reserve(if self.buffer.is_empty() { room.next_power_of_two() } else { room });
        }
        loop {
            let data = match body.poll_data(task)? {
                Poll::Ready(Some(data)) => data,
                Poll::Ready(None) => break,
                Poll::Pending => {
                    // The buffer cannot become empty before END_STREAM, because its last byte is held back. Some peers send that flag, or
                    // their trailers, only while the window is open. Opening it costs no memory, because no more data may follow.
                    if self.remaining == Some(0) {
                        self.reopen_window();
                    }
                    return Ok(());
                }
            };
            match &mut self.remaining {
                Some(remaining) => {
                    *remaining = remaining.checked_sub(data.len() as u64).ok_or(Malformed)?;
                    self.buffer.extend_from_slice(&data);
                }
                None => self.last_chunk = append_chunk(&mut self.buffer, self.last_chunk, &data),
            }
            self.unreleased += data.len();
            self.needs_delivery = true;
        }
        let Poll::Ready(trailers) = body.poll_trailers(task)? else { return Ok(()) };
        match self.remaining {
            None => heads::write_last_chunk(&mut self.buffer, trailers.as_ref()),
            Some(0) => {}
            Some(_) => return Err(Malformed.into()),
        }
        self.body = None;
        self.needs_delivery = true;
        Ok(())
    }

    /// Returns the part of the buffer that the service may see. The last byte of a message is held back until END_STREAM,
    /// because a further frame could still make the message invalid.
    pub(super) fn deliverable(&self) -> Range<usize> {
        self.start..self.buffer.len() - usize::from(self.body.is_some() && self.remaining == Some(0))
    }

    pub(super) fn unread_bytes(&self) -> usize {
        // The layer takes the buffer during a delivery.
        self.buffer.len().saturating_sub(self.start)
    }

    fn compact(&mut self) {
        self.buffer.drain(..std::mem::take(&mut self.start));
    }

    /// Removes bytes that the service has consumed, and reopens the peer's window once the buffer is empty.
    pub(super) fn consume(&mut self, count: usize) {
        self.start += count;
        // A waiting body is not moved merely because its head has been consumed.
        if self.start >= self.unread_bytes() || self.remaining.is_none() {
            self.compact();
        }
        if !self.buffer.is_empty() {
            return;
        }
        if self.buffer.capacity() > BUFFER_KEPT_MAX {
            self.buffer = Vec::new();
        }
        self.reopen_window();
    }

    fn reopen_window(&mut self) {
        if let Some(body) = &mut self.body {
            // The call fails only if it releases more bytes than `h2` is holding. In that case the window is already open.
            let _ = body.flow_control().release_capacity(std::mem::take(&mut self.unreleased));
        }
    }

    /// Drops the data that has arrived. Returns whether more data may follow.
    pub(super) fn discard(&mut self, task: &mut Context<'_>) -> bool {
        self.consume(self.unread_bytes());
        while let Some(body) = &mut self.body {
            match body.poll_data(task) {
                Poll::Ready(Some(Ok(data))) => _ = body.flow_control().release_capacity(data.len()),
                Poll::Ready(Some(Err(_)) | None) => self.body = None,
                Poll::Pending => return true,
            }
        }
        false
    }

    /// Returns whether the service has consumed the whole message.
    pub(super) fn is_consumed(&self) -> bool {
        self.body.is_none() && self.buffer.is_empty()
    }
}

/// Appends `data` as a new chunk, or merges it into a small previous chunk. `previous` is the payload size of that
/// previous chunk. Returns the payload size of the chunk that now ends the buffer.
fn append_chunk(buffer: &mut Vec<u8>, previous: usize, data: &[u8]) -> usize {
    if (1..SMALL_CHUNK).contains(&previous) {
        let head_length = chunk::head(previous).as_bytes().len();
        // The buffer is shorter than the previous chunk if the service has consumed any part of that chunk.
        if let Some(start) = buffer.len().checked_sub(head_length + previous + chunk::TAIL.len()) {
            let merged = [&buffer[start + head_length..][..previous], data].concat();
            buffer.truncate(start);
            chunk::write(buffer, &merged);
            return merged.len();
        }
    }
    chunk::write(buffer, data);
    data.len()
}
