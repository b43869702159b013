//! Sends long frames and *data* (large arguments and results) in parts as the connection becomes writable, and reassembles long frames. The
//! service and the worker both use this module.
//!
//! Order matters, because a frame may depend on an earlier one that is sent in parts: a task depends on its data, and a
//! cancellation depends on its task. [`FrameSender::send`] therefore queues frames behind everything pending. An
//! independent frame, such as a heartbeat, is written directly to the connection and goes out between two parts.

use super::{DataPiece, Frame, HEADER, PART_MAX, read_frame, write_data_head, write_part_head};
use machine::blob::BLOB_MIN;
use machine::{Blob, ConnId, Context};
use std::collections::VecDeque;
use wire::Outcome;

/// Sends frames and data on one connection.
#[derive(Debug, Default)]
pub(crate) struct FrameSender {
    waiting: VecDeque<Outgoing>,
}

#[derive(Debug)]
enum Outgoing {
    /// Short frames, which are sent in a single write.
    Short(Blob),
    /// One long frame, and the number of bytes sent so far.
    Long(Blob, usize),
    /// Data with its hash, and the number of bytes sent so far.
    Data([u8; 32], Blob, usize),
}

impl FrameSender {
    /// Whether any output is waiting for the connection to become writable.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Sends complete frames after all pending output. If `frames` is large or must be queued, its contents are moved
    /// rather than copied, and `frames` is left empty.
    pub(crate) fn send(&mut self, conn: ConnId, frames: &mut Vec<u8>, cx: &mut impl Context) {
        if frames.is_empty() {
            return;
        }
        if !self.is_waiting() && frames.len() < BLOB_MIN {
            return cx.write(conn, frames);
        }
        self.send_blob(conn, Blob::from(core::mem::take(frames)), cx);
    }

    /// Like [`send`](Self::send), but takes a `Blob`, so that the caller can keep a reference to the frames without copying them.
    pub(crate) fn send_blob(&mut self, conn: ConnId, frames: Blob, cx: &mut impl Context) {
        if !self.is_waiting() && frames.len() <= PART_MAX {
            return write(conn, frames, cx);
        }
        let (mut begin, mut at) = (0, 0);
        while at < frames.len() {
            let end = at + frame_length(&frames[at..]).expect("whole frames are sent");
            if end - at > HEADER + PART_MAX {
                if begin < at {
                    self.waiting.push_back(Outgoing::Short(frames.slice(begin..at)));
                }
                self.waiting.push_back(Outgoing::Long(frames.slice(at..end), 0));
                begin = end;
            }
            at = end;
        }
        if begin < at {
            self.waiting.push_back(Outgoing::Short(frames.slice(begin..at)));
        }
        self.proceed(conn, cx);
    }

    /// Sends data after all pending output.
    pub(crate) fn send_data(&mut self, conn: ConnId, id: [u8; 32], bytes: Blob, cx: &mut impl Context) {
        self.waiting.push_back(Outgoing::Data(id, bytes, 0));
        self.proceed(conn, cx);
    }

    /// Sends pending output until the connection's buffer is full.
    pub(crate) fn proceed(&mut self, conn: ConnId, cx: &mut impl Context) {
        while cx.writable_bytes(conn) > 0
            && let Some(next) = self.waiting.front_mut()
        {
            if next.send_part(conn, cx) {
                self.waiting.pop_front();
            }
        }
    }
}

impl Outgoing {
    /// Sends the next part, and returns whether it was the last.
    fn send_part(&mut self, conn: ConnId, cx: &mut impl Context) -> bool {
        let mut head = Vec::new();
        match self {
            Self::Short(frames) => {
                write(conn, frames.clone(), cx);
                true
            }
            Self::Long(frame, sent) => {
                let part = next_part(frame, sent);
                write_part_head(&mut head, &part);
                cx.write(conn, &head);
                write(conn, part, cx);
                *sent == frame.len()
            }
            Self::Data(id, data, sent) => {
                let offset = *sent as u64;
                let part = next_part(data, sent);
                write_data_head(
                    &mut head,
                    &DataPiece { id: *id, length: data.len() as u64, offset, bytes: &part },
                );
                cx.write(conn, &head);
                write(conn, part, cx);
                *sent == data.len()
            }
        }
    }
}

fn next_part(bytes: &Blob, sent: &mut usize) -> Blob {
    let begin = *sent;
    *sent = bytes.len().min(begin + PART_MAX);
    bytes.slice(begin..*sent)
}

fn write(conn: ConnId, bytes: Blob, cx: &mut impl Context) {
    if bytes.len() < BLOB_MIN {
        cx.write(conn, &bytes);
    } else {
        cx.write_blob(conn, bytes);
    }
}

/// Returns the length of the first frame, or `None` if its length field is incomplete.
fn frame_length(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk::<4>().map(|length| HEADER + u32::from_le_bytes(*length) as usize)
}

/// Reassembles a long frame from its parts.
#[derive(Debug, Default)]
pub(crate) struct FrameParts(Vec<u8>);

impl FrameParts {
    /// Adds the next part. Returns the frame once it is complete, for [`read_whole`] to parse.
    pub(crate) fn add(&mut self, part: &[u8]) -> Result<Option<Vec<u8>>, String> {
        self.0.extend_from_slice(part);
        let length = match read_frame(&self.0) {
            Outcome::Partial { .. } => return Ok(None),
            Outcome::Done { used, .. } => used,
            Outcome::Fault(why) => return Err(why),
        };
        if length < self.0.len() {
            return Err("a PART frame extends past the end of the frame being reassembled".to_owned());
        }
        Ok(Some(core::mem::take(&mut self.0)))
    }
}

/// Reads a frame that came in parts.
pub(crate) fn read_whole(bytes: &[u8]) -> Result<Frame<'_>, String> {
    match read_frame(bytes) {
        Outcome::Done { value: Frame::Part(_) | Frame::Data(_), .. } => {
            Err("PART and DATA frames cannot be nested".to_owned())
        }
        Outcome::Done { value, .. } => Ok(value),
        Outcome::Partial { .. } => Err("a reassembled frame is incomplete".to_owned()),
        Outcome::Fault(why) => Err(why),
    }
}
