//! Functions that append frames to a buffer.

use super::frame_writer::FrameWriter;
use super::{FrameKind, Heartbeat, ITEMS_MAX, MAGIC, OPENING_VERSION, Registration, Session};
use crate::uuid::Uuid;
use std::time::Duration;

/// Appends the 8-byte preamble that each side sends before its first frame.
pub fn write_opening(into: &mut Vec<u8>) {
    into.extend_from_slice(&MAGIC);
    into.extend_from_slice(&OPENING_VERSION.to_le_bytes());
    into.extend_from_slice(&[0; 2]);
}

/// Appends REGISTRATION.
pub fn write_registration(into: &mut Vec<u8>, registration: &Registration<'_>) {
    let mut frame = FrameWriter::begin(into, FrameKind::Registration);
    registration.write(&mut frame);
    frame.end();
}

/// Appends REQUEST_TASK.
pub fn write_request(into: &mut Vec<u8>, more: u32) {
    FrameWriter::begin(into, FrameKind::RequestTask).u32(more).end();
}

/// Appends NO_TASK.
pub(crate) fn write_no_task(into: &mut Vec<u8>) {
    FrameWriter::begin(into, FrameKind::NoTask).end();
}

/// Appends an ACK that accepts a registration and confirms the protocol version.
pub fn write_welcome(into: &mut Vec<u8>, heartbeat: Duration, session: Session, version: u16) {
    let heartbeat = u32::try_from(heartbeat.as_millis()).unwrap_or(u32::MAX);
    FrameWriter::begin(into, FrameKind::Ack).byte(3).u32(heartbeat).u64(session.0).u16(version).end();
}

/// Appends an ACK that refuses a registration, with a reason for the worker's operator.
pub(crate) fn write_refusal(into: &mut Vec<u8>, reason: &str) {
    FrameWriter::begin(into, FrameKind::Ack).byte(1).text(reason).end();
}

/// Appends ACKs for the reports of these tasks and attempts, [`ITEMS_MAX`] per frame. An empty list appends nothing.
pub fn write_reports_ack(into: &mut Vec<u8>, reports: &[(Uuid, u32)]) {
    for some in reports.chunks(ITEMS_MAX) {
        let mut frame = FrameWriter::begin(into, FrameKind::Ack);
        frame.byte(2);
        for (task, attempt) in some {
            frame.uuid(*task).u32(*attempt);
        }
        frame.end();
    }
}

/// Appends HEARTBEAT.
pub fn write_heartbeat(into: &mut Vec<u8>, beat: Heartbeat) {
    let mut frame = FrameWriter::begin(into, FrameKind::Heartbeat);
    frame.u32(beat.running).u32(beat.waiting).byte(u8::from(beat.is_leaving)).end();
}

/// Appends CANCEL.
pub fn write_cancel(into: &mut Vec<u8>, task: Uuid, attempt: u32) {
    FrameWriter::begin(into, FrameKind::Cancel).uuid(task).u32(attempt).end();
}

/// Appends the header of a PART frame. The caller must send the part's bytes next.
pub fn write_part_head(into: &mut Vec<u8>, part: &[u8]) {
    FrameWriter::begin(into, FrameKind::Part).end_before(part.len());
}
