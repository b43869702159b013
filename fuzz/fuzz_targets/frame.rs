//! Checks that a frame parses the same whether it arrives whole or in two pieces.
#![no_main]

#[path = "../../runtime/wire/tests/wire/pieces.rs"]
mod pieces;

use libfuzzer_sys::fuzz_target;
use wire::Outcome;
use wire::frame::{self, Request};

const TEXT_MAX: usize = 4096;

fn read(bytes: &[u8]) -> Outcome<String, String> {
    let read = frame::read_request(bytes, TEXT_MAX);
    match &read {
        Outcome::Done { value: Request::Put { value, .. }, used } => assert!(bytes[..*used].ends_with(value)),
        Outcome::Done { .. } => {}
        Outcome::Partial { need } => assert!(*need <= TEXT_MAX + frame::HEADER),
        Outcome::Fault(fault) => assert!(fault.length as usize > TEXT_MAX),
    }
    pieces::text(read)
}

fuzz_target!(|bytes: &[u8]| drop(pieces::check_cut(|| Box::new(read), bytes)));
