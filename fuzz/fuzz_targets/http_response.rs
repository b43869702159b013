//! Checks that HTTP responses and their bodies parse the same whether they arrive whole or in two pieces. How a response is parsed depends
//! on the request, so the check is repeated for each kind of request. The HTTP client's `ResponseDecoder` must also give the same result
//! for whole and for split input.
#![no_main]

#[path = "../src/limits.rs"]
mod limits;
#[path = "../../runtime/wire/tests/wire/pieces.rs"]
mod pieces;
#[path = "../../runtime/wire/tests/wire/http/session.rs"]
mod session;

use libfuzzer_sys::fuzz_target;
use limits::LIMITS;
use machine::{DisconnectReason, Input, Instant};
use web::client::{ClientResponse, ResponseDecoder};
use wire::http::{Asked, ResponseReader};

fn open(asked: Asked) -> pieces::Reader {
    let mut reader = ResponseReader::new(LIMITS);
    session::session(LIMITS, move |bytes| {
        reader.next(bytes, asked).map(|head| (format!("{head:?}"), head.framing))
    })
}

/// Decodes one response from pieces of this size. Returns `None` if it is invalid, too long or incomplete.
fn decode(bytes: &[u8], piece_size: usize) -> Option<ClientResponse> {
    const BODY_MAX: usize = 64;
    let mut decoder = ResponseDecoder::new(BODY_MAX);
    let mut unread = Vec::new();
    for piece in bytes.chunks(piece_size) {
        unread.extend_from_slice(piece);
        let mut input = Input::lent(&unread, Instant::ZERO, None);
        decoder.read(&mut input).ok()?;
        assert!(decoder.response.body.len() <= BODY_MAX);
        unread = input.bytes().to_vec();
    }
    decoder.end(DisconnectReason::Closed).ok()?;
    Some(decoder.response)
}

fuzz_target!(|bytes: &[u8]| {
    assert_eq!(decode(bytes, usize::MAX), decode(bytes, 1 + bytes.len() % 7));
    for asked in [Asked::Plain, Asked::Head, Asked::Connect, Asked::Upgrade] {
        pieces::check_cut(|| open(asked), bytes);
    }
});
