//! Checks that a chunked body parses the same at every split point, and that its payload and trailers round-trip.

use wire::http::{Body, Framing, Limits, ParseError, chunk};

/// The result of parsing a body.
#[derive(Debug, PartialEq, Eq)]
struct ParsedBody {
    payload: Vec<u8>,
    trailers: Vec<u8>,
    used: usize,
    end: Result<(), ParseError>,
}

fn read(bytes: &[u8], ends: &[usize]) -> ParsedBody {
    let mut body =
        Body::new(Framing::Chunked, Limits { chunk_line_max: 40, body_max: 1 << 40, ..Limits::default() });
    let mut parsed = ParsedBody { payload: Vec::new(), trailers: Vec::new(), used: 0, end: Ok(()) };
    for end in ends.iter().copied().chain([bytes.len()]) {
        while parsed.used < end && !body.is_done() {
            let available = &bytes[parsed.used..end];
            match body.next(available) {
                Ok(piece) => {
                    assert!(piece.used > 0);
                    parsed.payload.extend_from_slice(&available[piece.payload]);
                    parsed.trailers.extend_from_slice(&available[piece.trailers]);
                    parsed.used += piece.used;
                }
                // A call that fails does not return the data that it had parsed before the error. The payload collected so far therefore
                // depends on the split point, so only the error is compared.
                Err(fault) => {
                    let (payload, trailers) = Default::default();
                    return ParsedBody { payload, trailers, used: 0, end: Err(fault) };
                }
            }
        }
    }
    parsed.end = body.end();
    parsed
}

/// Checks one input of the fuzz target `http_body`.
pub(crate) fn check(bytes: &[u8]) {
    let bytes = &bytes[..bytes.len().min(300)];
    let whole = read(bytes, &[]);
    for cut in 0..bytes.len() {
        assert_eq!(read(bytes, &[cut]), whole, "cut at {cut}");
    }
    assert_eq!(read(bytes, &(0..bytes.len()).collect::<Vec<_>>()), whole);
    if whole.end == Ok(()) {
        let mut again = Vec::new();
        chunk::write(&mut again, &whole.payload);
        again.extend_from_slice(b"0\r\n");
        again.extend_from_slice(&whole.trailers);
        again.extend_from_slice(b"\r\n");
        let found = read(&again, &[]);
        assert_eq!((found.payload, found.trailers, found.end), (whole.payload, whole.trailers, Ok(())));
    }
}
