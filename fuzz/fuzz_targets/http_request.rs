//! Checks that HTTP requests and their bodies parse the same whether they arrive whole or in two pieces. The parser has one code path for a
//! head that arrives whole and another for a head that is split, so this target also compares those paths.
#![no_main]

#[path = "../src/limits.rs"]
mod limits;
#[path = "../../runtime/wire/tests/wire/pieces.rs"]
mod pieces;
#[path = "../../runtime/wire/tests/wire/http/session.rs"]
mod session;

use libfuzzer_sys::fuzz_target;
use limits::LIMITS;
use wire::http::{RequestHead, RequestReader, decode, pairs};

fn open() -> pieces::Reader {
    let mut reader = RequestReader::new(LIMITS);
    session::session(LIMITS, move |bytes| reader.next(bytes).map(|head| (shown(&head), head.framing)))
}

/// Formats the parsed head, together with the results of the field, query and path helpers.
fn shown(head: &RequestHead<'_>) -> String {
    let passed: Vec<_> = head.fields.end_to_end().collect();
    let queried: Vec<_> = pairs(head.query().unwrap_or("")).collect();
    format!("{head:?} {:?} {passed:?} {:?} {queried:?}", head.form(), decode(head.path()))
}

fuzz_target!(|bytes: &[u8]| drop(pieces::check_cut(open, bytes)));
