//! Checks that HTTP responses and their bodies parse the same whether they arrive whole or in two pieces, for every
//! kind of request.
#![no_main]

#[path = "../src/limits.rs"]
mod limits;
#[path = "../../runtime/wire/tests/wire/pieces.rs"]
mod pieces;
#[path = "../../runtime/wire/tests/wire/http/session.rs"]
mod session;

use libfuzzer_sys::fuzz_target;
use limits::LIMITS;
use wire::http::{Asked, ResponseReader};

fn open(asked: Asked) -> pieces::Reader {
    let mut reader = ResponseReader::new(LIMITS);
    session::session(LIMITS, move |bytes| {
        reader.next(bytes, asked).map(|head| (format!("{head:?}"), head.framing))
    })
}

fuzz_target!(|bytes: &[u8]| {
    for asked in [Asked::Plain, Asked::Head, Asked::Connect, Asked::Upgrade] {
        pieces::check_cut(|| open(asked), bytes);
    }
});
