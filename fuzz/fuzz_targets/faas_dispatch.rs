//! Fuzzes the frames between the faas service and a worker. Parsing must give the same result whether the input arrives
//! whole or in two pieces, and parsed frames must round-trip.
#![no_main]

#[path = "../../runtime/wire/tests/wire/pieces.rs"]
mod pieces;

use faas::protocol::{self, Frame, HEADER, ReportFrame, TaskFrame};
use libfuzzer_sys::fuzz_target;
use wire::Outcome;

fn read(bytes: &[u8]) -> Outcome<String, String> {
    let read = protocol::read_frame(bytes);
    match &read {
        Outcome::Done { value, used } => check_round_trip(value, &bytes[..*used]),
        Outcome::Partial { need } => assert!(*need <= HEADER + protocol::BODY_MAX),
        Outcome::Fault(_) => {}
    }
    pieces::text(read)
}

/// Checks that a list of tasks or of task results encodes back to the same bytes. Each list has only one encoding.
fn check_round_trip(message: &Frame<'_>, bytes: &[u8]) {
    assert!(bytes.len() >= HEADER);
    let mut written = Vec::new();
    match message {
        Frame::NewTask(tasks) => {
            let mut frame = TaskFrame::begin(&mut written);
            tasks.clone().for_each(|task| frame.push(&task));
            frame.end();
        }
        // The reader accepts longer text than the writer produces, so the round trip is checked only for short frames.
        Frame::ResultReady { session, reports } if bytes.len() <= protocol::TEXT_MAX => {
            let mut frame = ReportFrame::begin(&mut written, *session);
            reports.clone().for_each(|report| frame.push(&report));
            frame.end();
        }
        _ => return,
    }
    assert_eq!(written, bytes);
}

fuzz_target!(|bytes: &[u8]| {
    let _ = protocol::read_opening(bytes);
    pieces::check_cut(|| Box::new(read), bytes);
});
